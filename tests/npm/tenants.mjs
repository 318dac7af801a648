// Opens the tenants in the dashboard on a phone, and replaces a user of one. The name of another tenant is markup.
//
//     node tests/npm/tenants.mjs LINK      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert';
import { browser, require } from './browser.mjs';

const { AxeBuilder } = require('@axe-core/playwright');
const MARKUP = '<img src=x onerror=alert(1)>&/#';
const [link] = process.argv.slice(2);
const page = await (await browser.newContext({ viewport: { width: 390, height: 800 } })).newPage();
/** @type {string[]} */
const wrong = [];
page.on('pageerror', (error) => wrong.push(error.message));
page.on('dialog', (dialog) => wrong.push(`a script of a name ran: ${dialog.message()}`));

/** @param {string} heading */
async function look(heading) {
  await page.getByRole('heading', { name: heading, exact: true }).waitFor();
  if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) wrong.push(`${heading} scrolls sideways`);
  for (const { help } of (await new AxeBuilder({ page }).analyze()).violations) wrong.push(`${heading}: ${help}`);
}

await page.goto(link);
await page.getByRole('link', { name: 'Tenants' }).click();
await look('2 tenants');
assert.match(await page.locator('tbody tr').last().innerText(), /acme[^$]*1 user, 1 group[^$]*1 of 5/);
await page.getByRole('link', { name: MARKUP }).click();
await look(MARKUP);
await page.getByRole('link', { name: '1 user, 0 groups' }).click();
await look(`1 MQTT user of the tenant ${MARKUP}`);

await page.fill('input[name=tenant]', 'acme');
await page.getByRole('button', { name: 'Search' }).click();
await page.getByRole('heading', { name: '1 MQTT user of the tenant acme' }).waitFor();
await page.fill('input[name=name]', 'pump-7');
await page.selectOption('select[name=group]', 'dev');
await page.getByRole('button', { name: 'Add user to acme' }).click();
await page.getByRole('button', { name: 'Secrets pump-7' }).click();
await page.getByRole('button', { name: 'New secret' }).waitFor();
await page.keyboard.press('Escape');
await page.getByRole('button', { name: 'Delete ann' }).click();
await page.locator('dialog').getByRole('button', { name: 'Delete' }).click();
await page.getByRole('heading', { name: '1 MQTT user of the tenant acme' }).waitFor();

await browser.close();
assert.deepEqual(wrong, []);

// Looks at every view of the dashboard in both themes with axe, and at what only comes when somebody uses it. Fails where it finds a fault,
// where the page says an error or asks another host, and where it scrolls sideways on a phone.
//
//     node tests/npm/views.mjs LINK      with NODE_PATH as tests/src/npm.rs sets it
import { browser, require } from './browser.mjs';

const { AxeBuilder } = require('@axe-core/playwright');
const [link] = process.argv.slice(2);

const wrong = [];
const page = await (await browser.newContext({ viewport: { width: 390, height: 800 } })).newPage();
page.on('request', (request) => { if (!request.url().startsWith(new URL(link).origin)) wrong.push(`asks ${request.url()}`); });
page.on('console', (message) => { if (message.type() === 'error') wrong.push(message.text()); });
page.on('pageerror', (error) => wrong.push(error.message));

async function look(where) {
  if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) wrong.push(`${where} scrolls sideways`);
  for (const colorScheme of ['light', 'dark']) {
    await page.emulateMedia({ colorScheme });
    const { violations } = await new AxeBuilder({ page }).analyze();
    for (const { id, help, nodes } of violations) wrong.push(`${where}, ${colorScheme}: ${id}: ${help}: ${nodes[0].html.slice(0, 200)}`);
  }
}

/** By keyboard alone: from where the focus is to the next element that is like this. */
async function tabTo(selector) {
  for (let step = 0; step < 60; step += 1) {
    if (await page.evaluate((wanted) => document.activeElement?.matches(wanted), selector)) return;
    await page.keyboard.press('Tab');
  }
  throw new Error(`the keyboard does not come to ${selector}`);
}

await page.goto(link);
await page.waitForSelector('.tiles');
await look('Now');
const views = { '#/clients': 'table, .note', '#/topics?topic=a/b': '.card', '#/topics/tree': '.tree', '#/topics/messages': 'pre', '#/system/listeners': 'table', '#/system/configuration': 'form', '#/history': 'svg', '#/access/certificates': '.card', '#/access/audit': 'table', '#/access/keys': 'form', '#/access/bans': 'form', '#/access/users': 'form' };
for (const [view, sign] of Object.entries(views)) {
  await page.evaluate((hash) => { location.hash = hash; }, view);
  await page.waitForSelector(`main ${sign}`);
  await look(view);
}

await tabTo('input[name=name]');
await page.keyboard.type('pump-7');
await page.keyboard.press('Enter');
const secret = await page.locator('.once code').textContent();
await look('a new secret');
await page.getByRole('button', { name: 'Secrets pump-7' }).click();
await page.waitForSelector('dialog');
await look('the secrets of a user');
await page.keyboard.press('Escape');
await page.evaluate(() => { location.hash = '#/watch'; });
await page.waitForSelector('input[name=user]');
await tabTo('input[name=user]');
await page.keyboard.type('pump-7');
await page.keyboard.press('Tab');
await page.keyboard.type(secret);
await page.keyboard.press('Enter');
await page.waitForSelector('fieldset:not([disabled])');
await tabTo('input[name=filter]');
await page.keyboard.type('a/#');
await page.keyboard.press('Enter');
await tabTo('input[name=topic]');
await page.keyboard.type('a/b');
await page.keyboard.press('Tab');
await page.keyboard.type('<img src=x onerror=alert(1)>');
await page.keyboard.press('Enter');
await page.getByText('<img src=x onerror=alert(1)>').waitFor();
await look('Watch');
await browser.close();
console.log(wrong.join('\n'));
process.exit(wrong.length ? 1 : 0);

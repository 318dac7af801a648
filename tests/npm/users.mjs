// Looks for a user in the dashboard, sets its groups, and replaces its secret. Then deletes the login of an administrator.
//
//     node tests/npm/users.mjs LINK      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert';
import { browser } from './browser.mjs';

const [link] = process.argv.slice(2);
const page = await browser.newPage();
const wrong = [];
page.on('pageerror', (error) => wrong.push(error.message));
page.on('dialog', (dialog) => wrong.push(`a script of a user name ran: ${dialog.message()}`));

const rows = page.locator('table').first().locator('tbody tr');
async function search(text, count) {
  await page.fill('input[name=text]', text);
  await page.getByRole('button', { name: 'Search' }).click();
  await page.getByRole('heading', { name: `${count} matching user` }).waitFor();
}

await page.goto(link);
await page.waitForSelector('.tiles');
await page.evaluate(() => { location.hash = '#/access/users'; });
await page.getByRole('heading', { name: '61 MQTT users' }).waitFor();

await search('pump-', 60);
await page.getByRole('link', { name: 'Next' }).click();
await page.getByRole('link', { name: 'Previous' }).waitFor();
assert.equal(await rows.count(), 10, 'the second page has the rest of the search');
await search('<img', 1);
assert.match(await rows.first().innerText(), /<img src=x onerror=alert\(1\)>/);

await search('pump-42', 1);
await rows.first().getByText('allow all all own/#').waitFor();
await page.getByRole('button', { name: 'Groups pump-42' }).click();
await page.locator('dialog').getByLabel('pumps').check();
await page.getByRole('button', { name: 'Save' }).click();
await rows.first().getByText('pumps').waitFor();

await page.getByRole('button', { name: 'Secrets pump-42' }).click();
await page.getByRole('button', { name: 'New secret' }).click();
assert.ok((await page.locator('.once code').innerText()).length > 20);
await page.getByRole('button', { name: 'Secrets pump-42' }).click();
await page.locator('dialog .choices button').first().click();
await page.getByText('Revoke this secret?').waitFor();
await page.getByRole('button', { name: 'Revoke' }).click();
await page.locator('.once').waitFor({ state: 'detached' });
await page.getByRole('heading', { name: '1 matching user' }).waitFor();

await page.evaluate(() => { location.hash = '#/access/keys'; });
await page.getByRole('heading', { name: '1 login' }).waitFor();
await page.getByRole('button', { name: 'Delete ann' }).click();
await page.locator('dialog').getByRole('button', { name: 'Delete' }).click();
await page.getByRole('heading', { name: '0 logins' }).waitFor();

await browser.close();
assert.deepEqual(wrong, []);

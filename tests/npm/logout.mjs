// Logs out while the node cannot be reached. Then a publisher logs in where an administrator was.
// The node `north-node` has the client `pump-7`, the administrator anna and the publisher bob.
//
//     node tests/npm/logout.mjs HTTP_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { click, finish, go, logIn, loginForm, newContext, openTab, see } from './logins.mjs';

const [address] = process.argv.slice(2);
const context = await newContext();
const ofAdministrator = /north-node|pump-7|anna/;

/** Returns a function that tells whether the node still accepts the cookie. */
async function logInAnna(page) {
  await logIn(page, 'anna');
  await go(page, '#/clients');
  await see(page, 'pump-7');
  await go(page, '#/now');
  await see(page, 'north-node');
  const [{ name, value }] = await context.cookies();
  return async () => (await fetch(`http://${address}/api/v5/login`, { headers: { cookie: `${name}=${value}` } })).ok;
}

async function logOutOffline(page) {
  await context.setOffline(true);
  await click(page, 'Log out');
  await see(page, 'You are not logged out yet');
  assert.equal(await page.locator('form.login').count(), 0);
  assert.doesNotMatch(await page.content(), ofAdministrator);
}

let page = await openTab(context, address);
let isValid = await logInAnna(page);
await logOutOffline(page);
await page.close();
await context.setOffline(false);
assert.equal(await isValid(), true);
page = await openTab(context, address);
await loginForm(page);
assert.equal(await isValid(), false, 'a new page completes the logout');

isValid = await logInAnna(page);
await logOutOffline(page);
await context.setOffline(false);
await loginForm(page);
assert.equal(await isValid(), false, 'an open page completes the logout');

await logInAnna(page);
await click(page, 'Log out');
await logIn(page, 'bob');
for (const view of ['now', 'clients', 'history', 'now']) {
  await go(page, `#/${view}`);
  await see(page, 'The role publisher can only publish');
  assert.doesNotMatch(await page.content(), ofAdministrator);
}
await finish();

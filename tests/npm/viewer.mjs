// The viewer bob reads the configuration of a node that has the key `hunter2` in URLs, bodies, headers and SQL.
//
//     node tests/npm/viewer.mjs HTTP_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { finish, go, logIn, newContext, openTab, see } from './logins.mjs';

const [address] = process.argv.slice(2);
const page = await openTab(await newContext(), address);
await logIn(page, 'bob');
for (const [view, text] of [
  ['system/configuration', 'authz.http.body'],
  ['access/sources', 'auth.http.body = (not shown)'],
  ['system/bridges', 'pager'],
  ['now', 'auth.jwt.keys'],
]) {
  await go(page, `#/${view}`);
  await see(page, text);
  assert.doesNotMatch(await page.content(), /hunter2/, view);
}
await finish();

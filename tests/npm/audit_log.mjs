// Cancels and confirms the deletion of a tenant, changes a user, and reads all that in the audit log.
//
//     node tests/npm/audit_log.mjs HTTP_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { asAnna, click, finish, go, logIn, newContext, openTab, see } from './logins.mjs';

const [address] = process.argv.slice(2);
const api = await asAnna(address);
const page = await openTab(await newContext(), address);
const dialog = page.locator('dialog');
await logIn(page, 'anna');

/** The rows, oldest first. */
async function search(name) {
  await go(page, '#/access/audit');
  await page.getByLabel('Changed user, client or other name').fill(name);
  await click(page, 'Search');
  await page.locator(`input[name=subject][value="${name}"]`).waitFor();
  return (await page.locator('tbody tr').allInnerTexts()).reverse();
}

async function deleteTenant(answer) {
  await go(page, '#/tenants');
  await page.getByRole('link', { name: 'old', exact: true }).click();
  await click(page, 'Delete tenant');
  await click(dialog, answer);
}

const deletions = async () => (await search('old')).filter((row) => /delete/.test(row));
await api('POST', '/tenants', { name: 'old', max_connections: 1 });
await deleteTenant('Cancel');
assert.deepEqual(await deletions(), []);
await deleteTenant('Delete tenant');
await see(page, 'The tenant old is deleted.');
const [deletion, ...further] = await deletions();
assert.match(deletion, /done/);
assert.deepEqual(further, []);

const { password } = await api('POST', '/authentication/password_based:built_in_database/users?tenant=acme', { user_id: 'ann' });
await go(page, '#/access/users?tenant=acme');
await click(page, 'Disable ann');
await click(page, 'Enable ann');
await page.getByRole('button', { name: 'Disable ann' }).waitFor();
await click(page, 'Secrets ann');
await dialog.getByRole('button', { name: /^Revoke / }).click();
const revoked = page.waitForResponse((response) => response.request().method() === 'DELETE');
await click(dialog, 'Revoke');
await revoked;
await go(page, '#/access/bans');
await page.getByLabel('Ban by').selectOption('username');
await page.getByLabel('Name or address').fill('ann');
await page.getByLabel('Tenant', { exact: true }).fill('acme');
await click(page, 'Ban');
await see(page, 'in tenant');

const rows = await search('ann');
const effects = ['user added', 'user disabled', 'user enabled', 'credential revoked', 'user banned until'];
assert.equal(rows.length, effects.length, rows.join('\n'));
for (const [at, effect] of effects.entries()) assert.ok(rows[at].includes(`tenant acme, ${effect}`), rows[at]);
assert.ok(!rows.join().includes(password));
await finish();

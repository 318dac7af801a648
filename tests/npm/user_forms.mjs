// Changes the groups of a user on the second page, and gives it two new secrets. In the end, `blocked` is its first group.
//
//     node tests/npm/user_forms.mjs LINK MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { check, click, dialog, finish, follow, go, page, see } from './dashboard.mjs';
import { api, RULES, save, USERS } from './forms.mjs';

const USER = `${USERS}/pump-55`;
const rule = (permission, topic) => ({ topic, permission, action: 'all' });
const groups = async () => (await api('GET', USER)).groups;
const item = (name) => dialog.getByRole('listitem').filter({ has: page.getByLabel(name) });

await api('POST', `${RULES}/groups`, [
  { group: 'admins', rules: [rule('allow', '#')] },
  { group: 'blocked', rules: [rule('deny', '#')] },
  { group: 'mixed', rules: [rule('deny', 'plant/valve'), rule('allow', 'office')] },
  { group: 'pumps', rules: [rule('allow', 'plant/#')] },
]);
for (let number = 0; number <= 55; number += 1) await api('POST', USERS, { user_id: `pump-${String(number).padStart(2, '0')}`, groups: ['admins'] });
await go('#/access/users');
await follow('Next');
await see('Previous');

await click('Groups pump-55');
await dialog.getByLabel('admins').uncheck();
await save('The groups are saved.');
assert.doesNotMatch(await page.getByRole('row', { name: 'pump-55' }).innerText(), /admins/);
await click('Groups pump-55');
await dialog.getByLabel('pumps').check();
await save('The groups are saved.');
assert.deepEqual(await groups(), ['pumps']);

await click('Groups pump-55');
await see('The order decides', dialog);
await dialog.getByLabel('mixed').check();
const warning = item('mixed').getByText('Its deny rules have no effect');
await warning.waitFor();
await check('user-groups');
await item('mixed').getByRole('button', { name: 'Up' }).press('Enter');
await warning.waitFor({ state: 'hidden' });
assert.equal(await item('mixed').locator(':focus').innerText(), 'Up');
await dialog.getByLabel('blocked').check();
await save('The groups are saved.');
assert.deepEqual(await groups(), ['blocked', 'mixed', 'pumps']);

const states = async () => (await api('GET', `${USER}/credentials`)).map(({ state }) => state);
async function newSecret() {
  await click('Secrets pump-55');
  await click('New secret', dialog);
}
await newSecret();
const first = await page.locator('.once code').innerText();
await newSecret();
await see(`The secret ${first.split('.')[0]} has never been used. A new secret revokes it`, dialog);
await click('Cancel', dialog);
assert.deepEqual(await states(), ['valid', 'valid']);
await newSecret();
await click('Revoke and create', dialog);
await page.locator('.once code').filter({ hasNotText: first }).waitFor();
assert.deepEqual(await states(), ['valid', 'rolled back', 'valid']);
await finish();

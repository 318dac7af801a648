// Presses Edit and Save in every form. The group `imported` has a rule for each action, and rules with conditions.
//
//     node tests/npm/unchanged_forms.mjs LINK MQTT_ADDRESS CLOSED_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { check, click, dialog, finish, go, page, see } from './dashboard.mjs';
import { api, input, RULES, save, USERS } from './forms.mjs';

const read = (path) => page.evaluate(async (path) => (await import('/api.js')).readVersion(path), path);

await api('POST', USERS, { user_id: 'ann', groups: ['imported'] });
await api('POST', '/bridges', { name: 'shop', address: `http://${process.argv[4]}/token`, topic: 'orders/#', headers: ['X-Key: secret'], timeout: '7s' });
await api('POST', '/message_histories', { name: 'air', topic: 'air/#', max_bytes: 20_000_000 });
await api('POST', '/tenants', { name: 'acme', max_stored_bytes: '1GiB' });
for (const [view, button, path] of [
  ['#/access/rules?of=groups', 'Edit imported', `${RULES}/groups/imported`],
  ['#/access/users', 'Groups ann', `${USERS}/ann`],
  ['#/system/bridges', 'Edit shop', '/bridges/shop'],
  ['#/topics/messages', 'Edit air', '/message_histories/air'],
  ['#/tenants?name=acme', 'Edit limits', '/configs/tenants.limits.acme'],
]) {
  const before = await read(path);
  await go(view);
  await click(button);
  await save('saved');
  assert.deepEqual(await read(path), before, path);
}

await api('POST', '/rules', { id: 'hot', description: 'two\nlines', sql: 'SELECT topic\r\nFROM "t"', actions: [{ function: 'republish', args: { topic: 'b', payload: '' } }] });
const before = await read('/rules/hot');
await go('#/rules/hot');
await click('Edit');
await click('Save');
await page.locator('main [name=sql]').waitFor({ state: 'detached' });
assert.deepEqual(await read('/rules/hot'), before);

// A change of one rule leaves its condition, and the other rules.
const { rules } = await api('GET', `${RULES}/groups/imported`);
await go('#/access/rules?of=groups');
await click('Edit imported');
const first = dialog.getByRole('group', { name: 'Rule 1', exact: true });
await see('Only for ip 127.0.0.0/8', first);
await check('access-rule-conditions');
await input('Topic filter', first).fill('changed');
await save('The rules are saved.');
assert.deepEqual((await api('GET', `${RULES}/groups/imported`)).rules, rules.with(0, { ...rules[0], topic: 'changed' }));
await finish();

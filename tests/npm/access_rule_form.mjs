// Edits access rules as an administrator who is not in `stored.writers`, and to whom the other forms are closed.
//
//     node tests/npm/access_rule_form.mjs LINK MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { check, click, dialog, finish, follow, go, heading, MARKUP, openTree, page, publish, see, select } from './dashboard.mjs';
import { api, fill, input, save, saved, saveFails } from './forms.mjs';

const rule = (number) => dialog.getByRole('group', { name: `Rule ${number}` });

async function rulesOf(path) {
  const { rules } = await api('GET', `/authorization/sources/built_in_database/rules/${path}`);
  return rules.map(({ permission, action, topic }) => `${permission} ${action} ${topic}`);
}

async function seeWritersNote(purpose) {
  await see(`To ${purpose} here, add your login to stored.writers`);
  assert.equal(await page.getByRole('button', { name: /^(Add|Record) / }).count(), 0);
}

await go('#/tenants');
await seeWritersNote('add and change tenants');
await go('#/system/bridges');
await seeWritersNote('add and change bridges');
await go('#/topics/messages');
await seeWritersNote('add and change histories');
await publish('oil', '1', true);
await openTree();
await select('oil');
await seeWritersNote('record a topic');
await check('not-a-writer');

await go('#/access/rules?tenant=acme');
await click('Add rules for a user name');
await fill({ 'User name': MARKUP, 'Topic filter': 'plant/#/x' });
await saveFails('nothing was done');
await fill({ 'Topic filter': 'plant/#' });
await click('Add rule', dialog);
await page.keyboard.type('plant/valve');
await rule(2).getByRole('combobox', { name: 'Permission' }).selectOption('deny');
await rule(2).getByRole('combobox', { name: 'Action' }).selectOption('publish');
await rule(2).getByRole('button', { name: 'Up' }).press('Enter');
assert.equal(await rule(1).locator(':focus').innerText(), 'Up');
await check('access-rule-form');
await save('The rules are saved.');
const user = `users/${encodeURIComponent(MARKUP)}`;
assert.deepEqual(await rulesOf(`${user}?tenant=acme`), ['deny publish plant/valve', 'allow all plant/#']);
await assert.rejects(rulesOf(user), /has no rules/);
await check('access-rules');

await click(`Edit ${MARKUP}`);
await click('Down', rule(1));
await click('Remove', rule(1));
await input('Topic filter').fill('plant/pump');
await save('The rules are saved.');
assert.deepEqual(await rulesOf(`${user}?tenant=acme`), ['deny publish plant/pump']);
await click(`Delete ${MARKUP}`);
await click('Delete', dialog);
await saved('The rules are deleted.');
await heading('0 user names of the tenant acme');

for (const [tab, noun, label, path] of [['Client ids', 'client id', 'Client id', 'clients/a%2Fb'], ['Groups', 'group', 'Group', 'groups/a%2Fb?tenant=acme']]) {
  await follow(tab);
  await click(`Add rules for a ${noun}`);
  await fill({ [label]: 'a/b', 'Topic filter': 'own/#' });
  await save('The rules are saved.');
  assert.deepEqual(await rulesOf(path), ['allow all own/#']);
}

await follow('All clients');
await click('Edit all clients');
await fill({ 'Topic filter': 'public/#' });
await save('The rules are saved.');
assert.deepEqual(await rulesOf('all'), ['allow all public/#']);
await finish();

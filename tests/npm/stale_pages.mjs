// Saves forms after a colleague has changed the same thing through another node, with the API key `administrator`.
//
//     node tests/npm/stale_pages.mjs LINK MQTT_ADDRESS OTHER_HTTP_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { click, dialog, finish, go, page, see } from './dashboard.mjs';
import { fill, input, RULES, save, saveFails, USERS } from './forms.mjs';

const CHANGED = 'Someone else has changed';
const rule = (permission, topic) => ({ topic, permission, action: 'all' });

async function colleague(method, path, body) {
  const headers = { authorization: `Basic ${btoa('administrator:administrator')}` };
  const answer = await fetch(`http://${process.argv[4]}/api/v5${path}`, { method, headers, body: body && JSON.stringify(body) });
  const text = await answer.text();
  assert.ok(answer.ok || (method === 'GET' && answer.status === 404), `${method} ${path}: ${text}`);
  return answer.ok && text ? JSON.parse(text) : null;
}

/** Returns once the page has been drawn again. */
async function refused(action) {
  await page.locator('main .problem').evaluateAll((notes) => notes.forEach((note) => { note.remove(); }));
  await action();
  await see(CHANGED, page.locator('main .problem'));
}

async function confirmed(name, yes) {
  await click(name);
  await click(yes, dialog);
}

async function allow(group, topic) {
  await input('Group', page).fill(group);
  await input('Topic filter', page).fill(topic);
  await click('Allow');
}

// Allow neither deletes a `deny`, nor creates a deleted group again.
const PUMPS = `${RULES}/groups/pumps`;
await colleague('PUT', PUMPS, { rules: [rule('allow', 'a')] });
await colleague('PUT', `${RULES}/groups/gone`, { rules: [rule('allow', '#')] });
await colleague('POST', USERS, { user_id: 'ann' });
await go('#/access/users');
await see('2 groups');
const denying = [rule('deny', 'a/secret'), rule('allow', 'a')];
await colleague('PUT', PUMPS, { rules: denying });
await refused(() => allow('pumps', 'b'));
assert.deepEqual((await colleague('GET', PUMPS)).rules, denying);
await allow('pumps', 'b');
await see('allow all all b');
assert.deepEqual((await colleague('GET', PUMPS)).rules, [...denying, rule('allow', 'b')]);
await colleague('DELETE', `${RULES}/groups/gone`);
await refused(() => allow('gone', 'b'));
assert.equal(await colleague('GET', `${RULES}/groups/gone`), null);
await colleague('PUT', `${RULES}/groups/unseen`, { rules: [rule('deny', 'c/secret')] });
await allow('unseen', 'c');
await see('allow all all c');
assert.deepEqual((await colleague('GET', `${RULES}/groups/unseen`)).rules, [rule('deny', 'c/secret'), rule('allow', 'c')]);
await allow('fresh', 'd');
await see('3 groups');
await colleague('PUT', PUMPS, { rules: denying });
await refused(() => confirmed('Delete pumps', 'Delete'));

// A user.
const ANN = `${USERS}/ann`;
await click('Groups ann');
await dialog.getByLabel('fresh').check();
await colleague('PUT', ANN, { groups: ['pumps'] });
await saveFails(CHANGED);
await click('Cancel', dialog);
await refused(() => confirmed('Delete ann', 'Delete'));
await click('Secrets ann');
await dialog.waitFor();
const { id } = await colleague('POST', `${ANN}/credentials`);
await refused(() => click('New secret'));
assert.equal((await colleague('GET', `${ANN}/credentials`)).find((it) => it.id === id).state, 'valid');
assert.deepEqual((await colleague('GET', ANN)).groups, ['pumps']);

// Access rules.
for (const [kind, name, method] of [['clients', 'c', 'PUT'], ['users', 'ann', 'PUT'], ['all', '', 'POST']]) {
  const path = `${RULES}/${kind}${name && `/${name}`}`;
  await colleague(method, path, { rules: [rule('allow', 'a')] });
  await go(`#/access/rules?of=${kind}`);
  await click(`Edit ${name || 'all clients'}`);
  await fill({ 'Topic filter': '#' });
  await colleague(method, path, { rules: denying });
  await saveFails(CHANGED);
  await click('Cancel', dialog);
  await refused(() => confirmed(`Delete ${name || 'all clients'}`, 'Delete'));
  assert.deepEqual((await colleague('GET', path)).rules, denying);
}
await go('#/access/rules?of=clients');
await click('Add rules for a client id');
await fill({ 'Client id': 'c', 'Topic filter': '#' });
await saveFails('already has rules');
await click('Cancel', dialog);

// A ban.
const ban = (reason) => colleague('POST', '/banned', { as: 'clientid', who: 'thief', reason });
await ban('first');
await go('#/access/bans');
await see('1 ban');
await ban('second');
await refused(() => confirmed('Lift ban thief', 'Lift ban'));
await input('Name or address', page).fill('thief');
await click('Ban');
await see('is already banned (permanent)', dialog);
await click('Cancel', dialog);
assert.deepEqual((await colleague('GET', '/banned')).data.map((it) => [it.reason, it.until]), [['second', 'infinity']]);

// A SQL rule. Its page refreshes while the editor is open.
const sql = page.locator('main [name=sql]');
await colleague('POST', '/rules', { id: 'hot', sql: 'SELECT topic FROM "t"' });
await go('#/rules/hot');
await click('Edit');
await sql.fill('SELECT payload FROM "t"');
await colleague('PUT', '/rules/hot', { sql: 'SELECT qos FROM "t"', enable: false });
await see('This rule is disabled');
await refused(() => click('Save'));
assert.equal(await sql.inputValue(), 'SELECT payload FROM "t"', 'the draft stays');
await click('Cancel');
await click('Edit');
assert.equal(await sql.inputValue(), 'SELECT qos FROM "t"');
await sql.fill('SELECT qos, payload FROM "t"');
await click('Save');
await see('SELECT qos, payload', page.locator('pre'));

// A tenant that has only a user.
await colleague('POST', `${USERS}?tenant=acme`, { user_id: 'bob' });
await go('#/tenants?name=acme');
await click('Edit limits');
await save('The tenant acme is unchanged.');
await click('Edit limits');
await fill({ Connections: '5' });
await colleague('DELETE', `${USERS}/bob?tenant=acme`);
await saveFails('there is no tenant');
assert.equal(await colleague('GET', '/configs/tenants.limits.acme'), null);
await finish();

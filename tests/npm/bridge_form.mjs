// Adds, tests, edits and deletes bridges. The bridge `fixed` is in the node's file, and nothing listens at CLOSED_ADDRESS.
//
//     node tests/npm/bridge_form.mjs LINK MQTT_ADDRESS WEBHOOK_ADDRESS CLOSED_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { check, click, dialog, finish, go, MARKUP, page, publish, see } from './dashboard.mjs';
import { api, fill, input, save, saved, saveFails } from './forms.mjs';

const [broker, webhook, closed] = process.argv.slice(3);

await go('#/system/bridges');
await see('read-only: set in the file');
assert.equal(await page.getByRole('button', { name: 'Edit fixed' }).count(), 0);

await click('Add bridge');
await fill({ Name: 'shop', Address: `http://${closed}/hunter2`, Topics: 'orders/#', Headers: 'X-Key: hunter2', 'Other keys': MARKUP });
await saveFails(`${MARKUP} is not of the form`);
await fill({ 'Other keys': 'timeout = soon' });
await saveFails('bridges.shop.timeout');
await check('bridge-error');
await fill({ 'Other keys': 'timeout = 10s\nqueue_bytes = 1000000' });
await click('Test connection');
await see('fails:', dialog);
await fill({ Address: `http://${webhook}/hunter2` });
await click('Test connection');
await see('works.', dialog);
await check('bridge-add');
await save('backups now contain a secret');
await check('bridges');

// An edit keeps the secrets and the keys without a field.
const before = await api('GET', '/bridges/shop');
await page.getByRole('button', { name: 'Edit shop' }).dblclick();
await fill({ Topics: 'orders/#\nreturns/#' });
assert.equal(await input('Headers').inputValue(), '(not shown)');
await check('bridge-edit');
await save('The bridge shop is saved.');
assert.deepEqual(await api('GET', '/bridges/shop'), { ...before, topic: ['orders/#', 'returns/#'], timeout: '10s', queue_bytes: 1000000 });

await click('Edit shop');
await fill({ Topics: 'stale/#' });
await api('PUT', '/bridges/shop', { ...before, topic: ['returns/#'] });
await saveFails('Someone else has changed this');
await page.keyboard.press('Escape');

// The fields follow the address.
await click('Add bridge');
await fill({ Name: 'cloud', Address: `postgres://${closed}/plant`, 'SQL statement': 'SELECT $1' });
assert.equal(await input('Client id').count(), 0);
await check('bridge-postgres');
await fill({ 'SQL statement': '', Address: `mqtt://${broker}`, Topics: 'up/# out 1 "" far/', 'Client id': 'plant7', 'User name': 'ann' });
assert.equal(await input('SQL statement').count(), 0);
await check('bridge-mqtt');
await save('The bridge cloud is saved.');
const cloud = { name: 'cloud', address: `mqtt://${broker}`, topic: ['up/# out 1 "" far/'], remote_clientid: 'plant7', user: 'ann' };
assert.deepEqual(await api('GET', '/bridges/cloud'), cloud);

// A bridge with a waiting message is deleted only after a second question.
await click('Add bridge');
await fill({ Name: 'stuck', Address: `http://${closed}`, Topics: 'stuck/#' });
await dialog.getByRole('combobox', { name: 'Destination' }).selectOption('crm');
await save('The bridge stuck is saved.');
await publish('stuck/1', 'waits');
for (const answer of ['Cancel', 'Delete messages']) {
  assert.equal((await api('GET', '/bridges/stuck')).destination, 'crm');
  await click('Delete stuck');
  await click('Delete', dialog);
  await see('1 waiting', dialog);
  await click(answer, dialog);
}
await saved('The bridge stuck is deleted.');
await assert.rejects(api('GET', '/bridges/stuck'), /is not stored/);
await finish();

// Adds, edits and deletes a history, and records topics from the topic tree.
//
//     node tests/npm/history_form.mjs LINK MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { check, click, dialog, finish, go, MARKUP, openTree, page, publish, see, select } from './dashboard.mjs';
import { api, fill, save, saved, saveFails } from './forms.mjs';

const topicsOf = async (name) => (await api('GET', `/message_histories/${name}`)).topic;

async function record(topic, history) {
  await select(topic);
  await click('Record this topic');
  await see(`Recorded in the history ${history},`);
}

await go('#/topics/messages');
await click('Add history');
await fill({ Name: 'air', 'Topic filters': 'air/#/x', 'Keep messages for': '2h' });
await saveFails('history.air.topic');
await check('history-add');
await fill({ 'Topic filters': 'air' });
await save('The history air is saved.');
await click('Edit air');
await fill({ 'Maximum size': '1MiB' });
await page.keyboard.press('Enter');
await saved('The history air is saved.');
assert.deepEqual(await api('GET', '/message_histories/air'), { name: 'air', topic: ['air'], keep: '2h', max_bytes: '1MiB' });
await check('histories');

for (const topic of ['air', 'oil', MARKUP, 'water']) await publish(topic, '1', true);
await openTree();
await select('air');
await see('Recorded in the history air, which keeps messages for 2 hours.');
assert.equal(await page.getByRole('button', { name: 'Record this topic' }).count(), 0);
await record('oil', 'topic-tree');
await publish('oil', '2');
await see('1 message from the history.');
await check('topic-recorded');
await record(MARKUP, 'topic-tree');
assert.deepEqual(await topicsOf('topic-tree'), ['oil', MARKUP]);

// A full history is followed by another.
await api('PUT', '/message_histories/topic-tree', { topic: Array.from({ length: 64 }, (_, number) => `t/${number}`) });
await record('water', 'topic-tree-2');
assert.deepEqual(await topicsOf('topic-tree-2'), ['water']);

await go('#/topics/messages');
await click('Delete air');
await click('Delete', dialog);
await see('1 recorded message', dialog);
await click('Delete messages', dialog);
await saved('The history air is deleted.');
await assert.rejects(topicsOf('air'), /is not stored/);
await finish();

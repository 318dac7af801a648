// Shows and charts Sparkplug B metrics in the topic tree.
//
//     node tests/npm/sparkplug_tree.mjs LINK MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { chart, check, finish, level, MARKUP, openTree, page, publish, see, select } from './dashboard.mjs';

// Protobuf, for numbers and lengths below 128.
const number = (field, value) => [field << 3, value];
const bytes = (field, value) => [(field << 3) | 2, value.length, ...value];
const INT32 = 3;
const metric = ([id, value]) => bytes(2, [...(typeof id === 'string' ? bytes(1, Buffer.from(id)) : number(2, id)), ...number(4, INT32), ...number(10, value)]);

async function report(seq, metrics, shown) {
  await publish('spBv1.0/plant/NDATA/edge', Buffer.from([...metrics.flatMap(metric), ...number(3, seq)]));
  await see(shown, level('edge'));
}

await openTree();
await report(1, [['Oil/Pressure', 10], [MARKUP, 1], [9, 50]], `Oil/Pressure=10, ${MARKUP}=1, (alias 9)=50`);
await report(2, [[9, 60]], '(alias 9)=60');
await report(3, [[MARKUP, 1], ['Oil/Pressure', 14]], 'Oil/Pressure=14');
await select('edge');
await chart('(alias 9)', '2 values from 50 to 60');
await chart('Oil/Pressure', '2 values from 10 to 14');
assert.deepEqual(await page.locator('.metrics td').allInnerTexts(), [MARKUP, '1', 'Int32', 'Oil/Pressure', '14', 'Int32']);
// A metric that a message leaves out has not changed.
assert.deepEqual(await page.locator('.values li:first-child div div').allInnerTexts(), ['Oil/Pressure: 10 → 14 (+4)']);
await check('sparkplug');

await publish('spBv1.0/plant/NDATA/edge', Buffer.from([0x12, 0x7f, 0]));
await page.locator('.detail .payload .warn').waitFor();
await see('0000 12 7f 00');
await check('sparkplug-damaged');
await finish();

// Searches stored messages, and charts them in the topic tree. The history `air` records `sensors/#`.
//
//     node tests/npm/stored_messages.mjs LINK MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { chart, check, click, dialog, finish, follow, heading, MARKUP, openTree, page, publish, see, select } from './dashboard.mjs';

const isRecording = () => page.evaluate(async () => (await (await fetch('/api/v5/message_histories')).json()).data[0]?.node);
while (!await isRecording());
for (let ppm = 1; ppm <= 130; ppm += 1) await publish('sensors/7/air', JSON.stringify({ co2: { ppm } }), true);
await publish(`sensors/${MARKUP}`, `${MARKUP} ${'x'.repeat(3000)} the end`);

// The chart has values from before the tree was opened, and every later one exactly once.
await openTree();
await select('air');
await chart('co2.ppm', '120 values from 11 to 130');
for (const ppm of [131, 132, 140]) await publish('sensors/7/air', JSON.stringify({ co2: { ppm } }), true);
await chart('co2.ppm', '120 values from 14 to 140');
await see('120 messages from the history.');
await see('co2.ppm: 132 → 140 (+8)');
await check('tree-history');

const column = (name) => page.locator(`.messages td[data-label=${name}]`).allInnerTexts();
await follow('Stored messages');
await heading('100 messages');
await see(/The history air records sensors\/#, and is complete since \d/);
assert.deepEqual([(await column('Topic'))[3], (await column('Publisher'))[3]], [`sensors/${MARKUP}`, MARKUP]);
await check('messages');
await page.locator('.messages td button').nth(3).click();
await see('x the end', dialog);
await check('message');
await click('Close', dialog);
const first = await column('Payload');
await click('Next');
await heading('34 messages on page 2');
assert.equal(new Set([...first, ...await column('Payload')]).size, 134);
await click('Previous');
await heading('100 messages');
assert.deepEqual(await column('Payload'), first);

// A small history answers at once. To cancel a search, the test shortens its pages and holds the third request.
let requests = 0;
let hold;
const held = new Promise((resolve) => { hold = resolve; });
await page.route(/message_history\?/, (route) => {
  requests += 1;
  return requests === 3 ? hold(route) : route.fallback({ url: route.request().url().replace(/limit=\d+/, 'limit=20') });
});
await page.getByLabel('Order').selectOption('oldest');
await click('Search');
await heading(/Searching: 40 messages, about \d+ left to search/);
await check('searching');
await click('Cancel');
await heading('Search stopped: 40 messages');
await Promise.all([page.waitForResponse(/message_history\?/), (await held).fallback()]);
await click('Continue');
await heading('100 messages');
assert.deepEqual((await column('Payload')).map((text) => JSON.parse(text).co2.ppm), Array.from({ length: 100 }, (_, at) => at + 1));

async function search(label, value, result) {
  await page.getByLabel(label, { exact: true }).fill(value);
  await click('Search');
  await heading(result);
}
const inTokyo = (hoursAgo) => new Date(Date.now() + (9 - hoursAgo) * 3_600_000).toISOString().slice(0, 16);
await search('Topic filter', 'sensors/+', '1 message');
await search('Client id', 'another', '0 messages');
await page.getByLabel('Period').selectOption('custom');
await page.getByLabel('From', { exact: true }).fill(inTokyo(2));
await search('Client id', MARKUP, '1 message');
await check('period');
await search('Until', inTokyo(1), '0 messages');
await search('Topic filter', 'other/#', 'Search stopped: 0 messages');
await see('other/#', page.getByRole('alert'));
await finish();

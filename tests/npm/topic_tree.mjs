// Charts JSON fields, publishes, and deletes a retained message in the topic tree. The node has no message history.
//
//     node tests/npm/topic_tree.mjs LINK MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { chart, check, click, device, dialog, finish, follow, go, level, MARKUP, openTree, PHONE, page, publish, see, select } from './dashboard.mjs';

async function publishAndSee(name, payload) {
  await publish(`plant/${name}`, payload);
  await see(payload.slice(0, 20), level(name));
}

// The values from before the selection count too.
await openTree();
for (const n of [1, 2, 3]) {
  await publishAndSee('press', `{"oil":{"bar":0.${n}},"oil.bar":-${n},"axes":[{},[7,${n}e2]],"${MARKUP}":"${n}","__proto__":1234567890123456789${n}${n < 3 ? ',"alarm":true' : ''}}`);
}
await select('press');
await chart('["oil.bar"]', '3 values from -3 to -1');
await chart('axes[1][1]', '3 values from 100 to 300');
await chart(`["${MARKUP}"]`, '3 values from 1 to 3');
await chart('oil.bar', '3 values from 0.1 to 0.3');
await see('No history records this topic.');
const newest = page.locator('.values li').first();
assert.deepEqual(await newest.locator('div div').allInnerTexts(), [
  'oil.bar: 0.2 → 0.3 (+0.1)', '["oil.bar"]: -2 → -3 (-1)', 'axes[1][1]: 2e2 → 3e2 (+100)', `["${MARKUP}"]: "2" → "3" (+1)`,
  '__proto__: 12345678901234567892 → 12345678901234567893 (+1)', 'alarm: true → removed']);
await check('chart');

// The tree gets 2 KiB of a payload. The number at the cut is no value, and the fields behind it are not removed.
await publishAndSee('press', `${'{"oil":{"bar":9},'.padEnd(2040)}"cut":123456}`);
await page.getByRole('img', { name: '4 values from 0.1 to 9' }).waitFor();
assert.deepEqual(await newest.locator('div div').allInnerTexts(), ['oil.bar: 0.3 → 9 (+8.7)']);
await publishAndSee('press', `${'['.repeat(1000)}1${']'.repeat(1000)}`);
await see('5 messages seen by this page');
await page.locator('.values button').last().click();
await see('"bar": 0.1', dialog);
await click('Close', dialog);

// Rows keep their places under the pointer, and their values stay live.
await level('press').hover();
const place = await level('press').boundingBox();
await publish('plant/door', 'open');
await publishAndSee('press', 'stopped');
await see('New topics appear');
assert.deepEqual(await level('press').boundingBox(), place);
await page.mouse.move(0, 0);
await level('door').waitFor();
assert.ok((await level('press').boundingBox()).y > place.y);

// A refused message stays in the form.
const NAME = `${MARKUP} 100%?`;
await device.subscribeAsync(`plant/${NAME}`, { qos: 2 });
await click('Publish here');
assert.equal(await dialog.getByLabel('Topic').inputValue(), 'plant/press');
await dialog.getByLabel('Topic').fill('plant/#');
await dialog.getByLabel('Payload').fill(`größer\n${MARKUP}`);
await dialog.getByLabel('QoS').selectOption('2');
await dialog.getByLabel('Retain').check();
await click('Publish', dialog);
await see('is not a topic to publish to', dialog);
await check('publish');
await dialog.getByLabel('Topic').fill(`plant/${NAME}`);
const [[, payload, { qos }]] = await Promise.all([once(device, 'message'), click('Publish', dialog)]);
assert.deepEqual([String(payload), qos], [`größer\n${MARKUP}`, 2]);
await page.mouse.move(0, 0);

await page.setViewportSize(PHONE);
await select(NAME);
const box = await page.locator('.detail pre').boundingBox();
assert.ok(box.y > 0 && box.y + box.height < PHONE.height, 'the payload is off the screen');

const isRetained = () => page.evaluate(async (topic) => (await fetch(`/api/v5/mqtt/retainer/message/${encodeURIComponent(topic)}`)).ok, `plant/${NAME}`);
await click('Delete retained');
await check('delete');
await click('Cancel', dialog);
assert.equal(await isRetained(), true);
await click('Delete retained');
await click('Delete', dialog);
await see('The retained message is deleted.');
await level(NAME).getByText('retained').waitFor({ state: 'detached' });
assert.equal(await isRetained(), false);

await follow('Stored messages');
await see('[history.air]');
await check('no-history');
await go('#/access/audit');
await see(`brokerctl published to plant/${NAME}`);
await see(`brokerctl deleted retained message plant/${NAME}`);

// Earlier values are bounded for one topic, and for all topics together.
assert.deepEqual(await page.evaluate(async () => {
  const tree = new (await import('/tree-model.js')).Tree('#');
  const add = (topics) => tree.addSamples({ data: topics.map((topic) => ({ topic, payload: '', size: 0, publish_at: '2026-01-01', messages: 1, rate: 1 })), omitted: 0 }, tree.level('selected'));
  for (let second = 0; second < 200; second += 1) add(['selected', 'other']);
  add(Array.from({ length: 9000 }, (_, number) => String(number)));
  return ['selected', 'other'].map((topic) => tree.level(topic).seen.length);
}), [120, 2]);
await finish();

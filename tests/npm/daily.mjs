// Uses the topic tree, the lists and the history on a phone, with topics and payloads that contain markup.
// The cluster has the nodes n1 and n2, the webhook `shop`, a key that waits for a restart, and the viewer `bob`.
// With PICTURES=FOLDER, it also takes pictures at the sizes of a phone and a desktop.
//
//     node tests/npm/daily.mjs LINK MQTT_ADDRESS WEBHOOK_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { browser, require } from './browser.mjs';

const { AxeBuilder } = require('@axe-core/playwright');
const [link, address, webhook] = process.argv.slice(2);
const MARKUP = '<img src=x onerror=alert(1)>';
const PHONE = { width: 390, height: 800 };

let rejects = true;
const server = createServer(async (request, response) => {
  const isBad = (await text(request)).includes('bad') && rejects;
  response.writeHead(isBad ? 400 : 200).end(isBad ? MARKUP : '');
}).listen(Number(webhook.split(':')[1]), '127.0.0.1');
const device = await require('mqtt').connectAsync(`mqtt://${address}`, { clientId: MARKUP, reconnectPeriod: 0 });
const publish = (topic, payload, retain = false) => device.publishAsync(topic, payload, { qos: 1, retain });
await Promise.all(Array.from({ length: 130 }, (_, number) => publish(`fleet/${number}/state`, 'on', true)));
await publish(`plant/${MARKUP}`, `{"id":12345678901234567890,"note":"${MARKUP}"}`, true);
await publish('plant/firmware', Buffer.from([0, 1, 0x41, 0xff]), true);
await device.subscribeAsync(Array.from({ length: 60 }, (_, number) => `${MARKUP}/${number}/+`));
await publish(`orders/${MARKUP}`, `bad ${MARKUP}`);
await publish('orders/2', 'bad');
let celsius = 20;
const timer = setInterval(() => {
  celsius += 0.25;
  publish('plant/7/temperature', String(celsius));
  publish('orders/good', 'good');
}, 300);

const page = await (await browser.newContext({ viewport: PHONE })).newPage();
// Ample for a busy machine. Without a limit, a failure would not name its step.
page.setDefaultTimeout(90_000);
const wrong = [];
page.on('pageerror', (error) => wrong.push(error.message));
const see = (words) => page.locator('main').getByText(words).first().waitFor();
const go = (hash) => page.evaluate((hash) => { window.location.hash = hash; }, hash);
const level = (name) => page.locator('.tree button').filter({ has: page.getByText(name, { exact: true }) });
const button = (name) => page.getByRole('button', { name }).first();

/** Opens a view again until it shows this. */
async function reopenUntil(selector) {
  while (!await page.locator(selector).first().waitFor({ timeout: 2000, state: 'attached' }).then(() => true, () => false)) {
    await page.evaluate(() => window.dispatchEvent(new Event('hashchange')));
  }
}

async function check(where) {
  assert.equal(await page.locator('main img, dialog img').count(), 0, `${where}: text has become markup`);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= window.innerWidth), `${where} scrolls sideways`);
  const unlabelled = 'main table:not(:has(thead)), .cards td:not(.acts):is([data-label=""], :not([data-label]))';
  assert.equal(await page.locator(unlabelled).count(), 0, `${where}: a value has no label`);
  const { violations } = await new AxeBuilder({ page }).analyze();
  wrong.push(...violations.map(({ help, nodes }) => `${where}: ${help}: ${nodes[0].html}`));
  for (const size of process.env.PICTURES ? [{ width: 1360, height: 800 }, PHONE] : []) {
    await page.setViewportSize(size);
    await page.screenshot({ path: `${process.env.PICTURES}/${where}-${size.width}.png`, fullPage: where === 'history' });
  }
}

await page.goto(link);
await page.getByRole('link', { name: 'Topics' }).click();
// The tree adds no rows while the pointer is on it.
for (const name of ['good', 'temperature', 'firmware']) await level(name).waitFor();
await level(MARKUP).click();
await see('"id": 12345678901234567890,');
await level('firmware').click();
await see('0000 00 01 41 ff');
await level('temperature').click();
await page.locator('.detail .scale').waitFor();
await level('temperature').getByText('per second').waitFor();
await check('tree');

// A retained message outlives a later one without RETAIN, until an empty one deletes it.
await level('firmware').click();
await publish('plant/firmware', 'passing');
await see('The retained message');
await publish('plant/firmware', '', true);
await level('firmware').getByText('retained').waitFor({ state: 'detached' });
await page.mouse.move(0, 0);

// A large level comes in pages, and a filter is searched on the server.
await go(`#/topics/tree?filter=${encodeURIComponent('fleet/#')}`);
await level('0').waitFor();
assert.equal(await level('99').count(), 0);
await button('Show more').click();
await level('99').waitFor();
await page.mouse.move(0, 0);
await go(`#/topics/tree?filter=${encodeURIComponent('fleet/99/state')}`);
await level('state').getByText('retained').waitFor();
await go(`#/topics/tree?filter=${encodeURIComponent('+/98/state')}`);
await level('98').waitFor();
await level('plant').waitFor({ state: 'detached' });

// Another view ends the watch.
const ended = page.waitForRequest(/topic_samples.*state.*end=true/);
await page.getByRole('link', { name: 'Subscriptions' }).click();
await ended;
await see('60 subscriptions');
await page.getByRole('link', { name: 'Next' }).click();
await see('Page 2');
await check('subscriptions');
await page.locator('[name=topic]').fill(`${MARKUP}/7/x`);
await button('Search').click();
await see(/^1 subscription$/);

await page.getByRole('link', { name: 'System' }).click();
await see('tcp:default');
await check('listeners');
await page.getByRole('link', { name: 'Configuration' }).click();
await see('Changes that wait for a restart');
await page.locator('tr', { hasText: 'mqtt.max_qos needs a restart' }).waitFor();
await page.locator('[name=show]').selectOption('different');
await page.locator('[name=key]').fill('mqtt.');
await button('Search').click();
await see('1 key in force on 2 nodes');
await see(`"${MARKUP}" on n1`);
await check('configuration');

await page.getByRole('link', { name: 'Bridges' }).click();
await reopenUntil('a[aria-label="2 rejected by shop"]');
await page.getByRole('link', { name: '2 rejected by shop' }).click();
await see('2 rejected messages');
await page.getByRole('link', { name: 'Now' }).click();
await page.getByRole('link', { name: 'open the dead-letter queue' }).click();
await see('2 rejected messages');
await see(/^up$/);
await check('bridges');
await page.locator('tr', { hasText: `orders/${MARKUP}` }).getByRole('button', { name: 'Show' }).click();
await page.locator('dialog').getByText(`bad ${MARKUP}`).waitFor();
await check('dead-letter');
await button('Close').click();
await page.locator('tr', { hasText: 'orders/2' }).getByRole('button', { name: 'Delete' }).click();
await page.locator('dialog').getByRole('button', { name: 'Delete' }).click();
await see('Deleted 1 message.');
rejects = false;
await button('Retry all').click();
await see('Retrying 1 message.');
await reopenUntil('text=The dead-letter queue is empty.');

await page.getByRole('link', { name: 'History' }).click();
await page.getByLabel('Nodes', { exact: true }).selectOption('*');
await reopenUntil('.chart:first-child .legend:has-text("n1: 1")');
assert.deepEqual(await page.locator('.chart .scale').first().locator('span').allTextContents(), ['2', '1', '0']);
// The line of a new cluster does not begin at the right edge of an empty hour.
assert.ok(await page.locator('.chart .line').first().evaluate((line) => line.getBBox().x <= 540));
await check('history');
await page.getByRole('link', { name: 'Now' }).click();
await page.locator('.tiles').waitFor();
await check('now');

// A viewer sees no payloads.
await page.evaluate(async () => (await import('/api.js')).call('POST', '/login', { username: 'bob', password: 'bob' }));
await go('#/topics/tree');
await page.reload();
await see('60 subscriptions');
assert.equal(await page.getByRole('link', { name: 'Topic tree' }).count(), 0);

clearInterval(timer);
server.close();
await browser.close();
console.log(wrong.join('\n'));
process.exit(wrong.length ? 1 : 0);

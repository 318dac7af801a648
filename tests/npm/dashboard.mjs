// A logged-in dashboard and an MQTT device, for scripts whose arguments begin with LINK MQTT_ADDRESS.
// With PICTURES=FOLDER, `check` also takes pictures at the sizes of a desktop and a phone.
import assert from 'node:assert/strict';
import { browser, require } from './browser.mjs';

const { AxeBuilder } = require('@axe-core/playwright');
const [link, address] = process.argv.slice(2);

export const MARKUP = '<img src=x onerror=alert(1)>';
export const PHONE = { width: 390, height: 800 };
const DESKTOP = { width: 1360, height: 900 };

export const connect = (options) => require('mqtt').connectAsync(`mqtt://${address}`, { reconnectPeriod: 0, ...options });
export const device = await connect({ clientId: MARKUP });
export const publish = (topic, payload, retain = false) => device.publishAsync(topic, payload, { qos: 1, retain });

// Not UTC, so that a local time which is sent unconverted fails a test.
export const page = await (await browser.newContext({ viewport: DESKTOP, timezoneId: 'Asia/Tokyo' })).newPage();
// Ample for a busy machine. Without a limit, a failure would not name its step.
page.setDefaultTimeout(90_000);
const wrong = [];
page.on('pageerror', (error) => wrong.push(error.message));
await page.goto(link);
await page.locator('.tiles').waitFor();

export const dialog = page.locator('dialog');
export const see = (text, within = page) => within.getByText(text).first().waitFor();
export const go = (hash) => page.evaluate((hash) => { window.location.hash = hash; }, hash);
export const click = (name, within = page) => within.getByRole('button', { name, exact: true }).click();
export const follow = (name) => page.getByRole('link', { name, exact: true }).click();
export const heading = (name) => page.getByRole('heading', { name, exact: true }).waitFor();
export const level = (name) => page.locator('.tree button').filter({ has: page.getByText(name, { exact: true }) });

/** Returns once the nodes sample their messages. */
export async function openTree() {
  const watching = page.waitForResponse(/topic_samples(?!.*end=true)/);
  await go('#/topics/tree');
  await watching;
}

/** Leaves the tree afterwards, because it adds no rows under the pointer. */
export async function select(name) {
  await level(name).click();
  await page.mouse.move(0, 0);
}

export async function chart(path, description) {
  await page.getByLabel('Number to chart').selectOption(path);
  await page.getByRole('img', { name: description, exact: true }).waitFor();
}

export async function check(where) {
  assert.equal(await page.locator('main img, dialog img').count(), 0, `${where}: text has become markup`);
  const { violations } = await new AxeBuilder({ page }).analyze();
  wrong.push(...violations.map(({ help, nodes }) => `${where}: ${help}: ${nodes[0].html}`));
  for (const size of [PHONE, DESKTOP]) {
    await page.setViewportSize(size);
    const isTooWide = await page.locator('html, dialog, .detail').evaluateAll((all) => all.some((it) => it.scrollWidth > it.clientWidth));
    if (isTooWide) wrong.push(`${where} scrolls sideways at ${size.width} pixels`);
    if (process.env.PICTURES) await page.screenshot({ path: `${process.env.PICTURES}/${where}-${size.width}.png` });
  }
}

export async function finish() {
  await device.endAsync();
  await browser.close();
  assert.deepEqual(wrong, []);
}

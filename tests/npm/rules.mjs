// Writes, tests, watches and deletes a rule in the dashboard, on a phone. Then looks at the rules as a viewer.
// The node has the rule `fixed` in its configuration, the webhook `shop`, and the viewer `bob`.
//
//     node tests/npm/rules.mjs LINK MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { browser, require } from './browser.mjs';

const { AxeBuilder } = require('@axe-core/playwright');
const [link, address] = process.argv.slice(2);
const MARKUP = '<img src=x onerror=alert(1)>';
const TOPIC = `sensors/${MARKUP}/air`;
const SQL = 'SELECT payload.celsius AS celsius, payload.at AS at\nFROM "sensors/+/air" WHERE celsius > 30';

const device = await require('mqtt').connectAsync(`mqtt://${address}`, { reconnectPeriod: 0 });
const publish = (payload) => device.publishAsync(TOPIC, payload, { qos: 1 });
const page = await (await browser.newContext({ viewport: { width: 390, height: 800 } })).newPage();
// Ample for a busy machine. Without a limit, a failure would not name its step.
page.setDefaultTimeout(120_000);
const wrong = [];
page.on('pageerror', (error) => wrong.push(error.message));

const button = (name) => page.getByRole('button', { name, exact: true });
const click = (name) => button(name).click();
const see = (text) => page.getByText(text).first().waitFor();
const heading = (name) => page.getByRole('heading', { name, exact: true }).waitFor();
const go = (hash) => page.evaluate((hash) => { window.location.hash = hash; }, hash);
const input = (name) => page.locator(`main [name=${name}]`);
const result = page.locator('.rules [aria-live]');
const counter = (name, value) => page.locator(`tbody tr:first-child [data-label="${name}"]:text-is("${value}")`).waitFor();
const api = (method, path, body) => page.evaluate(async (request) => (await import('/api.js')).call(...request), [method, path, body]);

async function checkPage(where) {
  assert.equal(await page.locator('main img').count(), 0, `${where}: text has become markup`);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= window.innerWidth), `${where} scrolls sideways`);
  const { violations } = await new AxeBuilder({ page }).analyze();
  wrong.push(...violations.map(({ help, nodes }) => `${where}: ${help}: ${nodes[0].html}`));
}

async function test(payload, expected) {
  await input('payload').fill(payload);
  await click('Test');
  await result.getByText(expected).first().waitFor();
}

await page.goto(link);
await page.getByRole('link', { name: 'Rules' }).click();
await heading('1 rule');

// A mistake puts the cursor at its position.
await click('New rule');
await input('id').fill('hot');
await input('sql').fill('SELECT\n  \'🌡\' AS a, nope(1) AS b FROM "t"');
await input('id').press('Enter');
await see('sql: line 2, column 13');
assert.equal(await page.locator('mark').innerText(), 'nope');
assert.equal(await page.evaluate(() => document.activeElement.value.slice(document.activeElement.selectionStart)), 'nope(1) AS b FROM "t"');

// Forms and JSON show the same actions, and keep arguments that have no field.
await input('sql').fill(SQL);
await click('Edit as JSON');
await page.getByLabel('Actions as JSON').fill('[');
await click('Edit as forms');
await see('actions: this is not JSON');
await page.getByLabel('Actions as JSON').fill('[{"function": "republish", "args": {"direct_dispatch": true}}]');
await click('Edit as forms');
await click('Save');
await see('actions: action 1: republish has no topic');
await page.locator('fieldset').getByLabel('Topic').fill('alarms');
await page.getByLabel('Payload template').fill(`${MARKUP} \${celsius}`);
await click('Add action');
await page.getByLabel('Type').last().selectOption('bridge');
await page.getByRole('combobox', { name: /^Bridge/ }).selectOption('http:shop');
await input('on_error').fill('broken');

await input('topic').fill(TOPIC);
await test('{"celsius": 20}', 'No row');
await test('not JSON', 'The rule fails');
await test('{"celsius": 31, "at": 1798365992123456789}', '1 row, 2 outputs');
assert.deepEqual((await result.locator('pre').allInnerTexts()).slice(0, 2).map((text) => text.match(/1798365992123456789|<.*/)?.[0]), ['1798365992123456789', `${MARKUP} 31`]);
await checkPage('the editor');

// A busy machine may publish nothing within one trial.
await input('seconds').fill('1');
do {
  await click('Try on live traffic');
  while (await result.getByText('Running on').count()) await publish('{"celsius": 35}');
} while (await result.getByText('Nothing matched').count());
assert.match(await result.innerText(), /onerror=alert\(1\)> 35/);

await click('Save');
await see('This rule is running');
const { actions } = await api('GET', '/rules/hot');
assert.deepEqual(actions, [{ function: 'republish', args: { direct_dispatch: true, topic: 'alarms', payload: `${MARKUP} \${celsius}` } }, 'http:shop']);

// Neither new metrics nor a visit to the list disturb a draft.
await click('Edit');
await input('on_error').fill('');
await input('description').fill('Too');
await publish('{"celsius": 40}');
await publish('not JSON');
await counter('Passed', 1);
await counter('Failed', 1);
await page.getByRole('region', { name: 'Errors' }).getByText(TOPIC).waitFor();
await page.keyboard.type(' hot');
await go('#/rules');
await heading('2 rules');
await checkPage('the list');
await page.getByRole('link', { name: 'hot' }).click();
await input('description').press('Enter');
await page.locator('p', { hasText: 'Too hot' }).waitFor();
assert.equal((await api('GET', '/rules/hot')).on_error ?? null, null);
await checkPage('a rule');

await click('Reset counts');
await counter('Matched', 0);
await click('Disable');
await see('This rule is disabled');
await go('#/rules?enable=false');
await heading('1 matching rule');
await page.getByRole('link', { name: 'hot' }).click();
await click('Enable');
await see('This rule is running');
await click('Delete');
await page.locator('dialog').getByRole('button', { name: 'Delete' }).click();
await heading('1 rule');
await go('#/rules/hot');
await see('This rule does not exist');

// The form begins with an input that the rule matches.
await go('#/rules/fixed');
await see('read-only');
assert.deepEqual(await page.locator('main button').allInnerTexts(), ['Reset counts', 'Test', 'Try on live traffic']);
await click('Test');
await result.getByText('1 row').waitFor();

for (let number = 0; number < 51; number += 1) await api('POST', '/rules', { id: `many-${number}`, sql: 'SELECT * FROM "$events/client/disconnected"', actions: ['http:shop'] });
await go('#/rules');
await input('text').fill('many');
await input('text').press('Enter');
await heading('51 matching rules');
await page.getByRole('link', { name: 'Next' }).click();
await page.getByRole('link', { name: 'Previous' }).waitFor();
assert.equal(await page.locator('tbody tr').count(), 1);
await page.locator('tbody a').click();
await input('reason').fill('takenover');
await click('Test');
await result.getByText('"reason":"takenover"').first().waitFor();

await click('Log out');
await input('password').fill('bob');
await input('username').fill('bob');
await click('Log in');
await heading('Counts');
assert.deepEqual(await page.locator('main button').allInnerTexts(), ['Test']);
await click('Test');
await result.getByText('1 row, 0 outputs').waitFor();
await go('#/rules');
await heading('52 rules');
assert.equal(await button('New rule').count(), 0);

await device.endAsync();
await browser.close();
assert.deepEqual(wrong, []);

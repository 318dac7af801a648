// Follows an alarm to its rule, and reads the login sources and tables with long names.
// The node has the user database, JWT and PostgreSQL (with the password `hunter2`), and accepts anonymous clients.
//
//     node tests/npm/diagnosis.mjs LINK MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { check, click, connect, finish, follow, MARKUP, page, publish, see } from './dashboard.mjs';

const api = (...request) => page.evaluate(async (request) => (await import('/api.js')).call(...request), request);
const lineCount = (text) => page.locator('td').getByText(text, { exact: true }).first().evaluate((element) => element.getClientRects().length);

await api('POST', '/rules', { id: 'hot', name: MARKUP, sql: 'SELECT payload.celsius AS celsius FROM "air"', actions: [] });
await publish('air', 'not JSON');
await see('open the rule');
await check('alarm');
await follow('open the rule');
await see('This rule is running, always fails.');
await follow('All rules');
await see(MARKUP, page.locator('tr', { hasText: 'always fails' }));
await check('rules');
await publish('air', '{"celsius": 1}');
await publish('air', 'not JSON');
await see('running, with errors');

await click('New rule');
await page.locator('[name=sql]').fill('SELECT ');
await page.getByText('Fields and functions').click();
await click('upper');
await page.getByRole('button', { name: 'clientid' }).first().click();
await page.keyboard.press('End');
await page.keyboard.type(' AS id FROM "t/#"');
await click('Test');
assert.equal(await page.locator('[aria-live] pre').innerText(), '{\n  "id": "CLIENT-1"\n}');
await check('editor');

const LONG_NAME = 'x'.repeat(190);
const client = await connect({ clientId: LONG_NAME });
await follow('Clients');
await see(LONG_NAME);
assert.deepEqual([await lineCount('connected'), await lineCount('127.0.0.1')], [1, 1]);
await check('clients');
await client.endAsync();

const USERS = '/authentication/password_based%3Abuilt_in_database/users';
await api('POST', USERS, { user_id: LONG_NAME });
await api('POST', `${USERS}?tenant=acme`, { user_id: 'pump-7' });
await follow('Access');
await follow('acme');
const button = await page.getByRole('button', { name: 'Groups pump-7' }).boundingBox();
assert.ok(Math.abs((await page.getByRole('columnheader', { name: 'Actions' }).boundingBox()).x - button.x) < 20, 'the heading is far from its buttons');
await check('users');
await follow('Audit log');
assert.equal(await lineCount('127.0.0.1'), 1);
await check('audit');
await follow('Login sources');
await see('Order: Built-in user database, JWT, PostgreSQL.');
await see('On the listener tcp:default: JWT, Built-in user database.');
await see('auth.postgres.query');
assert.doesNotMatch(await page.content(), /hunter2/);
await check('sources');
await finish();

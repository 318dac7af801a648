// An operator watches `#` with a trace and the test client, while the login ends in each possible way.
//
//     node tests/npm/withdrawn_login.mjs HTTP_ADDRESS OTHER_HTTP_ADDRESS MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { require } from './browser.mjs';
import { asAnna, click, finish, go, logIn, loginForm, newContext, openTab, see } from './logins.mjs';

const [address, otherAddress, mqttAddress] = process.argv.slice(2);
const api = await asAnna(otherAddress);
const device = await require('mqtt').connectAsync(`mqtt://${mqttAddress}`, { reconnectPeriod: 0 });
const context = await newContext();
const page = await openTab(context, address);

// Everything that reaches the browser, also if the page does not show it.
let received = '';
const network = await context.newCDPSession(page);
await network.send('Network.enable');
network.on('Network.eventSourceMessageReceived', ({ data }) => { received += data; });
page.on('websocket', (socket) => socket.on('framereceived', ({ payload }) => { received += payload; }));

async function watchUntil(password, withdraw, isOver = () => loginForm(page)) {
  await logIn(page, 'eve', password);
  await go(page, '#/watch?topic=%23');
  const [trace, client] = [page.getByRole('region', { name: 'Trace' }), page.getByRole('region', { name: 'Test client' })];
  await trace.getByRole('checkbox').check();
  await click(trace, 'Watch');
  await see(trace, 'Watching for another');
  await click(client, 'Connect');
  await client.getByLabel('Filter').fill('#');
  await click(client, 'Subscribe');
  await see(client, 'subscribe #');
  await device.publishAsync('t', 'allowed', { qos: 1 });
  await see(trace, 'allowed');
  await see(client, 'allowed');
  assert.match(received, /allowed/);

  await withdraw();
  await device.publishAsync('t', 'withdrawn', { qos: 1 });
  await isOver();
  assert.doesNotMatch(received, /withdrawn/);
  assert.doesNotMatch(await page.content(), /allowed/);
  while ((await api('GET', '/clients?like_clientid=page-')).data.length > 0) await page.waitForTimeout(50);
  received = '';
}

async function logOut(tab) {
  const answered = tab.waitForResponse(/logout$/);
  await click(tab, 'Log out');
  await answered;
}

const addEve = () => api('POST', '/users', { username: 'eve', password: 'one', role: 'operator' });
await addEve();
await watchUntil('one', () => api('DELETE', '/users/eve'));
await addEve();
await watchUntil('one', () => api('POST', '/users/eve/change_pwd', { old_pwd: 'one', new_pwd: 'two' }));
await watchUntil('two', () => logOut(page));
await watchUntil('two', async () => {
  const otherTab = await openTab(context, address);
  await click(otherTab, 'Log out');
  await loginForm(otherTab);
  await otherTab.close();
});
await watchUntil('two', () => api('PUT', '/users/eve', { role: 'viewer' }), () => see(page, 'This view requires the role operator'));

await device.endAsync();
await finish();

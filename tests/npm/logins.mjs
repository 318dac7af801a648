// What the scripts share that log in with a password. tests/tests/http/main.rs has the users and the keys.
import assert from 'node:assert/strict';
import { browser } from './browser.mjs';

const errors = [];

/** The tabs of one context share their cookie. */
export async function newContext() {
  const context = await browser.newContext();
  // Ample for a busy machine. Without a limit, a failure would not name its step.
  context.setDefaultTimeout(90_000);
  context.on('weberror', (error) => errors.push(error.error().message));
  return context;
}

export async function openTab(context, address) {
  const page = await context.newPage();
  await page.goto(`http://${address}/`);
  return page;
}

export const click = (within, name) => within.getByRole('button', { name, exact: true }).click();
export const see = (within, text) => within.getByText(text).first().waitFor();
export const go = (page, hash) => page.evaluate((hash) => { window.location.hash = hash; }, hash);
export const loginForm = (page) => page.locator('form.login').waitFor();

export async function logIn(page, name, password = name) {
  await page.locator('[name=username]').fill(name);
  await page.locator('[name=password]').fill(password);
  await click(page, 'Log in');
  await page.locator('#name', { hasText: name }).waitFor();
}

/** Uses the API as the administrator anna does from another machine. */
export async function asAnna(address) {
  const send = (method, path, body, headers) => fetch(`http://${address}/api/v5${path}`, { method, headers, body: JSON.stringify(body) });
  const { token } = await (await send('POST', '/login', { username: 'anna', password: 'anna' })).json();
  return async (method, path, body) => {
    const answer = await send(method, path, body, { authorization: `Bearer ${token}` });
    const text = await answer.text();
    assert.ok(answer.ok, `${method} ${path}: ${text}`);
    return text && JSON.parse(text);
  };
}

export async function finish() {
  await browser.close();
  assert.deepEqual(errors, []);
}

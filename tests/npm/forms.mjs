// What the scripts for the dashboard's forms share.
import { click, dialog, page, see } from './dashboard.mjs';

export const USERS = '/authentication/password_based:built_in_database/users';
export const RULES = '/authorization/sources/built_in_database/rules';

export const input = (label, within = dialog) => within.getByRole('textbox', { name: label, exact: true });

/** Fills the fields of the open form, by their labels. */
export async function fill(values) {
  for (const [label, value] of Object.entries(values)) await input(label).fill(value);
}

/** Returns once the page has been drawn again, which moves the focus to the result. */
export async function saved(text) {
  await dialog.waitFor({ state: 'detached' });
  await page.locator('.outcome:focus').filter({ hasText: text }).waitFor();
}

export async function save(text) {
  await click('Save', dialog);
  await saved(text);
}

export async function saveFails(text) {
  await click('Save', dialog);
  await see(text, dialog.getByRole('alert'));
}

/** Uses the API beside the forms, as another administrator would. */
export function api(method, path, body) {
  return page.evaluate(async (request) => (await import('/api.js')).call(...request), [method, path, body]);
}

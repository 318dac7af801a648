// @ts-check
// Reads and changes the configuration that the cluster stores. A unit is one of its sections, such as `bridges.shop`.
import { callIf, get, Refused } from './api.js';
import { confirm } from './dom.js';

/** @typedef {{name: string, value: Record<string, unknown>, etag: string, state: string, reason: string | null}} Unit */
/** `units` has the names without the section. @typedef {{units: Map<string, Unit>, writable: boolean, destinations: string[]}} Section */
/** @typedef {{node: string | null, message: string}} Warning */
/** @typedef {{warnings: Warning[], nodes: {node: string, state: string, reason: string | null}[]}} Outcome */

/** @param {string} section @returns {Promise<Section>} */
export async function readSection(section) {
  /** @type {Map<string, Unit>} */
  const units = new Map();
  let cursor = '';
  for (;;) {
    const page = await get('/configs', { section, cursor });
    for (const unit of page.data) units.set(unit.name.slice(section.length + 1), unit);
    if (!page.next) return { units, writable: page.writable, destinations: page.destinations };
    cursor = page.next;
  }
}

/** @param {string} name @returns {Promise<Unit>} */
export const readUnit = (name) => get(`/configs/${encodeURIComponent(name)}`);

/** A key that takes a list can also have a single value. @param {unknown} value @returns {string[]} */
export const listOf = (value) => [value ?? []].flat().map(String);

/**
 * Asks first if the change deletes messages. Returns null if the user declines.
 * @param {string} method @param {string} path @param {unknown} body
 * @param {string} [etag] of the version that the user has seen
 * @returns {Promise<Outcome | null>}
 */
export async function change(method, path, body, etag) {
  /** @param {string} query @returns {Promise<Outcome>} */
  const send = (query) => callIf(etag, method, path + query, body);

  try {
    return await send('');
  } catch (error) {
    if (!(error instanceof Refused && error.code === 'CONFIRMATION_NEEDED')) throw error;
    const loss = error.message.replace(/^.*?because it deletes: /, '').replaceAll('`', '');
    const isConfirmed = await confirm(`This change deletes messages permanently (${loss}). Continue?`, 'Delete messages');
    return isConfirmed ? send('?confirm=true') : null;
  }
}

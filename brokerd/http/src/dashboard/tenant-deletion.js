// @ts-check
// Deletes a tenant: shows what will go, asks, and follows the progress of the nodes.
import { call, get } from './api.js';
import { ask, foreign, h, morph } from './dom.js';
import { errorNote } from './form-dialog.js';
import { warningLine } from './stored-controls.js';
import { some } from './words.js';

const POLL_INTERVAL = 1000;
const NOUNS = {
  users: 'user',
  groups: 'group',
  rules: 'access rule set',
  sessions: 'session',
  retained: 'retained message',
  delayed: 'delayed message',
  recorded: 'recorded message',
};

/** @typedef {keyof typeof NOUNS} Counted */
/** @typedef {Record<Counted, number> & {state: string, absent_nodes: string[], problems: import('./stored.js').Warning[]}} TenantData */

/** The numbers that are not 0. @param {TenantData} data */
function counts(data) {
  const keys = /** @type {Counted[]} */ (Object.keys(NOUNS));
  return keys.filter((key) => data[key] > 0).map((key) => some(data[key], NOUNS[key]));
}

/** Returns null if the user declines. @param {string} name @returns {Promise<import('./stored-controls.js').Done | null>} */
export async function deleteTenant(name) {
  const path = `/tenants/${encodeURIComponent(name)}`;
  /** @type {TenantData} */
  const data = await call('DELETE', `${path}?dry_run=true`);
  const absent = data.absent_nodes.join(', ');
  const answer = await ask(`Delete the tenant ${name}`,
    h('p', null, 'Delete the tenant ', foreign(name), '? Its clients are disconnected, and this is deleted permanently:'),
    h('ul', null, [...counts(data), 'its stored limits'].map((text) => h('li', null, text))),
    ...data.problems.map(warningLine),
    absent && h('p', { class: 'warn' }, 'The numbers lack the nodes that are absent: ', foreign(absent), '. The deletion will wait for them.'),
    h('div', { class: 'row' }, h('button', { value: 'no' }, 'Cancel'), h('button', { value: 'yes', class: 'grave' }, 'Delete tenant')));
  if (answer !== 'yes') return null;
  return { text: `The deletion of ${name} was accepted.`, outcome: await call('DELETE', `${path}?confirm=true`) };
}

/** @param {string} name @param {TenantData} data */
function progressLines(name, data) {
  const removed = counts(data).join(', ') || 'no users, sessions or messages';
  const problems = data.problems.map(warningLine);
  if (data.state === 'none') return [h('p', null, 'The tenant ', foreign(name), ` is deleted. Removed: ${removed}.`), ...problems];
  const state = data.state === 'waiting'
    ? h('p', { class: 'warn' }, 'The deletion of ', foreign(name), ' waits for absent nodes: ', foreign(data.absent_nodes.join(', ')), '.')
    : h('p', null, 'Deleting the tenant ', foreign(name), '… ', h('progress', { 'aria-label': 'Deleting' }));
  return [state, h('p', { class: 'small' }, `Removed so far: ${removed}. Its clients are refused until all nodes have finished. You can leave this page.`), ...problems];
}

/** Follows a deletion while the element is on the page. @param {string} name @param {() => void} onEnd */
export function deletionProgress(name, onEnd) {
  /** @param {HTMLElement[]} lines */
  const box = (lines) => h('div', { class: 'card progress', role: 'status' }, lines);
  const element = box([h('p', null, 'Deleting the tenant ', foreign(name), '…')]);

  async function poll() {
    try {
      /** @type {TenantData} */
      const data = await get(`/tenants/${encodeURIComponent(name)}/deletion`);
      morph(element, box(progressLines(name, data)));
      if (data.state === 'none') {
        onEnd();
        return;
      }
    } catch (error) {
      morph(element, box([errorNote(error)]));
    }
    setTimeout(() => element.isConnected && poll(), POLL_INTERVAL);
  }

  poll();
  return element;
}

// @ts-check
// The messages that wait for a client, one page at a time.
import { call, get } from './api.js';
import { problem } from './clients.js';
import { confirm, foreign, h } from './dom.js';
import { table } from './forms.js';
import { size, some } from './words.js';

/** @typedef {{topic: string, qos: number, state: string, size: number, payload?: string}} Queued */
/** @typedef {{list: string, position: string}} Page */

const LIMIT = 20;
const MAX_SHOWN_BYTES = 120;
const END = 'end_of_data';
/** @type {Page} */
const FIRST_QUEUED = { list: 'mqueue_messages', position: 'none' };
/** @type {Page} */
const FIRST_IN_FLIGHT = { list: 'inflight_messages', position: 'none' };

/** @param {string} base64 */
function payloadStart(base64) {
  const bytes = Uint8Array.from(atob(base64).slice(0, MAX_SHOWN_BYTES + 1), (character) => character.charCodeAt(0));
  return foreign(new TextDecoder().decode(bytes), MAX_SHOWN_BYTES);
}

/** @param {Queued} it */
const row = (it) => h('tr', null, h('td', { class: 'wide' }, foreign(it.topic)), h('td', { class: 'name' }, it.state), h('td', null, it.qos),
  h('td', { class: 'name' }, size(it.size)), it.payload !== undefined && h('td', { class: 'wide' }, payloadStart(it.payload)));

/** The messages in flight come first. @param {HTMLElement} body @param {string} path @param {Page} page @param {boolean} hasPayloads */
async function show(body, path, page, hasPayloads) {
  try {
    const query = { position: page.position, limit: LIMIT, payload: hasPayloads ? 'base64' : 'none' };
    const { data, meta } = await get(`${path}/${page.list}`, query);
    const following = page.list === FIRST_IN_FLIGHT.list && FIRST_QUEUED;
    const next = meta.position === END ? following : { list: page.list, position: meta.position };
    const heads = ['Topic', 'State', 'QoS', 'Size', ...(hasPayloads ? ['Payload'] : [])];
    const more = next && h('button', { type: 'button', onclick: () => show(body, path, next, hasPayloads) }, 'Next messages');
    const list = data.length ? table(heads, data.map(row), 'Queue') : h('p', { class: 'note' }, 'No further messages.');
    body.replaceChildren(list, ...(more ? [h('p', { class: 'note' }, more)] : []));
  } catch (error) {
    body.replaceChildren(problem(error));
  }
}

/** Only those who may purge see payloads. @param {string} path @param {import('./client.js').Client} it @param {import('./client.js').Perform | false} perform */
export function queueCard(path, it, perform) {
  const body = h('div', { 'aria-live': 'polite' }, h('p', { class: 'note' }, 'Loading…'));
  show(body, path, it.inflight_cnt ? FIRST_IN_FLIGHT : FIRST_QUEUED, Boolean(perform));
  const question = `Delete the messages that wait for ${it.clientid.slice(0, 80)}? Its session and its subscriptions stay.`;
  const purge = perform && h('button', { type: 'button', class: 'grave', onclick: async () => {
    if (await confirm(question, 'Purge')) await perform(() => call('DELETE', `${path}/mqueue_messages`));
  } }, 'Purge queue');
  const title = h('h2', null, some(it.mqueue_len + it.inflight_cnt, 'waiting message'));
  return h('section', { class: 'card' }, h('header', null, title, purge), body);
}

// @ts-check
// What has happened to a client: its connections, and its dropped messages.
import { foreign, h, sentence } from './dom.js';
import { card, table } from './forms.js';
import { count, when } from './words.js';

/** @typedef {{at: string, event: string, count: number, node: string, address: string, reason: string}} ClientEvent */
/**
 * @typedef {object} Session
 * @property {string | null} user
 * @property {string | null} tenant
 * @property {string | null} mountpoint
 * @property {string | null} disconnect_reason
 * @property {Record<string, number>} dropped
 * @property {string | null} last_dropped_at
 * @property {string | null} last_dropped_topic
 * @property {boolean} is_topic_of_newer
 */

/** @param {ClientEvent} it */
function eventRow(it) {
  const time = h('time', { datetime: it.at, title: it.at }, when(it.at));
  const event = h('span', { class: it.event === 'refused' && 'warn' }, it.event, it.count > 1 && ` ${count(it.count)} times`);
  return h('tr', null, h('td', { class: 'name' }, time), h('td', { class: 'name' }, event), h('td', { class: 'name' }, it.node),
    h('td', { class: 'small name' }, foreign(it.address)), h('td', { class: 'wide' }, sentence(it.reason)));
}

/** @param {{data: ClientEvent[], complete_since: string | null, missing_nodes: {node: string, reason: string}[]}} found */
export function eventsCard({ data, complete_since: since, missing_nodes: missing }) {
  const list = data.length ? [table(['Time', 'Event', 'Node', 'Address', 'Reason'], data.map(eventRow).reverse(), 'Recent connections')] : [];
  const extent = since ? [`${data.length ? 'This list is complete' : 'No connection is recorded'} since ${when(since)}.`] : [];
  const gaps = missing.map(({ node, reason }) => `The events of ${node} are missing: ${reason}.`);
  return card('Recent connections', ...list, h('p', { class: 'note' }, sentence([...extent, ...gaps].join(' '))));
}

/** No card if nothing was dropped. @param {Session | null} session */
export function dropsCard(session) {
  if (!session?.last_dropped_at) return [];
  const rows = Object.entries(session.dropped).map(([reason, number]) => h('tr', null, h('td', null, reason), h('td', null, count(number))));
  const whose = session.is_topic_of_newer ? ' It made room for a message to ' : ' Its topic was ';
  const topic = session.last_dropped_topic ? [whose, foreign(session.last_dropped_topic), '.'] : [];
  const last = h('p', { class: 'note' }, `The last one was dropped at ${when(session.last_dropped_at)}.`, topic);
  return [card('Dropped messages', table(['Reason', 'Messages'], rows, 'Dropped messages'), last)];
}

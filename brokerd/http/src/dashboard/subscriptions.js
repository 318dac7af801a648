// @ts-check
// The subscriptions of all nodes. A search for a topic shows who receives its messages.
import { get } from './api.js';
import { problem } from './clients.js';
import { foreign, h } from './dom.js';
import { field, form, table } from './forms.js';
import { pager, searchAt } from './parts.js';
import { some } from './words.js';

const PATH = '#/topics/subscriptions';
const LIMIT = 50;

/** @param {HTMLElement} _ @param {URLSearchParams} query @returns {Promise<Node[]>} */
export async function subscriptions(_, query) {
  const [topic, clientid] = [query.get('topic') ?? '', query.get('client') ?? ''];
  const search = form(searchAt(PATH),
    field('Receives this topic, or lies within this filter', { name: 'topic', value: topic, placeholder: 'plant/7/temperature' }),
    field('Client id', { name: 'client', value: clientid }), h('button', { class: 'main' }, 'Search'));
  const by = /[+#]/.test(topic) ? 'match_topic' : 'message_topic';
  const found = h('section', { class: 'card', 'aria-live': 'polite' }, h('p', { class: 'note' }, 'Searching…'));
  get('/subscriptions', { [by]: topic, clientid, page: query.get('page') ?? 1, limit: LIMIT })
    .then((answer) => found.replaceChildren(...list(answer, query)), (error) => found.replaceChildren(problem(error)));
  return [search, found];
}

/** @param {{data: any[], meta: {count: number, page: number, hasnext: boolean}}} answer @param {URLSearchParams} query */
function list({ data, meta }, query) {
  const header = h('header', null, h('h2', null, some(meta.count, 'subscription')), pager(PATH, query, meta));
  if (!data.length) return [header, h('p', { class: 'note' }, 'No client has such a subscription.')];
  const rows = data.map((it) => h('tr', null,
    h('td', { class: 'wide' }, h('a', { href: `#/clients/${encodeURIComponent(it.clientid)}` }, foreign(it.clientid))),
    h('td', { class: 'wide' }, foreign(it.topic)), h('td', null, it.qos), h('td', null, it.node)));
  const hasShared = data.some((it) => /^\$(share|queue)\//.test(it.topic));
  return [header, table(['Client id', 'Topic filter', 'Maximum QoS', 'Node'], rows, 'Subscriptions'),
    ...(hasShared ? [h('p', { class: 'note' }, 'In a shared subscription, each message goes to one member.')] : [])];
}

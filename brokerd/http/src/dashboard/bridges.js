// @ts-check
// The bridges, and the dead-letter queue of one of them.
import { call, get } from './api.js';
import { BRIDGE } from './bridge-form.js';
import { problem } from './clients.js';
import { ask, confirm, foreign, h, sentence } from './dom.js';
import { button, card, field, form, table, then } from './forms.js';
import { OPERATORS, pager, searchAt } from './parts.js';
import { block, decode } from './payload.js';
import { readSection } from './stored.js';
import { StoredControls } from './stored-controls.js';
import { count, lasted, some, when } from './words.js';

const PATH = '#/system/bridges';
const LIMIT = 50;

/** In the words of brokerctl. The API has those of EMQX. @param {{node: string | null, status: string}} bridge */
const state = ({ node, status }) => (!node ? 'standby: no node runs it' : status === 'connected' ? 'up' : 'down');

/** @param {any[]} all @param {boolean} mayOpen whether the role may see dead letters @param {StoredControls} [controls] for a writer */
export function bridgeTable(all, mayOpen, controls) {
  const rejected = (/** @type {any} */ it) => (it.rejected && mayOpen
    ? h('a', { href: `${PATH}?${new URLSearchParams({ name: it.name })}`, 'aria-label': `${count(it.rejected)} rejected by ${it.name}` }, count(it.rejected))
    : count(it.rejected));
  const rows = all.map((it) => h('tr', null,
    h('td', { class: 'wide' }, h('strong', null, it.name), h('small', null, ' ', foreign(it.address))),
    h('td', { class: 'wide' }, h('span', { class: it.status === 'connected' ? 'good' : 'bad' }, state(it)), ' ', sentence(it.reason)),
    h('td', { class: 'name' }, it.node ?? '–'),
    h('td', { class: 'name' }, count(it.waiting), it.oldest === null ? '' : h('small', null, ` for ${lasted(it.oldest * 1000)}`)),
    ...[it.sent, it.received, it.dropped].map((value) => h('td', { class: 'name' }, count(value))),
    h('td', { class: 'name' }, rejected(it)), controls?.cell(it.name)));
  return table(['Bridge', 'State', 'Node', 'Waiting', 'Sent', 'Received', 'Dropped', 'Rejected', ...(controls ? ['Actions'] : [])], rows, 'State of the bridges');
}

/** @type {import('./parts.js').Load} */
export async function bridges(body, query, me) {
  const [all, name, may] = [await get('/bridges'), query.get('name'), OPERATORS.includes(me.role)];
  const section = await readSection('bridges');
  const controls = new StoredControls(BRIDGE, section, body, () => bridges(body, query, me));
  const content = all.length ? bridgeTable(all, may, section.writable ? controls : undefined)
    : h('p', { class: 'note' }, 'No bridges yet. A bridge sends messages to another broker, a webhook, PostgreSQL or Kafka.');
  const list = [...controls.top(me, 'bridges'), card(some(all.length, 'bridge'), content), ...controls.unapplied()];
  if (!name || !may || !all.some((/** @type {any} */ it) => it.name === name.split(':').at(-1))) return list;
  const search = form(searchAt(PATH), h('input', { type: 'hidden', name: 'name', value: name }),
    field('Topic filter', { name: 'topic', value: query.get('topic') ?? '', placeholder: '#' }), h('button', { class: 'main' }, 'Search'));
  return [...list, search, await deadLetters(body, name, query, () => bridges(body, query, me)).catch(problem)];
}

/** @param {HTMLElement} body @param {string} name @param {URLSearchParams} query @param {() => Promise<Node[]>} again */
async function deadLetters(body, name, query, again) {
  const [path, topic] = [`/bridges/${encodeURIComponent(name)}/rejected`, query.get('topic') ?? ''];
  const { data, meta } = await get(path, { topic, page: query.get('page') ?? 1, limit: LIMIT });
  /** @param {'retry' | 'drop'} action @param {object} selection @param {string} what */
  const change = async (action, selection, what) => {
    if (action === 'drop' && !await confirm(`Delete ${what} permanently?`, 'Delete')) return;
    await then(body, async () => {
      const done = await call('POST', `${path}/${action}`, selection);
      return h('p', { role: 'status' }, `${action === 'drop' ? 'Deleted' : 'Retrying'} ${some(done.count, 'message')}.`);
    }, again);
  };
  const show = (/** @type {string} */ id) => get(`${path}/${id}`).then((message) => ask('Rejected message',
    h('p', null, foreign(message.topic)), block(decode(message)), h('div', { class: 'row' }, h('button', null, 'Close'))), (error) => body.prepend(problem(error)));
  const rows = data.map((/** @type {any} */ it) => h('tr', null,
    h('td', { class: 'small name' }, when(it.rejected_at)), h('td', { class: 'name' }, it.direction, it.retrying && h('small', null, ', retrying')),
    h('td', { class: 'wide' }, foreign(it.topic)), h('td', { class: 'wide' }, foreign(it.reason, 600)),
    h('td', { class: 'acts' }, h('span', { class: 'row end' }, button('Show', it.id, () => show(it.id)),
      button('Retry', it.id, () => change('retry', { ids: [it.id] }, '')), button('Delete', it.id, () => change('drop', { ids: [it.id] }, 'this message'), true)))));
  const [matching, what] = [topic ? { topic } : { all: true }, topic ? 'all matching messages' : 'all rejected messages'];
  return h('section', { class: 'card' }, h('header', null, h('h2', null, `${some(meta.count, 'rejected message')} of `, foreign(name)), pager(PATH, query, meta)),
    data.length ? [h('div', { class: 'row inner' }, button('Retry all', what, () => change('retry', matching, what)), button('Delete all', what, () => change('drop', matching, what), true)),
      table(['Rejected', 'Direction', 'Topic', 'Reason', 'Actions'], rows, 'Dead-letter queue')]
      : h('p', { class: 'note' }, topic ? 'No rejected message matches.' : 'The dead-letter queue is empty.'));
}

// @ts-check
// The tab "Stored messages": the search form, and the histories that record messages.
import { foreign, h } from './dom.js';
import { card, field, form, table, textBlock } from './forms.js';
import { HISTORY } from './history-form.js';
import { listHistories } from './message-history.js';
import { MessageSearch } from './message-search.js';
import { searchAt, selectField } from './parts.js';
import { readSection } from './stored.js';
import { StoredControls } from './stored-controls.js';
import { count, size, some, when } from './words.js';

const PATH = '#/topics/messages';
const PERIODS = { '15m': 'Last 15 minutes', '1h': 'Last hour', '1d': 'Last day', '7d': 'Last 7 days', all: 'All', custom: 'From … until …' };
const MAX_HISTORIES = 100;

const setup = () => h('div', { class: 'stack' },
  h('p', null, 'To record the messages of some topics, add a section like this to the configuration of every node:'),
  textBlock('[history.air]\ntopic = ["sensors/#"]\nkeep = "1h"'),
  h('p', null, 'Then run ', h('code', null, 'brokerctl conf reload'), '. No restart is needed. The manual has the details in ', h('code', null, 'docs/history.md'), '.'));

/** @param {number} seconds */
function exactDuration(seconds) {
  const [name, unit] = Object.entries({ day: 86400, hour: 3600, minute: 60 }).find(([, unit]) => seconds % unit === 0) ?? ['second', 1];
  return some(seconds / unit, name);
}

/** @param {import('./message-history.js').History} it @param {HTMLElement | false} actions */
const historyRow = (it, actions) => h('tr', null, h('td', null, foreign(it.name)),
  h('td', null, it.topics.map((topic) => h('div', null, h('a', { href: `${PATH}?${new URLSearchParams({ topic })}` }, foreign(topic))))),
  h('td', null, it.node ?? h('span', { class: 'bad' }, 'unavailable')), h('td', null, exactDuration(it.keep_seconds)),
  [count(it.messages), `${size(it.bytes)} of ${size(it.max_bytes)}`, it.complete_since && when(it.complete_since)].map((text) => h('td', null, (it.node && text) || '–')), actions);

/** @param {URLSearchParams} query @param {string} topic @param {string} period */
function searchForm(query, topic, period) {
  const menu = selectField('Period', 'period', PERIODS, period);
  const times = [['From', 'since'], ['Until', 'until']].map(([label, name]) => field(label, { name, type: 'datetime-local', value: query.get(name) }));
  const showTimes = () => {
    for (const time of times) Object.assign(time, { className: 'narrow long', hidden: menu.querySelector('select')?.value !== 'custom' });
  };
  menu.addEventListener('change', showTimes);
  showTimes();
  return form(searchAt(PATH), field('Topic filter', { name: 'topic', value: topic, required: true }),
    Object.assign(field('Client id', { name: 'clientid', value: query.get('clientid'), placeholder: 'any' }), { className: 'narrow' }), menu, ...times,
    selectField('Order', 'order', { newest: 'Newest first', oldest: 'Oldest first' }, query.get('order')), h('button', { class: 'main' }, 'Search'));
}

/** The form has local times, and the broker needs a time zone. @param {string | null} local */
const toUtc = (local) => (local ? new Date(local).toJSON() ?? local : undefined);

/** @type {import('./parts.js').Load} */
export async function messages(body, query, me) {
  const [histories, section] = await Promise.all([listHistories(), readSection('history')]);
  const { writable } = section;
  const controls = new StoredControls(HISTORY, section, body, () => messages(body, query, me));
  const top = controls.top(me, 'histories');
  if (!histories.length) {
    const advice = writable ? h('p', { class: 'note' }, 'A history records the messages of some topics. Add one here, or select a topic in the topic tree.') : setup();
    return [...top, card('No message history is configured', advice), ...controls.unapplied()];
  }
  const [topic, period] = [query.get('topic') || (histories.flatMap((it) => it.topics).length > 1 ? '#' : histories[0].topics[0]), Object.keys(PERIODS).find((name) => name === query.get('period')) ?? '1h'];
  const range = period === 'custom' ? { since: toUtc(query.get('since')), until: toUtc(query.get('until')) } : { since: period === 'all' ? undefined : period };
  const search = new MessageSearch({ topic, ...range, clientid: query.get('clientid') ?? '', order: query.get('order') ?? '' });
  search.fill();
  const rows = histories.slice(0, MAX_HISTORIES).map((it) => historyRow(it, writable && controls.cell(it.name)));
  return [...top, searchForm(query, topic, period), search.element, card(some(histories.length, 'message history', 'message histories'),
    table(['Name', 'Topics', 'Node', 'Keeps', 'Messages', 'Size', 'Complete since', ...(writable ? ['Actions'] : [])], rows, 'Message histories'),
    h('details', { hidden: writable }, h('summary', { class: 'inner small' }, 'Record further topics'), setup())), ...controls.unapplied()];
}

// @ts-check
// What is wrong, what to do first, and how the cluster does, as it comes.
import { line } from './chart.js';
import { deed } from './access.js';
import { alarmLink } from './alarm-link.js';
import { get } from './api.js';
import { bridgeTable } from './bridges.js';
import * as dead from './dead.js';
import { foreign, h, morph, sentence } from './dom.js';
import { dropped, sum as total } from './history.js';
import { OPERATORS } from './parts.js';
import { count, lasted, rate, size, some, when } from './words.js';

/** @typedef {{in: number, out: number, dropped: number, connected: number, disconnected: number, refused: number}} Rates */
/** @typedef {{backend: string, state: string, reason: string, p99: number}} Store */
/** @typedef {{name: string, state: string, reason: string, since: number, version: string, uptime: number | null, rates: Rates | null, stats: Record<string, number>, store: Store | null}} Member */
/** @typedef {{nodes: string[], name: string, subject: string, what: string, statement?: string, fields?: object, remedy?: string, since: number, severity: string, next: string}} Alarm */
/** @typedef {{clientid: string, node: string, connected: boolean, waiting: number, dropped: number, received: number, sent: number}} Client */
/** @typedef {{name: string, node: string | null, status: string, reason: string, waiting: number, oldest: number | null, rejected: number}} Bridge */
/** @typedef {{at: number, node: string, version: string, nodes: Member[], alarms: Alarm[], worst: Client[], bridges: Bridge[]}} Look */

/** An hour, in tens of seconds: what the nodes remember, and then what comes. */
const ROOM = 360;
const STEP = 10000;

/** @type {Record<'clients' | 'in' | 'out' | 'dropped', (number | null)[]>} */
const lately = { clients: [], in: [], out: [], dropped: [] };
let noted = 0;
/** @type {Look | null} */
let last = null;
/** @type {'waiting' | 'dropped' | 'received' | 'sent'} */
let by = 'waiting';

/** The sum over all nodes, or nothing where none has it. @param {Look} look @param {(member: Member) => number | null | undefined} of */
function sum(look, of) {
  const all = look.nodes.map(of).filter((value) => value !== null && value !== undefined);
  return all.length ? all.reduce((a, b) => a + b, 0) : null;
}

/** @param {Look} look */
export function note(look) {
  last = look;
  dead.note(look);
  const totals = {
    clients: sum(look, (it) => it.stats['live_connections.count']),
    in: sum(look, (it) => it.rates?.in),
    out: sum(look, (it) => it.rates?.out),
    dropped: sum(look, (it) => it.rates?.dropped),
  };
  // The newest point is of this moment, and stays once its ten seconds are over.
  const isNext = look.at - noted >= STEP;
  if (isNext) noted = look.at;
  for (const [name, value] of Object.entries(totals)) {
    const series = lately[/** @type {keyof typeof lately} */ (name)];
    if (!isNext) series.pop();
    series.push(value);
    if (series.length > ROOM) series.shift();
  }
}

/** The last changes; nothing for who may not see them. @type {any[] | null} */
let changes = null;
/** When they were asked for. */
let asked = 0;
let may = false;
let role = '';

async function askChanges() {
  if (!may || Date.now() - asked < STEP) return;
  asked = Date.now();
  changes = (await get('/audit', { limit: 6 }).catch(() => null))?.data ?? changes;
}

/** What was before the page was opened. @param {{role: string}} me */
export async function remember(me) {
  role = me.role;
  may = ['administrator', 'security'].includes(me.role);
  if (!may) changes = null;
  asked = 0;
  const past = await get('/history', { latest: 3600 }).catch(() => null);
  if (!past) return;
  dead.remember(past);
  const before = { clients: total(past, 'live_connections.count'), in: total(past, 'messages.received'), out: total(past, 'messages.sent'), dropped: dropped(past) };
  for (const [name, line] of Object.entries(before)) {
    const known = line.findIndex((value) => value !== null);
    const series = lately[/** @type {keyof typeof lately} */ (name)];
    if (known >= 0) series.splice(0, series.length, ...line.slice(known), ...series.slice(-1));
  }
}

/** How it is, in a sentence or two. @param {Look} look @returns {['good' | 'warn' | 'bad', string]} */
export function verdict(look) {
  const missing = look.nodes.filter((node) => node.state === 'down' || node.state === 'silent');
  const dropped = sum(look, (it) => it.rates?.dropped) ?? 0;
  const refused = sum(look, (it) => it.rates?.refused) ?? 0;
  const isGrave = missing.length > 0 || look.alarms.some((alarm) => alarm.severity === 'critical');
  const said = [];
  if (missing.length) {
    const names = missing.length > 3 ? some(missing.length, 'node') : missing.map((node) => node.name).join(', ');
    said.push(`${names} ${missing.length === 1 ? 'does' : 'do'} not answer. ${look.nodes.length - missing.length} of ${look.nodes.length} nodes answer.`);
  }
  else said.push(look.nodes.length === 1 ? 'The node is up.' : `All ${look.nodes.length} nodes are up.`);
  if (dropped > 0) said.push(`${rate(dropped)} messages per second are dropped.`);
  if (refused > 0) said.push(`${rate(refused)} clients per second are refused.`);
  if (look.alarms.length) said.push(look.alarms.length === 1 ? 'One problem needs attention.' : `${look.alarms.length} problems need attention.`);
  else if (!missing.length && !dropped && !refused) said.push('No problems.');
  return [isGrave ? 'bad' : look.alarms.length || dropped > 0 || refused > 0 ? 'warn' : 'good', said.join(' ')];
}

/** @param {Look} look */
function head(look) {
  const [tone, said] = verdict(look);
  const mark = { good: '✓', warn: '!', bad: '✕' }[tone];
  return h('section', { class: 'verdict', 'aria-label': 'Summary' },
    h('span', { class: `mark ${tone}`, 'aria-hidden': 'true' }, mark), h('h1', { 'aria-live': 'polite' }, said),
    h('time', { class: 'small' }, when(look.at)));
}

/** @param {Alarm} alarm */
function nextStep(alarm) {
  const link = alarmLink(alarm, role);
  return h('p', { class: 'next small' }, 'Next: ', link && [link, ', or run '], h('code', null, alarm.next));
}

/** @param {string} name @param {string} subject */
export const hasAlarm = (name, subject) => last?.alarms.some((alarm) => alarm.name === name && alarm.subject === subject) ?? false;

/** @param {Look} look */
function alarms(look) {
  const rows = look.alarms.map((alarm) => h('li', { class: alarm.severity === 'critical' ? 'critical' : '' },
    h('strong', { class: alarm.severity === 'critical' ? 'bad' : 'warn' }, alarm.severity === 'critical' ? 'Critical' : 'Warning'),
    h('p', null, sentence(alarm.statement ?? alarm.what)),
    h('span', { class: 'small since' }, `${lasted(look.at - alarm.since)}, reported by ${alarm.nodes.join(', ')}`),
    [Object.entries(alarm.fields ?? {}).map((it) => it.join(': ').replaceAll('_', ' ')).join(', '), alarm.remedy]
      .map((text) => text ? h('p', { class: 'next small' }, sentence(text)) : null),
    alarm.name === 'member_down' && dead.loss(alarm.subject, look),
    alarm.next && nextStep(alarm)));
  return h('ul', { class: 'alarms', 'aria-label': 'Alarms', hidden: !rows.length }, rows);
}

/** @param {string} name @param {number | null} value @param {(value: number | null) => string} say @param {string} unit @param {(number | null)[]} series */
function tile(name, value, say, unit, series) {
  const tone = name === 'Dropped' && (value ?? 0) > 0 ? ' warn' : '';
  return h('div', { class: `card tile${tone}` }, h('h2', null, name),
    h('div', { class: `value${tone}` }, say(value), ' ', h('small', null, unit)),
    h('div', { class: 'spark' }, h('span', { class: 'small' }, `0 to ${say(Math.max(1, ...series.map((value) => value ?? 0)))}`), line(series, Math.max(15, series.length))));
}

/** @param {Look} look */
function tiles(look) {
  const newest = (/** @type {(number | null)[]} */ series) => series[series.length - 1] ?? null;
  const away = (sum(look, (it) => it.stats['connections.count']) ?? 0) - (newest(lately.clients) ?? 0);
  return h('section', { class: 'tiles', 'aria-label': 'Metrics' },
    tile('Connected clients', newest(lately.clients), count, away > 0 ? `and ${count(away)} offline` : '', lately.clients),
    tile('Messages in', newest(lately.in), rate, 'per second', lately.in),
    tile('Messages out', newest(lately.out), rate, 'per second', lately.out),
    tile('Dropped', newest(lately.dropped), rate, 'per second', lately.dropped));
}

/** @param {Member} node */
function memory(node) {
  const [used, limit] = [node.stats['memory.used.bytes'], node.stats['memory.limit.bytes']];
  if (!used) return '–';
  if (!limit) return size(used);
  return h('span', { title: `of ${size(limit)}` }, size(used), h('meter', { min: 0, max: limit, high: limit * 0.8, value: used, 'aria-hidden': 'true' }));
}

/** @param {Member} node */
function store(node) {
  if (!node.store) return '–';
  const { backend, state, reason, p99 } = node.store;
  if (backend === 'memory') return h('span', { title: 'Sessions are lost when the process ends: persistence.backend is memory' }, 'in memory');
  if (state !== 'ok') return h('strong', { class: 'bad', title: reason }, `${backend}: ${state}`);
  return `${backend}${p99 ? `, ${rate(p99 / 1000)} ms` : ''}`;
}

/** @param {Look} look */
function nodes(look) {
  const heads = ['Node', 'State', 'Clients', 'In /s', 'Out /s', 'Dropped /s', 'Memory', 'Queued for others', 'Store', 'Uptime'];
  const rows = look.nodes.map((node) => {
    const isUp = node.state === 'up';
    const tone = { up: 'good', joining: 'warn', leaving: 'warn' }[node.state] ?? 'bad';
    const state = isUp ? 'up' : `${node.state} for ${lasted(look.at - node.since)}`;
    /** @param {import('./dom.js').Child} value */
    const cell = (value) => h('td', { class: `n${isUp ? '' : ' none'}` }, value);
    return h('tr', null,
      h('td', { class: 'name' }, h('strong', null, node.name), node.name === look.node && look.nodes.length > 1 && h('small', null, ' this node')),
      h('td', { class: isUp ? '' : 'wide' }, h('span', { class: tone }, state), !isUp && node.reason && h('small', null, ' ', sentence(node.reason))),
      cell(count(node.stats['live_connections.count'])), cell(rate(node.rates?.in)), cell(rate(node.rates?.out)),
      cell(rate(node.rates?.dropped)), cell(memory(node)),
      cell(count(node.stats['cluster.queue.messages'])), cell(store(node)), cell(node.uptime === null ? '–' : lasted(node.uptime)));
  });
  return h('section', { class: 'card', 'aria-label': 'Nodes' }, h('div', { class: 'scroll' }, h('table', { class: 'cards' },
    h('thead', null, h('tr', null, heads.map((name, at) => h('th', { scope: 'col', class: at > 1 ? 'n' : '' }, name)))), h('tbody', null, rows))));
}

/** @param {Look} look */
function bridges({ bridges }) {
  return h('section', { class: 'card', 'aria-label': 'Bridges', hidden: !bridges.length }, bridgeTable(bridges, OPERATORS.includes(role)));
}

const KINDS = { waiting: 'Queued', dropped: 'Dropped', received: 'Published', sent: 'Delivered' };

/** @param {Look} look */
function worst(look) {
  const rows = look.worst.filter((client) => client[by] > 0).sort((a, b) => b[by] - a[by]).slice(0, 8);
  const what = { waiting: 'Queued messages', dropped: 'Dropped messages', received: 'Published messages', sent: 'Delivered messages' }[by];
  return h('section', { class: 'card', 'aria-label': 'Top clients' },
    h('header', null, h('h2', null, 'Top clients'), h('div', { class: 'tabs' },
      Object.entries(KINDS).map(([kind, name]) => h('button', { type: 'button', 'data-by': kind, 'aria-pressed': String(kind === by) }, name)))),
    rows.length
      ? h('table', null, h('thead', null, h('tr', null, h('th', { scope: 'col' }, 'Client id'), h('th', { scope: 'col', class: 'n' }, 'Node'), h('th', { scope: 'col', class: 'n' }, what))), h('tbody', null, rows.map((client) => h('tr', null,
        h('td', null, h('a', { href: `#/clients/${encodeURIComponent(client.clientid)}` }, foreign(client.clientid))),
        h('td', { class: 'small n' }, client.node, client.connected ? '' : ', offline'),
        h('td', { class: 'n' }, count(client[by]))))))
      : h('p', { class: 'note' }, by === 'dropped' ? 'No dropped messages.' : by === 'waiting' ? 'No queued messages.' : 'No messages yet.'));
}

/** @param {Look} look */
function more(look) {
  const facts = [
    ['Subscriptions', 'subscriptions.count'], ['Topic filters', 'topics.count'],
  ].map(([name, of]) => [name, count(sum(look, (it) => it.stats[of]))]);
  facts.push(['Connects per second', rate(sum(look, (it) => it.rates?.connected))]);
  facts.push(['Disconnects per second', rate(sum(look, (it) => it.rates?.disconnected))]);
  facts.push(['Refused per second', rate(sum(look, (it) => it.rates?.refused))]);
  facts.push(['Version', [...new Set(look.nodes.map((node) => node.version))].join(', ')]);
  return h('section', { class: 'card', 'aria-label': 'More metrics' }, h('header', null, h('h2', null, 'The cluster')),
    h('dl', { class: 'facts' }, facts.map(([name, value]) => h('div', null, h('dt', null, name), h('dd', null, value)))));
}

function changed() {
  if (!changes) return null;
  return h('section', { class: 'card', 'aria-label': 'Recent changes' }, h('header', null, h('h2', null, 'Recent changes'), h('a', { class: 'small', href: '#/access/audit' }, 'All')),
    changes.length ? h('table', null, h('thead', null, h('tr', null, ['Time', 'Change'].map((name) => h('th', { scope: 'col' }, name)))), h('tbody', null, changes.map((it) => h('tr', null, h('td', { class: 'small name' }, when(it.created_at)), h('td', null, deed(it), it.failure && h('span', { class: 'warn' }, ' failed'))))))
      : h('p', { class: 'note' }, 'No changes yet.'));
}

/** @param {HTMLElement} main */
export function draw(main) {
  askChanges();
  if (!last) return main.replaceChildren(h('p', { class: 'small', 'data-view': 'now' }, 'Loading…'));
  const view = h('main', { id: 'main', tabindex: '-1' }, head(last), alarms(last), tiles(last), nodes(last), bridges(last),
    h('div', { class: 'pair' }, worst(last), h('div', { class: 'charts' }, changed(), more(last))));
  morph(main, view);
}

/** @param {Event} event @param {HTMLElement} main */
export function clicked(event, main) {
  const button = event.target instanceof Element ? event.target.closest('[data-by]') : null;
  if (!button) return;
  by = /** @type {typeof by} */ (button.getAttribute('data-by'));
  draw(main);
}

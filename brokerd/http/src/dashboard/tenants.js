// @ts-check
// The tenants, with their users and their usage against their limits.
import { get } from './api.js';
import { problem } from './clients.js';
import { foreign, h } from './dom.js';
import { card, field, form, table } from './forms.js';
import { pager, searchAt } from './parts.js';
import { readSection } from './stored.js';
import { outcomeNote, perform, writersNote } from './stored-controls.js';
import { deleteTenant, deletionProgress } from './tenant-deletion.js';
import { editTenant, hasLimitsInFile } from './tenant-form.js';
import { count, size, some } from './words.js';

const PATH = '#/tenants';
const LIMIT = 50;
const MAX_LINKS = 12;
/** The roles that may see users. */
const SECURITY = ['administrator', 'security'];

/** @typedef {Record<'connections' | 'sessions' | 'messages_rate' | 'queued_bytes' | 'connections_refused' | 'messages_refused' | 'pauses', number>} Usage */
/** @typedef {Record<'users' | 'groups' | 'retained_bytes' | 'stored_bytes' | 'max_connections' | 'max_messages_rate' | 'max_stored_bytes', number>} Totals */
/** @typedef {Usage & Totals & {name: string, listeners: string[]}} Tenant */
/** @typedef {import('./dom.js').Child} Child */

/** @param {HTMLElement} main @param {URLSearchParams} query @param {{role: string}} me */
export async function draw(main, query, me) {
  const body = h('div', { class: 'charts' }, h('p', { class: 'small' }, 'Loading…'));
  main.replaceChildren(h('h1', { class: 'small' }, 'Tenants'), body);
  const name = query.get('name');
  try {
    body.replaceChildren(...await (name ? one(body, name, me) : list(body, query, me)));
  } catch (error) {
    body.replaceChildren(problem(error));
  }
}

/** A limit of 0 is none. @param {number} value @param {number} limit @param {(value: number) => string} format */
function used(value, limit, format) {
  if (!limit) return format(value);
  return h('span', { class: value >= limit && 'warn' }, `${format(value)} of ${format(limit)}`,
    h('meter', { min: 0, max: limit, high: limit * 0.8, value, 'aria-hidden': 'true' }));
}

/** The values that the list and the details share. @param {Tenant} it @param {{role: string}} me @returns {[string, Child][]} */
function values(it, me) {
  const users = `${some(it.users, 'user')}, ${some(it.groups, 'group')}`;
  return [
    ['Users', SECURITY.includes(me.role) ? h('a', { href: `#/access/users?${new URLSearchParams({ tenant: it.name })}` }, users) : users],
    ['Connections', used(it.connections, it.max_connections, count)],
    ['Sessions', h('a', { href: `#/clients?${new URLSearchParams({ by: 'tenant', text: it.name })}` }, some(it.sessions, 'session'))],
    ['Messages per second', used(it.messages_rate, it.max_messages_rate, count)],
    ['Stored', used(it.stored_bytes, it.max_stored_bytes, size)],
    ['Refused', count(it.connections_refused + it.messages_refused)],
  ];
}

/** @param {Child[]} cells */
const numbers = (cells) => cells.map((cell) => h('td', { class: 'name' }, cell));

/** @param {string | null} name */
const editAndReport = (name) => editTenant(name).then((done) => done && outcomeNote(done));

/**
 * @param {HTMLElement} body @param {URLSearchParams} query @param {{role: string}} me
 * @param {string[]} [deleted] tenants whose deletion is shown even if it has ended
 * @returns {Promise<Node[]>}
 */
async function list(body, query, me, deleted = []) {
  // The list fails while a node hangs, which is when the progress of a deletion matters most.
  const loadUsage = () => usageList(query, me).catch((error) => [problem(error)]);
  const [{ units, writable }, content] = await Promise.all([readSection('tenants.deleted'), loadUsage()]);
  const usage = h('div', { class: 'charts' }, content);
  const refresh = async () => usage.replaceChildren(...await loadUsage());
  const deletions = [...new Set([...deleted, ...units.keys()])].map((name) => deletionProgress(name, refresh));
  const add = () => perform(body, () => editAndReport(null), () => list(body, query, me));
  const top = writable ? h('div', { class: 'row' }, h('button', { type: 'button', class: 'main', onclick: add }, 'Add tenant')) : writersNote(me, 'add and change tenants');
  return [...deletions, ...(top ? [top] : []), usage];
}

/** The buttons of one tenant, or the note about writers. @param {HTMLElement} body @param {string} name @param {{role: string}} me */
async function controls(body, name, me) {
  if (!(await readSection('tenants.deleted')).writable) return writersNote(me, 'change this tenant');
  // If a node does not answer, the page still opens, and the broker refuses a change that a file hides.
  const isInFile = await hasLimitsInFile(name).catch(() => false);
  const edit = () => perform(body, () => editAndReport(name), () => one(body, name, me));
  let hasBegun = false;
  const remove = () => perform(body, async () => {
    const done = await deleteTenant(name);
    if (!done) return null;
    hasBegun = true;
    if (body.isConnected) history.replaceState(null, '', PATH);
    return outcomeNote(done);
  }, () => (hasBegun ? list(body, new URLSearchParams(), me, [name]) : one(body, name, me)));
  return h('div', { class: 'row' },
    !isInFile && h('button', { type: 'button', onclick: edit }, 'Edit limits'),
    h('button', { type: 'button', class: 'grave', onclick: remove }, 'Delete tenant'),
    isInFile && h('span', { class: 'small' }, 'The limits are read-only, because they are set in the file.'));
}

/** @param {URLSearchParams} query @param {{role: string}} me @returns {Promise<Node[]>} */
async function usageList(query, me) {
  const text = query.get('text') ?? '';
  /** @type {{data: Tenant[], meta: {count: number, page: number, hasnext: boolean}}} */
  const { data, meta } = await get('/tenants', { like_name: text, page: query.get('page') ?? 1, limit: LIMIT });
  const search = form(searchAt(PATH), field('Name contains', { name: 'text', value: text, type: 'search' }), h('button', { class: 'main' }, 'Search'));
  const rows = data.map((it) => h('tr', null,
    h('td', { class: 'wide' }, h('a', { href: `${PATH}?${new URLSearchParams({ name: it.name })}` }, foreign(it.name))),
    numbers(values(it, me).map(([, value]) => value))));
  const none = text ? 'No name of a tenant contains this text.' : 'No tenants yet. The key tenant of a listener gives its clients one.';
  return [search, h('section', { class: 'card' }, h('header', null, h('h2', null, some(meta.count, 'tenant')), pager(PATH, query, meta)),
    data.length ? table(['Name', ...values(data[0], me).map(([name]) => name)], rows, 'Usage of tenants') : h('p', { class: 'note' }, none))];
}

/** @param {HTMLElement} body @param {string} name @param {{role: string}} me @returns {Promise<Node[]>} */
async function one(body, name, me) {
  /** @type {Tenant & {shared_listeners: string[], nodes: (Usage & {node: string})[]}} */
  const it = await get(`/tenants/${encodeURIComponent(name)}`);
  const listeners = [...it.listeners, ...it.shared_listeners.map((id) => `${id} (shared)`)];
  /** @type {[string, Child][]} */
  const facts = [...values(it, me), ['Retained', size(it.retained_bytes)], ['Listeners', foreign(listeners.join(', ') || 'none', 1000)]];
  const rows = it.nodes.map((part) => h('tr', null, h('td', { class: 'wide' }, foreign(part.node)),
    numbers([count(part.connections), count(part.sessions), count(part.messages_rate), size(part.queued_bytes), count(part.connections_refused), count(part.messages_refused), count(part.pauses)])));
  const heads = ['Node', 'Connections', 'Sessions', 'Messages per second', 'Queued', 'Refused connections', 'Refused messages', 'Pauses'];
  const buttons = await controls(body, name, me);
  return [h('p', { class: 'small' }, h('a', { href: PATH }, 'All tenants')), ...(buttons ? [buttons] : []),
    h('section', { class: 'card' }, h('header', null, h('h2', null, foreign(it.name))),
      h('dl', { class: 'facts' }, facts.map(([title, value]) => h('div', null, h('dt', null, title), h('dd', null, value))))),
    card('By node', table(heads, rows, 'Usage by node'))];
}

/** Links to the users and groups of each tenant. The list of users works without them. @param {string} current @returns {Promise<Node[]>} */
export async function tenantLinks(current) {
  /** @type {{data: Tenant[], meta: {hasnext: boolean}} | null} */
  const page = await get('/tenants', { limit: MAX_LINKS }).catch(() => null);
  if (!page?.data.length) return [];
  const link = (/** @type {string} */ tenant) => h('a', { href: `#/access/users?${new URLSearchParams({ tenant })}`, 'aria-current': tenant === current && 'true' }, tenant ? foreign(tenant, 40) : 'no tenant');
  return [h('div', { class: 'tabs' }, h('span', { class: 'small' }, 'Users and groups of:'), link(''), page.data.map(({ name }) => link(name)),
    page.meta.hasnext && h('a', { href: PATH }, 'further tenants'))];
}

// @ts-check
// The list of clients, and its search.
import { Refused, get } from './api.js';
import { foreign, h } from './dom.js';
import { pager } from './parts.js';
import { count, some } from './words.js';

const LIMIT = 50;
const BY = { like_clientid: 'Client id contains', like_username: 'User name contains', ip_address: 'Address is', tenant: 'Tenant is' };

/** @param {unknown} error */
export const problem = (error) => h('p', { class: 'problem', role: 'alert' }, error instanceof Refused ? error.message : String(error));

/** @param {HTMLElement} main @param {URLSearchParams} query */
export async function list(main, query) {
  const [by, text, state, page] = [query.get('by') ?? 'like_clientid', query.get('text') ?? '', query.get('state') ?? '', Number(query.get('page') ?? 1)];
  const select = h('select', { name: 'by' }, Object.entries(BY).map(([value, name]) => h('option', { value, selected: value === by }, name)));
  const states = h('select', { name: 'state' }, [['', 'All'], ['connected', 'Connected'], ['disconnected', 'Offline']]
    .map(([value, name]) => h('option', { value, selected: value === state }, name)));
  const form = h('form', { class: 'search', role: 'search', onsubmit: (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const given = new FormData(/** @type {HTMLFormElement} */ (event.target));
    location.hash = `#/clients?${new URLSearchParams([...given].map(([name, value]) => [name, String(value)]))}`;
  } },
  h('label', { class: 'narrow long' }, 'Search by', select),
  h('label', null, 'Text', h('input', { name: 'text', value: text, type: 'search', autocomplete: 'off', spellcheck: 'false', autofocus: true })),
  h('label', { class: 'narrow' }, 'State', states), h('button', { class: 'main' }, 'Search'));
  const found = h('section', { class: 'card', 'aria-live': 'polite' }, h('p', { class: 'note' }, 'Searching…'));
  main.replaceChildren(h('h1', { class: 'small' }, 'Clients of all nodes'), form, found);
  try {
    const answer = await get('/clients', { [by]: text, conn_state: state, page, limit: LIMIT });
    found.replaceChildren(...rows(answer, query));
  } catch (error) {
    found.replaceWith(problem(error));
  }
}

/** @param {any} answer @param {URLSearchParams} query */
function rows({ data, meta }, query) {
  const title = h('header', null, h('h2', null, some(meta.count, 'client')), pager('#/clients', query, meta));
  const id = (query.get('by') ?? 'like_clientid') === 'like_clientid' && query.get('text');
  const events = id && [' ', h('a', { href: `#/clients/${encodeURIComponent(id)}` }, 'See the recent connections of ', foreign(id, 80))];
  if (!data.length) return [title, h('p', { class: 'note' }, 'No matching clients. A client without a session disappears from this list when it disconnects.', events)];
  const heads = ['Client id', 'User', 'State', 'Node', 'Address', 'Subscriptions', 'Queued', 'Dropped'];
  return [title, h('div', { class: 'scroll' }, h('table', { class: 'cards' },
    h('thead', null, h('tr', null, heads.map((name, at) => h('th', { scope: 'col', class: at > 4 ? 'n' : '' }, name)))),
    h('tbody', null, data.map((/** @type {any} */ it) => h('tr', null,
      h('td', { class: 'wide' }, h('a', { href: `#/clients/${encodeURIComponent(it.clientid)}` }, foreign(it.clientid))),
      h('td', { class: it.username ? '' : 'none' }, it.username ? foreign(it.username) : ''),
      h('td', null, h('span', { class: it.connected ? 'good' : 'small' }, it.connected ? 'connected' : 'offline')),
      h('td', { class: 'name' }, it.node), h('td', { class: 'small name' }, foreign(it.ip_address)),
      h('td', { class: 'n' }, count(it.subscriptions_cnt)),
      h('td', { class: 'n' }, count(it.mqueue_len)),
      h('td', { class: 'n' }, count(it.mqueue_dropped)))))))];
}

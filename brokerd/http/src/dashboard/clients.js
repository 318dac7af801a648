// @ts-check
// Clients: find one, and see whether it is there, since when, what waits for it, and what it is subscribed to.
import { Refused, call, get } from './api.js';
import { confirm, foreign, h } from './dom.js';
import { pager } from './parts.js';
import { count, lasted, some, when } from './words.js';

const LIMIT = 50;
const BY = { like_clientid: 'Client id contains', like_username: 'User name contains', ip_address: 'Address is' };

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
  if (!data.length) return [title, h('p', { class: 'note' }, 'No matching clients. A client without a session disappears from this list when it disconnects.')];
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

/** Is it there, where, since when, and if not, why not. @param {any} it */
function story(it) {
  const from = it.port ? `${it.ip_address}:${it.port}` : it.ip_address;
  const since = lasted(Date.now() - Date.parse(it.connected ? it.connected_at : it.disconnected_at ?? it.connected_at));
  if (it.connected) return `Connected to ${it.node} for ${since}, from ${from}.`;
  const rest = it.mqueue_len ? ` ${some(it.mqueue_len, 'message is', 'messages are')} queued for it.` : '';
  return `Offline for ${since}. Its session is on ${it.node}${from ? `. Its last address was ${from}` : ''}.${rest}`;
}

/** @param {HTMLElement} main @param {string} id @param {{role: string}} me */
export async function one(main, id, me) {
  const back = h('p', { class: 'small' }, h('a', { href: '#/clients' }, 'Clients'));
  const path = `/clients/${encodeURIComponent(id)}`;
  try {
    const [it, subscriptions] = await Promise.all([get(path), get(`${path}/subscriptions`)]);
    const facts = [
      ['User', it.username === null ? 'none' : foreign(it.username)], ['Listener', it.listener || '–'],
      ['Protocol', { 3: 'MQTT 3.1', 4: 'MQTT 3.1.1', 5: 'MQTT 5.0' }[/** @type {3 | 4 | 5} */ (it.proto_ver)]],
      ['Keep-alive', it.keepalive ? `${it.keepalive} s` : 'off'], ['Session created', it.created_at ? when(it.created_at) : '–'],
      ['Session expires', it.expiry_interval === 4294967295 ? 'never' : it.expiry_interval ? `${lasted(it.expiry_interval * 1000)} after it disconnects` : 'when it disconnects'],
      ['Survives a node restart', it.durable ? 'yes' : 'no'], ['Queued messages', count(it.mqueue_len)], ['Waiting for acknowledgement', count(it.inflight_cnt)],
      ['Dropped messages', count(it.mqueue_dropped)], ['Published messages', count(it.recv_msg)], ['Delivered messages', count(it.send_msg)],
    ];
    const may = ['administrator', 'security', 'operator'].includes(me.role);
    const trace = h('a', { href: `#/watch?${new URLSearchParams({ client: it.clientid })}` }, 'Watch');
    const end = h('button', { type: 'button', class: 'grave', onclick: () => disconnect(main, id, path) }, it.connected ? 'Disconnect' : 'End session');
    main.replaceChildren(back, h('section', { class: 'verdict' }, h('h1', null, foreign(it.clientid))),
      h('div', { class: 'row' }, h('span', { class: `mark ${it.connected ? 'good' : 'warn'}`, 'aria-hidden': 'true' }, it.connected ? '✓' : '–'), h('p', null, story(it)), may && trace, may && end),
      h('section', { class: 'card' }, h('header', null, h('h2', null, 'Details')), h('dl', { class: 'facts' }, facts.map(([name, value]) => h('div', null, h('dt', null, name), h('dd', null, value))))),
      h('section', { class: 'card' }, h('header', null, h('h2', null, some(subscriptions.length, 'subscription'))), subscriptions.length
        ? h('table', null, h('thead', null, h('tr', null, h('th', { scope: 'col' }, 'Topic filter'), h('th', { scope: 'col', class: 'n' }, 'Maximum QoS'))), h('tbody', null, subscriptions.map((/** @type {any} */ one) => h('tr', null, h('td', null, foreign(one.topic)), h('td', { class: 'n' }, one.qos)))))
        : h('p', { class: 'note' }, 'No subscriptions, so this client receives no messages.')));
  } catch (error) {
    const isGone = error instanceof Refused && error.code === 'CLIENTID_NOT_FOUND';
    const why = [h('p', null, 'No node has a session for this client. It has never connected, it was refused, or its session ended when it disconnected or expired.'),
      h('p', null, h('a', { href: `#/watch?${new URLSearchParams({ client: id })}` }, 'Watch its next connection attempt'))];
    main.replaceChildren(back, h('section', { class: 'verdict' }, h('h1', null, foreign(id))), ...(isGone ? why : [problem(error)]));
  }
}

/** @param {HTMLElement} main @param {string} id @param {string} path */
async function disconnect(main, id, path) {
  const question = `End the connection and the session of ${id.slice(0, 80)}? Its queued messages are deleted. It may reconnect immediately.`;
  if (!(await confirm(question, 'End session'))) return;
  try {
    await call('DELETE', path);
    location.hash = '#/clients';
  } catch (error) {
    main.prepend(problem(error));
  }
}

// @ts-check
// The sources that check MQTT logins. They come from `/configuration`, which contains no secrets.
import { get } from './api.js';
import { foreign, h } from './dom.js';
import { card, table } from './forms.js';

/** The keys that a node sets, with their values as in TOML. @typedef {Map<string, string>} Settings */

/** In the order in which the broker tries them by default. One of `keys` turns a source on. */
const SOURCES = [
  { id: 'file', name: 'Password file', keys: ['auth.password_file'] },
  { id: 'identities', name: 'Built-in user database', keys: ['auth.identities'] },
  { id: 'certificate', name: 'Client certificate', keys: [] },
  { id: 'jwt', name: 'JWT', keys: ['auth.jwt.keys', 'auth.jwt.secret_file'] },
  { id: 'http', name: 'HTTP service', keys: ['auth.http.url'] },
  { id: 'postgres', name: 'PostgreSQL', keys: ['auth.postgres.query'] },
  { id: 'mysql', name: 'MySQL', keys: ['auth.mysql.query'] },
  { id: 'redis', name: 'Redis', keys: ['auth.redis.query'] },
];

/** @param {string | undefined} list */
const listed = (list) => list?.match(/\w+/g)?.map((id) => SOURCES.find((source) => source.id === id)?.name ?? id);

/** @param {Settings} settings @param {string[]} nodes */
function sourcesCard(settings, nodes) {
  const title = `Login sources on ${nodes.join(', ')}`;
  const configured = SOURCES.filter(({ keys }) => keys.some((key) => !['false', '""', undefined].includes(settings.get(key))));
  if (!configured.length) return card(title, h('p', { class: 'note' }, 'No source is configured, so user names and passwords are not checked.'));
  const rows = configured.map(({ id, name, keys }) => h('tr', null, h('td', { class: 'name wide' }, h('strong', null, name)), h('td', { class: 'small wide' },
    [...settings].filter(([key]) => keys.includes(key) || key.startsWith(`auth.${id}.`)).map(([key, value]) => h('div', null, foreign(`${key} = ${value}`, 2000))))));
  const order = listed(settings.get('auth.sources')) ?? configured.map(({ name }) => name);
  const exceptions = [...settings].filter(([key, value]) => key.startsWith('listeners.') && listed(value))
    .map(([key, value]) => h('p', null, 'On the listener ', foreign(key.split('.').slice(1, -1).join(':')), `: ${listed(value)?.join(', ')}.`));
  return card(title, h('div', { class: 'inner' }, h('p', null, `Order: ${order.join(', ')}.`), exceptions,
    h('p', { class: 'small' }, 'The first source that knows the user decides.')), table(['Source', 'Settings'], rows, title));
}

/** Nodes with equal settings share a card. @returns {Promise<Node[]>} */
export async function loginSources() {
  /** @type {{nodes: string[], settings: import('./system.js').Setting[]}} */
  const { nodes, settings } = await get('/configuration');
  const relevant = settings.filter((it) => !it.default && /^auth\.|^listeners\..*\.sources$/.test(it.key));
  /** @type {Map<string, {settings: Settings, nodes: string[]}>} */
  const groups = new Map();
  for (const node of nodes) {
    const own = new Map(relevant.flatMap(({ key, values }) => values.flatMap(({ value, nodes }) => (value !== null && nodes.includes(node) ? [[key, value]] : []))));
    const identity = JSON.stringify([...own]);
    groups.set(identity, { settings: own, nodes: [...groups.get(identity)?.nodes ?? [], node] });
  }
  return [...groups.values()].map((group) => sourcesCard(group.settings, group.nodes));
}

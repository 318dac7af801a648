// @ts-check
// The view System: listeners, bridges, and the configuration of all nodes.
import { get } from './api.js';
import { bridges } from './bridges.js';
import { foreign, h } from './dom.js';
import { card, field, form, table } from './forms.js';
import { searchAt, VIEWERS, withTabs } from './parts.js';
import { count, some } from './words.js';

/** @typedef {{key: string, default: boolean, values: {value: string | null, nodes: string[]}[]}} Setting */

/** @type {Record<string, [string, (setting: Setting) => boolean]>} */
const SHOWN = {
  set: ['Set on a node', (setting) => !setting.default],
  different: ['Different between nodes', (setting) => setting.values.length > 1],
  all: ['All, with defaults', () => true],
};

/** @returns {Promise<Node[]>} */
async function listeners() {
  const all = await get('/listeners');
  const rows = all.flatMap((/** @type {any} */ it) => it.node_status.map((/** @type {any} */ { node, bind, status }) => h('tr', null,
    h('td', null, h('strong', null, it.id)), h('td', null, node), h('td', { class: 'wide' }, foreign(bind)),
    h('td', null, h('span', { class: status.running ? 'good' : 'warn' }, status.running ? 'running' : 'stopped')),
    h('td', null, count(status.current_connections), status.max_connections > 0 && h('small', null, ` of ${count(status.max_connections)}`)))));
  return [card(some(all.length, 'listener'), table(['Listener', 'Node', 'Address', 'State', 'Connections'], rows, 'Listeners of all nodes'))];
}

/** @param {Setting} setting @param {Set<string>} pending */
function settingRow({ key, values }, pending) {
  const shown = values.map(({ value, nodes }) => h('div', null, value === null ? 'not set' : foreign(value, 2000), values.length > 1 && h('small', null, ` on ${nodes.join(', ')}`)));
  return h('tr', null, h('td', { class: 'wide' }, foreign(key), pending.has(key) && h('span', { class: 'warn' }, ' needs a restart')), h('td', { class: 'wide' }, shown));
}

/** @type {import('./parts.js').Load} */
async function configuration(_, query) {
  /** @type {{nodes: string[], settings: Setting[], pending_restarts: {node: string, keys: string[]}[]}} */
  const { nodes, settings, pending_restarts: restarts } = await get('/configuration');
  const [text, shown] = [query.get('key') ?? '', Object.keys(SHOWN).find((name) => name === query.get('show')) ?? 'set'];
  const search = form(searchAt('#/system/configuration'), field('Key contains', { name: 'key', value: text }),
    h('label', { class: 'narrow long' }, 'Keys', h('select', { name: 'show' }, Object.entries(SHOWN).map(([value, [name]]) => h('option', { value, selected: value === shown }, name)))),
    h('button', { class: 'main' }, 'Search'));
  const pending = new Set(restarts.flatMap(({ keys }) => keys));
  const rows = settings.filter((it) => it.key.includes(text) && (SHOWN[shown][1](it) || (shown === 'set' && pending.has(it.key)))).map((it) => settingRow(it, pending));
  const waiting = restarts.map(({ node, keys }) => h('tr', null, h('td', null, node), h('td', { class: 'wide' }, foreign(keys.join(', '), 2000))));
  return [
    ...(waiting.length ? [card('Changes that wait for a restart', table(['Node', 'Keys'], waiting, 'Pending restarts'))] : []),
    search,
    card(`${some(rows.length, 'key')} in force on ${some(nodes.length, 'node')}`, rows.length ? table(['Key', 'Value'], rows, 'Keys') : h('p', { class: 'note' }, 'No key matches.')),
  ];
}

export const draw = withTabs('system', 'System', {
  listeners: ['Listeners', VIEWERS, listeners],
  bridges: ['Bridges', VIEWERS, bridges],
  configuration: ['Configuration', VIEWERS, configuration],
});

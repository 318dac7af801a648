// @ts-check
// How many clients a dead node had, and how many the others have gained since.
import { h } from './dom.js';
import { count, some } from './words.js';

const CLIENTS = 'live_connections.count';

/** For each node, the clients of all nodes when it last answered. @type {Map<string, Record<string, number>>} */
const last = new Map();

/** @param {import('./now.js').Look} look */
function clients(look) {
  return Object.fromEntries(look.nodes.filter((it) => CLIENTS in it.stats).map((it) => [it.name, it.stats[CLIENTS]]));
}

/** @param {import('./now.js').Look} look */
export function note(look) {
  const now = clients(look);
  for (const name of Object.keys(now)) last.set(name, now);
}

/** Learns of nodes that died before the page was opened. @param {import('./history.js').Past} past */
export function remember({ nodes }) {
  for (const { node, series } of nodes) {
    const at = (series[CLIENTS] ?? []).map((value) => value !== null).lastIndexOf(true);
    if (at < 0 || last.has(node)) continue;
    last.set(node, Object.fromEntries(nodes.map((it) => [it.node, Math.round(it.series[CLIENTS]?.[at] ?? 0)])));
  }
}

/** Nothing if nobody knows. @param {string} name @param {import('./now.js').Look} look */
export function loss(name, look) {
  const before = last.get(name);
  if (!before) return null;
  const gained = Object.entries(clients(look)).reduce((sum, [other, now]) => sum + now - (before[other] ?? 0), 0);
  return h('p', { class: 'next small' }, `${name} had ${some(before[name], 'client')}. Since then, the other nodes have gained ${count(Math.max(0, gained))}.`);
}

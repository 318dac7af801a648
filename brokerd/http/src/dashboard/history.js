// @ts-check
// How the cluster did: the same moment in every line, gaps where a node did not say, and what was wrong meanwhile.
import { get } from './api.js';
import { problem } from './clients.js';
import { h, sentence, svg } from './dom.js';
import { table } from './forms.js';
import { HEIGHT, WIDTH, plot } from './plot.js';
import { count, lasted, rate, size, when } from './words.js';

/** @typedef {{node: string, missing?: string, has_left?: boolean, series: Record<string, (number | null)[]>}} OfNode */
/** @typedef {{from: number, step: number, nodes: OfNode[]}} Past */
/** @typedef {(number | null)[]} Line */

const RANGES = /** @type {[number, string][]} */ ([[3600, '1 hour'], [21600, '6 hours'], [86400, '1 day'], [604800, '7 days']]);
/** So many lines have colours that differ. */
const COLOURS = 8;

/** The sum over all nodes that know; nothing where none does. @param {Past} past @param {string} name @returns {Line} */
export function sum(past, name) {
  const lines = past.nodes.map((of) => of.series[name]).filter(Boolean);
  const length = Math.max(0, ...lines.map((line) => line.length));
  return Array.from({ length }, (_, at) => {
    const known = lines.map((line) => line[at]).filter((value) => value !== null && value !== undefined);
    return known.length ? known.reduce((a, b) => /** @type {number} */ (a) + /** @type {number} */ (b), 0) : null;
  });
}

/** @param {Line} from @param {Line} what @returns {Line} */
const less = (from, what) => from.map((value, at) => (value === null ? null : Math.max(0, value - (what[at] ?? 0))));

/** What somebody was to get and did not. @param {Past} past */
export function dropped(past) {
  const lost = less(sum(past, 'messages.dropped'), sum(past, 'messages.dropped.no_subscribers'));
  const undelivered = less(sum(past, 'delivery.dropped'), sum(past, 'delivery.dropped.no_local'));
  return lost.map((value, at) => (value === null ? null : value + (undelivered[at] ?? 0)));
}

const CHARTS = /** @type {[string, string, (past: Past) => Line, (value: number) => string][]} */ ([
  ['Connected clients', '', (past) => sum(past, 'live_connections.count'), count],
  ['Messages in', 'per second', (past) => sum(past, 'messages.received'), rate],
  ['Messages out', 'per second', (past) => sum(past, 'messages.sent'), rate],
  ['Dropped', 'per second', dropped, rate],
  ['Refused clients', 'per second', (past) => sum(past, 'packets.connack.error'), rate],
  ['Disconnects', 'per second', (past) => sum(past, 'client.disconnected'), rate],
  ['Memory', '', (past) => sum(past, 'memory.used.bytes'), size],
  ['Queued for other nodes', '', (past) => sum(past, 'cluster.queue.bytes'), size],
]);

/** Times at which a node that says something otherwise said nothing. @param {Past} past */
function gaps(past) {
  const length = sum(past, 'live_connections.count').length;
  const lines = past.nodes.filter((of) => !of.has_left).map((of) => of.series['live_connections.count']).filter(Boolean);
  return Array.from({ length }, (_, at) => at).filter((at) => {
    const silent = lines.filter((line) => line[at] === null && line.slice(0, at).some((value) => value !== null)).length;
    return silent > 0;
  }).map((at) => svg('rect', { class: 'gap', x: (at * WIDTH / length).toFixed(1), y: 0, width: (WIDTH / length + 0.2).toFixed(1), height: HEIGHT }));
}

/** Leaves out the time before the first metric, so that the lines of a new cluster fill their charts. @param {Past} past @returns {Past} */
function sinceFirstMetric(past) {
  const start = Math.max(0, sum(past, 'live_connections.count').findIndex((value) => value !== null));
  const nodes = past.nodes.map((of) => ({ ...of, series: Object.fromEntries(Object.entries(of.series).map(([name, line]) => [name, line.slice(start)])) }));
  return { ...past, from: past.from + start * past.step, nodes };
}

/** @param {HTMLElement} main @param {URLSearchParams} query */
export async function draw(main, query) {
  const range = Number(query.get('range') ?? 3600);
  const node = query.get('node') ?? '';
  const at = (/** @type {number} */ seconds, /** @type {string} */ of) => `#/history?${new URLSearchParams({ range: String(seconds), node: of })}`;
  const tabs = h('div', { class: 'tabs' }, RANGES.map(([seconds, name]) => h('a', { href: at(seconds, node), 'aria-current': seconds === range && 'true' }, name)));
  const view = h('div', { class: 'charts' }, h('p', { class: 'small' }, 'Loading from all nodes…'));
  main.replaceChildren(h('div', { class: 'row' }, h('h1', { class: 'small' }, 'History of the metrics'), tabs), view);
  try {
    const [past, alarms] = await Promise.all([get('/history', { latest: range }), get('/alarms', { activated: 'false', limit: 10000 })]);
    const names = /** @type {Past} */ (past).nodes.map((of) => of.node);
    const choices = [['', 'Sum of all nodes'], ...(names.length <= COLOURS ? [['*', 'Each node']] : []), ...names.map((name) => [name, name])];
    const chosen = choices.some(([value]) => value === node) ? node : '';
    const select = h('select', { 'aria-label': 'Nodes', onchange: (/** @type {any} */ event) => { location.hash = at(range, event.target.value); } },
      choices.map(([value, name]) => h('option', { value, selected: value === chosen }, name)));
    if (names.length > 1) tabs.after(select);
    show(view, past, alarms.data.filter((/** @type {any} */ alarm) => ['', '*', alarm.node].includes(chosen)), chosen);
  } catch (error) {
    view.replaceChildren(problem(error));
  }
}

/** @param {HTMLElement} view @param {Past} period @param {any[]} alarms @param {string} chosen a node, `*` for each, or nothing for their sum */
function show(view, period, alarms, chosen) {
  const past = sinceFirstMetric(period);
  const missing = past.nodes.filter((of) => of.missing);
  const parts = chosen ? past.nodes.filter((of) => chosen === '*' || of.node === chosen).map((of) => ({ ...past, nodes: [of] })) : [past];
  const lines = CHARTS.map(([name, unit, of, say]) => {
    const all = parts.map(of);
    const [values] = [...all].sort((a, b) => b.length - a.length);
    const read = h('span', { class: 'small' });
    const legend = h('div', { class: 'legend small', hidden: parts.length < 2 });
    const mark = svg('line', { class: 'cursor', x1: -9, x2: -9, y1: 0, y2: HEIGHT, visibility: 'hidden' });
    /** @param {number | null} at nothing is nowhere */
    const point = (at) => {
      const said = all.map((line) => (at === null ? Math.max(0, ...line.map((value) => value ?? 0)) : line[at] ?? null)).map((value) => (value === null ? 'no data' : say(value)));
      read.textContent = `${at === null ? 'peak' : when(past.from + at * past.step)}${parts.length > 1 ? ',' : `: ${said[0]}`} ${unit}`.replace(/,? $/, '');
      legend.replaceChildren(...parts.map((part, place) => h('span', { class: `c${place}` }, `${part.nodes[0]?.node}: ${said[place]}`)));
      const x = at === null ? -9 : ((at + 0.5) * WIDTH) / values.length;
      for (const [attribute, value] of [['x1', x], ['x2', x], ['visibility', at === null ? 'hidden' : 'visible']]) mark.setAttribute(String(attribute), String(value));
    };
    point(null);
    const drawing = plot(all, { label: `${name}, ${read.textContent}`, say, base: say === size ? 1024 : 1000, behind: [...gaps(parts.length > 1 ? past : parts[0]), mark] });
    return { values, point, legend, card: h('section', { class: 'card chart' }, h('header', null, h('h2', null, name), read), drawing) };
  });
  const length = Math.max(1, ...lines.map((line) => line.values.length));
  const [first, middle] = [past.from, past.from + (length * past.step) / 2];
  const began = alarms.filter((alarm) => Date.parse(alarm.deactivate_at) > period.from)
    .sort((a, b) => Date.parse(b.activate_at) - Date.parse(a.activate_at)).slice(0, 50);
  const grid = h('div', { class: 'two' }, lines.map((line) => {
    line.card.append(h('div', { class: 'axis small' }, h('span', null, when(first)), h('span', null, when(middle)), h('span', null, 'now')), line.legend);
    return line.card;
  }));
  grid.addEventListener('pointermove', (event) => {
    const drawing = event.target instanceof Element ? event.target.closest('svg') : null;
    const box = drawing?.getBoundingClientRect();
    const at = box ? Math.min(length - 1, Math.max(0, Math.floor(((event.clientX - box.left) / box.width) * length))) : null;
    lines.forEach((line) => line.point(at));
  });
  grid.addEventListener('pointerleave', () => lines.forEach((line) => line.point(null)));
  const shaded = gaps(past).length;
  view.replaceChildren(...[...missing.map((of) => h('p', { class: 'problem' }, h('strong', null, of.node), ' is missing from these charts: ', sentence(of.missing ?? ''))),
    h('p', { class: 'small' }, past.from > period.from && `The metrics begin at ${when(past.from)}. `, 'Earlier messages are under Topics, in Stored messages.'), grid,
    shaded && !chosen ? h('p', { class: 'small' }, 'In shaded periods a node reported no data. The lines then show only the other nodes.') : '',
    h('section', { class: 'card' }, h('header', null, h('h2', null, 'Past alarms')), began.length
      ? table(['Began', 'Alarm', 'Node', 'Lasted'], began.map((alarm) => h('tr', null, h('td', { class: 'small name' }, when(alarm.activate_at)),
        h('td', { class: 'wide' }, sentence(alarm.message)), h('td', { class: 'name' }, alarm.node), h('td', { class: 'name' }, lasted(alarm.duration)))), 'Past alarms')
      : h('p', { class: 'note' }, 'No past alarms in this period.'))]);
}

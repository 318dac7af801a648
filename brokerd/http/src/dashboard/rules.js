// @ts-check
// The list of rules, and the page of one rule with its metrics.
import { call, callIf, get, Refused, readVersion } from './api.js';
import { problem } from './clients.js';
import { confirm, foreign, h, morph, sentence } from './dom.js';
import { card, field, form, table, textBlock } from './forms.js';
import { hasAlarm } from './now.js';
import { describe } from './rule-actions.js';
import { editor, NEW_RULE } from './rule-editor.js';
import { tester } from './rule-test.js';
import { count, some, when } from './words.js';

/** @typedef {import('./rule-editor.js').Rule} Rule */
/** @typedef {Record<string, number>} Metrics */
/** @typedef {{metrics: Metrics, node_metrics: {node: string, metrics: Metrics}[], errors: {at: string | number, node: string, topic: string, message: string}[]}} RuleMetrics */
/** @typedef {{username: string, role: string}} Login */
/** @typedef {() => Promise<void>} Load */

const LIMIT = 50;
const COUNTERS = { matched: 'Matched', passed: 'Passed', 'failed.no_result': 'No result', 'failed.exception': 'Failed', 'actions.success': 'Actions done', 'actions.failed': 'Actions failed' };

/** Open editors by user and rule. A draft survives a visit to another view, and an expired login. @type {Map<string, ReturnType<typeof editor>>} */
const drafts = new Map();
/** @type {{key: string, root: HTMLElement, status: HTMLElement, load: Load, isLoading: boolean} | null} */
let shown = null;

/** @param {Login} me */
const mayWrite = (me) => me.role === 'administrator';

/** @param {HTMLElement} main @param {string} id @param {URLSearchParams} query @param {Login} me */
export function draw(main, id, query, me) {
  // The dashboard draws its view again whenever the live stream restarts. That must not take the focus from an editor.
  const key = `${me.username} ${me.role} ${location.hash}`;
  if (shown?.key === key && shown.root.isConnected) return;
  const [root, status] = [h('div', { class: 'charts rules' }), h('div', { class: 'slot' })];
  const load = id ? one(root, id, me) : query.has('new') && mayWrite(me) ? create(root, me) : list(root, query, me);
  shown = { key, root, status, load, isLoading: false };
  main.replaceChildren(status, root);
  refresh();
}

/** Loads the visible page again. A slow cluster gets one request at a time. */
export async function refresh() {
  const page = shown;
  if (!page?.root.isConnected || page.isLoading) return;
  page.isLoading = true;
  const failure = await page.load().then(() => null, problem);
  update(page.status, failure);
  page.isLoading = false;
}

/** Keeps the focus and selected text. @param {HTMLElement} old @param {...(Node | null | false)} children */
function update(old, ...children) {
  const wanted = /** @type {HTMLElement} */ (old.cloneNode());
  wanted.append(...children.filter((child) => child instanceof Node));
  morph(old, wanted);
}

const back = () => h('p', { class: 'small' }, h('a', { href: '#/rules' }, 'All rules'));

/** Begins with the word of brokerctl. @param {Rule} rule @param {Metrics | undefined} metrics */
function state({ id, enable, error }, metrics) {
  const shown = (/** @type {string} */ tone, /** @type {string} */ text) => h('span', { class: tone }, text);
  if (!enable) return shown('warn', 'disabled');
  if (error) return shown('bad', 'invalid');
  const isAll = (/** @type {string} */ part, /** @type {string} */ whole) => metrics?.[part] && metrics[part] >= metrics[whole];
  if (isAll('failed.exception', 'matched') || isAll('actions.failed', 'actions.total')) return shown('bad', 'running, always fails');
  return hasAlarm('rule_failing', id) ? shown('warn', 'running, with errors') : shown('good', 'running');
}

/** @param {Metrics | undefined} metrics */
const counters = (metrics) => Object.entries(COUNTERS).map(([key]) => h('td', { class: key.match(/exception|actions.failed/) && metrics?.[key] ? 'n bad' : 'n' }, count(metrics?.[key])));

/** @param {HTMLElement} root @param {URLSearchParams} query @param {Login} me @returns {Load} */
function list(root, query, me) {
  const [text, enable, page] = [query.get('text') ?? '', query.get('enable') ?? '', Number(query.get('page') ?? 1)];
  const search = form((given) => {
    location.hash = `#/rules?${new URLSearchParams({ text: String(given.get('text')), enable: String(given.get('enable')) })}`;
  }, field('Rule id contains', { name: 'text', value: text, type: 'search' }),
  h('label', { class: 'narrow' }, 'State', h('select', { name: 'enable' }, [['', 'All'], ['true', 'Enabled'], ['false', 'Disabled']].map(([value, name]) => h('option', { value, selected: value === enable }, name)))),
  h('button', null, 'Search'),
  mayWrite(me) && h('button', { type: 'button', class: 'main', onclick: () => { location.hash = '#/rules?new'; } }, 'New rule'));
  const found = h('div', { class: 'counters' }, h('p', { class: 'small' }, 'Loading…'));
  root.append(h('h1', { class: 'small' }, 'Rules'), search, found);
  const to = (/** @type {number} */ number, /** @type {string} */ name) => h('a', { href: `#/rules?${new URLSearchParams({ text, enable, page: String(number) })}` }, name);
  return async () => {
    const { data, meta } = await get('/rules', { page, limit: LIMIT, like_id: text, enable });
    const pager = h('span', { class: 'row small' }, page > 1 && to(page - 1, 'Previous'), meta.hasnext && to(page + 1, 'Next'));
    const none = meta.count ? 'No rules on this page.' : text || enable ? 'No matching rules.' : 'No rules yet. A rule selects messages or client events with SQL, reshapes them and sends them on.';
    update(found, h('section', { class: 'card' }, h('header', null, h('h2', null, some(meta.count, text || enable ? 'matching rule' : 'rule')), pager),
      data.length ? table(['Id', 'Sources', 'State', 'Origin', ...Object.values(COUNTERS)], data.map(row)) : h('p', { class: 'note' }, none)));
  };
}

/** @param {Rule} rule */
const row = (rule) => h('tr', null,
  h('td', { class: 'wide' }, h('a', { href: `#/rules/${encodeURIComponent(rule.id)}` }, foreign(rule.id)),
    rule.name && rule.name !== rule.id && h('p', { class: 'small' }, foreign(rule.name).textContent), rule.error && h('p', { class: 'small' }, sentence(rule.error))),
  h('td', { class: 'wide' }, rule.from.map((source) => h('div', null, foreign(source)))),
  h('td', { class: 'name' }, state(rule, rule.metrics)), h('td', { class: 'small name' }, rule.origin), counters(rule.metrics));

/** The open editor of a rule, or else a new one. @param {string} key @param {Rule} rule */
function draft(key, rule) {
  const open = drafts.get(key) ?? editor(rule);
  drafts.set(key, open);
  open.closed.then(() => drafts.delete(key));
  return open;
}

/** @param {HTMLElement} root @param {Login} me @returns {Load} */
function create(root, me) {
  const open = draft(`${me.username}/`, NEW_RULE);
  root.append(back(), h('section', { class: 'verdict' }, h('h1', null, 'New rule')), h('div', { class: 'two' }, open.element, tester(NEW_RULE.from, () => open, me)));
  open.closed.then((saved) => {
    if (root.isConnected) location.hash = saved ? `#/rules/${encodeURIComponent(saved.id)}` : '#/rules';
  });
  return async () => {};
}

/** @param {HTMLElement} root @param {string} id @param {Login} me @returns {Load} */
function one(root, id, me) {
  const [path, draftKey] = [`/rules/${encodeURIComponent(id)}`, `${me.username}/${id}`];
  const [summary, definition, metrics, refusal] = [h('div'), h('div'), h('div', { class: 'charts' }), h('div', { class: 'slot' })];
  /** @type {Rule} */
  let rule;
  /** Counts loads, so that a slow refresh cannot undo on the page what a button has just changed. */
  let loads = 0;

  /** @param {() => Promise<unknown>} act */
  async function change(act) {
    refusal.replaceChildren();
    try {
      await act();
      if (location.hash.startsWith(`#${path}`)) await load();
    } catch (error) {
      refusal.replaceChildren(problem(error));
    }
  }

  async function edit() {
    const open = draft(draftKey, rule);
    definition.replaceWith(open.element);
    // A change by the other button would outdate the draft.
    editButton.hidden = toggle.hidden = true;
    open.focus();
    await open.closed;
    if (!root.isConnected) return;
    open.element.replaceWith(definition);
    editButton.hidden = toggle.hidden = false;
    editButton.focus();
    await change(async () => {});
  }

  async function remove() {
    const { etag } = rule; // the page refreshes behind the question
    if (!await confirm(`Delete the rule ${id}? It stops on all nodes.`, 'Delete')) return;
    await callIf(etag, 'DELETE', path);
    drafts.delete(draftKey);
    location.hash = '#/rules';
  }

  const editButton = h('button', { type: 'button', onclick: edit }, 'Edit');
  const toggle = h('button', { type: 'button', onclick: () => change(() => callIf(rule.etag, 'PUT', path, { enable: !rule.enable })) });
  const reset = h('button', { type: 'button', onclick: () => change(() => call('PUT', `${path}/metrics/reset`)) }, 'Reset counts');
  const deleteButton = h('button', { type: 'button', class: 'grave', onclick: () => change(remove) }, 'Delete');

  /** Builds once what has listeners or input. */
  function build() {
    const buttons = mayWrite(me) && h('div', { class: 'row' }, rule.origin === 'cluster' ? [editButton, toggle, reset, deleteButton] : reset);
    const tested = () => drafts.get(draftKey) ?? { read: () => rule, showMistake: () => false };
    root.append(h('div', { class: 'row between' }, summary, buttons), refusal, h('div', { class: 'two' }, definition, tester(rule.from, tested, me)), metrics);
    if (drafts.has(draftKey)) edit();
  }

  async function load() {
    const mine = ++loads;
    const [stored, counted] = await Promise.all([readVersion(path), get(`${path}/metrics`).catch(problem)]).catch((error) => {
      const isGone = error instanceof Refused && error.status === 404;
      throw isGone ? new Refused(404, error.code, 'This rule does not exist. It may have been deleted.') : error;
    });
    if (mine !== loads) return;
    rule = { ...stored.value, etag: stored.etag };
    if (!summary.parentNode) build();
    toggle.textContent = rule.enable ? 'Disable' : 'Enable';
    update(summary, h('p', null, 'This rule is ', state(rule, counted.metrics), ...(rule.error ? [' ', sentence(rule.error)] : ['.']),
      rule.origin === 'configuration' && ' It comes from the configuration file, so it is read-only here.'));
    update(definition, definitionCard(rule));
    update(metrics, ...(counted instanceof Node ? [counted] : metricsCards(counted)));
  }

  root.append(back(), h('section', { class: 'verdict' }, h('h1', null, foreign(id))));
  return load;
}

/** @param {Rule} rule */
const definitionCard = ({ name, description, sql, actions, on_error }) => card('Definition', h('div', { class: 'stack' },
  name && h('strong', null, foreign(name).textContent), description && h('p', null, foreign(description, 2000).textContent), textBlock(sql), h('h2', null, some(actions.length, 'action')),
  actions.length > 0 && h('ol', null, actions.map((action) => h('li', null, describe(action)))),
  on_error && h('p', null, 'If the rule fails, the message is published to ', foreign(on_error))));

/** @param {RuleMetrics} counted */
function metricsCards({ metrics, node_metrics, errors }) {
  const nodes = [{ node: 'All nodes', metrics }, ...node_metrics].map((it) => h('tr', null, h('td', { class: 'wide' }, it.node), counters(it.metrics)));
  const failures = errors.map((it) => h('tr', null, h('td', { class: 'small name' }, when(it.at)), h('td', { class: 'name' }, it.node), h('td', { class: 'wide' }, foreign(it.topic)), h('td', { class: 'wide' }, sentence(it.message))));
  return [h('div', { class: 'counters' }, card('Counts', table(['Node', ...Object.values(COUNTERS)], nodes, 'Counts by node'),
    h('p', { class: 'note' }, 'A message is matched if FROM names its topic. It has passed if the SQL yields a row.'))),
  card('Last errors', errors.length ? table(['Time', 'Node', 'Topic', 'Error'], failures, 'Errors') : h('p', { class: 'note' }, 'No errors.'))];
}

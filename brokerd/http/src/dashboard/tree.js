// @ts-check
// The topic tree: live topics with their rates and last values, and retained messages. It samples only while it is visible.
import { get } from './api.js';
import { problem } from './clients.js';
import { foreign, h, morph, sentence } from './dom.js';
import { field, form } from './forms.js';
import { block, preview } from './payload.js';
import { plot } from './plot.js';
import { PAGE, Tree } from './tree-model.js';
import { count, rate, some, when } from './words.js';

/** @typedef {import('./tree-model.js').Level} Level */

const READ_INTERVAL = 1000;
/** A level with so few children opens by itself, while the tree has few rows. */
const FEW = 12;

const exact = new Intl.NumberFormat('en', { maximumSignificantDigits: 6 });

class View {
  /** @param {string} filter @param {HTMLElement} element */
  constructor(filter, element) {
    this.tree = new Tree(filter);
    this.element = element;
    this.watch = crypto.getRandomValues(new Uint32Array(1))[0];
    /** @type {Level | null} */
    this.selected = null;
    /** The levels that were opened or closed by hand. @type {Set<Level>} */
    this.chosen = new Set();
    /** The levels that were loaded to learn their size. @type {Set<Level>} */
    this.probed = new Set();
    /** @type {{estimated: boolean, silent: {node: string, reason: string}[]}} */
    this.state = { estimated: false, silent: [] };
    /** @type {unknown} */
    this.error = null;
    this.isPaused = false;
    element.addEventListener('click', (event) => this.clicked(event));
  }

  /** Reads samples until another view replaces this one. */
  async run() {
    let isWatching = false;
    await this.loadStart();
    while (this.element.isConnected || isWatching) {
      const isWanted = this.element.isConnected && !document.hidden && !this.isPaused;
      const query = { watch: this.watch, topic: this.tree.filter };
      if (isWanted) await this.attempt(async () => this.add(await get('/topic_samples', query)));
      else if (isWatching) await get('/topic_samples', { ...query, end: 'true' }).catch(() => null);
      isWatching = isWanted;
      await new Promise((resolve) => setTimeout(resolve, READ_INTERVAL));
    }
  }

  /** @param {any} samples */
  add(samples) {
    this.state = samples;
    this.tree.addSamples(samples);
  }

  /** @param {() => Promise<void>} act */
  async attempt(act) {
    this.error = await act().then(() => null, (error) => error);
    this.draw();
  }

  /** Loads and opens the levels of the filter before its first wildcard. */
  async loadStart() {
    const names = this.tree.namesBelow(this.tree.root);
    await this.load(this.tree.root);
    if (names.length === 0) return;
    const start = this.tree.level(names.join('/'));
    for (let level = /** @type {Level | null} */ (start); level; level = level.parent) level.isOpen = true;
    if (start.unloaded !== null) await this.load(start);
  }

  /** Loads the next page of the retained topics below a level, or the one topic and branch that the filter names. @param {Level} level */
  load(level) {
    const [names, above] = [this.tree.namesBelow(level), level.parent ? `${level.topic}/` : ''];
    return this.attempt(async () => {
      const page = await get('/mqtt/retainer/tree', { prefix: above + names.join('/'), from: level.unloaded ?? '' });
      this.tree.addRetained(page);
      [level.unloaded, level.isLoaded] = [names.length ? null : page.next, true];
    });
  }

  /** Samples do not tell of a retained message that expires, or that an operator deletes. @param {Level} level */
  checkRetained(level) {
    return this.attempt(async () => {
      const { data } = await get('/mqtt/retainer/tree', { prefix: level.topic });
      if (data[0]?.topic !== level.topic) level.retained = null;
      else if (!level.retained) this.tree.note(data[0]);
    });
  }

  /** @param {Event} event */
  clicked(event) {
    const button = event.target instanceof Element ? event.target.closest('button') : null;
    if (!button) return;
    const [action, level] = [button.dataset.action, this.tree.levels[Number(button.dataset.level ?? 0)]];
    if (action === 'pause') this.isPaused = !this.isPaused;
    if (action === 'more') {
      level.shown += PAGE;
      if (level.unloaded !== null) this.load(level);
    }
    if (action === 'select') {
      this.selected = level.last ? level : this.selected;
      if (level.last) this.checkRetained(level);
      this.chosen.add(level);
      level.isOpen = !level.isOpen;
      if (level.isOpen && !level.isLoaded && level.hasChildren) this.load(level);
    }
    this.draw();
    if (action === 'select' && level.last && !level.hasChildren) this.element.querySelector('.detail')?.scrollIntoView({ block: 'nearest' });
  }

  /** @param {Level} level */
  row(level) {
    const isOpen = level.isOpen && level.hasChildren;
    const total = level.total >= 0.05 && h('span', { class: 'small rate' }, `${rate(level.total)} per second`);
    const attributes = { type: 'button', 'data-action': 'select', 'data-level': level.id, 'aria-current': level === this.selected && 'true' };
    return h('li', null, h('button', { ...attributes, 'aria-expanded': level.hasChildren && String(isOpen) },
      h('strong', null, level.name ? foreign(level.name, 80) : h('em', null, '(empty)')),
      h('span', { class: 'value' }, level.last ? foreign(preview(level.last.payload)) : ''),
      level.retained && h('span', { class: 'small' }, 'retained'), total), isOpen && this.list(level));
  }

  /** @param {Level} parent @returns {HTMLElement} */
  list(parent) {
    const children = parent.inOrder();
    const hasMore = children.length > parent.shown || parent.unloaded !== null;
    return h('ul', null, children.slice(0, parent.shown).map((level) => this.row(level)),
      hasMore && h('li', null, h('button', { type: 'button', class: 'more', 'data-action': 'more', 'data-level': parent.id }, 'Show more')));
  }

  /** Opens small levels, so that a small tree needs no clicks. */
  openFew() {
    const open = [this.tree.root];
    let rows = this.tree.root.children.size;
    for (const parent of open) {
      for (const level of parent.children.values()) {
        const { size } = level.children;
        const isCandidate = !level.isOpen && !this.chosen.has(level) && level.hasChildren && size <= FEW && rows + size <= 2 * FEW;
        if (isCandidate && level.unloaded === null) level.isOpen = true;
        else if (isCandidate && !this.probed.has(level)) {
          this.probed.add(level);
          this.load(level);
        }
        if (level.isOpen) [rows, open[open.length]] = [rows + Math.max(1, size), level];
      }
    }
  }

  remarks() {
    const { estimated, silent } = this.state;
    return [
      this.error ? problem(this.error) : null,
      ...silent.map(({ node, reason }) => h('p', { class: 'problem' }, `The topics of ${node} are missing: `, sentence(reason))),
      estimated && h('p', { class: 'small' }, 'The rates are estimates, and rare topics may be missing. Narrow the filter to see all messages.'),
      this.tree.omitted > 0 && h('p', { class: 'small' }, `${some(this.tree.omitted, 'message')} of further topics left out. Narrow the filter to see them.`),
    ];
  }

  draw() {
    this.openFew();
    const { root } = this.tree;
    const header = h('header', null, h('h2', null, this.isPaused ? 'Paused' : `${rate(root.total)} messages per second`),
      h('button', { type: 'button', class: 'quiet', 'data-action': 'pause' }, this.isPaused ? 'Resume' : 'Pause'));
    const tree = h('section', { class: 'card tree', 'aria-label': 'Topic tree' }, header, h('div', { class: 'stack slot' }, this.remarks()),
      !root.isEmpty ? this.list(root) : h('p', { class: 'note' }, 'No retained messages match. Topics appear here when they are published.'));
    morph(this.element, h('div', { class: 'pair' }, tree, detail(this.selected)));
  }
}

/** @param {Level | null} level */
function detail(level) {
  const card = { class: 'card detail', 'aria-label': 'Selected topic' };
  if (!level?.last) return h('section', card, h('header', null, h('h2', null, 'Last message')), h('p', { class: 'note' }, 'Select a topic to see its payload.'));
  const { topic, values, last, retained } = level;
  const facts = [['Published', when(last.at)], ['QoS', last.qos], ['Retained', retained ? when(retained.at) : 'nothing'], ['Messages seen', count(level.messages)]];
  const link = (/** @type {string} */ view, /** @type {string} */ name) => h('a', { href: `#/${view}?${new URLSearchParams({ topic })}` }, name);
  const label = `The last ${values.length} values`;
  const chart = values.length > 1 && last.payload.kind === 'number'
    && h('div', { class: 'output' }, plot([values], { label, say: exact.format, isFromZero: false }), h('p', { class: 'small' }, `${label}, at most one per second.`));
  return h('section', card, h('header', null, h('h2', null, foreign(topic, 1024))), h('div', { class: 'stack' }, block(last.payload), chart,
    retained && retained !== last && [h('h3', { class: 'small' }, 'The retained message'), block(retained.payload)].flat()),
    h('dl', { class: 'facts' }, facts.map(([name, value]) => h('div', null, h('dt', null, name), h('dd', null, value)))),
    h('p', { class: 'row inner small' }, link('topics/subscriptions', 'Who receives it?'), link('watch', 'Watch every message')));
}

/** @param {HTMLElement} _ @param {URLSearchParams} query @returns {Promise<Node[]>} */
export async function tree(_, query) {
  const filter = query.get('filter') || '#';
  const search = form((given) => {
    location.hash = `#/topics/tree?${new URLSearchParams({ filter: String(given.get('filter')) })}`;
  }, field('Topic filter', { name: 'filter', value: filter, placeholder: 'plant/+/temperature' }), h('button', { class: 'main' }, 'Show'));
  if (!/^((\+|[^+#/]*)\/)*(\+|#|[^+#/]*)$/.test(filter)) return [search, problem('This is not a topic filter: + and # must be whole levels, and # must be the last one.')];
  const element = h('div', { class: 'pair' });
  new View(filter, element).run();
  return [search, element];
}

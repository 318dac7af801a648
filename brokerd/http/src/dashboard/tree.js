// @ts-check
// The topic tree: live topics with their rates and last values, and retained messages. It samples only while it is visible.
import { get } from './api.js';
import { problem } from './clients.js';
import { foreign, h, morph, sentence } from './dom.js';
import { card, field, form } from './forms.js';
import { exactIntegers } from './json.js';
import { preview } from './payload.js';
import { trackPointer } from './pointer.js';
import { publishButton } from './publish.js';
import { TopicDetail } from './topic-detail.js';
import { isFilter } from './topic-filter.js';
import { PAGE, Tree } from './tree-model.js';
import { rate, some } from './words.js';

/** @typedef {import('./tree-model.js').Level} Level */

const READ_INTERVAL = 1000;
/** A level with so few children opens by itself, while the tree has few rows. */
const FEW = 12;

class View {
  /** @param {string} filter @param {HTMLElement} element @param {{role: string}} me */
  constructor(filter, element, me) {
    this.me = me;
    this.tree = new Tree(filter);
    this.element = element;
    this.watch = crypto.getRandomValues(new Uint32Array(1))[0];
    this.panel = h('section');
    this.placeholder = card('Last message', h('p', { class: 'note' }, 'Select a topic to see its payload, a chart and earlier values.'));
    element.append(this.panel, this.placeholder);
    /** @type {TopicDetail | null} */
    this.detail = null;
    this.isPointedAt = trackPointer(this.panel, 'ul');
    /** The rows below each level. They stay as they are while the pointer is on them. @type {Map<Level, {rows: {level: Level, hasValue: boolean}[], hasMore: boolean}>} */
    this.layout = new Map();
    /** How many levels the tree had when the layout was last renewed. */
    this.levelsLaidOut = 0;
    /** The levels that were opened or closed by hand. @type {Set<Level>} */
    this.chosen = new Set();
    /** The levels that were loaded to learn their size. @type {Set<Level>} */
    this.probed = new Set();
    /** @type {{estimated: boolean, silent: {node: string, reason: string}[]}} */
    this.state = { estimated: false, silent: [] };
    /** @type {unknown} */
    this.error = null;
    this.isPaused = false;
    this.panel.addEventListener('click', (event) => this.clicked(event));
  }

  /** Reads samples until another view replaces this one. */
  async run() {
    let isWatching = false;
    await this.loadStart();
    while (this.element.isConnected || isWatching) {
      const isWanted = this.element.isConnected && !document.hidden && !this.isPaused;
      const query = { watch: this.watch, topic: this.tree.filter };
      if (isWanted) await this.attempt(async () => this.add(await get('/topic_samples', query, exactIntegers)));
      else if (isWatching) await get('/topic_samples', { ...query, end: 'true' }).catch(() => null);
      isWatching = isWanted;
      await new Promise((resolve) => setTimeout(resolve, READ_INTERVAL));
    }
  }

  /** @param {any} samples */
  add(samples) {
    this.state = samples;
    this.tree.addSamples(samples, this.detail?.level);
    this.detail?.refresh();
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
  load(level, isClicked = false) {
    const [names, above] = [this.tree.namesBelow(level), level.parent ? `${level.topic}/` : ''];
    return this.attempt(async () => {
      const page = await get('/mqtt/retainer/tree', { prefix: above + names.join('/'), from: level.unloaded ?? '' }, exactIntegers);
      const known = this.tree.levels.length;
      this.tree.addRetained(page);
      if (isClicked) {
        this.layout.delete(level);
        this.levelsLaidOut += this.tree.levels.length - known;
      }
      [level.unloaded, level.isLoaded] = [names.length ? null : page.next, true];
    });
  }

  /** Samples do not tell of a retained message that expires, or that an operator deletes. @param {Level} level */
  checkRetained(level) {
    return this.attempt(async () => {
      const { data } = await get('/mqtt/retainer/tree', { prefix: level.topic }, exactIntegers);
      if (data[0]?.topic !== level.topic) level.retained = null;
      else if (!level.retained) this.tree.note(data[0]);
      this.detail?.draw();
    });
  }

  /** @param {Event} event */
  clicked(event) {
    const button = event.target instanceof Element ? event.target.closest('button') : null;
    if (!button) return;
    const [action, level] = [button.dataset.action, this.tree.levels[Number(button.dataset.level ?? 0)]];
    if (action === 'pause') this.isPaused = !this.isPaused;
    this.layout.delete(level);
    if (action === 'more') {
      level.shown += PAGE;
      if (level.unloaded !== null) this.load(level, true);
    }
    if (action === 'select') {
      if (level.last) this.select(level);
      this.chosen.add(level);
      level.isOpen = level.hasChildren && !level.isOpen;
      if (level.isOpen && !level.isLoaded && level.hasChildren) this.load(level, true);
    }
    this.draw();
    // On a phone, the selected topic may now cover its own row.
    if (action === 'select' && level.last) button.scrollIntoView({ block: 'nearest' });
  }

  /** @param {Level | null} level */
  select(level) {
    if (level) this.checkRetained(level);
    if (level === this.detail?.level) return;
    this.detail = level && new TopicDetail(level, { me: this.me, onChange: () => this.draw(), onClose: () => this.select(null) });
    this.panel.nextElementSibling?.replaceWith(this.detail?.element ?? this.placeholder);
    this.detail?.draw();
    this.detail?.refresh();
    this.draw();
  }

  /** On a phone, a value takes a second line. @param {{level: Level, hasValue: boolean}} row */
  row({ level, hasValue }) {
    const isOpen = level.isOpen && level.hasChildren;
    const total = level.total >= 0.05 && h('span', { class: 'small rate' }, `${rate(level.total)} per second`);
    const attributes = { type: 'button', 'data-action': 'select', 'data-level': level.id, 'aria-current': level === this.detail?.level && 'true' };
    return h('li', null, h('button', { ...attributes, 'aria-expanded': level.hasChildren && String(isOpen) },
      h('strong', null, level.name ? foreign(level.name, 80) : h('em', null, '(empty)')),
      h('span', { class: 'value' }, hasValue && foreign(level.last ? preview(level.last.payload) : '')),
      level.retained && h('span', { class: 'small' }, 'retained'), total), isOpen && this.list(level));
  }

  /** @param {Level} parent @returns {HTMLElement} */
  list(parent) {
    const children = parent.inOrder();
    const { rows, hasMore } = this.layout.get(parent) ?? {
      rows: children.slice(0, parent.shown).map((level) => ({ level, hasValue: level.last !== null })),
      hasMore: children.length > parent.shown || parent.unloaded !== null,
    };
    this.layout.set(parent, { rows, hasMore });
    return h('ul', null, rows.map((row) => this.row(row)),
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
      this.tree.levels.length > this.levelsLaidOut && h('p', { class: 'small' }, 'New topics appear when you move off the tree.'),
      estimated && h('p', { class: 'small' }, 'The rates are estimates, and rare topics may be missing. Narrow the filter to see all messages.'),
      this.tree.omitted > 0 && h('p', { class: 'small' }, `${some(this.tree.omitted, 'message')} of further topics left out. Narrow the filter to see them.`),
    ];
  }

  draw() {
    if (!this.isPointedAt()) {
      this.openFew();
      this.layout.clear();
      this.levelsLaidOut = this.tree.levels.length;
    }
    const { root } = this.tree;
    const header = h('header', null, h('h2', null, this.isPaused ? 'Paused' : `${rate(root.total)} messages per second`),
      h('button', { type: 'button', class: 'quiet', 'data-action': 'pause' }, this.isPaused ? 'Resume' : 'Pause'));
    // Remarks come and go, so they are below the rows.
    morph(this.panel, h('section', { class: 'card tree', 'aria-label': 'Topic tree' }, header,
      !root.isEmpty ? this.list(root) : h('p', { class: 'note' }, 'No retained messages match. Topics appear here when they are published.'),
      h('div', { class: 'stack slot remarks' }, this.remarks())));
  }
}

/** @param {HTMLElement} _ @param {URLSearchParams} query @param {{role: string}} me @returns {Promise<Node[]>} */
export async function tree(_, query, me) {
  const filter = query.get('filter') || '#';
  const status = h('div', { class: 'slot', role: 'status' });
  const search = form((given) => {
    location.hash = `#/topics/tree?${new URLSearchParams({ filter: String(given.get('filter')) })}`;
  }, field('Topic filter', { name: 'filter', value: filter, placeholder: 'plant/+/temperature' }), h('button', { class: 'main' }, 'Show'), publishButton('Publish', '', status));
  if (!isFilter(filter)) return [search, problem('This is not a topic filter: + and # must be whole levels, and # must be the last one.')];
  const element = h('div', { class: 'pair' });
  new View(filter, element, me).run();
  return [search, status, element];
}

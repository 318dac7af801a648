// @ts-check
// The topics that the page has learned, as a tree. It draws nothing.
import { decodeMessage } from './payload.js';
import { matches } from './topic-filter.js';

/** @typedef {import('./payload.js').Message} Message */
/** @typedef {import('./payload.js').Decoded} Decoded */

/** Further live topics are left out. Each one keeps up to 2 KiB of its payload. */
export const MAX_NODES = 10000;
/** Children that are shown before "Show more". */
export const PAGE = 100;
/** Further levels stay part of the last name. */
const MAX_DEPTH = 32;
/** Earlier messages of one topic. */
export const MAX_VALUES = 120;
/** Earlier messages of all topics that are not selected. Each level has an equal share. */
const MAX_SEEN = 2 * MAX_NODES;

const byName = new Intl.Collator('en', { numeric: true }).compare;

/** @param {Level | null} parent @param {string} name @returns {string} */
const topicOf = (parent, name) => (parent?.parent ? `${parent.topic}/${name}` : name);

/** One level of a topic. */
export class Level {
  /** @param {number} id @param {string} name @param {Level | null} parent */
  constructor(id, name, parent) {
    this.id = id;
    this.name = name;
    this.parent = parent;
    this.topic = topicOf(parent, name);
    /** @type {Map<string, Level>} */
    this.children = new Map();
    /** @type {Level[] | null} */
    this.sorted = null;
    this.isOpen = false;
    this.shown = PAGE;
    /** Where the next page of retained topics below begins, if there is one. @type {string | null} */
    this.unloaded = null;
    this.isLoaded = false;
    /** @type {Decoded | null} */
    this.last = null;
    /** A later message without RETAIN does not replace it. @type {Decoded | null} */
    this.retained = null;
    /** Messages a second on this topic, and together with all below it. */
    this.rate = 0;
    this.total = 0;
    this.messages = 0;
    /** The last messages, the oldest first. @type {Decoded[]} */
    this.seen = [];
  }

  /** A topic that was known only for its retained message leaves the tree. */
  forgetRetained() {
    if (!this.messages) this.last = null;
    this.retained = null;
  }

  get hasChildren() {
    return this.children.size > 0 || this.unloaded !== null;
  }

  /** Whether it has turned out to have no topic that matches the filter. @returns {boolean} */
  get isEmpty() {
    if (this.last || this.unloaded !== null) return false;
    for (const child of this.children.values()) if (!child.isEmpty) return false;
    return true;
  }

  inOrder() {
    this.sorted ??= [...this.children.values()].sort((a, b) => byName(a.name, b.name));
    return this.sorted.filter((child) => !child.isEmpty);
  }
}

export class Tree {
  /** @param {string} filter */
  constructor(filter) {
    this.filter = filter;
    this.root = new Level(0, '', null);
    /** By id. */
    this.levels = [this.root];
    /** Messages whose topics are not in the tree. */
    this.omitted = 0;
  }

  /** Finds or adds a topic. @param {string} topic */
  level(topic) {
    const names = topic.split('/');
    let level = this.root;
    for (const name of names.length > MAX_DEPTH ? [...names.slice(0, MAX_DEPTH), names.slice(MAX_DEPTH).join('/')] : names) {
      let child = level.children.get(name);
      if (!child) {
        child = new Level(this.levels.length, name, level);
        this.levels.push(child);
        level.children.set(name, child);
        level.sorted = null;
      }
      level = child;
    }
    return level;
  }

  /** @param {string} topic */
  has(topic) {
    /** @type {Level | undefined} */
    let level = this.root;
    for (const name of topic.split('/')) level = level?.children.get(name);
    return level !== undefined;
  }

  /** The names that the filter prescribes right below a level. @param {Level} level */
  namesBelow(level) {
    const [wanted, depth] = [this.filter.split('/'), level.parent ? level.topic.split('/').length : 0];
    const wildcard = wanted.findIndex((name, at) => at >= depth && (name === '+' || name === '#'));
    return wanted.slice(depth, wildcard < 0 ? undefined : wildcard);
  }

  /** @param {Message} message */
  note(message, isSample = false) {
    const [level, noted] = [this.level(message.topic), decodeMessage(message)];
    const { at } = noted;
    // An empty payload deletes the retained message.
    if (message.retain && at >= (level.retained?.at ?? 0)) level.retained = message.payload ? noted : null;
    if (level.last && level.last.at > at) return level;
    // A retained message can arrive twice: as a sample, and with its level.
    if (level.last && !isSample && level.last.retain && level.last.payload.bytes.join() === noted.payload.bytes.join()) level.seen.pop();
    level.last = noted;
    level.seen = [...level.seen.slice(1 - MAX_VALUES), noted];
    return level;
  }

  /** Adds an answer of `/topic_samples`. The rates are smoothed. @param {{data: (Message & {messages: number, rate: number})[], omitted: number}} samples @param {Level | undefined} selected */
  addSamples({ data, omitted }, selected) {
    this.omitted += omitted;
    /** @type {Map<Level, number>} */
    const rates = new Map();
    for (const row of data) {
      if (this.levels.length >= MAX_NODES && !this.has(row.topic)) {
        this.omitted += row.messages;
        continue;
      }
      const level = this.note(row, true);
      if (!level.messages) level.rate = row.rate;
      level.messages += row.messages;
      rates.set(level, row.rate);
    }
    const share = Math.max(1, Math.floor(MAX_SEEN / this.levels.length));
    for (const level of this.levels) {
      if (level !== selected) level.seen.splice(0, level.seen.length - share);
      level.rate += ((rates.get(level) ?? 0) - level.rate) / 4;
      level.total = level.rate;
    }
    // A child has a higher id than its parent.
    for (const level of [...this.levels].reverse()) if (level.parent) level.parent.total += level.total;
  }

  /** Adds an answer of `/mqtt/retainer/tree`. @param {{data: Message[], branches: string[]}} page */
  addRetained({ data, branches }) {
    for (const message of data) if (matches(this.filter, message.topic)) this.note(message);
    for (const branch of branches.filter((branch) => matches(this.filter, branch, true))) {
      const level = this.level(branch);
      if (!level.isLoaded) level.unloaded = '';
    }
  }
}

// @ts-check
// The results of one search in the stored messages, page by page.
import { problem } from './clients.js';
import { foreign, h } from './dom.js';
import { button, table } from './forms.js';
import { readPage } from './message-history.js';
import { exactTime, preview, publisher, showMessage } from './payload.js';
import { count, some, when } from './words.js';

const PAGE_SIZE = 100;

/** @param {import('./payload.js').Decoded} message */
const row = (message) => h('tr', null,
  h('td', { class: 'small name wide' }, exactTime(message.at)), h('td', { class: 'wide' }, foreign(message.topic)), h('td', { class: 'wide' }, publisher(message)),
  h('td', { class: 'wide' }, foreign(preview(message.payload), 160), message.payload.sparkplugError && h('span', { class: 'warn' }, ' invalid Sparkplug B')),
  h('td', { class: 'acts' }, button('Show', `the message of ${exactTime(message.at)}`, () => showMessage(message))));

/** @param {import('./message-history.js').Coverage} history */
const coverage = ({ name, topics, complete_since, resumed_at }) => h('p', null, 'The history ', foreign(name), ' records ', foreign(topics.join(', ')),
  complete_since && `, and is complete since ${when(complete_since)}`, '.',
  resumed_at && ` It may lack QoS 0 messages from a restart or failover at ${when(resumed_at)}.`);

export class MessageSearch {
  /** @param {Record<string, string | undefined>} query the parameters of `/message_history` */
  constructor(query) {
    this.query = query;
    /** The cursor of each page up to the current one. Only the current page is in memory. */
    this.starts = [''];
    /** Where the search goes on, or null at its end. @type {string | null} */
    this.cursor = '';
    /** Identifies the running search, so that a cancelled one ignores its last answer. @type {symbol | null} */
    this.running = null;
    /** @type {HTMLElement[]} */
    this.rows = [];
    this.remaining = 0;
    /** Messages of this page's period that the store has lost. */
    this.unreadable = 0;
    const action = (/** @type {string} */ name, /** @type {() => void} */ onclick) => h('button', { type: 'button', onclick }, name);
    this.buttons = {
      previous: action('Previous', () => this.open(this.starts.slice(0, -1))),
      next: action('Next', () => this.open([...this.starts, this.cursor ?? ''])),
      resume: action('Continue', () => this.fill()),
      cancel: action('Cancel', () => this.stop()),
    };
    this.title = h('h2', { 'aria-live': 'polite' });
    this.progress = h('progress', { 'aria-label': 'Searching' });
    this.notes = h('div', { class: 'inner small slot' });
    this.results = h('div');
    this.element = h('section', { class: 'card messages' },
      h('header', null, this.title, this.progress, h('span', { class: 'row' }, Object.values(this.buttons))), this.notes, this.results);
  }

  /** @param {string[]} starts */
  open(starts) {
    [this.starts, this.cursor, this.rows] = [starts, starts[starts.length - 1], []];
    [this.remaining, this.unreadable] = [0, 0];
    this.results.replaceChildren();
    this.fill();
  }

  /** Searches until the page is full, the history ends, or the user cancels or leaves. */
  async fill() {
    const mine = Symbol();
    this.running = mine;
    try {
      do {
        this.drawStatus();
        const page = await readPage({ ...this.query, cursor: this.cursor ?? '', limit: PAGE_SIZE - this.rows.length });
        if (this.running !== mine) return;
        this.cursor = page.next;
        this.remaining = page.remaining;
        this.unreadable += page.unreadable;
        this.rows.push(...page.messages.map(row));
        this.notes.replaceChildren(...page.histories.map(coverage));
        if (this.unreadable) this.notes.append(h('p', { class: 'bad' }, `The store has lost ${some(this.unreadable, 'message')} of this period.`));
        if (page.messages.length) this.results.replaceChildren(table(['Time', 'Topic', 'Publisher', 'Payload', 'Actions'], this.rows, 'Stored messages'));
      } while (this.cursor !== null && this.rows.length < PAGE_SIZE && this.element.isConnected);
    } catch (error) {
      if (this.running !== mine) return;
      this.notes.replaceChildren(problem(error));
    }
    this.stop();
  }

  stop() {
    this.running = null;
    this.drawStatus();
  }

  drawStatus() {
    const { running, rows, starts, cursor, buttons } = this;
    const isStopped = !running && cursor !== null && rows.length < PAGE_SIZE;
    const state = running ? 'Searching: ' : isStopped ? 'Search stopped: ' : '';
    const left = running && this.remaining ? `, about ${count(this.remaining)} left to search` : '';
    this.title.textContent = `${state}${some(rows.length, 'message')}${starts.length > 1 ? ` on page ${starts.length}` : ''}${left}`;
    this.progress.hidden = !running;
    buttons.cancel.hidden = !running;
    buttons.resume.hidden = !isStopped;
    buttons.previous.hidden = starts.length === 1;
    buttons.next.hidden = cursor === null || rows.length < PAGE_SIZE;
  }
}

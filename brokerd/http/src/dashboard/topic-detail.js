// @ts-check
// The panel of the selected topic: its last message, a chart, earlier values, and what an operator can do.
import { call } from './api.js';
import { problem } from './clients.js';
import { confirm, foreign, h, morph, sentence } from './dom.js';
import { fieldsOf } from './fields.js';
import { TopicHistory } from './message-history.js';
import { block } from './payload.js';
import { publishButton } from './publish.js';
import { topicChart } from './topic-chart.js';
import { topicRecorder } from './topic-recorder.js';
import { topicValues } from './topic-values.js';
import { some, when } from './words.js';

export class TopicDetail {
  /** @param {import('./tree-model.js').Level} level @param {{me: {role: string}, onChange: () => void, onClose: () => void}} tree */
  constructor(level, { me, onChange, onClose }) {
    const { topic } = level;
    this.level = level;
    this.history = new TopicHistory(topic);
    /** Each payload is parsed once. @type {WeakMap<object, import('./fields.js').Fields>} */
    this.fields = new WeakMap();
    this.chart = topicChart();
    this.values = topicValues();
    this.message = h('div');
    this.pausedNote = h('span', { class: 'warn' }, ' (paused)');
    this.source = h('p');
    this.status = h('div', { class: 'slot', role: 'status' });
    this.deleteButton = h('button', { type: 'button', class: 'grave', onclick: () => this.deleteRetained().then(onChange) }, 'Delete retained');
    const recorder = topicRecorder(topic, me, this.status, () => {
      this.history = new TopicHistory(topic);
      this.refresh();
    });
    const link = (/** @type {string} */ view, /** @type {string} */ name) => h('a', { href: `#/${view}?${new URLSearchParams({ topic })}` }, name);
    this.element = h('section', { class: 'card detail', 'aria-label': 'Selected topic' },
      h('header', null, h('h2', null, foreign(topic, 1024)), h('button', { type: 'button', class: 'quiet', onclick: onClose }, 'Close')),
      // The buttons come first, because the height of a payload changes from message to message.
      h('div', { class: 'stack' }, h('div', { class: 'row' }, publishButton('Publish here', topic, this.status), this.deleteButton, recorder.button), this.status, recorder.note,
        this.message, this.chart.element, h('div', { class: 'output' }, h('h3', { class: 'small' }, 'Earlier values', this.pausedNote), this.source, this.values.element),
        h('p', { class: 'row small' }, link('topics/messages', 'Search stored messages'), link('topics/subscriptions', 'Who receives it?'), link('watch', 'Watch every message'))));
  }

  async refresh() {
    await this.history.refresh(this.level.last);
    this.draw();
  }

  async deleteRetained() {
    const { topic } = this.level;
    if (!await confirm(`Delete the retained message of ${foreign(topic).textContent}? New subscribers will no longer get it.`, 'Delete')) return;
    try {
      await call('DELETE', `/mqtt/retainer/message/${encodeURIComponent(topic)}`);
      this.level.forgetRetained();
      this.draw();
      this.status.replaceChildren(h('p', { class: 'good' }, 'The retained message is deleted.'));
    } catch (error) {
      this.status.replaceChildren(problem(error));
    }
  }

  draw() {
    // A longer payload above the list would move its rows too.
    const isPaused = this.values.isPointedAt();
    this.pausedNote.hidden = !isPaused;
    if (isPaused) return;
    const [{ last, retained, seen, messages: counted }, { error, isRecorded, hasGivenUp, messages: stored }] = [this.level, this.history];
    this.deleteButton.hidden = !retained;
    morph(this.message, h('div', { class: 'output' },
      last && [block(last.payload), h('p', { class: 'small' }, `Published ${when(last.at)} with QoS ${last.qos}${last === retained ? ', retained' : ''}. ${some(counted, 'message')} seen.`)],
      retained && retained !== last && [h('h3', { class: 'small' }, `The retained message, from ${when(retained.at)}`), block(retained.payload)]));
    const isStored = !error && stored.length > 0;
    const readings = (isStored ? stored : seen).map((message) => {
      const fields = this.fields.get(message) ?? fieldsOf(message.payload);
      this.fields.set(message, fields);
      return { ...message, fields };
    });
    morph(this.source, h('p', { class: 'small' }, some(readings.length, 'message'), isStored ? ' from the history.' : ' seen by this page, at most one per second.',
      hasGivenUp && ' Search the stored messages for older ones.', isRecorded === false && ' No history records this topic.', error && h('span', { class: 'warn' }, ' The history cannot be read: ', sentence(error.message))));
    this.chart.update(readings);
    this.values.update(readings);
  }
}

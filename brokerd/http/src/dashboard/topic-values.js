// @ts-check
// The earlier messages of a topic, each with its differences from the one before.
import { foreign, h, morph } from './dom.js';
import { changes, difference } from './fields.js';
import { isTruncated, showMessage } from './payload.js';
import { trackPointer } from './pointer.js';
import { some, when } from './words.js';

/** @typedef {import('./fields.js').Reading} Reading */

const MAX_CHANGES = 8;
const MAX_TEXT = 80;

/** @param {import('./fields.js').Change} change */
function line(change) {
  const [{ path, before, after }, delta] = [change, difference(change)];
  return h('div', null, path && [foreign(path, MAX_TEXT), ': '], before !== undefined && [h('del', null, foreign(before, MAX_TEXT)), ' → '],
    after === undefined ? 'removed' : h('ins', null, foreign(after, MAX_TEXT)), delta && h('span', { class: 'small' }, ` (${delta})`));
}

/** Payloads can differ outside the compared values. @param {Reading} reading @param {Reading | undefined} previous */
function unchanged({ payload }, previous) {
  const isEqual = !isTruncated(payload) && payload.size === previous?.payload.size && payload.bytes.every((byte, at) => byte === previous.payload.bytes[at]);
  return h('span', { class: 'small' }, isEqual ? 'same payload' : 'no change in the compared values');
}

export function topicValues() {
  /** @type {Reading[]} */
  let shown = [];
  const element = h('div', { onclick: (/** @type {Event} */ { target }) => {
    if (target instanceof HTMLButtonElement) showMessage(shown[Number(target.value)]);
  } });
  const isPointedAt = trackPointer(element, 'ol');

  /** @param {Reading[]} readings the oldest first */
  function update(readings) {
    shown = readings;
    const rows = changes(readings).map((changed, at) => h('li', null,
      h('button', { type: 'button', class: 'link', value: at, title: 'Show this message' }, when(readings[at].at)),
      h('div', null, changed.length ? changed.slice(0, MAX_CHANGES).map(line) : unchanged(readings[at], readings[at - 1]),
        changed.length > MAX_CHANGES && h('span', { class: 'small' }, `and ${some(changed.length - MAX_CHANGES, 'more change')}`))));
    morph(element, h('div', null, h('ol', { class: 'lines values', 'aria-label': 'Earlier values' }, rows.reverse())));
  }

  return { element, update, isPointedAt };
}

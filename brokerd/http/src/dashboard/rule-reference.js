// @ts-check
// The fields and functions of the rules' SQL. A click inserts one at the cursor.
import { get } from './api.js';
import { problem } from './clients.js';
import { h, sentence } from './dom.js';

/** `text` has its names in backticks. @typedef {{group: string, text: string}} Group */

/** @param {HTMLTextAreaElement} input */
export function reference(input) {
  /** @param {string} usage @param {boolean} isFunction */
  function insert(usage, isFunction) {
    const { selectionStart: start, selectionEnd: end, value } = input;
    // The selected text becomes the argument, and the cursor stays inside the parentheses.
    input.setRangeText(isFunction ? `${usage.split('(')[0]}(${value.slice(start, end)})` : usage, start, end, 'end');
    if (isFunction) input.selectionEnd -= 1;
    input.focus();
  }

  /** @param {Group[]} groups @param {boolean} isFunction */
  const list = (groups, isFunction) => h('dl', null, groups.flatMap(({ group, text }) => [h('dt', null, sentence(group)),
    h('dd', null, text.split('`').map((part, at) => (at % 2 && /^\w/.test(part) ? h('button', { type: 'button', class: 'link id', onclick: () => insert(part, isFunction) }, part) : part)))]));

  const body = h('div', { class: 'reference small' }, 'Loading…');
  get('/rule_reference').then(({ fields, functions }) => body.replaceChildren(
    h('h3', null, 'Fields, by source'), list(fields, false), h('h3', null, 'Functions'), list(functions, true)), (error) => body.replaceChildren(problem(error)));
  return h('details', null, h('summary', { class: 'small' }, 'Fields and functions'), body);
}

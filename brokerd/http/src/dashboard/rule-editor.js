// @ts-check
// The form that creates or changes a rule. The broker checks the rule, and the form shows where a mistake is.
import { call, callIf, Refused } from './api.js';
import { h, sentence } from './dom.js';
import { card, field, textField } from './forms.js';
import { actionsEditor } from './rule-actions.js';
import { reference } from './rule-reference.js';

/** @typedef {{sql: string, actions: import('./rule-actions.js').Action[], on_error?: string | null}} Logic */
/** @typedef {Logic & {id: string, name?: string, description: string, enable: boolean, from: string[], origin: string, error: string | null, metrics?: Record<string, number>, etag?: string}} Rule */

/** @type {Rule} */
export const NEW_RULE = { id: '', description: '', sql: 'SELECT *\nFROM "t/#"', actions: [], enable: true, from: ['t/#'], origin: 'cluster', error: null };

/** @param {unknown} error */
const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** @param {Rule} rule */
export function editor(rule) {
  const isNew = !rule.id;
  const actions = actionsEditor(rule.actions);
  const id = field('Id', { name: 'id', required: true });
  const sql = textField('SQL', { name: 'sql', rows: 7, required: true }, rule.sql);
  const onError = field('Topic for messages on which the rule fails (optional)', { name: 'on_error', value: rule.on_error });
  /** By the key with which the broker's message begins. */
  const parts = new Map([['id', id], ['sql', sql], ['actions', actions.element], ['on_error', onError]]);
  const mistake = h('div', { class: 'problem', role: 'alert' });
  const sqlInput = /** @type {HTMLTextAreaElement} */ (sql.lastChild);
  /** @type {(saved: Rule | null) => void} */
  let close;
  /** The saved rule, or null after Cancel. @type {Promise<Rule | null>} */
  const closed = new Promise((resolve) => { close = resolve; });
  let isSaving = false;

  const buttons = h('div', { class: 'row' }, h('button', { class: 'main' }, 'Save'), h('button', { type: 'button', onclick: () => close(null) }, 'Cancel'));
  const form = /** @type {HTMLFormElement} */ (h('form', { class: 'stack', onsubmit: save }, isNew && id,
    field('Description (optional)', { name: 'description', value: rule.description }), sql, reference(sqlInput), actions.element, onError,
    isNew && h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'enable', checked: true }), 'Enabled'), buttons));

  /** Also removes the last mistake, because the broker is about to check the rule again. */
  function read() {
    mistake.remove();
    for (const input of form.querySelectorAll('[aria-invalid]')) input.ariaInvalid = null;
    const given = new FormData(form);
    return { description: String(given.get('description')), sql: sqlInput.value, actions: actions.read(), on_error: String(given.get('on_error')) || null };
  }

  // A field may alter what it shows, such as line breaks. That is no change by the user.
  const initial = new Map(Object.entries(read()).map(([key, value]) => [key, JSON.stringify(value)]));

  /** Shows a mistake below its field. Returns false if the error names no field. @param {unknown} error */
  function showMistake(error) {
    const message = messageOf(error);
    const part = parts.get(message.split(':')[0]);
    if (!part || !form.contains(part)) return false;
    mistake.replaceChildren(sentence(message));
    part.after(mistake);
    const action = part.querySelectorAll('fieldset')[Number(message.match(/^actions: action (\d+)/)?.[1]) - 1];
    const input = /** @type {HTMLElement | null} */ ((action ?? part).querySelector('input, textarea, select'));
    if (input && !action) input.ariaInvalid = 'true';
    input?.focus();
    const position = message.match(/^sql: line (\d+), column (\d+)/);
    if (position) mistake.append(markPosition(sqlInput, Number(position[1]), Number(position[2])));
    return true;
  }

  /** @param {SubmitEvent} event */
  async function save(event) {
    event.preventDefault();
    if (isSaving) return;
    isSaving = true;
    try {
      const [wanted, given] = [read(), new FormData(form)];
      const changed = Object.entries(wanted).filter(([key, value]) => JSON.stringify(value) !== initial.get(key));
      close(isNew ? await call('POST', '/rules', { ...wanted, id: given.get('id'), enable: given.has('enable') })
        : await callIf(rule.etag, 'PUT', `/rules/${encodeURIComponent(rule.id)}`, Object.fromEntries(changed)));
    } catch (error) {
      if (!(error instanceof Refused && showMistake(error))) {
        mistake.replaceChildren(sentence(messageOf(error)));
        buttons.before(mistake);
      }
    }
    isSaving = false;
  }

  return { element: card('Definition', form), closed, read, showMistake, focus: () => sqlInput.focus() };
}

/** Puts the cursor at a position, and returns its line with the word there marked. @param {HTMLTextAreaElement} input @param {number} line @param {number} column */
function markPosition(input, line, column) {
  const lines = input.value.split('\n');
  const text = lines[line - 1] ?? '';
  // The broker counts characters, and a text field counts UTF-16 units.
  const before = [...text].slice(0, column - 1).join('');
  const word = text.slice(before.length).match(/^(\w+|\S)/u)?.[0] ?? '';
  const start = lines.slice(0, line - 1).reduce((sum, it) => sum + it.length + 1, before.length);
  input.setSelectionRange(start, start);
  return h('pre', null, before, h('mark', null, word || ' '), text.slice(before.length + word.length));
}

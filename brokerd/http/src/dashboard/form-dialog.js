// @ts-check
// A form in a dialog. It stays open, with what the user has typed, until the broker has accepted it.
import { h, sentence } from './dom.js';

/** @typedef {import('./dom.js').Child} Child */

let nextHintId = 0;

/** A field with an explanation below it. @param {HTMLElement} label @param {string} hint */
export function withHint(label, hint) {
  nextHintId += 1;
  const id = `hint-${nextHintId}`;
  label.lastElementChild?.setAttribute('aria-describedby', id);
  return h('div', { class: 'output' }, label, h('p', { id, class: 'small' }, sentence(hint)));
}

/** @param {HTMLElement} field */
export const inputOf = (field) => /** @type {HTMLInputElement} */ (field.querySelector('input, textarea, select'));

/** The lines that are not empty. @param {string} text */
export const linesOf = (text) => text.split('\n').filter((line) => line.trim());

/** @param {unknown} error */
export function errorNote(error) {
  const message = error instanceof Error ? error.message : String(error);
  return h('p', { class: 'problem', role: 'alert' }, sentence(message));
}

/**
 * Returns the result of `save`, or null if the user cancels. The form stays open if `save` throws or returns null.
 * @template T
 * @param {object} options
 * @param {Child[]} options.title
 * @param {Child[]} options.fields
 * @param {() => Promise<T | null>} options.save
 * @param {{name: string, run: () => Promise<Node>}} [options.test] a further button, whose result the form shows
 * @returns {Promise<T | null>}
 */
export function formDialog({ title, fields, save, test }) {
  const status = h('div', { class: 'slot', role: 'status' });
  /** @type {T | null} */
  let saved = null;
  let isBusy = false;
  let isSaving = false;

  /** @param {string} activity @param {() => Promise<Node | null>} action */
  async function run(activity, action) {
    if (isBusy || !form.reportValidity()) return;
    isBusy = true;
    status.replaceChildren(h('p', { class: 'small' }, activity));
    const result = await action().catch(errorNote);
    status.replaceChildren(...(result ? [result] : []));
    isBusy = false;
  }

  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    if (isBusy) return;
    isSaving = true;
    await run('Saving…', async () => {
      saved = await save();
      if (saved !== null) dialog.close();
      return null;
    });
    isSaving = false;
  }

  /** A change that is on its way cannot be cancelled, and the user must see its result. @param {Event} event */
  function cancel(event) {
    event.preventDefault();
    if (!isSaving) dialog.close();
  }

  const buttons = h('div', { class: 'row' },
    test && h('button', { type: 'button', class: 'aside', onclick: () => run('Testing…', test.run) }, test.name),
    h('button', { type: 'button', onclick: cancel }, 'Cancel'),
    h('button', { class: 'main' }, 'Save'));
  const form = /** @type {HTMLFormElement} */ (h('form', { onsubmit: submit },
    h('h2', { id: 'form-title' }, title),
    h('div', { class: 'stack' }, fields),
    h('div', { class: 'foot' }, status, buttons)));
  const dialog = /** @type {HTMLDialogElement} */ (h('dialog', { class: 'editor', 'aria-labelledby': 'form-title', oncancel: cancel }, form));
  // A successful test says nothing about other values.
  form.addEventListener('input', () => status.querySelector('.outcome')?.remove());
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener('close', () => {
      dialog.remove();
      resolve(saved);
    });
  });
}

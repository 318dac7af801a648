// @ts-check
// The fields of a form for the keys of a stored section. A key that the user does not touch keeps its exact value.
import { inputOf, linesOf, withHint } from './form-dialog.js';
import { field, textField } from './forms.js';
import { listOf } from './stored.js';

/** `read` returns undefined for an empty field. @typedef {{key: string, element: HTMLElement, read: () => unknown}} KeyField */
/** @typedef {Record<string, unknown>} Keys */

/** @param {boolean} mayHaveDots */
export function nameField(mayHaveDots) {
  const hint = `Up to 64 letters, digits and the characters ${mayHaveDots ? '. ' : ''}_ @ -`;
  const pattern = `[A-Za-z0-9_@\\-${mayHaveDots ? '.' : ''}]{1,64}`;
  return withHint(field('Name', { required: true, pattern, title: hint }), hint);
}

/** @param {Keys} keys @param {string} key @param {HTMLElement} element @param {(text: string) => unknown} parse @returns {KeyField} */
export function keyField(keys, key, element, parse) {
  const input = inputOf(element);
  const initial = input.value;
  function read() {
    if (input.value === initial) return keys[key];
    return input.value.trim() ? parse(input.value) : undefined;
  }
  return { key, element, read };
}

/** A number or a text, as in `1000` or `1GB`. @param {string} text */
export function numberOrText(text) {
  const trimmed = text.trim();
  return /^\d{1,15}$/.test(trimmed) ? Number(trimmed) : trimmed;
}

/** @param {Keys} keys @param {string} key @param {string} label @param {string} hint @param {(text: string) => unknown} [parse] */
export function lineField(keys, key, label, hint, parse = (text) => text.trim()) {
  return keyField(keys, key, withHint(field(label, { value: String(keys[key] ?? '') }), hint), parse);
}

/** One item on each line. @param {Keys} keys @param {string} key @param {string} label @param {string} hint @param {Keys} [attributes] */
export function listField(keys, key, label, hint, attributes) {
  const items = listOf(keys[key]);
  const rows = Math.min(items.length + 2, 8);
  return keyField(keys, key, withHint(textField(label, { rows, ...attributes }, items.join('\n')), hint), linesOf);
}

/** The old keys with the values of the fields. JSON leaves out the empty ones. @param {Keys} keys @param {KeyField[]} fields @returns {Keys} */
export const readFields = (keys, fields) => ({ ...keys, ...Object.fromEntries(fields.map(({ key, read }) => [key, read()])) });

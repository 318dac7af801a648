// @ts-check
// What pages are made of where something is changed: a table, a button in it, a form above it.
import { Refused } from './api.js';
import { problem } from './clients.js';
import { foreign, h } from './dom.js';

/** @param {string[]} heads @param {HTMLElement[]} rows @param {string} [label] */
export const table = (heads, rows, label = 'Table') => h('div', { class: 'scroll', tabindex: '0', role: 'region', 'aria-label': label }, h('table', { class: 'cards' }, h('thead', null, h('tr', null, heads.map((name) => h('th', { scope: 'col', class: name === 'Actions' && 'acts' }, name)))), h('tbody', null, rows)));

/** A secret is here, and then nowhere. @param {string} whose @param {string} secret */
export const once = (whose, secret) => h('div', { class: 'card once', role: 'status' }, h('p', null, 'Copy the secret of ', foreign(whose), ' now. It is not stored and will not be shown again.'), h('code', { tabindex: '0' }, secret));

/** Does something, and shows what there is then. @param {HTMLElement} body @param {() => Promise<Node | null | void>} act @param {() => Promise<Node[]>} load */
export async function then(body, act, load) {
  try {
    const told = await act();
    body.replaceChildren(...(told ? [told] : []), ...await load());
    if (told instanceof HTMLElement) told.querySelector('code')?.focus();
  } catch (error) {
    // The page is outdated, so a second attempt from it would fail too.
    const isOutdated = error instanceof Refused && [404, 412].includes(error.status);
    if (isOutdated) await load().then((content) => body.replaceChildren(...content), () => {});
    body.querySelector('.problem')?.remove();
    const note = problem(error);
    body.prepend(note);
    note.scrollIntoView({ block: 'center' });
  }
}

/** @param {string} name @param {string} said @param {() => void} onclick @param {boolean} [isGrave] */
export const button = (name, said, onclick, isGrave) => h('button', { type: 'button', class: isGrave ? 'grave' : '', 'aria-label': `${name} ${said}`, onclick }, name);

/** @param {(given: FormData) => void} act @param {...import('./dom.js').Child} children */
export const form = (act, ...children) => h('form', { class: 'search', onsubmit: (/** @type {SubmitEvent} */ event) => {
  event.preventDefault();
  act(new FormData(/** @type {HTMLFormElement} */ (event.target)));
} }, ...children);

/** @param {string} title @param {...Node} children */
export const card = (title, ...children) => h('section', { class: 'card' }, h('header', null, h('h2', null, title)), children);

/** A phone must not correct or capitalize a topic or SQL. */
const VERBATIM = { autocomplete: 'off', autocapitalize: 'none', autocorrect: 'off', spellcheck: 'false' };

/** @param {string} label @param {Record<string, unknown>} attributes */
export const field = (label, attributes) => h('label', null, label, h('input', { ...VERBATIM, ...attributes }));

/** @param {string} label @param {Record<string, unknown>} attributes @param {string} value */
export function textField(label, attributes, value) {
  return h('label', null, label, Object.assign(h('textarea', { ...VERBATIM, ...attributes }), { value }));
}

/** SQL or a payload, with its line breaks and tabs. It has room for the longest SQL. @param {string} text */
export function textBlock(text) {
  const MAX_LENGTH = 16384;
  const parts = text.slice(0, MAX_LENGTH).split(/([\n\t])/).map((part, at) => (at % 2 ? part : foreign(part, MAX_LENGTH).textContent));
  return h('pre', null, parts.join(''), text.length > MAX_LENGTH && h('span', { class: 'small' }, `… and ${text.length - MAX_LENGTH} more characters`));
}

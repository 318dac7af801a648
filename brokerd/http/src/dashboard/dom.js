// @ts-check
// Elements from text, and never text from markup. Whatever a client calls itself stays what it is.

/** @typedef {Node | string | number | null | undefined | false} Child */

/**
 * An element. What begins with `on` is a listener, all else an attribute; `false` and nothing leave it out.
 * @param {string} tag
 * @param {Record<string, any> | null} [attributes]
 * @param {...(Child | Child[])} children
 * @returns {HTMLElement}
 */
export function h(tag, attributes, ...children) {
  const element = fill(document.createElement(tag), attributes, children);
  if (element instanceof HTMLTableElement) label(element);
  return element;
}

/** On a phone, a row becomes a card, and each cell shows the heading of its column. @param {HTMLTableElement} table */
function label(table) {
  const heads = [...(table.tHead?.rows[0].cells ?? [])].map((head) => head.textContent ?? '');
  for (const row of table.tBodies[0]?.rows ?? []) {
    for (const cell of row.querySelectorAll('td:not(.acts)')) cell.setAttribute('data-label', heads[/** @type {HTMLTableCellElement} */ (cell).cellIndex] ?? '');
  }
}

/** The same for drawings. @param {string} tag @param {Record<string, any>} attributes @param {...Child} children */
export function svg(tag, attributes, ...children) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);
}

/** @template {Element} E @param {E} element @param {Record<string, any> | null | undefined} attributes @param {(Child | Child[])[]} children @returns {E} */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === false || value === null || value === undefined) continue;
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value);
    else element.setAttribute(name, value === true ? '' : String(value));
  }
  for (const child of children.flat()) {
    if (child !== null && child !== undefined && child !== false) element.append(child instanceof Node ? child : String(child));
  }
  return element;
}

const LONGEST = 200;
/** A table does not wrap a name of this length. */
const SHORT = 20;

/** What somebody else wrote: control characters are shown, its direction is its own, and it ends somewhere. @param {unknown} text @param {number} [most] */
export function foreign(text, most = LONGEST) {
  const all = String(text ?? '');
  const cut = all.length > most ? `${all.slice(0, most)}…` : all;
  const seen = cut.replace(/[\u0000-\u001f\u007f]/g, (c) => (c === '\u007f' ? '␡' : String.fromCharCode(0x2400 + c.charCodeAt(0))))
    .replace(/[\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g, '�');
  return h('bdi', { class: seen.length > SHORT ? 'id' : 'id short' }, seen);
}

/** A sentence of the broker, in which names stand in backticks. @param {string} text */
export function sentence(text) {
  return h('bdi', null, text.split('`').map((part, at) => (at % 2 ? h('code', null, foreign(part)) : foreign(part, 3 * LONGEST).textContent)));
}

/**
 * Makes `old` what `wanted` is, and touches only what differs: whoever reads or tabs through a live page keeps their place.
 * Listeners belong on what stays.
 * @param {Element} old @param {Element} wanted
 */
export function morph(old, wanted) {
  for (const { name } of [...old.attributes]) if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  const [before, after] = [[...old.childNodes], [...wanted.childNodes]];
  after.forEach((next, at) => {
    const last = before[at];
    if (!last) old.append(next);
    else if (last.nodeName !== next.nodeName) last.replaceWith(next);
    else if (next instanceof Element) morph(/** @type {Element} */ (last), next);
    else if (last.nodeValue !== next.nodeValue) last.nodeValue = next.nodeValue;
  });
  before.slice(after.length).forEach((rest) => rest.remove());
}

/** Shows a dialog, and returns the value of the button that closed it. @param {string} label @param {...Child} children @returns {Promise<string>} */
export function ask(label, ...children) {
  const dialog = /** @type {HTMLDialogElement} */ (h('dialog', { 'aria-label': label }, h('form', { method: 'dialog' }, ...children)));
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener('close', () => {
    dialog.remove();
    resolve(dialog.returnValue);
  }));
}

/** Asks before what cannot be undone. @param {string} question @param {string} yes @returns {Promise<boolean>} */
export const confirm = async (question, yes) => await ask(question, h('p', null, question),
  h('div', { class: 'row' }, h('button', { value: 'no' }, 'Cancel'), h('button', { value: 'yes', class: 'grave' }, yes))) === 'yes';

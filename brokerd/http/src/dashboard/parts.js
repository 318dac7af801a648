// @ts-check
// A view with tabs, and lists that the server searches and pages.
import { problem } from './clients.js';
import { h } from './dom.js';

/** @typedef {(body: HTMLElement, query: URLSearchParams, me: {role: string}) => Promise<Node[]>} Load */
/** The title, the roles that may see it, and its content. @typedef {[string, string[], Load]} Part */

/** The roles that may see payloads. */
export const OPERATORS = ['administrator', 'security', 'operator'];
export const VIEWERS = [...OPERATORS, 'viewer'];

/**
 * The function that draws a view. Without a part, it shows the first one that the role may see.
 * @param {string} view @param {string} title @param {Record<string, Part>} parts
 * @returns {(main: HTMLElement, part: string, query: URLSearchParams, me: {role: string}) => Promise<void>}
 */
export const withTabs = (view, title, parts) => async (main, part, query, me) => {
  const mine = Object.entries(parts).filter(([, [, roles]]) => roles.includes(me.role));
  if (!mine.length) return main.replaceChildren(problem(`The role ${me.role} may not see this view.`));
  const [id, [, , load]] = mine.find(([name]) => name === part) ?? mine[0];
  const tabs = h('div', { class: 'tabs', role: 'navigation', 'aria-label': title },
    mine.map(([name, [text]]) => h('a', { href: `#/${view}/${name}`, 'aria-current': name === id && 'page' }, text)));
  const body = h('div', { class: 'charts' }, h('p', { class: 'small' }, 'Loading…'));
  main.replaceChildren(h('h1', { class: 'small' }, title), tabs, body);
  try {
    body.replaceChildren(...await load(body, query, me));
  } catch (error) {
    body.replaceChildren(problem(error));
  }
};

/** @param {string} path as in `#/clients` @param {URLSearchParams} query @param {{page: number, hasnext: boolean}} meta */
export function pager(path, query, { page, hasnext }) {
  const to = (/** @type {number} */ number, /** @type {string} */ name) => h('a', { href: `${path}?${new URLSearchParams({ ...Object.fromEntries(query), page: String(number) })}` }, name);
  return h('span', { class: 'row small' }, page > 1 && to(page - 1, 'Previous'), (page > 1 || hasnext) && `Page ${page}`, hasnext && to(page + 1, 'Next'));
}

/** Puts the fields of a search form into the address. @param {string} path @returns {(given: FormData) => void} */
export const searchAt = (path) => (given) => {
  const before = location.hash;
  location.hash = `${path}?${new URLSearchParams([...given].map(([name, value]) => [name, String(value)]))}`;
  // The same search can have new results.
  if (location.hash === before) dispatchEvent(new Event('hashchange'));
};

/** @param {string} label @param {string} name @param {Record<string, string>} options the text of each value @param {string | null} chosen */
export const selectField = (label, name, options, chosen) => h('label', { class: 'narrow' }, label,
  h('select', { name }, Object.entries(options).map(([value, text]) => h('option', { value, selected: value === chosen }, text))));

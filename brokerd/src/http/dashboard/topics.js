// @ts-check
// Who gets a message to this topic?
import { get } from './api.js';
import { problem } from './clients.js';
import { foreign, h } from './dom.js';
import { some } from './words.js';

const LIMIT = 100;

/** @param {HTMLElement} main @param {URLSearchParams} query */
export async function draw(main, query) {
  const topic = query.get('topic') ?? '';
  const form = h('form', { class: 'search', role: 'search', onsubmit: (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const given = new FormData(/** @type {HTMLFormElement} */ (event.target)).get('topic');
    location.hash = `#/topics?${new URLSearchParams({ topic: String(given ?? '') })}`;
  } },
  h('label', null, 'Who receives messages on this topic?',
    h('input', { name: 'topic', value: topic, placeholder: 'plant/7/temperature', required: true, autocomplete: 'off', spellcheck: 'false', autofocus: true })),
  h('button', { class: 'main' }, 'Find'));
  main.replaceChildren(h('h1', { class: 'small' }, 'Topics'), form);
  if (!topic) return main.append(h('p', { class: 'small' }, 'Enter a topic without wildcards to see all matching subscriptions on all nodes.'));
  const found = h('section', { class: 'card', 'aria-live': 'polite' }, h('p', { class: 'note' }, 'Searching…'));
  main.append(found);
  try {
    const { data, meta } = await get('/subscriptions', { message_topic: topic, limit: LIMIT });
    found.replaceChildren(...answer(data, meta.count));
  } catch (error) {
    found.replaceWith(problem(error));
  }
}

/** @param {any[]} data @param {number} number */
function answer(data, number) {
  const title = h('header', null, h('h2', null, number ? some(number, 'matching subscription') : 'No subscriptions'));
  if (!number) return [title, h('p', { class: 'note' }, 'No client subscribes to this topic, so nobody receives its messages.')];
  const rows = data.map((it) => h('tr', null,
    h('td', { class: 'wide' }, h('a', { href: `#/clients/${encodeURIComponent(it.clientid)}` }, foreign(it.clientid))),
    h('td', { class: 'wide' }, foreign(it.topic)), h('td', null, `QoS ${it.qos}`), h('td', null, it.node)));
  const heads = ['Client id', 'Subscription', 'Maximum QoS', 'Node'].map((name) => h('th', { scope: 'col' }, name));
  const rest = number > data.length && h('p', { class: 'note' }, `Only the first ${data.length} are shown.`);
  const shared = data.some((it) => /^\$(share|queue)\//.test(it.topic)) && h('p', { class: 'note' }, 'In a shared subscription, each message goes to one member.');
  return [title, h('div', { class: 'scroll' }, h('table', { class: 'cards' }, h('thead', null, h('tr', null, heads)), h('tbody', null, rows))), shared, rest].filter((it) => it instanceof Node);
}

// @ts-check
import { call } from './api.js';
import { problem } from './clients.js';
import { h } from './dom.js';

/** Asks who it is. @param {HTMLElement} main @param {() => void} done @param {unknown} why what went wrong before */
export function draw(main, done, why) {
  const told = h('div', { 'aria-live': 'assertive' }, why ? problem(why) : null);
  const button = h('button', { class: 'main' }, 'Log in');
  const form = h('form', { class: 'card login', onsubmit: async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const given = new FormData(/** @type {HTMLFormElement} */ (event.target));
    button.setAttribute('disabled', '');
    try {
      await call('POST', '/login', { username: given.get('username'), password: given.get('password') });
      done();
    } catch (error) {
      told.replaceChildren(problem(error));
      button.removeAttribute('disabled');
    }
  } },
  h('h1', null, 'Log in to this cluster'), told,
  h('label', null, 'Name', h('input', { name: 'username', autocomplete: 'username', required: true, autofocus: true, autocapitalize: 'none' })),
  h('label', null, 'Password', h('input', { name: 'password', type: 'password', autocomplete: 'current-password', required: true })), button,
  h('p', { class: 'small' }, 'No password? Run ', h('code', null, 'brokerctl dashboard'), ' on this machine to get a login link.'));
  main.replaceChildren(form);
  form.querySelector('input')?.focus();
}

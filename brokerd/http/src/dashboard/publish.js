// @ts-check
// The dialog that publishes one message.
import { call } from './api.js';
import { problem } from './clients.js';
import { ask, foreign, h } from './dom.js';
import { field, textField } from './forms.js';
import { selectField } from './parts.js';

const NO_MATCHING_SUBSCRIBERS = 16;

/** @param {FormData} given */
async function publish(given) {
  const message = { ...Object.fromEntries(given), qos: Number(given.get('qos')), retain: given.has('retain') };
  const { reason_code } = await call('POST', '/publish', message);
  return h('p', { class: 'good' }, 'Published to ', foreign(given.get('topic')), reason_code === NO_MATCHING_SUBSCRIBERS ? '. No client subscribes to it.' : '.');
}

/** @param {string} topic @param {HTMLElement} status */
function openDialog(topic, status) {
  const refusal = h('div', { class: 'slot' });
  const send = /** @type {HTMLButtonElement} */ (h('button', { class: 'main' }, 'Publish'));
  const close = () => send.closest('dialog')?.close();
  ask('Publish a message', h('div', { class: 'stack roomy' }, h('h2', null, 'Publish a message'),
    field('Topic', { name: 'topic', value: topic, required: true }), textField('Payload', { name: 'payload', rows: 5, autofocus: topic !== '' }, ''),
    h('div', { class: 'row' }, selectField('Encoding', 'payload_encoding', { plain: 'Text', base64: 'Base64' }, 'plain'), selectField('QoS', 'qos', { 0: '0', 1: '1', 2: '2' }, '0'),
      h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'retain' }), 'Retain')),
    h('p', { class: 'small' }, 'With Retain, an empty payload deletes the retained message.'), refusal,
    h('div', { class: 'row' }, h('button', { type: 'button', onclick: close }, 'Cancel'), send)));
  const form = /** @type {HTMLFormElement} */ (send.form);
  form.addEventListener('submit', async (event) => {
    // The dialog stays open after a refusal, so that the payload is not lost.
    event.preventDefault();
    send.disabled = true;
    try {
      status.replaceChildren(await publish(new FormData(form)));
      close();
    } catch (error) {
      (form.isConnected ? refusal : status).replaceChildren(problem(error));
    }
    send.disabled = false;
  });
}

/** @param {string} name @param {string} topic @param {HTMLElement} status gets the result */
export const publishButton = (name, topic, status) => h('button', { type: 'button', onclick: () => openDialog(topic, status) }, name);

// @ts-check
// The secrets of a user: create one, or revoke one.
import { callIf, readVersion } from './api.js';
import { ask, confirm, foreign, h } from './dom.js';
import { once, then } from './forms.js';
import { when } from './words.js';

/** @typedef {{id: string, type: string, label: string, state: string, created_at: string | null, first_used_at: string | null, expires_at: string | null}} Credential */

const TYPES = new Map(Object.entries({ secret: 'Secret', password: 'Password', scram: 'SCRAM password', certificate: 'Certificate', public_key: 'Public key' }));

/** The broker revokes such a secret when it creates the next one, because it may be lost. @param {Credential} it */
const isUnusedReplacement = (it) => it.label === 'HTTP API' && !it.first_used_at;

/** @param {Credential[]} valid */
async function mayReplace(valid) {
  const unused = valid.find(isUnusedReplacement);
  if (!unused) return true;
  return confirm(`The secret ${unused.id} has never been used. A new secret revokes it, so a device that was given it cannot log in.`, 'Revoke and create');
}

/** @param {Credential} it */
function row(it) {
  const facts = [it.created_at && `created ${when(it.created_at)}`, it.first_used_at ? 'in use' : 'never used', it.expires_at && `expires ${when(it.expires_at)}`];
  return h('div', { class: 'row' }, h('span', { class: 'small' }, `${TYPES.get(it.type) ?? it.type}: ${facts.filter(Boolean).join(', ')}`),
    h('button', { value: it.id, class: 'grave', 'aria-label': `Revoke ${it.id}` }, 'Revoke'));
}

/** @param {HTMLElement} body @param {string} name @param {string} user The path of the user. @param {() => Promise<Node[]>} again @param {string} scope The query that names the tenant. */
export async function secrets(body, name, user, again, scope) {
  const path = `${user}/credentials`;
  /** @type {{value: Credential[], etag: string}} */
  let all;
  try {
    all = await readVersion(path + scope);
  } catch (error) {
    return then(body, () => Promise.reject(error), again);
  }
  const valid = all.value.filter((it) => it.state === 'valid' || it.state === 'later');
  const answer = await ask(`Secrets of ${name.slice(0, 80)}`, h('p', null, 'Secrets of ', foreign(name, 80)),
    valid.length ? h('div', { class: 'choices' }, valid.map(row)) : h('p', { class: 'small' }, 'This user has no valid secret and cannot log in.'),
    h('p', { class: 'small' }, 'Old secrets expire a day after the first use of a new one.'),
    h('div', { class: 'row' }, h('button', { value: '', autofocus: true }, 'Close'), h('button', { value: 'new', class: 'main' }, 'New secret')));
  if (answer === 'new') {
    if (await mayReplace(valid)) await then(body, async () => once(name, (await callIf(all.etag, 'POST', path + scope)).password), again);
  } else if (answer && await confirm('Revoke this secret? Connections that used it are closed.', 'Revoke')) {
    await then(body, () => callIf(all.etag, 'DELETE', `${path}/${encodeURIComponent(answer)}${scope}`), again);
  }
}

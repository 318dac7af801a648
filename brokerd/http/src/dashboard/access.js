// @ts-check
// Who may connect, who may administer, until when certificates hold, and who changed what.
import { accessRules } from './access-rules.js';
import { call, get } from './api.js';
import { bans } from './bans.js';
import { confirm, foreign, h } from './dom.js';
import { button, form, once, table, then } from './forms.js';
import { loginSources } from './login-sources.js';
import { VIEWERS, withTabs } from './parts.js';
import { users } from './users.js';
import { lasted, some, when } from './words.js';

const LIMIT = 50;

export const draw = withTabs('access', 'Access', {
  users: ['MQTT users', ['administrator', 'security'], users],
  rules: ['Access rules', ['administrator', 'security'], accessRules],
  bans: ['Bans', VIEWERS, bans],
  sources: ['Login sources', VIEWERS, loginSources],
  keys: ['API keys', ['administrator'], keys],
  certificates: ['Certificates', VIEWERS, certificates],
  audit: ['Audit log', ['administrator', 'security'], audit],
});

/** @param {HTMLElement} body @returns {Promise<Node[]>} */
async function keys(body) {
  const [all, people] = await Promise.all([get('/api_key'), get('/users')]);
  const again = () => keys(body);
  const add = form((given) => then(body, async () => {
    const made = await call('POST', '/api_key', { name: String(given.get('name')), role: String(given.get('role')) });
    return once(made.name, `${made.api_key}:${made.api_secret}`);
  }, again), h('label', null, 'Name of the script or person', h('input', { name: 'name', required: true, pattern: '[!-9;-~]{1,64}', title: 'letters, digits and symbols, without spaces and colons', autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })),
  h('label', { class: 'narrow' }, 'Role', h('select', { name: 'role' }, [['viewer', 'view'], ['operator', 'manage clients'], ['security', 'clients and users'], ['administrator', 'everything'], ['publisher', 'publish only']].map(([value, name]) => h('option', { value }, name)))),
  h('button', { class: 'main' }, 'Add key'));
  const rows = all.map((/** @type {any} */ it) => {
    const path = `/api_key/${encodeURIComponent(it.name)}`;
    const state = it.expired ? 'expired' : it.enable ? 'valid' : 'disabled';
    return h('tr', null, h('td', { class: 'wide' }, foreign(it.name)), h('td', null, it.role), h('td', null, h('span', { class: state === 'valid' ? 'good' : 'warn' }, state)), h('td', { class: 'small' }, it.expired_at ? `expires ${when(it.expired_at)}` : 'never expires'),
      h('td', { class: 'acts' }, h('span', { class: 'row end' }, button(it.enable ? 'Disable' : 'Enable', it.name, () => then(body, () => call('PUT', path, { enable: !it.enable }).then(() => null), again)),
        button('Delete', it.name, async () => {
          if (await confirm(`Delete the key ${it.name}? Scripts that use it lose access immediately.`, 'Delete')) await then(body, () => call('DELETE', path), again);
        }, true))));
  });
  const logins = people.map((/** @type {any} */ { username, role, description }) => h('tr', null, h('td', { class: 'wide' }, foreign(username)), h('td', null, role), h('td', { class: 'small' }, foreign(description)),
    h('td', { class: 'acts' }, button('Delete', username, async () => {
      if (await confirm(`Delete the login ${username}?`, 'Delete')) await then(body, () => call('DELETE', `/users/${encodeURIComponent(username)}`), again);
    }, true))));
  return [add, h('section', { class: 'card' }, h('header', null, h('h2', null, some(all.length, 'API key'))), all.length ? table(['Name', 'Role', 'State', 'Expires', 'Actions'], rows)
    : h('p', { class: 'note' }, 'No API keys yet. A key gives access to this API and to brokerctl on every node.')),
  h('section', { class: 'card' }, h('header', null, h('h2', null, some(people.length, 'login'))), people.length ? table(['Name', 'Role', 'Description', 'Actions'], logins)
    : h('p', { class: 'note' }, 'To add a login with a password: ', h('code', null, 'brokerctl admins add NAME --password')))];
}

/** @returns {Promise<Node[]>} */
async function certificates() {
  const all = await get('/certificates');
  const rows = all.map((/** @type {any} */ it) => {
    const left = it.expires ? Date.parse(it.expires) - Date.now() : null;
    const tone = left === null || left < 0 ? 'bad' : left < 14 * 86400000 ? 'warn' : 'good';
    return h('tr', null, h('td', null, it.listener), h('td', null, it.node), h('td', null, h('span', { class: tone }, left === null ? 'unknown' : left < 0 ? `expired ${lasted(-left)} ago` : `expires in ${lasted(left)}`)), h('td', { class: 'small wide' }, foreign(it.file)));
  });
  return [h('section', { class: 'card' }, h('header', null, h('h2', null, some(all.length, 'certificate'))), all.length ? table(['Listener', 'Node', 'Expires', 'File'], rows) : h('p', { class: 'note' }, 'No listener uses TLS.'))];
}

const WORDS = new Map(Object.entries({
  dashboard: 'created a login link', 'post /login': 'logged in', 'post /logout': 'logged out', 'delete /tenants/{}': 'deleted the tenant', 'delete /clients/{}': 'ended the session of', 'post /clients/{}/disconnect': 'disconnected', 'delete /clients/{}/mqueue_messages': 'purged the queue of', 'post /clients/kickout/bulk': 'ended the sessions of', 'post /clients/{}/subscribe': 'subscribed', 'post /clients/{}/unsubscribe': 'unsubscribed',
  'post /authentication/{}/users': 'added user', 'put /authentication/{}/users/{}': 'changed user', 'delete /authentication/{}/users/{}': 'deleted user', 'post /authentication/{}/users/{}/credentials': 'created a secret for', 'delete /authentication/{}/users/{}/credentials/{}': 'revoked a secret of', 'post /api_key': 'added key', 'put /api_key/{}': 'changed key', 'delete /api_key/{}': 'deleted key', 'post /users': 'added login', 'put /users/{}': 'changed login', 'delete /users/{}': 'deleted login',
  'post /banned': 'banned', 'delete /banned/{}/{}': 'lifted the ban on', 'post /authorization/sources/{}/rules/{}': 'added rules', 'put /authorization/sources/{}/rules/{}/{}': 'changed rules', 'delete /authorization/sources/{}/rules/{}': 'removed rules', 'delete /authorization/sources/{}/rules/{}/{}': 'removed rules',
  'post /rules': 'added rule', 'put /rules/{}': 'changed rule', 'delete /rules/{}': 'deleted rule', 'put /rules/{}/metrics/reset': 'reset the counts of rule', 'post /rule_try': 'tried a rule on live traffic',
  'post /bridges/{}/rejected/retry': 'retried rejected messages of', 'post /bridges/{}/rejected/drop': 'deleted rejected messages of',
  'post /bridges': 'added bridge', 'put /bridges/{}': 'changed bridge', 'delete /bridges/{}': 'deleted bridge', 'post /bridges_probe': 'tested bridge',
  'post /message_histories': 'added history', 'put /message_histories/{}': 'changed history', 'delete /message_histories/{}': 'deleted history',
  'post /tenants': 'added tenant', 'put /tenants/{}': 'changed tenant',
  'post /publish': 'published to', 'post /listeners/{}/{}': 'controlled listener', 'delete /mqtt/retainer/message/{}': 'deleted retained message', 'delete /mqtt/retainer/messages': 'deleted retained messages',
}));

/** Who did what, in words. @param {any} it @returns {import('./dom.js').Child[]} */
export function deed(it) {
  const request = it.http_method ? `${it.http_method} ${it.operation_id}` : it.operation_id;
  return [foreign(it.source, 60), ` ${WORDS.get(request) ?? request} `, ...it.args.map((/** @type {string} */ one) => foreign(one, 80))];
}

/** @param {HTMLElement} _ @param {URLSearchParams} query @returns {Promise<Node[]>} */
async function audit(_, query) {
  const [page, subject] = [Number(query.get('page') ?? 1), query.get('subject') ?? ''];
  const { data, meta } = await get('/audit', { page, limit: LIMIT, subject });
  const at = (/** @type {Record<string, string>} */ given) => `#/access/audit?${new URLSearchParams(given)}`;
  const search = form((given) => {
    location.hash = at({ subject: String(given.get('subject')).trim() });
  }, h('label', null, 'Changed user, client or other name (* matches any text)', h('input', { name: 'subject', value: subject, type: 'search', autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })), h('button', { class: 'main' }, 'Search'));
  const rows = data.map((/** @type {any} */ it) => h('tr', null, h('td', { class: 'small name' }, when(it.created_at)), h('td', { class: 'wide' }, deed(it), it.detail && h('span', { class: 'small' }, ' (', foreign(it.detail, 4000), ')')),
    h('td', null, it.failure ? h('span', { class: 'warn' }, 'failed: ', foreign(it.failure)) : 'done'), h('td', { class: 'small name' }, foreign(it.source_ip)), h('td', { class: 'small name' }, it.node)));
  const to = (/** @type {number} */ number, /** @type {string} */ name) => h('a', { href: at({ subject, page: String(number) }) }, name);
  const pager = h('span', { class: 'row small' }, page > 1 && to(page - 1, 'Newer'), meta.hasnext && to(page + 1, 'Older'));
  return [search, h('section', { class: 'card' }, h('header', null, h('h2', null, some(meta.count, 'change')), pager), data.length ? table(['Time', 'Change', 'Result', 'From', 'Node'], rows)
    : h('p', { class: 'note' }, subject ? 'No changes match this name.' : 'No changes yet.'))];
}

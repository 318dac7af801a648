// @ts-check
// MQTT users of the whole cluster, their groups, and what the members of a group may do.
import { call, callIf, create, get, readVersion, Refused } from './api.js';
import { confirm, foreign, h } from './dom.js';
import { button, field, form, once, table, then } from './forms.js';
import { secrets } from './secrets.js';
import { perform } from './stored-controls.js';
import { tenantLinks } from './tenants.js';
import { editGroups } from './user-groups.js';
import { some } from './words.js';

const USERS = '/authentication/password_based%3Abuilt_in_database/users';
const GROUPS = '/authorization/sources/built_in_database/rules/groups';
const LIMIT = 50;
/** Groups that are offered and listed. */
const MOST = 500;
/** Rules that the row of a user shows. */
const MAX_RULES = 5;

/** @typedef {{topic: string, permission: string, action: string, only?: string}} Rule */
/** @typedef {{group: string, rules: Rule[], etag: string}} Group */
/** @typedef {{user_id: string, enable: boolean, groups: string[], rules?: string[], unrestricted: boolean, etag: string}} User */

/** @param {string} tenant */
const listGroups = (tenant) => get(GROUPS, { limit: MOST, tenant, etags: 'true' });

/** @param {HTMLElement} body @param {URLSearchParams} query @returns {Promise<Node[]>} */
export async function users(body, query) {
  const [page, text, tenant] = [Number(query.get('page') ?? 1), query.get('text') ?? '', query.get('tenant') ?? ''];
  const scope = tenant && `?${new URLSearchParams({ tenant })}`;
  const ofTenant = tenant ? [' of the tenant ', foreign(tenant, 80)] : [];
  const [{ data, meta }, { data: groups }, tenants] = await Promise.all([get(USERS, { page, limit: LIMIT, like_user_id: text, tenant, etags: 'true' }), listGroups(tenant), tenantLinks(tenant)]);
  const again = () => users(body, query);
  const names = groups.map((/** @type {Group} */ it) => it.group);
  const rows = data.map((/** @type {User} */ it) => user(body, it, tenant, again, scope));
  const at = (/** @type {Record<string, string>} */ given) => `#/access/users?${new URLSearchParams(given)}`;
  const to = (/** @type {number} */ number, /** @type {string} */ name) => h('a', { href: at({ text, tenant, page: String(number) }) }, name);
  const search = form((given) => {
    location.hash = at({ text: String(given.get('text')), tenant: String(given.get('tenant')).trim() });
  }, h('label', null, 'User name contains', h('input', { name: 'text', value: text, type: 'search', autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })),
  field('Tenant', { name: 'tenant', value: tenant, placeholder: 'none' }), h('button', null, 'Search'));
  const pager = h('span', { class: 'row small' }, page > 1 && to(page - 1, 'Previous'), meta.hasnext && to(page + 1, 'Next'));
  return [...tenants, search, h('section', { class: 'card' }, h('header', null, h('h2', null, some(meta.count, text ? 'matching user' : 'MQTT user'), ofTenant), pager), data.length ? table(['Name', 'Groups and rules', 'State', 'Actions'], rows)
    : h('p', { class: 'note' }, text ? 'No user name contains this text. Capital letters matter.' : 'No MQTT users yet. Users from auth.password_file are not shown here, and each tenant has its own list.')), add(body, names, again, scope, tenant), ...rules(body, groups, again, scope)];
}

/** @param {HTMLElement} body @param {string[]} names @param {() => Promise<Node[]>} again @param {string} scope The query that names the tenant. @param {string} tenant */
const add = (body, names, again, scope, tenant) => form((given) => then(body, async () => {
  const group = String(given.get('group'));
  const made = await call('POST', USERS + scope, { user_id: String(given.get('name')), groups: group ? [group] : [] });
  return once(made.user_id, made.password);
}, again), h('label', null, 'Name of the device or person', h('input', { name: 'name', required: true, autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })),
h('label', { class: 'narrow long' }, 'Group', h('select', { name: 'group' }, h('option', { value: '' }, 'none'), names.map((name) => h('option', { value: name }, name.slice(0, 80))))),
h('button', { class: 'main' }, 'Add user', tenant && [' to ', foreign(tenant, 40)]));

/** @param {HTMLElement} body @param {User} it @param {string} tenant @param {() => Promise<Node[]>} again @param {string} scope */
function user(body, it, tenant, again, scope) {
  const path = `${USERS}/${encodeURIComponent(it.user_id)}`;
  const none = h('span', { class: 'warn' }, it.unrestricted ? 'none: full access' : 'no group: other access rules decide');
  const own = it.rules ?? [];
  const lines = own.slice(0, MAX_RULES).map((rule) => h('div', { class: 'small' }, foreign(rule)));
  const more = own.length > MAX_RULES && h('div', { class: 'small' }, `and ${own.length - MAX_RULES} more`);
  const groups = it.groups.flatMap((name, at) => [at > 0 && ', ', foreign(name, 80)]);
  return h('tr', null, h('td', { class: 'wide' }, foreign(it.user_id)), h('td', null, lines, more, it.groups.length || own.length ? groups : none),
    h('td', null, h('span', { class: it.enable ? 'good' : 'warn' }, it.enable ? 'enabled' : 'disabled')),
    h('td', { class: 'acts' }, h('span', { class: 'row end' },
      button('Groups', it.user_id, () => perform(body, () => changeGroups(path + scope, tenant), again)),
      button('Secrets', it.user_id, () => secrets(body, it.user_id, path, again, scope)),
      button(it.enable ? 'Disable' : 'Enable', it.user_id, () => then(body, () => callIf(it.etag, 'PUT', path + scope, { enable: !it.enable }).then(() => null), again)),
      button('Delete', it.user_id, async () => {
        if (await confirm(`Delete ${it.user_id.slice(0, 80)}? Its connections and sessions end, and their queued messages are deleted.`, 'Delete')) await then(body, () => callIf(it.etag, 'DELETE', path + scope), again);
      }, true))));
}

/** Starts from the current groups, which the page may not show. @param {string} path @param {string} tenant */
async function changeGroups(path, tenant) {
  const [{ value, etag }, { data }] = await Promise.all([readVersion(path), listGroups(tenant)]);
  const isSaved = await editGroups(value, data, (groups) => callIf(etag, 'PUT', path, { groups }));
  return isSaved ? h('p', { class: 'outcome', role: 'status' }, 'The groups are saved.') : null;
}

/** A group that the page does not list; null if there is none. @param {string} path @returns {Promise<Group | null>} */
async function readGroup(path) {
  try {
    const { value, etag } = await readVersion(path);
    return { ...value, etag };
  } catch (error) {
    if (error instanceof Refused && error.status === 404) return null;
    throw error;
  }
}

/** The groups, and a form that allows their members something. @param {HTMLElement} body @param {Group[]} groups @param {() => Promise<Node[]>} again @param {string} scope @returns {Node[]} */
function rules(body, groups, again, scope) {
  const of = (/** @type {string} */ name) => `${GROUPS}/${encodeURIComponent(name)}${scope}`;
  const allow = form((given) => then(body, async () => {
    const text = (/** @type {string} */ name) => String(given.get(name));
    const [group, rule] = [text('group'), { topic: text('topic'), permission: 'allow', action: text('action') }];
    const former = groups.find((it) => it.group === group) ?? await readGroup(of(group));
    await (former ? callIf(former.etag, 'PUT', of(group), { rules: [...former.rules, rule] }) : create(of(group), { rules: [rule] }));
  }, again), h('label', { class: 'narrow' }, 'Group', h('input', { name: 'group', required: true, autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })),
  h('label', { class: 'narrow' }, 'Action', h('select', { name: 'action' }, [['all', 'both'], ['publish', 'publish'], ['subscribe', 'subscribe']].map(([value, name]) => h('option', { value }, name)))),
  h('label', null, 'Topic filter', h('input', { name: 'topic', required: true, placeholder: 'devices/${username}/#', autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })),
  h('button', null, 'Allow'));
  const rows = groups.map((it) => h('tr', null, h('td', { class: 'wide' }, foreign(it.group)),
    h('td', { class: 'small wide' }, it.rules.length ? it.rules.map((rule) => h('div', null, foreign(line(rule)))) : 'no rules'),
    h('td', { class: 'acts' }, h('span', { class: 'row end' }, button('Delete', it.group, async () => {
      if (await confirm(`Delete the group ${it.group.slice(0, 80)}? Its members lose the permissions that it gives them, and the queued messages that they may no longer read.`, 'Delete')) await then(body, () => callIf(it.etag, 'DELETE', of(it.group)), again);
    }, true)))));
  return [h('section', { class: 'card' }, h('header', null, h('h2', null, some(groups.length, 'group'))), groups.length ? table(['Name', 'Rules (the first match applies)', 'Actions'], rows)
    : h('p', { class: 'note' }, 'No groups yet. A group defines what its members may do.')), allow];
}

/** For `brokerctl groups set`. @param {Rule} rule */
function line({ permission, only = 'all', action, topic }) {
  const filter = JSON.stringify(topic.replace(/\$\{(u|c)\w+\}/g, '%$1'));
  return `${permission} ${only} ${action} ${filter.replace(/^"([\w/+#%-]+)"$/, '$1')}`;
}

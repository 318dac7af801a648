// @ts-check
// The tab "Access rules": the rules in the built-in user database, by their owners.
import { editAccessRules, ruleLines } from './access-rule-form.js';
import { callIf, create, get, readVersion } from './api.js';
import { confirm, foreign, h } from './dom.js';
import { button, field, form, table } from './forms.js';
import { pager, searchAt } from './parts.js';
import { perform } from './stored-controls.js';
import { some } from './words.js';

/** @typedef {import('./access-rule-form.js').AccessRule} AccessRule */
/** `key` is the field with the name. All clients have none. @typedef {{id: string, title: string, noun: string, key: string, hasTenant: boolean}} OwnerKind */
/** @typedef {{name: string, rules: AccessRule[], etag: string}} Owner */

const PATH = '#/access/rules';
const API = '/authorization/sources/built_in_database/rules';
const LIMIT = 50;
/** In the order in which their rules apply. @type {OwnerKind[]} */
const KINDS = [
  { id: 'clients', title: 'Client ids', noun: 'client id', key: 'clientid', hasTenant: false },
  { id: 'users', title: 'User names', noun: 'user name', key: 'username', hasTenant: true },
  { id: 'groups', title: 'Groups', noun: 'group', key: 'group', hasTenant: true },
  { id: 'all', title: 'All clients', noun: 'all clients', key: '', hasTenant: false },
];

/** @param {string} text */
const doneNote = (text) => h('p', { class: 'outcome', role: 'status' }, text);

/** The owners of one kind, within one tenant. */
class Owners {
  /** @param {OwnerKind} kind @param {string} tenant */
  constructor(kind, tenant) {
    this.kind = kind;
    this.tenant = tenant;
    this.ofTenant = tenant && ` of the tenant ${foreign(tenant, 80).textContent}`;
  }

  /** @param {string} name empty for the whole list */
  path(name) {
    const owner = name && `/${encodeURIComponent(name)}`;
    const query = this.tenant && `?${new URLSearchParams({ tenant: this.tenant })}`;
    return `${API}/${this.kind.id}${owner}${query}`;
  }

  /** @param {string} name */
  describe(name) {
    return name ? `the ${this.kind.noun} ${foreign(name, 80).textContent}${this.ofTenant}` : this.kind.noun;
  }

  /** @param {string} text @param {string} page @returns {Promise<{owners: Owner[], meta?: {count: number, page: number, hasnext: boolean}}>} */
  async list(text, page) {
    const { id, key } = this.kind;
    if (!key) {
      const { value, etag } = await readVersion(this.path(''));
      return { owners: [{ name: '', rules: value.rules, etag }] };
    }
    const { data, meta } = await get(`${API}/${id}`, { [`like_${key}`]: text, tenant: this.tenant, page, limit: LIMIT, etags: 'true' });
    return { owners: data.map((/** @type {Owner & Record<string, string>} */ row) => ({ name: row[key], rules: row.rules, etag: row.etag })), meta };
  }

  /** Refuses a name that has rules, so that they are not replaced unseen. */
  async add() {
    const { noun } = this.kind;
    const isSaved = await editAccessRules({
      title: [`Add rules for a ${noun}${this.ofTenant}`],
      nameLabel: noun[0].toUpperCase() + noun.slice(1),
      rules: [],
      store: (rules, name) => create(this.path(name), { rules }),
    });
    return isSaved ? doneNote('The rules are saved.') : null;
  }

  /** @param {string} name */
  async edit(name) {
    const { value, etag } = await readVersion(this.path(name));
    const isSaved = await editAccessRules({
      title: [`Rules of ${this.describe(name)}`],
      rules: value.rules,
      store: (rules) => callIf(etag, name ? 'PUT' : 'POST', this.path(name), { rules }),
    });
    return isSaved ? doneNote('The rules are saved.') : null;
  }

  /** @param {string} name @param {string} etag */
  async remove(name, etag) {
    const what = this.kind.id === 'groups' ? `${this.describe(name)} with its rules` : `the rules of ${this.describe(name)}`;
    if (!await confirm(`Delete ${what}? This also applies to connected clients.`, 'Delete')) return null;
    await callIf(etag, 'DELETE', this.path(name));
    return doneNote('The rules are deleted.');
  }
}

/** @param {OwnerKind} current @param {string} tenant */
function kindTabs(current, tenant) {
  const links = KINDS.map(({ id, title }) => h('a', { href: `${PATH}?${new URLSearchParams({ of: id, tenant })}`, 'aria-current': id === current.id && 'true' }, title));
  return h('div', { class: 'tabs' }, h('span', { class: 'small' }, 'Rules apply in this order:'), links);
}

/** @param {OwnerKind} kind @param {string} text @param {string} tenant */
function searchForm(kind, text, tenant) {
  return form(searchAt(PATH), h('input', { type: 'hidden', name: 'of', value: kind.id }),
    field('Name contains', { name: 'text', value: text, type: 'search' }),
    kind.hasTenant && field('Tenant', { name: 'tenant', value: tenant, placeholder: 'none' }),
    h('button', null, 'Search'));
}

/** @type {import('./parts.js').Load} */
export async function accessRules(body, query, me) {
  const kind = KINDS.find(({ id }) => id === query.get('of')) ?? KINDS[1];
  const tenant = query.get('tenant')?.trim() ?? '';
  const text = query.get('text') ?? '';
  const source = new Owners(kind, kind.hasTenant ? tenant : '');
  const { owners, meta } = await source.list(text, query.get('page') ?? '1');
  /** @param {() => Promise<HTMLElement | null>} action */
  const run = (action) => perform(body, action, () => accessRules(body, query, me));

  /** @param {Owner} owner */
  function row({ name, rules, etag }) {
    const label = name || kind.noun;
    return h('tr', null,
      h('td', { class: 'wide' }, name ? foreign(name) : label),
      h('td', { class: 'wide' }, ruleLines(rules)),
      h('td', { class: 'acts' }, h('span', { class: 'row end' },
        button('Edit', label, () => run(() => source.edit(name))),
        (name || rules.length > 0) && button('Delete', label, () => run(() => source.remove(name, etag)), true))));
  }

  const title = meta ? `${some(meta.count, kind.noun)}${source.ofTenant}` : 'Rules for all clients';
  const content = owners.length
    ? table(['Name', 'Rules (the first match applies)', 'Actions'], owners.map(row), 'Access rules')
    : h('p', { class: 'note' }, text ? 'No name with rules contains this text.' : `No ${kind.noun} has rules yet. Rules from auth.acl_file are not shown here.`);
  const list = h('section', { class: 'card' }, h('header', null, h('h2', null, title), meta && pager(PATH, query, meta)), content);
  if (!kind.key) return [kindTabs(kind, tenant), list];
  const add = h('div', { class: 'row' }, h('button', { type: 'button', class: 'main', onclick: () => run(() => source.add()) }, `Add rules for a ${kind.noun}`));
  return [kindTabs(kind, tenant), searchForm(kind, text, tenant), add, list];
}

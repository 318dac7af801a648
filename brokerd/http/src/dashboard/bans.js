// @ts-check
// Who is banned, until when and why: on every node.
import { callIf, get } from './api.js';
import { confirm, foreign, h } from './dom.js';
import { button, form, table, then } from './forms.js';
import { some, when } from './words.js';

const LIMIT = 50;
/** @type {Record<string, string>} */
const KINDS = { clientid: 'client id', username: 'user', peerhost: 'address', peerhost_net: 'network' };
/** In seconds; 0 is for good. @type {[number, string][]} */
const TIMES = [[3600, '1 hour'], [86400, '1 day'], [604800, '1 week'], [0, 'permanent']];

/** @param {{until: string}} ban */
const duration = ({ until }) => (until === 'infinity' ? 'permanent' : `until ${when(until)}`);

/** Asks before it replaces a ban, which may last longer. @param {{as: string, who: string, reason: string, tenant: string, until: string | number}} wanted */
async function ban(wanted) {
  const filter = wanted.as === 'peerhost_net' ? 'like_peerhost_net' : wanted.as;
  const { data } = await get('/banned', { [filter]: wanted.who, tenant: wanted.tenant, etags: 'true' });
  const former = data.find((/** @type {{who: string}} */ it) => it.who === wanted.who);
  if (former && !await confirm(`The ${KINDS[former.as]} ${former.who.slice(0, 80)} is already banned (${duration(former)}). Replace that ban?`, 'Replace')) return;
  await callIf(former?.etag, 'POST', '/banned', wanted);
}

/** @param {HTMLElement} body @param {URLSearchParams} query @param {{role: string}} me @returns {Promise<Node[]>} */
export async function bans(body, query, me) {
  const page = Number(query.get('page') ?? 1);
  const { data, meta } = await get('/banned', { page, limit: LIMIT, tenant: '*', etags: 'true' });
  const again = () => bans(body, query, me);
  const may = ['administrator', 'security'].includes(me.role);
  const add = form((given) => then(body, async () => {
    const [lasts, text] = [Number(given.get('lasts')), (/** @type {string} */ name) => String(given.get(name))];
    const until = lasts ? Math.floor(Date.now() / 1000) + lasts : 'infinity';
    await ban({ as: text('as'), who: text('who'), reason: text('reason'), tenant: text('tenant'), until });
  }, again),
  h('label', { class: 'narrow' }, 'Ban by', h('select', { name: 'as' }, Object.entries(KINDS).map(([value, name]) => h('option', { value }, name)))),
  h('label', null, 'Name or address', h('input', { name: 'who', required: true, autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })),
  h('label', { class: 'narrow' }, 'Tenant', h('input', { name: 'tenant', placeholder: 'all', autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })),
  h('label', null, 'Reason', h('input', { name: 'reason', autocomplete: 'off' })),
  h('label', { class: 'narrow' }, 'Duration', h('select', { name: 'lasts' }, TIMES.map(([value, name]) => h('option', { value }, name)))),
  h('button', { class: 'main' }, 'Ban'));
  const rows = data.map((/** @type {any} */ it) => h('tr', null, h('td', null, KINDS[it.as]), h('td', { class: 'wide' }, foreign(it.who), it.tenant && h('span', { class: 'small' }, ' in tenant ', foreign(it.tenant))), h('td', { class: 'small wide' }, foreign(it.reason)),
    h('td', { class: 'small' }, duration(it)), may && h('td', { class: 'acts' }, button('Lift ban', it.who, async () => {
      const question = `Lift the ban on the ${KINDS[it.as]} ${it.who.slice(0, 80)}?`;
      if (await confirm(question, 'Lift ban')) await then(body, () => callIf(it.etag, 'DELETE', `/banned/${it.as}/${encodeURIComponent(it.who)}${it.tenant ? `?tenant=${encodeURIComponent(it.tenant)}` : ''}`), again);
    }))));
  const to = (/** @type {number} */ number, /** @type {string} */ name) => h('a', { href: `#/access/bans?page=${number}` }, name);
  const pager = h('span', { class: 'row small' }, page > 1 && to(page - 1, 'Previous'), meta.hasnext && to(page + 1, 'Next'));
  const heads = ['Type', 'Name or address', 'Reason', 'Duration', ...(may ? ['Actions'] : [])];
  return [...(may ? [add] : []), h('section', { class: 'card' }, h('header', null, h('h2', null, some(meta.count, 'ban')), pager), data.length ? table(heads, rows)
    : h('p', { class: 'note' }, 'Nobody is banned.'))];
}

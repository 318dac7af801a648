// @ts-check
// Which view is shown, who looks on, and the stream of looks while somebody does.
import * as access from './access.js';
import { call, get } from './api.js';
import * as client from './client.js';
import * as clients from './clients.js';
import { h } from './dom.js';
import * as past from './history.js';
import * as login from './login.js';
import * as now from './now.js';
import * as rules from './rules.js';
import * as system from './system.js';
import * as tenants from './tenants.js';
import * as topics from './topics.js';
import * as watching from './watch.js';

/** @template {HTMLElement} E @param {string} id @returns {E} */
const at = (id) => /** @type {E} */ (document.getElementById(id));
const main = at('main');

/** @type {{username: string, role: string} | null} */
let me = null;
/** @type {EventSource | null} */
let stream = null;
/** Why a link did not let in. @type {unknown} */
let why = null;
/** Set when nothing has come for a while. @type {number} */
let silence = 0;

const isNow = () => !location.hash || location.hash.startsWith('#/now');

/** What is shown is of then, and whoever reads it has to know. */
function lost() {
  if (!(isNow() || location.hash.startsWith('#/rules')) || document.querySelector('#lost')) return;
  const since = new Date().toLocaleTimeString('en-GB');
  main.before(h('p', { id: 'lost', class: 'problem', role: 'alert' }, `This node has not answered since ${since}, and the metrics below are from that time. The dashboard of another node may show the reason.`));
}

/** @param {MessageEvent<string>} event */
function looked(event) {
  clearTimeout(silence);
  document.querySelector('#lost')?.remove();
  silence = setTimeout(lost, 8000);
  now.note(JSON.parse(event.data));
  if (isNow()) now.draw(main);
  rules.refresh();
}

/** One stream, and none while nobody can see the page. */
function watch() {
  const isWanted = me !== null && !document.hidden;
  if (!isWanted) {
    stream?.close();
    stream = null;
    clearTimeout(silence);
    return;
  }
  if (stream && stream.readyState !== EventSource.CLOSED) return;
  stream = new EventSource('/api/v5/live');
  stream.onmessage = looked;
  // A refusal ends it for good: it may be that the login is over.
  stream.onerror = () => {
    if (stream?.readyState === EventSource.CLOSED) setTimeout(begin, 3000);
  };
  clearTimeout(silence);
  silence = setTimeout(lost, 8000);
}

function show() {
  if (!me) return;
  const [path, query] = location.hash.replace(/^#\/?/, '').split('?');
  const [view, part] = path.split('/');
  for (const link of at('views').querySelectorAll('a')) {
    if (link.getAttribute('href') === `#/${view || 'now'}`) link.setAttribute('aria-current', 'page');
    else link.removeAttribute('aria-current');
  }
  document.querySelector('#lost')?.remove();
  const wanted = new URLSearchParams(query);
  watching.leave();
  if (view === 'clients' && part) client.draw(main, decodeURIComponent(part), me);
  else if (view === 'clients') clients.list(main, wanted);
  else if (view === 'topics') topics.draw(main, part ?? (wanted.has('topic') ? 'subscriptions' : ''), wanted, me);
  else if (view === 'system') system.draw(main, part ?? '', wanted, me);
  else if (view === 'rules') rules.draw(main, decodeURIComponent(part ?? ''), wanted, me);
  else if (view === 'history') past.draw(main, wanted);
  else if (view === 'watch') watching.draw(main, wanted, me);
  else if (view === 'tenants') tenants.draw(main, wanted, me);
  else if (view === 'access') access.draw(main, part ?? '', wanted, me);
  else {
    main.replaceChildren(); // what another view listens to must not stay
    now.draw(main);
  }
}

async function begin() {
  const link = location.hash.match(/^#\/link\/(.+)$/);
  if (link) {
    // Out of the address, so that it is in no history and nobody sends it on.
    history.replaceState(null, '', '#/now');
    await call('POST', '/login', { link: link[1] }).catch((error) => { why = error; });
  }
  try {
    me = await get('/login');
  } catch {
    me = null;
  }
  at('views').hidden = at('who').hidden = me === null;
  at('name').textContent = me?.username ?? '';
  watch();
  if (me) {
    show();
    now.remember(me);
  } else if (!document.querySelector('form.login')) login.draw(main, begin, why);
}

/** Light and dark, as the machine has it until somebody chooses. */
function theme() {
  const isDark = matchMedia('(prefers-color-scheme: dark)').matches;
  const next = (document.documentElement.dataset.theme ?? (isDark ? 'dark' : 'light')) === 'dark' ? 'light' : 'dark';
  document.documentElement.dataset.theme = next;
  localStorage.setItem('theme', next);
}

const chosen = localStorage.getItem('theme');
if (chosen) document.documentElement.dataset.theme = chosen;
at('theme').addEventListener('click', theme);
at('leave').addEventListener('click', async () => {
  await call('POST', '/logout').catch(() => null);
  begin();
});
main.addEventListener('click', (event) => { if (isNow()) now.clicked(event, main); });
addEventListener('hashchange', () => { show(); main.focus({ preventScroll: true }); });
addEventListener('loggedout', () => { if (me) begin(); });
document.addEventListener('visibilitychange', watch);
begin();

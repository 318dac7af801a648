// @ts-check
// Which view is shown, who looks on, and the stream of looks while somebody does.
import * as access from './access.js';
import { call, get, Refused } from './api.js';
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

/** In `localStorage` from a click on Log out until the node has confirmed it. Only the node can end the cookie. */
const LOGOUT_PENDING = 'logout-pending';
const LOGOUT_TIMEOUT = 5000;
const RETRY_DELAY = 3000;

/** @type {{username: string, role: string} | null} */
let me = null;
/** @type {EventSource | null} */
let stream = null;
/** Why a link did not let in. @type {unknown} */
let why = null;
/** Set when nothing has come for a while. @type {number} */
let silence = 0;
let isCheckingLogin = false;
let isLeaving = false;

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
  const isWanted = me !== null && me.role !== 'publisher' && !document.hidden;
  if (!isWanted) {
    stream?.close();
    stream = null;
    clearTimeout(silence);
    return;
  }
  if (stream && stream.readyState !== EventSource.CLOSED) return;
  stream = new EventSource('/api/v5/live');
  stream.onmessage = looked;
  // The node closes the stream when the login ends. After a refusal, the browser does not try again.
  stream.onerror = () => {
    checkLogin();
    if (stream?.readyState === EventSource.CLOSED) setTimeout(watch, RETRY_DELAY);
  };
  clearTimeout(silence);
  silence = setTimeout(lost, 8000);
}

function show() {
  if (!me) return;
  if (me.role === 'publisher') {
    main.replaceChildren(h('h1', null, 'Nothing to show'), h('p', null, 'The role publisher can only publish messages, through the HTTP API.'));
    return;
  }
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

/** Null if nobody is logged in. Throws if the node does not answer. @returns {Promise<typeof me>} */
async function currentUser() {
  try {
    return await get('/login');
  } catch (error) {
    if (error instanceof Refused && error.status === 401) return null;
    throw error;
  }
}

/**
 * Stops all streams, and empties the page. The views keep data in their modules, so a reload must follow.
 * @returns {HTMLElement} It replaces `main`, so that a late answer to a view cannot appear.
 */
function clearPage() {
  isLeaving = true;
  me = null;
  watch();
  watching.leave();
  at('views').hidden = at('who').hidden = true;
  at('name').textContent = '';
  for (const rest of document.querySelectorAll('dialog, #lost')) rest.remove();
  const empty = h('main', { id: 'main', tabindex: '-1' });
  main.replaceWith(empty);
  return empty;
}

/** Starts afresh if the login has ended, or has another user or role. */
async function checkLogin() {
  if (!me || isCheckingLogin) return;
  isCheckingLogin = true;
  const current = await currentUser().catch(() => me);
  isCheckingLogin = false;
  if (!me || (current?.username === me.username && current.role === me.role)) return;
  clearPage();
  location.reload();
}

/** Repeats the request until the node answers it. */
async function finishLogout() {
  if (isLeaving) return;
  const empty = clearPage();
  empty.append(h('p', { class: 'note', role: 'status' }, 'Logging out…'));
  while (localStorage.getItem(LOGOUT_PENDING)) {
    const answer = await fetch('/api/v5/logout', { method: 'POST', signal: AbortSignal.timeout(LOGOUT_TIMEOUT) }).catch(() => null);
    if (answer && answer.status < 500) break;
    empty.replaceChildren(h('p', { class: 'problem', role: 'alert' }, 'You are not logged out yet, because this node does not answer. This page keeps trying, also when it is opened again. The login expires within an hour.'));
    await new Promise((resolve) => { setTimeout(resolve, RETRY_DELAY); });
  }
  localStorage.removeItem(LOGOUT_PENDING);
  location.reload();
}

async function begin() {
  const link = location.hash.match(/^#\/link\/(.+)$/);
  if (link) {
    // Out of the address, so that it is in no history and nobody sends it on.
    history.replaceState(null, '', '#/now');
    await call('POST', '/login', { link: link[1] }).catch((error) => { why = error; });
  }
  try {
    me = await currentUser();
  } catch (error) {
    // A login form would claim that nobody is logged in.
    main.replaceChildren(clients.problem(error));
    setTimeout(begin, RETRY_DELAY);
    return;
  }
  if (isLeaving) return;
  at('who').hidden = me === null;
  at('views').hidden = me === null || me.role === 'publisher';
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
at('leave').addEventListener('click', () => {
  localStorage.setItem(LOGOUT_PENDING, 'true');
  finishLogout();
});
// From another tab, which has the same login.
addEventListener('storage', (event) => { if (event.key === LOGOUT_PENDING && event.newValue) finishLogout(); });
main.addEventListener('click', (event) => { if (isNow()) now.clicked(event, main); });
addEventListener('hashchange', () => { show(); main.focus({ preventScroll: true }); });
addEventListener('loggedout', checkLogin);
document.addEventListener('visibilitychange', () => { watch(); checkLogin(); });
if (localStorage.getItem(LOGOUT_PENDING)) finishLogout();
else begin();

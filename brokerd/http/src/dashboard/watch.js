// @ts-check
// What happens to somebody, line by line, until it ends by itself; and a client to try something with.
import { problem } from './clients.js';
import { foreign, h } from './dom.js';
import { Client, refusal } from './mqtt.js';
import { lasted, some } from './words.js';

const KINDS = { client: 'Client id', user: 'User name', topic: 'Topic or filter', address: 'Address or network' };
/** Lines on the page, and in the file. */
const SHOWN = 300;
const KEPT = 100000;

/** @type {EventSource | null} */
let stream = null;
/** @type {Client | null} */
let client = null;

/** Nothing goes on that nobody sees. */
export function leave() {
  const own = client;
  stream?.close();
  stream = client = null;
  own?.close();
}

/** The node closes a trace and a client when their login ends. A hidden page has no other stream that would notice. */
const checkLogin = () => dispatchEvent(new Event('loggedout'));

/** @typedef {Record<string, string | number | boolean>} Line */

/** @param {Line} line */
function row({ at, node, client: id, event, packet, ...rest }) {
  const fields = Object.entries(rest).flatMap(([name, value]) => [h('span', { class: 'small' }, ` ${name} `), foreign(value)]);
  const time = new Date(Number(at)).toISOString().slice(11, 23);
  return h('li', null, h('time', { class: 'small' }, time), ' ', h('span', { class: 'small' }, String(node)), ' ', id === undefined ? '–' : foreign(id, 60), ' ',
    h('strong', null, `${event}${packet ? ` ${packet}` : ''}`), ...fields);
}

/** @param {Line[]} lines */
function save(lines) {
  const url = URL.createObjectURL(new Blob(lines.map((line) => `${JSON.stringify(line)}\n`), { type: 'application/x-ndjson' }));
  h('a', { href: url, download: 'trace.ndjson' }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60000);
}

/** @param {URLSearchParams} query */
function trace(query) {
  /** @type {Line[]} */
  let lines = [];
  let lost = 0;
  const by = Object.keys(KINDS).find((kind) => query.has(kind)) ?? 'client';
  const list = h('ol', { class: 'lines', tabindex: '0', 'aria-label': 'Events' });
  const told = h('p', { class: 'note', role: 'status' }, 'Shows each packet and its outcome, from all nodes. Stops after 10 minutes.');
  const [start, stop, keep] = [h('button', { class: 'main' }, 'Watch'), h('button', { type: 'button', disabled: true }, 'Stop'), h('button', { type: 'button', disabled: true }, 'Save to file')];
  const end = (/** @type {string} */ why) => {
    stream?.close();
    stream = null;
    stop.setAttribute('disabled', '');
    told.textContent = `${why} ${some(lines.length, 'line')}${lost ? `, ${some(lost, 'line was', 'lines were')} omitted` : ''}.`;
  };
  const begin = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const given = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const wanted = new URLSearchParams({ [String(given.get('by'))]: String(given.get('text')).trim(), payload: String(given.has('payload')) });
    stream?.close();
    [lines, lost] = [[], 0];
    list.replaceChildren();
    told.textContent = 'Connecting to the nodes…';
    const own = new EventSource(`/api/v5/trace?${wanted}`);
    stream = own;
    stop.removeAttribute('disabled');
    own.addEventListener('end', () => end('The time is up:'));
    own.onmessage = (message) => {
      const round = JSON.parse(message.data);
      lost += round.lost;
      lines = lines.concat(round.lines).slice(-KEPT);
      list.append(...round.lines.map(row));
      while (list.childElementCount > SHOWN) list.firstElementChild?.remove();
      if (round.lines.length) list.scrollTop = list.scrollHeight;
      if (lines.length) keep.removeAttribute('disabled');
      const silent = round.silent.map((/** @type {string[]} */ [node, why]) => ` ${node} is not traced: ${why}.`).join('');
      told.textContent = `Watching for another ${lasted(round.left * 1000)}: ${some(lines.length, 'line')}${lost ? `, ${some(lost, 'line', 'lines')} omitted` : ''}.${silent}`;
    };
    // A browser asks again by itself, which would begin another trace.
    own.onerror = async () => {
      own.close();
      if (stream !== own) return;
      checkLogin();
      const answer = await fetch(`/api/v5/trace?${wanted}`, { signal: AbortSignal.timeout(3000) }).catch(() => null);
      const said = answer && !answer.ok ? await answer.json().catch(() => null) : null;
      answer?.body?.cancel().catch(() => null);
      end(said?.message ? `${said.message}:` : 'The node closed the connection:');
    };
  };
  stop.addEventListener('click', () => end('Stopped:'));
  keep.addEventListener('click', () => save(lines));
  return h('section', { class: 'card', 'aria-label': 'Trace' }, h('header', null, h('h2', null, 'Live events'), h('span', { class: 'row' }, stop, keep)),
    h('form', { class: 'search inner', onsubmit: begin },
      h('label', { class: 'narrow' }, 'Watch by', h('select', { name: 'by' }, Object.entries(KINDS).map(([value, name]) => h('option', { value, selected: value === by }, name)))),
      h('label', null, 'Name, topic or address', h('input', { name: 'text', value: query.get(by) ?? '', required: true, autocomplete: 'off', spellcheck: 'false' })),
      h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'payload' }), 'with payloads'), start),
    told, list);
}

/** @param {string} name @param {Record<string, any>} attributes */
const input = (name, attributes) => h('label', null, name, h('input', { autocomplete: 'off', spellcheck: 'false', ...attributes }));

function tryout() {
  const said = h('ol', { class: 'lines', tabindex: '0', 'aria-label': 'Log of the test client' });
  const told = h('div', { class: 'inner', role: 'status' }, h('p', { class: 'small' }, 'Connects from this page with the permissions of the MQTT user that you enter.'));
  const rest = h('fieldset', { disabled: true });
  const say = (/** @type {import('./dom.js').Child[]} */ ...parts) => {
    said.append(h('li', null, h('time', { class: 'small' }, new Date().toLocaleTimeString('en-GB')), ' ', ...parts));
    while (said.childElementCount > SHOWN) said.firstElementChild?.remove();
    said.scrollTop = said.scrollHeight;
  };
  const open = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const given = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const id = `page-${crypto.getRandomValues(new Uint32Array(1))[0].toString(36)}`;
    client?.close();
    const own = new Client({ user: String(given.get('user')), password: String(given.get('secret')), id },
      ({ topic, payload, qos, retain }) => say(h('strong', null, 'received '), foreign(topic), ' ', foreign(new TextDecoder().decode(payload)), h('span', { class: 'small' }, ` QoS ${qos}${retain ? ', retained' : ''}`)),
      (why) => { if (client === own) { client = null; checkLogin(); rest.setAttribute('disabled', ''); told.replaceChildren(h('p', null, `Not connected: ${why}.`)); } });
    client = own;
    const why = refusal(await own.connected);
    if (client !== own) return;
    if (why) { own.why = why; own.close(); return; }
    told.replaceChildren(h('p', null, 'Connected as ', h('a', { href: `#/clients/${id}` }, id), '.'));
    rest.removeAttribute('disabled');
  };
  /** @param {(given: FormData, own: Client) => Promise<[string, number]>} act */
  const on = (act) => async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    if (!client) return;
    try {
      const [what, code] = await act(new FormData(/** @type {HTMLFormElement} */ (event.target)), client);
      const why = refusal(code);
      say(h('strong', { class: why ? 'bad' : '' }, why ? 'refused ' : 'done '), foreign(what), why && `: ${why}`, code === 0x10 && ': no subscribers');
    } catch (error) {
      say(problem(error));
    }
  };
  rest.append(
    h('form', { class: 'search', onsubmit: on(async (given, own) => [`subscribe ${given.get('filter')}`, await own.subscribe(String(given.get('filter')))]) },
      input('Filter', { name: 'filter', required: true, placeholder: 'plant/#' }), h('button', null, 'Subscribe')),
    h('form', { class: 'search', onsubmit: on(async (given, own) => [`publish ${given.get('topic')}`, await own.publish(String(given.get('topic')), String(given.get('payload')), given.has('retain'))]) },
      input('Topic', { name: 'topic', required: true, placeholder: 'plant/7/set' }), input('Payload', { name: 'payload' }),
      h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'retain' }), 'retain'), h('button', null, 'Publish')));
  return h('section', { class: 'card', 'aria-label': 'Test client' }, h('header', null, h('h2', null, 'Test client')),
    h('form', { class: 'search inner', onsubmit: open }, input('MQTT user', { name: 'user', autocapitalize: 'none' }), input('Password or secret', { name: 'secret', type: 'password', autocomplete: 'off' }),
      h('button', { class: 'main' }, 'Connect')), told, rest, said);
}

/** @param {HTMLElement} main @param {URLSearchParams} query @param {{role: string}} me */
export function draw(main, query, me) {
  const may = ['administrator', 'security', 'operator'].includes(me.role);
  main.replaceChildren(h('h1', { class: 'small' }, 'Watch'), ...(may ? [trace(query), tryout()] : [h('p', null, 'This view requires the role operator, because it shows the messages of clients.')]));
}

// @ts-check
// Runs a rule without effects: on a made-up message or event, or on live traffic.
import { call, get } from './api.js';
import { problem } from './clients.js';
import { foreign, h, sentence } from './dom.js';
import { card, field, textBlock, textField } from './forms.js';
import { exactIntegers, indented } from './json.js';
import { kindOf } from './rule-actions.js';
import { count, some } from './words.js';

/** @typedef {import('./rule-editor.js').Logic} Logic */
/** @typedef {{action: string, topic?: string, qos?: number, retain?: boolean, user_properties?: string[][], path?: string, key?: string, payload?: string, payload_base64?: string}} Output */
/** @typedef {{rows: unknown[], outputs: Output[], rejected: boolean, reasons: string[], error: string | null}} Report */
/** @typedef {{metrics: Record<string, number>, samples: {node: string, topic: string, report: Report}[]}} Trial */

/** The name of each input, and its fields besides the client id and user name. @type {Record<string, [string, string[]]>} */
const EVENTS = {
  message_publish: ['Message', ['topic', 'qos', 'payload']],
  client_connected: ['Client connected', []],
  client_disconnected: ['Client disconnected', ['reason']],
  session_subscribed: ['Client subscribed', ['topic', 'qos']],
  session_unsubscribed: ['Client unsubscribed', ['topic', 'qos']],
  message_acked: ['Message acknowledged', ['topic', 'qos', 'payload']],
  message_dropped: ['Message dropped', ['topic', 'qos', 'reason', 'payload']],
  delivery_dropped: ['Delivery dropped', ['topic', 'qos', 'reason', 'payload']],
};
const BRIDGE_SOURCE = '$bridges/mqtt:';
/** A FOREACH can yield a thousand rows. */
const MAX_SHOWN = 20;

/** A message that an MQTT bridge fetches has its source as its type. @param {string} type */
const fieldsOf = (type) => (EVENTS[type] ?? EVENTS.message_publish)[1];

/**
 * @param {string[]} sources of the rule, for a first input that matches
 * @param {() => {read: () => Logic, showMistake: (error: unknown) => boolean}} tested the open editor, or the saved rule
 * @param {{role: string}} me
 */
export function tester(sources, tested, me) {
  const result = h('div', { class: 'charts slot', 'aria-live': 'polite' });
  const isAdministrator = me.role === 'administrator';
  /** Counts runs: only the last one shows its result. */
  let runs = 0;

  /** @param {string} progress @param {(logic: Logic, given: FormData) => Promise<Node[]>} run */
  const submit = (progress, run) => async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const [mine, rule] = [++runs, tested()];
    result.replaceChildren(h('p', { class: 'small' }, progress));
    try {
      const { sql, actions, on_error } = rule.read();
      const nodes = await run({ sql, actions, on_error }, new FormData(/** @type {HTMLFormElement} */ (event.target)));
      if (mine === runs) result.replaceChildren(...nodes);
    } catch (error) {
      if (mine === runs) result.replaceChildren(rule.showMistake(error) ? h('p', { class: 'bad' }, 'The definition has a mistake.') : problem(error));
    }
  };

  const test = h('form', { class: 'charts', onsubmit: submit('Testing…', async (logic, given) => {
    const names = ['event_type', 'clientid', 'username', ...fieldsOf(String(given.get('event_type')))];
    const context = Object.fromEntries(names.map((name) => [name, name === 'qos' ? Number(given.get(name)) : given.get(name)]));
    // The templates of a bridge may contain a token, so the broker refuses to show its outputs to other roles.
    const actions = logic.actions.filter((action) => isAdministrator || kindOf(action) !== 'bridge');
    const nodes = report(await call('POST', '/rule_test?details=true', { ...logic, actions, context }, exactIntegers));
    return actions.length < logic.actions.length ? [...nodes, h('p', { class: 'small' }, 'Actions for bridges were not tested. Only administrators see their outputs.')] : nodes;
  }) }, inputFields(sources[0] ?? ''), h('div', { class: 'row' }, h('button', null, 'Test')));

  const live = isAdministrator && h('form', { class: 'row', onsubmit: submit('Running on the live traffic of all nodes…', async (logic, given) =>
    trial(await call('POST', '/rule_try', { ...logic, seconds: Number(given.get('seconds')) }, exactIntegers))) },
  field('Seconds', { name: 'seconds', type: 'number', min: 1, max: 10, value: 5, required: true }), h('button', null, 'Try on live traffic'));

  return card('Test (nothing is sent)', h('div', { class: 'stack' }, test, live, result));
}

/** @param {string} source */
function inputFields(source) {
  const event = source.startsWith('$events/') ? source.slice('$events/'.length).replace('/', '_').replace('message_delivery', 'delivery') : 'message_publish';
  const topic = !source || /^\$(events|bridges)\//.test(source) ? 't/a' : source.replace(/[+#]/g, 'a');
  const optional = {
    topic: field('Topic', { name: 'topic', value: topic }),
    qos: h('label', null, 'QoS', h('select', { name: 'qos' }, [0, 1, 2].map((qos) => h('option', { selected: qos === 1 }, qos)))),
    reason: field('Reason', { name: 'reason', value: 'normal' }),
    payload: textField('Payload', { name: 'payload', rows: 3 }, '{"msg": "hello"}'),
  };
  const select = /** @type {HTMLSelectElement} */ (h('select', { name: 'event_type', onchange: showFields },
    Object.entries(EVENTS).map(([value, [name]]) => h('option', { value, selected: value === event }, name))));
  function showFields() {
    for (const [name, label] of Object.entries(optional)) label.hidden = !fieldsOf(select.value).includes(name);
  }
  showFields();
  get('/bridges').then((/** @type {{type: string, name: string}[]} */ bridges) => {
    for (const name of new Set(bridges.filter((it) => it.type === 'mqtt').map((it) => it.name))) {
      select.append(h('option', { value: BRIDGE_SOURCE + name, selected: source === BRIDGE_SOURCE + name }, `Message from the bridge ${name}`));
    }
  }, () => null); // the other inputs work without this list
  return [h('div', { class: 'row' }, h('label', null, 'Input', select), field('Client id', { name: 'clientid', value: 'client-1' }), field('User name', { name: 'username', value: 'user-1' })),
    h('div', { class: 'row' }, optional.topic, optional.qos, optional.reason), optional.payload];
}

/** @param {Report} report @returns {Node[]} */
function report({ rows, outputs, rejected, reasons, error }) {
  const verdict = error ? h('p', { class: 'problem' }, 'The rule fails: ', sentence(error))
    : h('p', { class: rows.length ? 'good' : 'warn' }, rows.length ? `${some(rows.length, 'row')}, ${some(outputs.length, 'output')}.` : 'No row, so no action runs.');
  return [verdict, rejected && h('p', { class: 'warn' }, 'The message would be rejected.'), ...reasons.map((reason) => h('p', null, sentence(reason))),
    rows.length > 0 && h('h2', null, 'Rows'), ...rows.slice(0, MAX_SHOWN).map((row) => textBlock(indented(JSON.stringify(row)))),
    outputs.length > 0 && h('h2', null, 'Outputs'), ...outputs.slice(0, MAX_SHOWN).map(output),
    Math.max(rows.length, outputs.length) > MAX_SHOWN && h('p', { class: 'small' }, `Only the first ${MAX_SHOWN} rows and outputs are shown.`)].filter((it) => it instanceof Node);
}

/** @param {Output} output */
function output({ action, topic, qos, retain, user_properties = [], path, key, payload, payload_base64 }) {
  const facts = [['topic', topic], ['QoS', qos], ['retain', retain], ['path', path], ['key', key], ...user_properties.map((pair) => ['property', pair.join(': ')])];
  return h('div', { class: 'output' }, h('p', null, h('strong', null, foreign(action)),
    facts.filter(([, value]) => value !== undefined).flatMap(([name, value]) => [h('span', { class: 'small' }, ` ${name} `), foreign(value, 2000)])),
  payload_base64 !== undefined && h('p', { class: 'small' }, 'Binary payload, in Base64:'),
  payload === '' ? h('p', { class: 'small' }, 'Empty payload.') : textBlock(payload ?? payload_base64 ?? ''));
}

/** @param {Trial} trial @returns {Node[]} */
function trial({ metrics, samples }) {
  if (!metrics.matched) return [h('p', { class: 'warn' }, 'Nothing matched FROM in that time.')];
  const outcome = (/** @type {Report} */ it) => (it.error ? 'failed' : it.rows.length ? 'passed' : 'no result');
  return [h('p', null, `${count(metrics.matched)} matched: ${count(metrics.passed)} passed, ${count(metrics['failed.no_result'])} had no result, ${count(metrics['failed.exception'])} failed.`),
    h('h2', null, some(samples.length, 'sample')),
    ...samples.map((it, at) => h('details', { open: at === 0 }, h('summary', null, foreign(it.topic), ` on ${it.node}: ${outcome(it.report)}`), h('div', { class: 'charts' }, report(it.report))))];
}

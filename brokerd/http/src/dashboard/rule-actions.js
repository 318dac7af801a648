// @ts-check
// The actions of a rule: as text, as forms and as JSON.
import { get, Refused } from './api.js';
import { foreign, h } from './dom.js';
import { button, field, textField } from './forms.js';

/** @typedef {string | {function: string, args?: Record<string, unknown>}} Action */

const KINDS = { republish: 'Republish', bridge: 'Send to a bridge', console: 'Write to the log (console)', reject: 'Reject the message' };
const WHOLE_ROW = `\${.}`;

/** @param {Action} action */
const nameOf = (action) => (typeof action === 'string' ? action : action.function);
/** @param {Action} action */
const argsOf = (action) => (typeof action === 'string' ? {} : action.args ?? {});
/** @param {unknown} value */
const textOf = (value) => (typeof value === 'string' ? value : JSON.stringify(value));
/** @param {Action} action */
export const kindOf = (action) => ['republish', 'console', 'reject'].find((name) => name === nameOf(action)) ?? 'bridge';

/** @param {Action} action */
export const describe = (action) => [foreign(nameOf(action)),
  ...Object.entries(argsOf(action)).map(([key, value]) => h('div', null, h('span', { class: 'small' }, key, ' '), foreign(textOf(value), 2000)))];

/** A value that is not among the options, such as a placeholder, becomes one. @param {string} label @param {string[][]} options @param {string} chosen @param {(value: string) => void} set */
function choice(label, options, chosen, set) {
  const all = options.some(([value]) => value === chosen) ? options : [...options, [chosen, chosen]];
  return h('label', null, label, h('select', { onchange: withValue(set) }, all.map(([value, name]) => h('option', { value, selected: value === chosen }, name))));
}

/** @param {(value: string) => void} set */
const withValue = (set) => (/** @type {Event} */ event) => set(/** @type {HTMLInputElement} */ (event.target).value);

/** Arguments without a field, such as `user_properties`, stay as they are. @param {Action} action @param {(action: Action) => void} set */
function republishFields(action, set) {
  const args = { ...argsOf(action) };
  const shown = (/** @type {string} */ key) => textOf(args[key] ?? '');
  const change = (/** @type {string} */ key) => (/** @type {string} */ text) => {
    if (!text) delete args[key];
    else args[key] = ['qos', 'retain'].includes(key) && /^(\d|true|false)$/.test(text) ? JSON.parse(text) : text;
    set({ function: 'republish', args });
  };
  const others = Object.keys(args).filter((key) => !['topic', 'payload', 'qos', 'retain'].includes(key));
  return [field('Topic', { value: shown('topic'), placeholder: `alarms/\${clientid}`, oninput: withValue(change('topic')) }),
    // As in EMQX, an empty payload stands for the row, and an absent one for the original payload.
    textField('Payload template', { rows: 2, placeholder: `The original payload. ${WHOLE_ROW} is the row as JSON.`, oninput: withValue(change('payload')) }, args.payload === '' ? WHOLE_ROW : shown('payload')),
    h('div', { class: 'row' }, choice('QoS', [['', 'original'], ['0', '0'], ['1', '1'], ['2', '2']], shown('qos'), change('qos')),
      choice('Retain', [['', 'no'], ['true', 'yes']], args.retain === false ? '' : shown('retain'), change('retain'))),
    others.length > 0 && h('p', { class: 'small' }, 'Edit as JSON to change ', foreign(others.join(', ')))];
}

/** @param {Action} action @param {(action: Action) => void} set */
function bridgeFields(action, set) {
  const slot = h('div');
  /** @param {{type: string, name: string}[]} bridges */
  const offer = (bridges) => {
    // A bridge to another MQTT broker takes no rows: a rule republishes to a topic that it sends.
    const names = [...new Set(bridges.filter((it) => it.type !== 'mqtt').map((it) => `${it.type}:${it.name}`))];
    const none = names.length ? 'choose one' : 'none in the configuration file';
    slot.replaceChildren(choice('Bridge', [['', none], ...names.map((name) => [name, name])], nameOf(action), set));
  };
  get('/bridges').then(offer, () => slot.replaceChildren(field('Bridge, as TYPE:NAME', { value: nameOf(action), oninput: withValue(set) })));
  return [slot];
}

/** Refuses in the words of the broker, so that the editor shows both alike. @param {string} text @returns {Action[]} */
function parse(text) {
  const wrong = (/** @type {string} */ why) => new Refused(400, 'BAD_REQUEST', `actions: ${why}`);
  let actions;
  try {
    actions = JSON.parse(text);
  } catch (error) {
    throw wrong(`this is not JSON: ${/** @type {Error} */ (error).message}`);
  }
  if (Array.isArray(actions) && actions.every((it) => typeof (it?.function ?? it) === 'string')) return actions;
  throw wrong('this is not a list of actions: write an array such as `["console", {"function": "republish", "args": {"topic": "a"}}]`');
}

/** @param {Action[]} initial */
export function actionsEditor(initial) {
  let actions = [...initial];
  /** The source of truth while the actions are edited as JSON. @type {HTMLTextAreaElement | null} */
  let json = null;
  const [body, notJson] = [h('div', { class: 'charts' }), h('p', { class: 'problem', role: 'alert', hidden: true })];
  const add = h('button', { type: 'button', onclick: () => {
    actions.push({ function: 'republish', args: {} });
    drawForms(actions.length - 1);
  } }, 'Add action');
  const mode = h('button', { type: 'button', class: 'quiet', onclick: switchMode }, 'Edit as JSON');

  function read() {
    notJson.hidden = true;
    return json ? parse(json.value) : actions;
  }

  /** @param {Action} action @param {number} at */
  function actionForm(action, at) {
    const set = (/** @type {Action} */ changed) => { actions[at] = changed; };
    const kind = kindOf(action);
    const type = choice('Type', Object.entries(KINDS), kind, (chosen) => {
      set(chosen === 'bridge' ? '' : chosen);
      drawForms(at);
    });
    const remove = button('Remove', `action ${at + 1}`, () => {
      actions.splice(at, 1);
      drawForms();
      add.focus();
    });
    return h('fieldset', null, h('legend', { class: 'small' }, `Action ${at + 1}`), h('div', { class: 'row' }, type, remove),
      kind === 'republish' && republishFields(action, set), kind === 'bridge' && bridgeFields(action, set));
  }

  /** @param {number} [focused] the action that gets the focus */
  function drawForms(focused = -1) {
    body.replaceChildren(...(actions.length ? actions.map(actionForm) : [h('p', { class: 'small' }, 'No actions yet. Without one, the rule only counts.')]));
    body.children[focused]?.querySelector('select')?.focus();
  }

  function switchMode() {
    try {
      actions = read();
    } catch (error) {
      notJson.textContent = /** @type {Error} */ (error).message;
      notJson.hidden = false;
      return;
    }
    const label = json ? null : textField('Actions as JSON', { rows: 10 }, JSON.stringify(actions, null, 2));
    json = label?.querySelector('textarea') ?? null;
    if (label) body.replaceChildren(label);
    else drawForms();
    add.hidden = json !== null;
    mode.textContent = json ? 'Edit as forms' : 'Edit as JSON';
  }

  drawForms();
  return { element: h('div', { class: 'charts' }, body, notJson, h('div', { class: 'row' }, add, mode)), read };
}

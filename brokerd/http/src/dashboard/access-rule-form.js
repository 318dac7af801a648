// @ts-check
// The form with the ordered access rules of one user name, client id or group, or of all clients.
import { foreign, h, sentence } from './dom.js';
import { formDialog, inputOf } from './form-dialog.js';
import { field } from './forms.js';
import { selectField } from './parts.js';

/** @typedef {{permission: string, action: string, topic: string, only?: string}} AccessRule */

/** @type {Record<string, string>} */
const ACTIONS = { all: 'publish and subscribe', publish: 'publish', subscribe: 'subscribe' };
const PERMISSIONS = { allow: 'allow', deny: 'deny' };
/** @type {AccessRule} */
const NEW_RULE = { permission: 'allow', action: 'all', topic: '' };
const MAX_SHOWN_RULES = 10;

/** @param {AccessRule[]} rules */
export function ruleLines(rules) {
  if (!rules.length) return ['no rules'];
  const lines = rules.slice(0, MAX_SHOWN_RULES).map(({ permission, action, topic, only }) => h('div', null,
    h('span', { class: permission === 'allow' ? 'good' : 'bad' }, permission),
    ` ${ACTIONS[action] ?? action} `, foreign(topic), only && [' only for ', foreign(only)]));
  return [...lines, rules.length > MAX_SHOWN_RULES && h('div', { class: 'small' }, `and ${rules.length - MAX_SHOWN_RULES} more`)];
}

/** @param {AccessRule[]} initial */
function ruleList(initial) {
  const list = h('div', { class: 'charts slot' });
  const addButton = h('button', { type: 'button', onclick: () => add(NEW_RULE).querySelector('input')?.focus() }, 'Add rule');

  /** What a rule has beside the fields of its row, such as a condition, is saved as it was. @type {WeakMap<Element, AccessRule>} */
  const originals = new WeakMap();

  function renumber() {
    for (const [at, legend] of [...list.querySelectorAll('legend')].entries()) legend.textContent = `Rule ${at + 1}`;
  }

  /** @param {AccessRule} rule */
  function add(rule) {
    /** @param {string} name @param {() => void} action */
    const control = (name, action) => h('button', { type: 'button', onclick: () => {
      action();
      renumber();
    } }, name);
    // The neighbour moves instead of the row, so that the pressed button keeps the focus.
    const up = control('Up', () => row.previousElementSibling && row.after(row.previousElementSibling));
    const down = control('Down', () => row.nextElementSibling && row.before(row.nextElementSibling));
    const remove = control('Remove', () => {
      row.remove();
      addButton.focus();
    });
    /** @type {HTMLElement} */
    const row = h('fieldset', { class: 'access-rule' }, h('legend', { class: 'small' }),
      selectField('Permission', 'permission', PERMISSIONS, rule.permission),
      selectField('Action', 'action', { ...ACTIONS, [rule.action]: ACTIONS[rule.action] ?? rule.action }, rule.action),
      field('Topic filter', { name: 'topic', value: rule.topic, required: true }),
      h('div', { class: 'row' }, up, down, remove),
      rule.only && h('p', { class: 'small condition' }, 'Only for ', foreign(rule.only)));
    originals.set(row, rule);
    list.append(row);
    renumber();
    return row;
  }

  /** @returns {AccessRule[]} */
  function read() {
    return [...list.children].map((row) => {
      const [permission, action, topic] = [...row.querySelectorAll('label')].map((label) => inputOf(label).value);
      return { ...originals.get(row), permission, action, topic };
    });
  }

  for (const rule of initial) add(rule);
  return { elements: [list, h('div', null, addButton)], read };
}

/**
 * Returns true once the rules are saved, or null if the user cancels.
 * @param {object} options
 * @param {import('./dom.js').Child[]} options.title
 * @param {string} [options.nameLabel] asks for the name of a new owner
 * @param {AccessRule[]} options.rules
 * @param {(rules: AccessRule[], name: string) => Promise<unknown>} options.store
 */
export function editAccessRules({ title, nameLabel, rules, store }) {
  const name = field(nameLabel ?? '', { required: true });
  const list = ruleList(rules.length ? rules : [NEW_RULE]);
  const hint = `The first matching rule applies. A level of a filter can be \`\${username}\` or \`\${clientid}\`.`;

  async function save() {
    await store(list.read(), inputOf(name).value);
    return true;
  }

  return formDialog({ title, fields: [nameLabel && name, h('p', { class: 'small' }, sentence(hint)), ...list.elements], save });
}

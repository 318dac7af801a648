// @ts-check
// The form with the groups of a user, in the order in which their rules apply.
import { ruleLines } from './access-rule-form.js';
import { foreign, h } from './dom.js';
import { formDialog } from './form-dialog.js';

/** @typedef {import('./access-rule-form.js').AccessRule} AccessRule */
/** @typedef {{name: string, rules: AccessRule[], box: HTMLInputElement, place: HTMLElement, moves: HTMLElement, warning: HTMLElement, element: HTMLElement}} Item */

const ORDER = 'The order decides: the first matching rule applies. The rules of the user come first, then those of its groups from top to bottom.';
const SHADOWED = 'Its deny rules have no effect on what an earlier group allows. Move it up if they are to win.';

/** @param {Item} item @param {string} permission */
const has = (item, permission) => item.rules.some((rule) => rule.permission === permission);

/** @param {string[]} initial @param {Map<string, AccessRule[]>} known */
function groupList(initial, known) {
  const list = h('ol', { class: 'groups' });
  const all = [...new Set([...initial, ...known.keys()])].map(item);
  const chosen = all.filter(({ box }) => box.checked);

  /** @param {string} name @param {number} number @returns {Item} */
  function item(name, number) {
    const id = `group-${number}`;
    const rules = known.get(name) ?? [];
    const box = /** @type {HTMLInputElement} */ (h('input', { type: 'checkbox', checked: initial.includes(name), onchange: () => toggle(made) }));
    /** @param {string} text @param {number} step */
    const mover = (text, step) => h('button', { type: 'button', 'aria-describedby': id, onclick: () => move(made, step) }, text);
    const [place, warning] = [h('strong'), h('p', { class: 'small warn' }, SHADOWED)];
    const moves = h('span', { class: 'row' }, mover('Up', -1), mover('Down', 1));
    const element = h('li', null, h('div', { class: 'row' }, place, h('label', { id, class: 'check' }, box, foreign(name, 80)), moves),
      known.has(name) && h('div', { class: 'small' }, ruleLines(rules)), warning);
    const made = { name, rules, box, place, moves, warning, element };
    return made;
  }

  /** A group that only denies goes first, because it would have no effect behind a group that allows the same. @param {Item} it */
  function toggle(it) {
    if (!it.box.checked) chosen.splice(chosen.indexOf(it), 1);
    else if (has(it, 'deny') && !has(it, 'allow')) chosen.unshift(it);
    else chosen.push(it);
    draw();
  }

  /** @param {Item} it @param {number} step */
  function move(it, step) {
    const at = chosen.indexOf(it);
    chosen.splice(at, 1);
    chosen.splice(Math.max(at + step, 0), 0, it);
    draw();
  }

  function draw() {
    const focused = document.activeElement;
    const firstAllowing = chosen.findIndex((it) => has(it, 'allow'));
    for (const it of all) {
      const at = chosen.indexOf(it);
      it.place.textContent = at < 0 ? '' : `${at + 1}.`;
      it.moves.hidden = at < 0 || chosen.length < 2;
      it.warning.hidden = !(has(it, 'deny') && firstAllowing >= 0 && firstAllowing < at);
    }
    list.replaceChildren(...[...chosen, ...all.filter(({ box }) => !box.checked)].map(({ element }) => element));
    if (focused instanceof HTMLElement && list.contains(focused)) focused.focus();
  }

  draw();
  const element = all.length ? list : h('p', { class: 'small' }, 'No groups yet. Create one below the list of users.');
  return { element, read: () => chosen.map(({ name }) => name) };
}

/**
 * Returns true once the groups are saved, or null if the user cancels.
 * @param {{user_id: string, groups: string[]}} user
 * @param {{group: string, rules: AccessRule[]}[]} offered
 * @param {(groups: string[]) => Promise<unknown>} store
 */
export function editGroups(user, offered, store) {
  const list = groupList(user.groups, new Map(offered.map(({ group, rules }) => [group, rules])));

  async function save() {
    await store(list.read());
    return true;
  }

  return formDialog({ title: ['Groups of ', foreign(user.user_id, 80)], fields: [h('p', null, ORDER), list.element], save });
}

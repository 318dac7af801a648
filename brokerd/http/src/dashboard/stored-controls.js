// @ts-check
// What the pages of bridges, histories and tenants share: their buttons, and the result of a change.
import { confirm, foreign, h, sentence } from './dom.js';
import { errorNote } from './form-dialog.js';
import { button, card, table } from './forms.js';
import { change } from './stored.js';

/** @typedef {import('./stored.js').Outcome} Outcome */
/** @typedef {import('./stored.js').Section} Section */
/** The text says what was done. @typedef {{text: string, outcome: Outcome}} Done */
/**
 * @typedef {object} Kind
 * @property {string} noun
 * @property {string} path in the API
 * @property {(name: string | null, section: Section) => Promise<Done | null>} edit opens the form, without a name for a new one
 */

/** Other roles cannot become writers, so they get no note. @param {{role: string}} me @param {string} purpose */
export function writersNote(me, purpose) {
  if (me.role !== 'administrator') return null;
  return h('p', { class: 'small' }, `To ${purpose} here, add your login to `, h('code', null, 'stored.writers'), ' in the file of every node.');
}

/** @param {import('./stored.js').Warning} warning */
export const warningLine = ({ node, message }) => h('p', { class: 'warn' }, node && [foreign(node), ': '], sentence(message));

/** @param {Done} done */
export function outcomeNote({ text, outcome }) {
  const others = outcome.nodes.filter(({ state }) => state !== 'applied');
  const lines = [
    ...others.map(({ node, state, reason }) => warningLine({ node, message: `not applied (${state})${reason ? `: ${reason}` : ''}` })),
    ...outcome.warnings.map(warningLine),
  ];
  return h('div', { class: lines.length ? 'outcome mixed' : 'outcome', role: 'status', tabindex: '-1' }, h('p', null, text), lines);
}

/** A form opens after a request, so a double click would open two. @type {WeakSet<HTMLElement>} */
const busyPages = new WeakSet();

/**
 * Runs an action, and draws the page again below its result. The result gets the focus, because the button is gone.
 * @param {HTMLElement} body @param {() => Promise<HTMLElement | null>} action null if cancelled @param {() => Promise<Node[]>} load
 */
export async function perform(body, action, load) {
  if (busyPages.has(body)) return;
  busyPages.add(body);
  const note = await action().catch(errorNote);
  busyPages.delete(body);
  if (!note) return;
  const content = await load().catch((error) => [errorNote(error)]);
  body.replaceChildren(note, ...content);
  note.tabIndex = -1;
  note.focus();
}

/** The buttons for the bridges or the histories of a page. */
export class StoredControls {
  /** @param {Kind} kind @param {Section} section @param {HTMLElement} body @param {() => Promise<Node[]>} load */
  constructor(kind, section, body, load) {
    this.kind = kind;
    this.section = section;
    this.body = body;
    this.load = load;
  }

  /** @param {() => Promise<Done | null>} action */
  run(action) {
    return perform(this.body, () => action().then((done) => done && outcomeNote(done)), this.load);
  }

  /** The button for a new one, or the note about writers. @param {{role: string}} me @param {string} plural @returns {Node[]} */
  top(me, plural) {
    const { kind, section } = this;
    if (!section.writable) {
      const note = writersNote(me, `add and change ${plural}`);
      return note ? [note] : [];
    }
    const onclick = () => this.run(() => kind.edit(null, section));
    return [h('div', { class: 'row' }, h('button', { type: 'button', class: 'main', onclick }, `Add ${kind.noun}`))];
  }

  /** The last cell of a row. @param {string} name */
  cell(name) {
    const unit = this.section.units.get(name);
    if (!unit || unit.state === 'hidden') return h('td', { class: 'acts small' }, 'read-only: set in the file');
    return h('td', { class: 'acts' }, h('span', { class: 'row end' },
      button('Edit', name, () => this.run(() => this.kind.edit(name, this.section))),
      button('Delete', name, () => this.run(() => this.remove(name, unit.etag)), true)));
  }

  /** @param {string} name @param {string} etag @returns {Promise<Done | null>} */
  async remove(name, etag) {
    const { noun, path } = this.kind;
    if (!await confirm(`Delete the ${noun} ${name} on all nodes?`, 'Delete')) return null;
    const outcome = await change('DELETE', `${path}/${encodeURIComponent(name)}`, undefined, etag);
    return outcome && { text: `The ${noun} ${name} is deleted.`, outcome };
  }

  /** Such a unit may be missing from the page's own table, and the user must be able to correct it. @returns {Node[]} */
  unapplied() {
    const { units, writable } = this.section;
    const rows = [...units].filter(([, unit]) => unit.state !== 'applied').map(([name, unit]) => h('tr', null,
      h('td', { class: 'wide' }, foreign(name)),
      h('td', { class: 'wide' }, h('span', { class: 'warn' }, unit.state), ' ', sentence(unit.reason ?? '')),
      writable && this.cell(name)));
    if (!rows.length) return [];
    const title = 'Stored, but not applied on this node';
    return [card(title, table(['Name', 'State', ...(writable ? ['Actions'] : [])], rows, title))];
  }
}

// @ts-check
// The button that starts to record a topic. Its topics share a few histories, because a cluster has at most 16.
import { Refused } from './api.js';
import { foreign, h } from './dom.js';
import { errorNote } from './form-dialog.js';
import { listHistories } from './message-history.js';
import { change, listOf, readSection } from './stored.js';
import { outcomeNote, writersNote } from './stored-controls.js';
import { matches } from './topic-filter.js';
import { lasted } from './words.js';

const NAME = 'topic-tree';
const OWN_NAMES = /^topic-tree(-\d+)?$/;
const MAX_FILTERS = 64;
const MAX_UNIT_BYTES = 32 * 1024;
/** Another user can change the same history at the same time. */
const MAX_ATTEMPTS = 3;

/** @param {string[]} taken */
function freeName(taken) {
  let name = NAME;
  for (let number = 2; taken.includes(name); number += 1) name = `${NAME}-${number}`;
  return name;
}

/** Returns null if the user declines a question. @param {string} topic @returns {Promise<import('./stored.js').Outcome | null>} */
async function addTopic(topic) {
  const [{ units }, histories] = await Promise.all([readSection('history'), listHistories()]);
  if (histories.some(({ topics }) => topics.some((filter) => matches(filter, topic)))) return { warnings: [], nodes: [] };
  for (const [name, unit] of units) {
    if (!OWN_NAMES.test(name) || unit.state !== 'applied') continue;
    const extended = { ...unit.value, topic: [...listOf(unit.value.topic), topic] };
    const fits = extended.topic.length <= MAX_FILTERS && new Blob([JSON.stringify(extended)]).size <= MAX_UNIT_BYTES;
    if (fits) return change('PUT', `/message_histories/${name}`, extended, unit.etag);
  }
  const name = freeName([...units.keys(), ...histories.map((history) => history.name)]);
  return change('POST', '/message_histories', { name, topic: [topic] });
}

/** @param {string} topic */
async function record(topic) {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await addTopic(topic);
    } catch (error) {
      const isRace = error instanceof Refused && ['CHANGED', 'ALREADY_EXISTS'].includes(error.code);
      if (!isRace || attempt === MAX_ATTEMPTS) throw error;
    }
  }
}

/** @param {string} topic @param {{role: string}} me @param {HTMLElement} status shows the result @param {() => void} onRecorded */
export function topicRecorder(topic, me, status, onRecorded) {
  const button = h('button', { type: 'button', hidden: true, onclick: start }, 'Record this topic');
  const note = h('div', { class: 'slot' });
  let isBusy = false;

  async function draw() {
    const [{ writable }, histories] = await Promise.all([readSection('history'), listHistories()]);
    const history = histories.find(({ topics }) => topics.some((filter) => matches(filter, topic)));
    button.hidden = !writable || history !== undefined;
    if (history) {
      note.replaceChildren(h('p', { class: 'small' }, 'Recorded in the history ', foreign(history.name), `, which keeps messages for ${lasted(history.keep_seconds * 1000)}.`));
    } else if (!writable) {
      const advice = writersNote(me, 'record a topic');
      if (advice) note.replaceChildren(advice);
    }
  }

  async function start() {
    if (isBusy) return;
    isBusy = true;
    try {
      const outcome = await record(topic);
      if (outcome) {
        const result = outcomeNote({ text: 'New messages of this topic are recorded from now on.', outcome });
        status.replaceChildren(result);
        result.focus();
        onRecorded();
        await draw();
      }
    } catch (error) {
      status.replaceChildren(errorNote(error));
    }
    isBusy = false;
  }

  draw().catch((error) => note.replaceChildren(errorNote(error)));
  return { button, note };
}

// @ts-check
// The form that adds or changes a stored message history.
import { foreign } from './dom.js';
import { formDialog, inputOf } from './form-dialog.js';
import { lineField, listField, nameField, numberOrText, readFields } from './section-fields.js';
import { change, readUnit } from './stored.js';

const PATH = '/message_histories';

/** @type {import('./stored-controls.js').Kind} */
export const HISTORY = { noun: 'history', path: PATH, edit };

/** @type {import('./stored-controls.js').Kind['edit']} */
async function edit(name) {
  const unit = name ? await readUnit(`history.${name}`) : null;
  const keys = unit?.value ?? {};
  const newName = nameField(false);
  const fields = [
    listField(keys, 'topic', 'Topic filters', 'One on each line, such as `sensors/#`. At most 64.', { required: true }),
    lineField(keys, 'keep', 'Keep messages for', 'Such as `30m` or `7d`. The default is `1h`.'),
    lineField(keys, 'max_bytes', 'Maximum size', 'The oldest messages are dropped at this size. The default is `256MiB`.', numberOrText),
  ];

  async function save() {
    const history = { ...readFields(keys, fields), name: name ?? inputOf(newName).value };
    const outcome = await (unit ? change('PUT', `${PATH}/${encodeURIComponent(history.name)}`, history, unit.etag) : change('POST', PATH, history));
    return outcome && { text: `The history ${history.name} is saved.`, outcome };
  }

  return formDialog({
    title: name ? ['Edit the history ', foreign(name)] : ['Add a history'],
    fields: [!name && newName, ...fields.map(({ element }) => element)],
    save,
  });
}

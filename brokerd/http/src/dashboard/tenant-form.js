// @ts-check
// The form that adds a tenant or changes its limits.
import { get, Refused } from './api.js';
import { foreign, h } from './dom.js';
import { formDialog, inputOf } from './form-dialog.js';
import { lineField, nameField, numberOrText } from './section-fields.js';
import { change, readUnit } from './stored.js';

/** The API has another name than the configuration for one limit. */
const LIMITS = [
  { key: 'max_connections', field: 'max_connections', label: 'Connections', hint: 'How many clients may be connected at once.' },
  { key: 'messages_rate', field: 'max_messages_rate', label: 'Messages per second', hint: 'How many messages its clients may publish together.' },
  { key: 'max_stored_bytes', field: 'max_stored_bytes', label: 'Stored bytes', hint: 'For its queued, delayed and retained messages, such as `1GiB`.' },
];

/** Null for a tenant that only has users, clients or limits in a file. @param {string} name */
async function storedLimits(name) {
  try {
    return await readUnit(`tenants.limits.${name}`);
  } catch (error) {
    if (error instanceof Refused && error.status === 404) return null;
    throw error;
  }
}

/** @param {string} name */
export async function hasLimitsInFile(name) {
  const unit = await storedLimits(name);
  if (unit) return unit.state === 'hidden';
  /** @type {{settings: {key: string, default: boolean}[]}} */
  const { settings } = await get('/configuration');
  const keys = LIMITS.map(({ key }) => `tenants.limits.${name}.${key}`);
  return settings.some((setting) => !setting.default && keys.includes(setting.key));
}

/** @param {string | null} name null for a new tenant @returns {Promise<import('./stored-controls.js').Done | null>} */
export async function editTenant(name) {
  const unit = name ? await storedLimits(name) : null;
  const newName = nameField(true);
  const fields = LIMITS.map(({ key, label, hint }) => lineField(unit?.value ?? {}, key, label, hint, numberOrText));

  async function save() {
    // `null` restores the default.
    const limits = Object.fromEntries(LIMITS.map(({ field }, at) => [field, fields[at].read() ?? null]));
    const tenant = { ...limits, name: name ?? inputOf(newName).value };
    const path = `/tenants/${encodeURIComponent(tenant.name)}`;
    if (name && !unit) {
      await get(path); // fails if the tenant has been deleted, which POST would undo
      if (Object.values(limits).every((limit) => limit === null)) return { text: `The tenant ${name} is unchanged.`, outcome: { warnings: [], nodes: [] } };
    }
    const outcome = await (unit ? change('PUT', path, tenant, unit.etag) : change('POST', '/tenants', tenant));
    return outcome && { text: `The tenant ${tenant.name} is saved.`, outcome };
  }

  const explanation = h('p', null, 'The limits apply to the whole cluster. An empty field means the default of ', h('code', null, '[tenants]'), ', and 0 means no limit.');
  return formDialog({
    title: name ? ['Edit the limits of ', foreign(name)] : ['Add a tenant'],
    fields: [!name && newName, explanation, ...fields.map(({ element }) => element)],
    save,
  });
}

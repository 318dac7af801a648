// @ts-check
// The page on which an operator can act on an alarm.
import { h } from './dom.js';
import { OPERATORS } from './parts.js';

/** @param {import('./now.js').Alarm} alarm @param {string} role */
export function alarmLink({ name, subject, fields = {} }, role) {
  const link = (/** @type {string} */ path, /** @type {string} */ text) => h('a', { href: `#/${path}` }, text);
  if (name === 'rule_failing' || name === 'rule_invalid') return link(`rules/${encodeURIComponent(subject)}`, 'open the rule');
  if (name === 'bridge_refused' && 'rejected_messages' in fields && OPERATORS.includes(role)) {
    return link(`system/bridges?${new URLSearchParams({ name: subject })}`, 'open the dead-letter queue');
  }
  if (['bridge_down', 'bridge_full', 'bridge_refused'].includes(name)) return link('system/bridges', 'open the bridges');
  if (['history_down', 'history_reduced'].includes(name) && OPERATORS.includes(role)) return link('topics/messages', 'open the message histories');
  if (name === 'restart_pending') return link('system/configuration', 'open the configuration');
  return null;
}

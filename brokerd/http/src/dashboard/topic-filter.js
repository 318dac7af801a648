// @ts-check
// The rules of MQTT for topic filters.

/** @param {string} text */
export const isFilter = (text) => /^((\+|[^+#/]*)\/)*(\+|#|[^+#/]*)$/.test(text);

/** Whether the filter matches the topic, or with `isBranch` some topics below it. @param {string} filter @param {string} topic */
export function matches(filter, topic, isBranch = false) {
  const [wanted, names] = [filter.split('/'), topic.split('/')];
  if (topic.startsWith('$') && /^[#+]/.test(filter)) return false;
  for (const [at, name] of names.entries()) {
    if (wanted[at] === '#') return true;
    if (wanted[at] !== '+' && wanted[at] !== name) return false;
  }
  return isBranch ? wanted.length > names.length : wanted.length === names.length || wanted[names.length] === '#';
}

//! Tells operators about a request without permission: in the log, in a trace, and in `brokerctl clients show`.

use brokerd_access::auth::{Action, Known, Verdict};
use mqtt::Qos;

use super::Shard;

#[cold]
pub(crate) fn note(shard: &mut Shard, slot: u32, action: Action<'_>, (qos, retain): (Qos, bool), verdict: Verdict) {
    let (verb, topic, action) = match action {
        Action::Publish(topic) => ("publish", topic, action),
        Action::Subscribe(filter) | Action::Receive(filter) => {
            ("subscribe", filter, Action::Subscribe(mqtt::topic::parse_exclusive(filter).unwrap_or(filter)))
        }
    };
    let result = if verdict == Verdict::Deny { "denied" } else { "unavailable" };
    let Some(entry) = shard.sessions.at(slot) else { return };
    let decisions = shard.permissions.for_operator.as_ref().or_else(|| entry.decisions());
    let cause = shard.rules.cause(&entry.check(action, qos, retain), decisions.map_or_else(Known::default, Known::any));
    shard.log_denied(slot, verb, topic, result, &cause);
    if let Some(entry) = shard.sessions.at_mut(slot) {
        entry.history.refused(verb, topic, result, &cause);
    }
}

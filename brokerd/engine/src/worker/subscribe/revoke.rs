//! Ends subscriptions that the rules no longer allow.

use mqtt::session::Granted;
use mqtt::topic;

use crate::access::{Action, Check, Known, Verdict};
use crate::metrics::Metric;
use crate::worker::shard::Shard;

impl Shard {
    /// Ends forbidden subscriptions of a session, and drops forbidden messages from its queue. Returns the number of
    /// each. External sources answer later, and may end more.
    pub(crate) fn revoke(&mut self, slot: u32) -> (u64, u64) {
        let revoked = self.revoke_known(slot);
        self.review_subscriptions(slot);
        revoked
    }

    pub(super) fn revoke_known(&mut self, slot: u32) -> (u64, u64) {
        let Some(entry) = self.sessions.at_mut(slot).filter(|_| self.rules.restricts_subscribers()) else {
            return (0, 0);
        };
        let (client_id, identity) = (&entry.session.client_id().clone(), &entry.identity);
        let known = Known::at(entry.conn.as_ref().and_then(|it| Some(&it.access.as_ref()?.decisions)), self.turn.now);
        let verdict = |filter: &str, qos: u8| {
            self.rules.check_again(&Check { qos, ..Check::new(client_id, identity, Action::Subscribe(filter)) }, known)
        };
        let is_forbidden = |granted: &Granted| verdict(granted.plain(), granted.options.qos as u8) == Verdict::Deny;
        let (forbidden, allowed): (Vec<Granted>, Vec<Granted>) =
            entry.session.subscriptions().cloned().partition(is_forbidden);
        // A message is allowed if an allowed subscription matches it, even if the client could not subscribe to that
        // exact topic. Sources are not asked about each message: one that came by a forbidden subscription goes with it.
        let is_of = |all: &[Granted], name: &str| all.iter().any(|granted| brings(granted, name));
        let may_not_have = |topic: &str| match verdict(topic, 0) {
            Verdict::Allow => false,
            Verdict::Deny => !is_of(&allowed, topic),
            Verdict::Failed | Verdict::Unknown => is_of(&forbidden, topic) && !is_of(&allowed, topic),
        };
        // This includes messages from subscriptions that ended earlier.
        let dropped = entry.session.drop_forbidden(may_not_have, &mut self.out) as u64;
        entry.history.lost(dropped);
        for granted in &forbidden {
            entry.session.forget_subscription(&granted.filter);
        }
        if dropped > 0 {
            self.note_changes(slot);
            self.counters.add(Metric::DeliveryDropped, dropped);
            self.counters.add(Metric::DeliveryDroppedForbidden, dropped);
        }
        self.unsubscribe(slot, &forbidden);
        self.counters.add(Metric::AuthorizationRevoked, forbidden.len() as u64);
        (forbidden.len() as u64, dropped)
    }
}

fn brings(granted: &Granted, name: &str) -> bool {
    let filter = granted.plain();
    topic::matches(topic::parse_share(filter).map_or(filter, |(_, inner)| inner), name)
}

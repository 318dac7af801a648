//! Automatic subscriptions for each connecting client, from `[[auto_subscribe]]`. They are authorized, counted and
//! stored like the client's own, and its UNSUBSCRIBE ends them.

use brokerd_access::auth::{Action, Recheck, Verdict};
use mqtt::packet::{Subscription, SubscriptionOptions};
use mqtt::{Qos, topic};

use super::permissions::Then;
use super::review;
use super::revoke::{Findings, known};
use crate::worker::shard::rewrite::{Who, fill};
use crate::worker::shard::{Entry, Shard};

type Wanted = (String, SubscriptionOptions);

impl Shard {
    /// Makes the subscriptions after CONNACK, without a SUBACK. If external sources must be asked first, it makes none, and
    /// `again` is called later.
    pub(crate) fn auto_subscribe(&mut self, slot: u32, again: Then) {
        let shared = self.shared.clone();
        let wants = |entry: &&mut Entry| !shared.automatic.is_empty() && !entry.is_bridge();
        let Some(entry) = self.sessions.at_mut(slot).filter(wants) else {
            return;
        };
        let client_id = entry.session.client_id().clone();
        let username = entry.username().map(str::to_owned);
        let who = Who { client_id: &client_id, username: username.as_deref() };
        let filled =
            shared.automatic.iter().filter_map(|one| Some((fill(&one.filter, who)?.into_owned(), one.options)));
        // Skip invalid filters, and No Local on shared subscriptions, which is a protocol error.
        let filters: Vec<_> = filled
            .filter(|(filter, options)| {
                topic::valid_filter(filter) && !(options.no_local && topic::parse_share_or_queue(filter).is_some())
            })
            .collect();
        let mut wanted = filters.iter().map(|(filter, options)| (filter.to_string(), options.qos));
        if self.rules.has_authorizers() && !self.know_filters(slot, &mut wanted, again) {
            return;
        }
        // The client gets no SUBACK, so it cannot repeat what an outage has prevented.
        let (postponed, decided): (Vec<_>, _) = filters.into_iter().partition(|(filter, options)| {
            let (plain, qos) = as_checked(self, filter, *options);
            self.rules.has_authorizers() && self.check_subscription(slot, plain, qos) == Verdict::Failed
        });
        let needs_review = !postponed.is_empty();
        subscribe(self, slot, &decided, postponed);
        if needs_review {
            review::schedule(self, slot);
        }
    }
}

/// Makes the postponed subscriptions about which the sources have answered.
pub(super) fn catch_up(shard: &mut Shard, slot: u32, findings: &mut Findings) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let (decided, postponed): (Vec<_>, _) = entry.postponed().iter().cloned().partition(|(filter, options)| {
        let (plain, qos) = as_checked(shard, filter, *options);
        let result = shard.rules.recheck(&entry.check(Action::Subscribe(plain), qos, false), known(shard, entry, None));
        matches!(result, Recheck::Allow) || findings.note(result)
    });
    if !decided.is_empty() {
        subscribe(shard, slot, &decided, postponed);
    }
}

fn as_checked<'a>(shard: &Shard, filter: &'a str, options: SubscriptionOptions) -> (&'a str, Qos) {
    (topic::parse_exclusive(filter).unwrap_or(filter), options.qos.min(shard.limits.capabilities.max_qos))
}

fn subscribe(shard: &mut Shard, slot: u32, decided: &[Wanted], postponed: Vec<Wanted>) {
    let Some(entry) = shard.sessions.at_mut(slot) else { return };
    if let Some(access) = entry.access_mut() {
        access.postponed = postponed.into();
    }
    let asked = decided.iter().map(|(filter, options)| Subscription { filter, options: *options });
    let requested = entry.session.request(asked, &shard.shared.settings.session);
    shard.subscribe(slot, None, requested);
}

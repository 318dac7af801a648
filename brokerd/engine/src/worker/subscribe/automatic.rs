//! Automatic subscriptions for each connecting client, from `[[auto_subscribe]]`. They are authorized, counted and
//! stored like the client's own, and its UNSUBSCRIBE ends them.

use mqtt::packet::Subscription;
use mqtt::topic;

use super::permissions::Then;
use crate::worker::shard::rewrite::{Who, fill};
use crate::worker::shard::{Entry, Shard};

impl Shard {
    /// Makes the subscriptions after CONNACK, without a SUBACK. If external sources must be asked first, it makes none, and
    /// `again` is called later.
    pub(crate) fn auto_subscribe(&mut self, slot: u32, again: Then) {
        let shared = self.shared.clone();
        let wants = |entry: &&mut Entry| !shared.automatic.is_empty() && !entry.is_bridge();
        let Some(entry) = self.sessions.at_mut(slot).filter(wants) else {
            return;
        };
        let limits = &shared.settings.session;
        let client_id = entry.session.client_id().clone();
        let username = entry.username().map(str::to_owned);
        let who = Who { client_id: &client_id, username: username.as_deref() };
        let filled = shared.automatic.iter().filter_map(|one| Some((fill(&one.filter, who)?, one.options)));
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
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let asked = filters.iter().map(|(filter, options)| Subscription { filter, options: *options });
        let requested = entry.session.request(asked, limits);
        self.subscribe(slot, None, requested);
    }
}

//! Processes SUBSCRIBE and UNSUBSCRIBE: updates the index, waits for the peers, and answers. Many changes are spread
//! over several turns. Automatic subscriptions are authorized, counted and stored like the client's own.

use std::sync::Arc;

use brokerd_access::auth::{Action, Verdict};
use brokerd_base::metrics::Counter;
use brokerd_base::overload::Step;
use brokerd_base::registry::Epoch;
use brokerd_base::router::{Subscriber, is_full_queue_filter};
use mqtt::packet::{Subscription, SubscriptionOptions};
use mqtt::session::{Ended, FilterBatch, Granted, Requested};
use mqtt::topic::{abbreviate_queue, is_shared, parse_exclusive};
use mqtt::{PacketId, ReasonCode, RetainHandling, Time, topic};
use platform::hash::HashSet;

use crate::worker::mailbox::command::AfterAuthz;
use crate::worker::parts::authorizer::review::AutoSubscribeFilter;
use crate::worker::parts::authorizer::strip_exclusive_prefix;
use crate::worker::parts::history_filters::IS_HISTORY;
use crate::worker::parts::indexing::{
    MAX_CHANGES_PER_CLIENT, MAX_CHANGES_PER_TURN, PendingSuback, PostponedWork, SubscribeProgress, UnsubscribeProgress,
};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::message_history::MARKER_PREFIX;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::settings::custom_queues::{BRIDGE_NOTES, NEEDS_RECEIPT};
use crate::worker::settings::rewrite::fill_placeholders;
use crate::worker::shard::{Shard, exclusive, queue_shares, reassign};
use crate::worker::shared::Shared;
use crate::worker::turn::ConfirmWaiter;

/// For how many filters of a SUBSCRIBE [`needs_replay`] searches the retained messages. More would delay other clients.
const MAX_RETAINED_PROBES: usize = 16;

impl Shard {
    pub(super) fn subscribe(&mut self, slot: Slot, packet_id: Option<PacketId>, requested: Vec<Requested>) {
        self.counters.add(Counter::SubscribeReceived, u64::from(packet_id.is_some()));
        // The cache may lose the answers while the subscriptions wait for a claim or for their turn.
        let granted = requested.iter().filter_map(|one| one.outcome.as_ref().ok());
        let allowed = granted.filter(|it| {
            self.authorizer.policy().has_authorizers()
                && self.authorizer.check_subscription(self.sessions.at(slot), it.plain(), it.options.qos)
                    == Verdict::Allow
        });
        let allowed = allowed.map(|granted| granted.serial).collect();
        exclusive::claim_and_activate(self, slot, packet_id, requested, allowed);
    }

    /// Activates the subscriptions of a SUBSCRIBE. `epoch` identifies the requesting connection. The SUBACK waits until
    /// every peer knows the routes or sends this node everything. This applies even if no route changed: another
    /// client's change of the same route may still be on its way (cluster-traps 2).
    pub(super) fn activate_subscriptions(
        &mut self,
        slot: Slot,
        epoch: Epoch,
        packet_id: Option<PacketId>,
        requested: Vec<Requested>,
        allowed: HashSet<u32>,
    ) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let suback = PendingSuback::new(packet_id, epoch, requested.len(), allowed);
        let most = self.indexing.reserve(requested.len());
        let session = entry.handle(slot);
        let making =
            SubscribeProgress { session, requested: requested.into_iter(), remainder: None, suback, version: 0 };
        self.continue_subscribe(making, most);
    }

    /// Handles a SUBSCRIBE that is too large for one step.
    pub(super) fn handle_large_subscribe(&mut self, slot: Slot, long: Box<FilterBatch>) {
        self.counters.inc(Counter::SubscribeReceived);
        let Some(entry) = self.sessions.at(slot) else { return };
        let suback = PendingSuback::new(Some(long.packet_id), entry.epoch, 0, HashSet::default());
        let (session, requested) = (entry.handle(slot), Vec::new().into_iter());
        let most = self.indexing.reserve(MAX_CHANGES_PER_TURN);
        self.continue_subscribe(
            SubscribeProgress { session, requested, remainder: Some(long), suback, version: 0 },
            most,
        );
    }

    /// Activates up to `most` subscriptions, and postpones the rest. Returns how many were processed.
    pub(super) fn continue_subscribe(&mut self, mut making: SubscribeProgress, most: usize) -> usize {
        let (session, slot) = (making.session, making.session.slot);
        self.end_refusing(slot);
        let mut count = 0;
        while count < most {
            let Some(entry) = self.sessions.get_mut(session) else {
                return count.max(1); // the session has ended meanwhile
            };
            if let Some(one) = making.requested.next() {
                count += 1;
                match self.subscribe_one(slot, one, &mut making.suback) {
                    Ok(row) => making.version = making.version.max(row),
                    Err(reason) => making.suback.codes.push(reason),
                }
                continue;
            }
            let is_waiting = entry.conn.is_some() && entry.epoch == making.suback.epoch;
            let Some(long) = making.remainder.as_mut().filter(|long| is_waiting && !long.is_over()) else { break };
            let limits = &self.shared.settings.session;
            making.requested =
                entry.session.request_some(long, MAX_CHANGES_PER_CLIENT.min(most - count), limits).into_iter();
        }
        if making.requested.len() > 0 || making.remainder.as_ref().is_some_and(|long| !long.is_over()) {
            self.indexing.postpone(PostponedWork::Subscribe(Box::new(making)));
            self.flush_soon();
            return count;
        }
        if !making.suback.revoked.is_empty() {
            self.clean_up_revoked(slot, &making.suback.revoked);
        }
        self.save_session(slot);
        let SubscribeProgress { suback, version, .. } = making;
        let ticket = self.turn.add_waiter(ConfirmWaiter::Suback { session, suback: Box::new(suback) }, 1);
        if self.shared.forward.when_live(version, ticket)
            && let Some(ConfirmWaiter::Suback { suback: answer, .. }) = self.turn.cancel_wait(ticket)
        {
            self.send_suback(session, *answer);
        }
        count
    }

    /// Returns the version of the route, for which the SUBACK waits.
    fn subscribe_one(&mut self, slot: Slot, one: Requested, answer: &mut PendingSuback) -> Result<u64, ReasonCode> {
        let asked = one.outcome.inspect_err(|reason| {
            // Report only the first of several equal refusals in a row.
            if answer.codes.last() != Some(reason)
                && let Some(limit) = self.log().subscription_limit(slot, *reason)
            {
                self.log().limit_exceeded(slot, "refused a subscription", &limit);
                if let Some(entry) = self.sessions.at_mut(slot) {
                    entry.history.record_refusal("subscribe", "", "limit", &limit);
                }
            }
        })?;
        // An UNSUBSCRIBE or another SUBSCRIBE may have removed it meanwhile.
        let present = self.sessions.at(slot).and_then(|entry| entry.session.subscription(asked.serial));
        let granted = present.cloned().ok_or(ReasonCode::UnspecifiedError)?;
        let verdict = match answer.allowed.contains(&asked.serial) {
            true => Verdict::Allow,
            false => self.authorizer.check_subscription(self.sessions.at(slot), granted.plain(), granted.options.qos),
        };
        let refusal = if !self.count_authz_decision(verdict == Verdict::Allow) {
            let action = Action::Subscribe(abbreviate_queue(granted.plain()));
            self.log().report_denied(slot, action, granted.options.qos, false);
            Some((ReasonCode::NotAuthorized, Counter::SubscribeAuthError))
        } else if one.is_new && self.shared.overload.step() == Step::Publishers as u8 {
            Some((ReasonCode::QuotaExceeded, Counter::SubscriptionsShed))
        } else if one.is_new && exclusive::lacks_claim(self, slot, &granted) {
            Some((ReasonCode::QuotaExceeded, Counter::ExclusiveRefused))
        } else {
            None
        };
        if let Some((reason, metric)) = refusal {
            self.counters.inc(metric);
            if reason == ReasonCode::NotAuthorized {
                let action = Action::Subscribe(abbreviate_queue(&granted.filter));
                self.record_denial(slot, action, (granted.options.qos, false), verdict);
                let keeps = |entry: &mut Entry| self.authorizer.keeps_subscription(entry, &granted);
                if !one.is_new && self.sessions.at_mut(slot).is_some_and(keeps) {
                    return Err(reason);
                }
                answer.revoked.extend((!one.is_new).then(|| granted.clone()));
            }
            if let Some(entry) = self.sessions.at_mut(slot) {
                entry.session.forget_subscription(&granted.filter);
            }
            self.unindex(slot, &granted.filter);
            return Err(reason);
        }
        if !one.is_new
            && let Some(session) = self.sessions.handle(slot)
        {
            self.indexing.mark_checked(session, granted.serial);
        }
        let version = self.add_to_index(slot, &granted);
        answer.codes.push(match asked.options.qos {
            mqtt::Qos::AtMostOnce => ReasonCode::Success,
            mqtt::Qos::AtLeastOnce => ReasonCode::GrantedQos1,
            mqtt::Qos::ExactlyOnce => ReasonCode::GrantedQos2,
        });
        if self.presence.is_on() {
            answer.filters.push((granted.filter.clone(), asked.options.qos));
        }
        let wants_retained = match asked.options.retain_handling {
            RetainHandling::Always => true,
            RetainHandling::IfNew => one.is_new,
            RetainHandling::Never => false,
        };
        if wants_retained && !granted.is_shared() {
            // Shared subscriptions get no retained messages (MQTT 5, 4.8.2).
            if let Some(entry) = self.sessions.at_mut(slot)
                && entry.session.expiry() > 0
                && needs_replay(&self.shared, entry, &granted, answer.replays.len(), self.turn.now)
            {
                entry.replays.request(granted.serial);
            }
            answer.replays.push(granted);
        }
        Ok(version)
    }

    /// Adds a subscription to the index. Returns the version of its route.
    pub(super) fn add_to_index(&mut self, slot: Slot, granted: &Granted) -> u64 {
        if is_full_queue_filter(&granted.filter) {
            return 0; // these filters are reserved for the broker's full queues
        }
        let (shared, mut subscriber) = (&self.shared, subscriber(self.worker, slot, granted));
        if granted.id != 0 && self.sessions.at(slot).is_some_and(Entry::is_bridge) {
            if granted.filter.starts_with(BRIDGE_NOTES) {
                return 0;
            }
            subscriber.flags |= NEEDS_RECEIPT;
        }
        subscriber.flags |= self.sessions.at(slot).map_or(0, |entry| entry.wildcard_flags(granted.plain()));
        if granted.is_shared() {
            return self.join_group(granted, subscriber);
        }
        let filter = granted.exclusive().map_or_else(|| granted.filter.clone(), Arc::from);
        let is_history = self.sessions.at(slot).is_some_and(|entry| entry.session.is_history());
        subscriber.flags |= if is_history { IS_HISTORY } else { 0 };
        let version = shared.index.subscribe(&filter, subscriber, || shared.forward.route_changed(&filter, true));
        let history = (is_history && !filter.starts_with(MARKER_PREFIX)).then_some((self.worker, slot.0));
        version.max(shared.history_filters.add(&filter, history, &shared.index, &*shared.forward))
    }

    pub(super) fn send_suback(&mut self, session: SessionHandle, answer: PendingSuback) {
        let Some(entry) = self.sessions.get_mut(session) else {
            return;
        };
        let is_waiting = entry.conn.is_some() && entry.epoch == answer.epoch;
        let mut needs_save = false;
        for (index, granted) in answer.replays.iter().enumerate() {
            if !entry.session.is_subscribed(granted.serial) {
                entry.replays.remove(granted.serial);
            } else if entry.replays.is_requested(granted.serial)
                || needs_replay(&self.shared, entry, granted, index, self.turn.now)
            {
                // If the requesting connection has ended, the client may have subscribed again meanwhile.
                needs_save |= entry.replays.start(granted.serial, is_waiting);
            }
        }
        if needs_save && !entry.is_departing {
            self.save_session(session.slot);
        }
        if !is_waiting {
            self.resume_reading(session.slot);
            // The requesting connection has ended, but the session keeps the subscription.
            return self.refill_output(session.slot);
        }
        let filters = answer.filters.iter().map(|(filter, qos)| (filter, *qos));
        self.publish_subscriptions(session.slot, "subscribed", filters);
        if let Some(packet_id) = answer.packet_id {
            self.counters.inc(Counter::SubackSent);
            self.counters.inc(Counter::PacketsSent);
            self.step_session(session.slot, |session, _, _, out| session.suback(packet_id, &answer.codes, out));
        }
        self.resume_reading(session.slot);
        self.refill_output(session.slot);
    }

    pub(super) fn unsubscribe(&mut self, slot: Slot, gone: &[Granted]) {
        let of_others: Vec<Granted> = gone.iter().filter(|granted| granted.concerns_others()).cloned().collect();
        self.unindex_all(slot, &of_others, vec![gone.to_vec()].into_iter().flatten());
        if let Some(entry) = self.sessions.at_mut(slot) {
            for granted in gone {
                entry.replays.remove(granted.serial);
            }
        }
        self.save_session(slot);
        let filters = gone.iter().map(|granted| (&granted.filter, granted.options.qos));
        self.publish_subscriptions(slot, "unsubscribed", filters);
        // Messages in flight stay, because the client already has them.
        let left = self.take_undelivered(slot, reassign::memberships(gone), false);
        self.reassign(slot, left);
        reassign::update_former_groups(self, slot, reassign::memberships(gone));
    }

    /// Handles an UNSUBSCRIBE that is too large for one step.
    pub(super) fn handle_large_unsubscribe(&mut self, slot: Slot, remainder: Box<FilterBatch>) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let (session, epoch) = (entry.handle(slot), entry.epoch);
        self.continue_unsubscribe(UnsubscribeProgress { session, epoch, remainder }, MAX_CHANGES_PER_CLIENT);
    }

    /// Ends up to `most` subscriptions, and postpones the rest. Returns how many were processed.
    pub(super) fn continue_unsubscribe(&mut self, mut ending: UnsubscribeProgress, most: usize) -> usize {
        let UnsubscribeProgress { session, epoch, .. } = ending;
        // The requesting connection has ended. The client got no UNSUBACK, so it will repeat the request.
        if !self.sessions.get(session).is_some_and(|entry| entry.conn.is_some() && entry.epoch == epoch) {
            return 1;
        }
        let mut gone = Vec::new();
        self.step_session(session.slot, |session, _, _, out| {
            gone = session.unsubscribe_some(&mut ending.remainder, most, out)
        });
        self.unsubscribe(session.slot, &gone);
        if !ending.remainder.is_over() {
            self.indexing.postpone(PostponedWork::Unsubscribe(ending));
            self.flush_soon();
        }
        most
    }

    pub(super) fn unindex(&self, slot: Slot, filter: &Arc<str>) {
        if is_shared(filter) {
            let announce = |weight, flags| self.shared.forward.members_changed(filter, weight, flags);
            self.shared.index.groups().leave(filter, (self.worker, slot.0), announce);
            return;
        }
        let exclusive = parse_exclusive(filter).map(Arc::from);
        let plain = exclusive.as_ref().unwrap_or(filter);
        let last = || {
            self.shared.forward.route_changed(plain, false);
        };
        self.shared.index.unsubscribe(plain, self.worker, slot.0, last);
        self.shared.history_filters.remove(plain, (self.worker, slot.0), &self.shared.index, &*self.shared.forward);
        if let Some(filter) = &exclusive {
            exclusive::release(self, slot, filter);
        }
    }

    /// Removes ended subscriptions from the index. Those that affect other clients are removed at once.
    pub(super) fn unindex_all(&mut self, slot: Slot, of_others: &[Granted], gone: Ended) {
        self.end_refusing(slot);
        queue_shares::close_account(self, slot);
        for granted in of_others {
            self.unindex(slot, &granted.filter);
        }
        if let Some(entry) =
            self.sessions.at(slot).filter(|entry| entry.session.shared_subscriptions().next().is_none())
        {
            self.members.remove(entry.handle(slot));
        }
        let room = self.indexing.reserve(MAX_CHANGES_PER_TURN);
        let taken = self.continue_unindex(slot, gone, room);
        self.indexing.changes -= room - taken;
        if self.indexing.is_behind() {
            self.flush_soon();
        }
    }

    /// Removes up to `most` subscriptions, and postpones the rest. Returns how many it has visited.
    pub(super) fn continue_unindex(&mut self, slot: Slot, mut gone: Ended, most: usize) -> usize {
        for count in 0..most {
            let Some(granted) = gone.next() else { return count.max(1) };
            if !granted.concerns_others() {
                let last = || {
                    self.shared.forward.route_changed(&granted.filter, false);
                };
                let (shared, session) = (&self.shared, (self.worker, slot.0));
                if shared.index.end(&granted.filter, session, granted.serial, last) {
                    shared.history_filters.remove(&granted.filter, session, &shared.index, &*shared.forward);
                }
            }
        }
        self.indexing.postpone(PostponedWork::Unindex(slot, gone));
        most
    }

    /// Makes the automatic subscriptions after CONNACK, without a SUBACK. If external sources must be queried first, it
    /// makes none, and is called again later.
    pub(super) fn auto_subscribe(&mut self, slot: Slot) {
        let shared = self.shared.clone();
        let wants = |entry: &&mut Entry| !shared.auto_subscribe.is_empty() && !entry.is_bridge();
        let Some(entry) = self.sessions.at_mut(slot).filter(wants) else {
            return;
        };
        let filled = shared
            .auto_subscribe
            .iter()
            .filter_map(|one| Some((entry.mounted(&fill_placeholders(&one.filter, entry.names())?), one.options)));
        // Skip invalid filters, and No Local on shared subscriptions, which is a protocol error.
        let filters: Vec<_> = filled
            .filter(|(filter, options)| {
                topic::valid_filter(filter) && !(options.no_local && topic::parse_share_or_queue(filter).is_some())
            })
            .collect();
        let mut wanted = filters.iter().map(|(filter, options)| (filter.to_string(), options.qos));
        if self.authorizer.policy().has_authorizers()
            && !self.preauthorize_filters(slot, &mut wanted, AfterAuthz::AutoSubscribe)
        {
            return;
        }
        // The client gets no SUBACK, so it cannot repeat what an outage has prevented.
        let (postponed, decided): (Vec<_>, _) = filters.into_iter().partition(|(filter, options)| {
            let qos = options.qos.min(self.limits.capabilities.max_qos);
            self.authorizer.policy().has_authorizers()
                && self.authorizer.check_subscription(self.sessions.at(slot), strip_exclusive_prefix(filter), qos)
                    == Verdict::Failed
        });
        let needs_review = !postponed.is_empty();
        self.add_auto_subscriptions(slot, &decided, postponed);
        if needs_review {
            self.schedule_review(slot);
        }
    }

    pub(super) fn add_auto_subscriptions(
        &mut self,
        slot: Slot,
        decided: &[AutoSubscribeFilter],
        postponed: Vec<AutoSubscribeFilter>,
    ) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        if let Some(access) = entry.access_mut() {
            access.postponed = postponed.into();
        }
        let asked = decided.iter().map(|(filter, options)| Subscription { filter, options: *options });
        let requested = entry.session.request(asked, &self.shared.settings.session);
        self.subscribe(slot, None, requested);
    }

    pub(super) fn find_subscription(&self, slot: Slot, filter: &str) -> Option<Granted> {
        self.sessions.at(slot)?.session.subscription_to(filter).cloned()
    }
}

/// Whether the filter at `index` of a SUBSCRIBE gets a replay. The end of a replay costs a stored session another commit,
/// and most filters match no retained message.
fn needs_replay(shared: &Shared, entry: &Entry, granted: &Granted, index: usize, now: Time) -> bool {
    if entry.sid().is_none() || index >= MAX_RETAINED_PROBES {
        return true;
    }
    let filter = granted.plain();
    let page = shared.retained_for(filter).matching(filter, None, 1, now);
    !page.messages.is_empty() || page.next.is_some()
}

fn subscriber(worker: u16, slot: Slot, granted: &Granted) -> Subscriber {
    let SubscriptionOptions { qos, no_local, retain_as_published, .. } = granted.options;
    let no_local = if no_local { Subscriber::NO_LOCAL } else { 0 };
    let as_published = if retain_as_published { Subscriber::RETAIN_AS_PUBLISHED } else { 0 };
    Subscriber {
        session: slot.0,
        serial: granted.serial,
        subscription_id: granted.id,
        worker,
        qos,
        flags: no_local | as_published,
    }
}

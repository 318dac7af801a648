//! Routes a publication: directly to sessions of this worker, and in batches at the end of the turn to other workers
//! and peers.

use std::sync::Arc;

use brokerd_access::auth::{CacheView, Identity, RecheckVerdict};
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Service, is_delayed, is_will};
use brokerd_base::retain::Full;
use brokerd_base::router;
use brokerd_base::router::{
    ANY_HISTORY_FILTER, GroupDelivery, Mailboxes, Matches, Outbound, PeerSet, PeerSlot, Share, Subscriber, Target,
    Ticket,
};
use brokerd_base::time::wall_nanos;
use mqtt::message::SharedMessage;
use mqtt::{Message, Metadata, Publisher, Qos, topic};

use crate::worker::parts::client_log::limit_texts;
use crate::worker::parts::fan_outs::may_be_sliced;
use crate::worker::parts::history_filters::IS_HISTORY;
use crate::worker::parts::route_plan::{Dispatch, RoutePlan};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::groups::group_assignment_for_peer;
use crate::worker::shard::pipeline::{self, Author, Origin};
use crate::worker::shard::{Shard, doubtful_wills, observe, refusals};

/// A message that is ready for routing.
#[derive(Clone, Copy)]
pub(super) struct Envelope<'a> {
    pub(super) message: &'a SharedMessage,
    /// That of the message, whose accessor validates UTF-8 each time.
    pub(super) topic: &'a str,
    /// The timestamp under which this node has retained the message.
    pub(super) retained_at: Option<u64>,
    /// The publisher's session, if it is on this worker.
    pub(super) from: Option<Slot>,
    /// The publisher's key, for hash strategies, and for No Local if its session may be on another node.
    pub(super) publisher: Option<u64>,
}

/// The receivers of a message, beside its [`Matches`].
#[derive(Clone, Copy)]
struct Selection {
    /// The key with which the members of groups were chosen.
    key: u64,
    peers: PeerSet,
    is_queued_for_down_peer: bool,
}

#[derive(Default)]
pub(crate) struct RoutingResult {
    /// Identifies the publication in later confirmations, if any are awaited.
    pub(crate) ticket: Option<Ticket>,
    /// Whether all receivers are on this node, and none is a shared group member, which might pass the message on.
    pub(crate) is_all_local: bool,
    /// Whether this turn commits the message to the outbox.
    pub(crate) is_in_outbox: bool,
    pub(crate) has_rule_outputs: bool,
}

impl Shard {
    pub(crate) fn count_authz_decision(&self, is_allowed: bool) -> bool {
        self.counters.inc(Counter::ClientAuthorize);
        self.counters.inc(if is_allowed { Counter::AuthorizationAllow } else { Counter::AuthorizationDeny });
        is_allowed
    }

    /// Publishes a will or a delayed message, if the client still has the permission. That was last checked when the
    /// client sent the message, possibly long ago. The message already has its id. For `ticket`, see [`Self::route`].
    pub(super) fn publish_will_or_delayed(
        &mut self,
        client_id: &str,
        identity: &Identity,
        message: Message,
        ticket: impl FnOnce(&mut Self, u32) -> Option<Ticket>,
    ) -> RoutingResult {
        let is_allowed = |shard: &Self| {
            // The caller has asked the external sources.
            let result = shard.authorizer.recheck_publication(client_id, identity, &message, CacheView::default());
            matches!(result, RecheckVerdict::Allow | RecheckVerdict::Ask(_))
        };
        let author = Author::of(client_id, identity);
        if matches!(author, Author::Client(..)) && !self.count_authz_decision(is_allowed(self)) {
            self.counters.inc(Counter::PublishAuthError);
            return RoutingResult::default();
        }
        if topic::is_delayed(message.topic()) {
            self.schedule_delayed(client_id.into(), identity.clone(), &message);
            return RoutingResult::default();
        }
        let message = Arc::new(message);
        let to_pause = self.backpressure.slot_to_pause();
        let routed = pipeline::publish(self, Origin::Detached(author), &message, message.topic(), ticket);
        self.backpressure.set_slot_to_pause(to_pause); // the publisher is gone, so it cannot be paused
        routed.unwrap_or_default()
    }

    /// A copy that names the publisher and its tenant only if a bridge, a history or an event needs them. `None` if the
    /// message needs no change.
    pub(super) fn with_publisher(
        &self,
        message: &Message,
        publisher: Option<Publisher<'_>>,
        tenant: &str,
    ) -> Option<Message> {
        match publisher.filter(|_| self.message_events.is_on() || self.needs_publisher(message.topic())) {
            Some(publisher) => Some(message.with_metadata(Metadata::of(Some(publisher), tenant))),
            None => message.has_metadata().then(|| message.with_metadata(Metadata::default())),
        }
    }

    fn needs_publisher(&self, topic: &str) -> bool {
        let mut wanted = self.shared.settings.publisher_filters.iter().chain(&self.message_events.history_filters);
        wanted.any(|filter| topic::matches(filter, topic))
    }

    #[inline(never)]
    pub(super) fn add_publisher(&self, slot: Slot, message: &mut SharedMessage) {
        let entry = self.sessions.at(slot).filter(|entry| !entry.is_bridge());
        let publisher =
            entry.map(|entry| Publisher { client_id: entry.session.client_id(), username: entry.username() });
        if let Some(named) = self.with_publisher(message, publisher, entry.map_or("", |it| it.identity.tenant())) {
            *Arc::make_mut(message) = named;
        }
    }

    /// Retains a message on this node. Returns its timestamp, under which peers retain it too.
    pub(super) fn retain(&mut self, message: &SharedMessage) -> Option<u64> {
        self.counters.inc(Counter::MessagesRetained);
        let clock = &self.shared.hybrid_clock;
        match self.shared.retained.set_at(message.clone(), |floor| clock.above(floor)) {
            Ok((stamp, what)) => {
                if self.shared.store.is_some() {
                    self.store_retained(message, stamp, &what);
                }
                Some(stamp.hlc)
            }
            Err(Full) => {
                self.counters.inc(Counter::RetainedFull);
                let limit = limit_texts::retained_limit(&self.shared.retained, message);
                self.log().node_limit("retained messages", &limit);
                None
            }
        }
    }

    /// Sends a message to all subscribers. A retained message also goes to all connected peers; others get it when they
    /// compare their retained messages with this node. `wait` registers the awaited confirmations of peers, workers and
    /// the store. It is called only if there are any.
    #[inline]
    pub(super) fn route(
        &mut self,
        envelope: &Envelope<'_>,
        wait: impl FnOnce(&mut Self, u32) -> Option<Ticket>,
    ) -> RoutingResult {
        let routed = if self.turn.service.is_replicated()
            && (self.needs_outbox(envelope.message) || doubtful_wills::is_waiting(self, envelope))
        {
            let ticket = wait(self, 1);
            self.route_via_outbox(envelope, ticket)
        } else {
            self.route_now(envelope, wait)
        };
        if self.births.is_on() {
            observe::accepted(self, envelope.message, envelope.topic, envelope.from);
        }
        routed
    }

    #[inline]
    pub(super) fn route_now(
        &mut self,
        envelope: &Envelope<'_>,
        wait: impl FnOnce(&mut Self, u32) -> Option<Ticket>,
    ) -> RoutingResult {
        let Envelope { message, from, .. } = *envelope;
        let mut matches = std::mem::take(&mut self.turn.matches);
        let Selection { key, peers, is_queued_for_down_peer } = self.select_receivers(envelope, &mut matches);
        if message.qos == Qos::ExactlyOnce && !self.turn.service.is_replicated() {
            self.journal.begin_transaction();
        }
        let has_store = self.shared.store.is_some();
        let mut is_ack_late = has_store && self.needs_own_commit(from);
        if has_store && self.is_urgent(message, from) {
            self.turn.is_urgent = true;
        }
        if has_store && message.is_unrepeatable() {
            // Its source waits for this worker's commit too. The store itself protects the row of a delayed message.
            let may_be_stored = message.retain || !matches.local.is_empty() || !matches.shared.is_empty();
            is_ack_late |= may_be_stored && !is_delayed(message.id);
        } else if has_store && from.is_some() && message.qos == Qos::AtLeastOnce {
            self.journal.refusable = Some(message.id);
        }
        // A will does not wait for slow consumers, because a CONNECT may wait for the will.
        let is_will = is_will(message.id);
        let is_filling = self.backpressure.backlog_count() > 0 && !is_will;
        let slow_receivers = if is_filling { self.slow_receivers(&matches, from) } else { Vec::new() };
        let plan = RoutePlan {
            worker: self.worker,
            has_store,
            subscribers: &matches.local,
            groups: &matches.shared,
            peers,
            is_fan_out: has_store
                && matches.local.len() > self.fan_outs.slice_size
                && may_be_sliced(message, self.turn.service),
            slow_receivers: &slow_receivers,
            is_ack_late,
        };
        let count = if message.qos != Qos::AtMostOnce || is_will { plan.confirmations() } else { 0 };
        let ticket = if count > 0 { wait(self, count) } else { None };
        plan.for_each(
            #[inline(always)]
            |dispatch| {
                let ticket = if dispatch.confirmations(has_store) > 0 { ticket } else { None };
                self.dispatch(dispatch, envelope, &matches, key, ticket);
            },
        );
        self.journal.refusable = None;
        let is_all_local = peers.is_empty() && !is_queued_for_down_peer && matches.shared.is_empty();
        self.turn.matches = matches;
        RoutingResult { ticket, is_all_local, ..RoutingResult::default() }
    }

    /// Finds the receivers that can get a message now, and keeps it for those on unreachable nodes.
    #[inline(always)]
    fn select_receivers(&mut self, envelope: &Envelope<'_>, matches: &mut Matches) -> Selection {
        let Envelope { message, topic, retained_at, from, publisher } = *envelope;
        let span = self.tracer.span_of(message).map(|span| (span, wall_nanos()));
        matches.clear();
        self.shared.index.matches(topic, matches);
        if matches.local_filters > 1 {
            matches.local.sort_unstable_by_key(|subscriber| (subscriber.worker, subscriber.session, subscriber.serial));
        } else if self.shared.mailboxes.workers() > 1 {
            // Group the subscribers into one batch per worker.
            matches.local.sort_unstable_by_key(|subscriber| subscriber.worker);
        }
        let key = self.choose_members(topic, from, publisher, self.turn.alive, &mut matches.shared);
        if !matches.shared.is_empty() && self.shared.index.has_full_queues() && message.qos != Qos::AtMostOnce {
            refusals::avoid_full_stores(self, topic, key, &mut matches.shared);
        }
        if self.turn.alive != self.turn.up && message.qos != Qos::AtMostOnce {
            // A group may have members only on failed nodes. Its message then waits for their sessions.
            let held = self.turn.alive.iter().fold(self.turn.up, PeerSet::without);
            self.choose_remaining_members(topic, key, held, &mut matches.shared);
        }
        let with_members = matches.shared.iter().fold(PeerSet::default(), |peers, chosen| match chosen.target {
            Target::There(peer) => peers.with(peer),
            Target::Here(_) => peers,
        });
        let peers = matches.remote.intersection(self.turn.up).union(self.turn.flood).union(with_members);
        if self.turn.is_logging && message.qos != Qos::AtMostOnce {
            self.log_for_partition(message, matches, publisher.unwrap_or(key));
        }
        let mut queued = PeerSet::default();
        if !self.turn.down.is_empty() && message.qos != Qos::AtMostOnce {
            queued = self.queue_for_down_peers(envelope, matches, key);
        }
        let is_queued_for_down_peer = !queued.is_empty();
        if matches.local.is_empty() && matches.shared.is_empty() && peers.is_empty() && !is_queued_for_down_peer {
            self.counters.inc(Counter::MessagesDropped);
            self.counters.inc(Counter::DroppedNoSubscribers);
            if self.message_events.is_on() {
                self.record_no_subscribers(message, from, matches.remote);
            }
        } else if self.message_events.is_on() && self.is_only_for_histories(topic, matches) {
            self.record_no_subscribers(message, from, PeerSet::default());
        }
        if self.tracer.is_on() {
            self.tracer.routed(&self.sessions, &*self.shared.forward, message, from, matches, peers);
        }
        // Read this after retaining the message here. Peers that connect later find it in their comparison.
        let peers =
            if retained_at.is_none() { peers } else { peers.union(retaining_peers(&*self.shared.forward, queued)) };
        if let Some(span) = span {
            self.tracer.record_receipt(&self.sessions, span, message, from, matches, self.shared.forward.names(peers));
        }
        if self.turn.service == Service::Degraded
            && message.qos != Qos::AtMostOnce
            && self.may_concern_offline_store(topic)
        {
            // A will, an event, or a message that was accepted before the store went offline.
            self.keep_for_offline_store(message, publisher.unwrap_or(key), &matches.shared);
        }
        Selection { key, peers, is_queued_for_down_peer }
    }

    /// Carries out one send of a plan. It must confirm `ticket` as often as [`Dispatch::confirmations`] says.
    #[inline(always)]
    fn dispatch(
        &mut self,
        dispatch: Dispatch<'_>,
        envelope: &Envelope<'_>,
        matches: &Matches,
        key: u64,
        ticket: Option<Ticket>,
    ) {
        let Envelope { message, retained_at, from, publisher, .. } = *envelope;
        let for_group = |group: &Arc<str>| GroupDelivery {
            group: group.clone(),
            key,
            hops: 0,
            floor: self.outbox.lowest_open_number(),
        };
        match dispatch {
            Dispatch::OwnSubscribers(subscribers) => {
                if self.presence.admits(message.id, &self.counters) {
                    self.deliver_local(message, subscribers, from, self.indexing.is_behind());
                }
            }
            Dispatch::FanOut(subscribers) => {
                let done = ticket.map(|ticket| self.shared.mailboxes.new_receipt(vec![ticket]));
                self.fan_out(message, subscribers, from, done.as_ref());
            }
            Dispatch::OtherWorker(worker, subscribers) => {
                self.send_to_worker(worker, message, subscribers, None, from, ticket);
            }
            Dispatch::OwnMember(group, member) => {
                self.deliver_to_member(message, Some(member), &for_group(group), None)
            }
            Dispatch::OtherMember(group, member) => {
                self.send_to_worker(member.worker, message, &[*member], Some(for_group(group)), from, ticket);
            }
            Dispatch::Peers(peers) => {
                let only_key = publisher.map(|key| Arc::new(Share { key, ..Share::default() }));
                let floor = self.outbox.lowest_open_number();
                let share = |peer, flooded| {
                    group_assignment_for_peer(peer, matches.remote, flooded, &matches.shared, (key, floor))
                        .or_else(|| only_key.clone())
                };
                self.send_to_peers(message, retained_at, peers, ticket, from, share);
            }
            Dispatch::AwaitSlowReceivers(sessions) => self.wait_for_receivers(sessions, ticket),
            Dispatch::AwaitOwnCommit => self.confirm_with_batch(ticket),
        }
    }

    #[inline(never)]
    pub(super) fn is_only_for_histories(&self, topic: &str, matches: &Matches) -> bool {
        let is_true_of_peers = || match matches.remote.is_empty() {
            true => !matches.local.is_empty(),
            false => {
                self.needs_publisher(topic)
                    && self.shared.index.peers_with_only_histories(topic, matches.remote) == matches.remote
            }
        };
        matches.shared.is_empty()
            && topic != ANY_HISTORY_FILTER
            && self.turn.flood.is_empty()
            && matches.local.iter().all(|subscriber| subscriber.flags & IS_HISTORY != 0)
            && is_true_of_peers()
    }

    /// Records a message that goes to nobody now. `remote` are the peers with subscribers, which are all unreachable.
    #[cold]
    #[inline(never)]
    fn record_no_subscribers(&mut self, message: &SharedMessage, from: Option<Slot>, remote: PeerSet) {
        if remote.is_empty()
            && !(self.turn.service == Service::Degraded && self.may_concern_offline_store(message.topic()))
        {
            self.message_events.record_dropped(from.and_then(|slot| self.sessions.at(slot)), message, "no_subscribers");
            self.schedule_message_events();
        }
    }

    /// Whether the acknowledgement needs a confirmation of this worker's own batch. An acknowledgement that is sent in
    /// this turn waits for the batch anyway. It is sent in a later turn if it waits for an earlier acknowledgement.
    pub(super) fn needs_own_commit(&self, from: Option<Slot>) -> bool {
        // A session counts an acknowledgement as sent while it is held, which would hide how many are in flight.
        let has_held_output = |entry: &Entry| entry.conn.as_ref().is_some_and(|conn| conn.is_held_by(u64::MAX));
        let is_behind = |entry: &Entry| entry.session.owed() > 1 || has_held_output(entry);
        // A held acknowledgement cannot become a refusal, so a full disk would close its connection.
        let is_late = |entry: &Entry| is_behind(entry) || self.journal.is_store_nearly_full;
        self.shared.store.is_some() && from.and_then(|slot| self.sessions.at(slot)).is_some_and(is_late)
    }

    fn send_to_worker(
        &mut self,
        worker: u16,
        message: &SharedMessage,
        subscribers: &[Subscriber],
        shared: Option<GroupDelivery>,
        from: Option<Slot>,
        ticket: Option<Ticket>,
    ) {
        if self.shared.mailboxes.is_full(worker) {
            self.backpressure.set_slot_to_pause(from);
        }
        let (message, subscribers) = (message.clone(), subscribers.into());
        let delivery = router::Delivery { message, subscribers, shared, publisher: 0 };
        self.turn.to_workers[usize::from(worker)].push(delivery);
        if let Some(ticket) = ticket {
            self.turn.receipts[usize::from(worker)].push(ticket);
        }
        self.flush_soon();
    }

    /// Whether a message must wait for neither the link delay nor the commit delay, because that could limit the rate of its
    /// publisher.
    pub(super) fn is_urgent(&self, message: &Message, from: Option<Slot>) -> bool {
        let publisher = from.and_then(|slot| self.sessions.at(slot));
        publisher.is_none_or(|entry| message.qos != Qos::AtMostOnce && entry.waits_for_acks())
    }

    pub(super) fn send_to_peers(
        &mut self,
        message: &SharedMessage,
        retained_at: Option<u64>,
        peers: PeerSet,
        ticket: Option<Ticket>,
        from: Option<Slot>,
        share: impl Fn(PeerSlot, PeerSet) -> Option<Arc<Share>>,
    ) {
        if self.shared.forward.is_any_congested(peers) {
            self.pause_for_peers(from, peers);
        }
        if self.is_urgent(message, from) {
            self.turn.urgent_peers = self.turn.urgent_peers.union(peers);
        }
        let retained_at = retained_at.unwrap_or(0);
        let flooded = peers.intersection(self.turn.flood);
        for peer in peers.iter() {
            let share = share(peer, flooded);
            self.turn.push_to_peer(peer, Outbound { message: message.clone(), ticket, share, retained_at });
        }
        self.counters.add(Counter::Floods, u64::from(flooded.len()));
        self.flush_soon();
    }

    pub(super) fn post_to_workers(&mut self) {
        for (worker, batch) in self.turn.to_workers.iter_mut().enumerate() {
            if !batch.is_empty() {
                let transaction =
                    self.journal.transaction().inspect(|transaction| transaction.expect_worker()).cloned();
                let tickets = std::mem::take(&mut self.turn.receipts[worker]);
                let done = (!tickets.is_empty()).then(|| self.shared.mailboxes.new_receipt(tickets));
                if let Some(done) = &done
                    && !self.turn.is_urgent
                {
                    done.allow_delay();
                }
                let worker = u16::try_from(worker).unwrap_or(0);
                self.shared.mailboxes.deliver_in_transaction(worker, std::mem::take(batch), done, transaction);
            }
        }
        if self.journal.close_transaction(self.worker) {
            self.submit_ready(); // no other worker takes part, or all have already joined
        }
    }

    pub(super) fn forward_to_peers(&mut self) {
        for peer in std::mem::take(&mut self.turn.peers_waiting).iter() {
            let batch = &mut self.turn.to_peers[usize::from(peer.0)];
            if self.turn.urgent_peers.contains(peer) {
                self.shared.forward.forward(peer, batch);
                self.turn.urgent_peers = self.turn.urgent_peers.without(peer);
                self.turn.delayed_peers = self.turn.delayed_peers.without(peer);
            } else {
                self.shared.forward.forward_soon(peer, batch);
                self.turn.delayed_peers = self.turn.delayed_peers.with(peer);
            }
        }
    }

    /// Ends the link delay when a publisher disconnects. Its next messages may come through another node, and would overtake.
    pub(super) fn end_link_delay(&mut self) {
        let peers = self.turn.delayed_peers.intersection(self.turn.up).union(self.turn.peers_waiting);
        if !peers.is_empty() {
            (self.turn.peers_waiting, self.turn.urgent_peers) = (peers, peers);
            self.forward_to_peers();
        }
    }

    pub(crate) fn count_store_refusals(&self, messages: u64) {
        self.counters.add(Counter::MessagesDropped, messages);
        self.counters.add(Counter::StoreRefused, messages);
    }
}

/// Whether mosquitto's bridges publish their status to this topic, also as a will (`notifications`, on by default).
pub(crate) fn is_bridge_status(topic: &str) -> bool {
    topic.starts_with("$SYS/broker/connection/")
}

/// The peers that get every retained message. A fenced node catches up when it returns. The peers in `queued` have
/// their copy already, even if they have returned during this turn.
fn retaining_peers(forward: &dyn router::Forward, queued: PeerSet) -> PeerSet {
    let fenced = if forward.routes_during_import() { forward.held() } else { PeerSet::default() };
    fenced.union(queued).iter().fold(forward.up(), PeerSet::without)
}

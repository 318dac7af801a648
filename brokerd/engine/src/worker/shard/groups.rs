//! Delivers messages to members of shared groups, and redirects a message if its member cannot take it.
//! `router::Groups` chooses the members.

use std::num::NonZeroU32;
use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::router;
use brokerd_base::router::{
    GroupDelivery, GroupTarget, Mailboxes, MemberState, OnDelivered, Outbound, PeerSet, PeerSlot, SelectionInput,
    Share, Subscriber, Target, publisher_key,
};
use mqtt::message::SharedMessage;
use mqtt::session::Delivery;
use mqtt::{Message, Qos, ReasonCode, Tags};

use crate::worker::parts::groups::job_key;
use crate::worker::parts::groups::members::{has_capacity_for, is_queue_full};
use crate::worker::parts::tracer::deliveries::BeforeDelivery;
use crate::worker::sessions::table::Slot;
use crate::worker::settings::client_topics::WILDCARD_OF_MOUNTPOINT;
use crate::worker::shard::member_state::{queue_limits, state_at_qos};
use crate::worker::shard::outbox::has_space_for_rows;
use crate::worker::shard::{
    Shard, clean_members, handover, large_jobs, queue_shares, reassign, redistribute, refusals, repeats,
};
use crate::worker::turn::ConfirmWaiter;

/// The hops of a new job count from 0. Those of a job that has left a queue count from here. No queue drops such a job.
pub(crate) const FIRST_HOP_OF_MOVE: u8 = 16;
/// After this many hops, a job stays with any member, even if another member is in a better state.
const MAX_SELECTIVE_HOPS: u8 = 6;
/// Ends the search for a group whose last member has gone. Each hop follows a member that has moved or left, so a group
/// with members needs far fewer.
const MAX_HOPS: u8 = 3 * FIRST_HOP_OF_MOVE;

/// The number at which a job has begun to count its hops.
pub(super) const fn first_hop(hops: u8) -> u8 {
    hops - hops % FIRST_HOP_OF_MOVE
}

/// Where a job has gone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Destination {
    ThisNode,
    Peer,
    /// Its group has no member.
    Nowhere,
}

/// What happens to a job at its chosen member.
enum Placement {
    /// The policy of the queue applies if it is full.
    WithinLimits,
    BeyondLimits,
    OtherMember,
    /// The job goes on with these hops: see [`large_jobs`].
    TooLarge(u8),
    /// The group's filter must not get this topic.
    Forbidden,
    /// Only a member on this peer may have capacity, and the peer is down.
    DownPeer(PeerSlot),
}

impl Shard {
    /// Chooses a member of each matching group. Returns the publisher's key, which `known` may already contain.
    #[inline]
    pub(super) fn choose_members(
        &self,
        topic: &str,
        from: Option<Slot>,
        known: Option<u64>,
        up: PeerSet,
        chosen: &mut Vec<GroupTarget>,
    ) -> u64 {
        let groups = self.shared.index.groups();
        if groups.is_empty() {
            return known.unwrap_or(0);
        }
        let key = known.or_else(|| self.key_of_publisher(from)).unwrap_or(0);
        groups.choose(&SelectionInput { topic, key, peers: up, here: true }, chosen);
        key
    }

    /// `None` unless the strategy needs it.
    pub(super) fn key_of_publisher(&self, from: Option<Slot>) -> Option<u64> {
        if !self.shared.index.groups().goes_by_publisher() {
            return None;
        }
        Some(publisher_key(self.sessions.at(from?)?.session.client_id()))
    }

    /// Queues a message for the matching groups that have members only on nodes that are down. Their sessions return
    /// with the node, or from its replica. Adds these groups to `chosen`, so that no flooded peer serves them too.
    pub(super) fn queue_for_down_members(&mut self, message: &SharedMessage, key: u64, chosen: &mut Vec<GroupTarget>) {
        let first = chosen.len();
        self.choose_remaining_members(message.topic(), key, self.turn.down, chosen);
        for GroupTarget { group, target } in &chosen[first..] {
            if let Target::There(peer) = *target {
                let for_group = GroupDelivery { group: group.clone(), key, hops: 0, floor: 0 };
                self.queue_for_peer_member(peer, message, for_group);
            }
        }
    }

    /// Adds a member on one of these peers for each matching group that `chosen` lacks.
    #[cold]
    pub(super) fn choose_remaining_members(
        &self,
        topic: &str,
        key: u64,
        peers: PeerSet,
        chosen: &mut Vec<GroupTarget>,
    ) {
        let mut found = Vec::new();
        self.shared.index.groups().choose(&SelectionInput { topic, key, peers, here: false }, &mut found);
        found.retain(|one| chosen.iter().all(|other| other.group != one.group));
        chosen.append(&mut found);
    }

    pub(super) fn queue_for_peer_member(&mut self, peer: PeerSlot, message: &SharedMessage, for_group: GroupDelivery) {
        let GroupDelivery { group, key, hops, floor } = for_group;
        let share = Share { serve: vec![group], key, hops, floor, only_groups: true, waits: true, ..Share::default() };
        let outbound =
            Outbound { message: message.clone(), ticket: None, share: Some(Arc::new(share)), retained_at: 0 };
        self.turn.push_to_peer(peer, outbound);
        self.flush_soon();
    }

    /// Delivers to a member. Another member gets the message if this one has left, or if another is in a better state.
    pub(super) fn deliver_to_member(
        &mut self,
        message: &SharedMessage,
        member: Option<&Subscriber>,
        for_group: &GroupDelivery,
        done: Option<&Arc<OnDelivered>>,
    ) {
        if repeats::is_repeated_job(self, message.id, for_group) {
            return;
        }
        let Some(member) = member else { return self.redispatch(message, for_group, done) };
        let slot = Slot(member.session);
        if !self.fan_outs.is_empty() {
            self.catch_up(slot);
        }
        let state = self.update_member(slot);
        let may_exceed = match place(self, message, member, state, for_group) {
            Placement::WithinLimits => false,
            Placement::BeyondLimits => true,
            Placement::OtherMember => return self.redispatch(message, for_group, done),
            Placement::TooLarge(hops) => {
                return self.redispatch(message, &GroupDelivery { hops, ..for_group.clone() }, done);
            }
            Placement::Forbidden => return,
            Placement::DownPeer(peer) => return self.queue_for_peer_member(peer, message, for_group.clone()),
        };
        let is_offline = state.is_some_and(MemberState::is_offline);
        // The publisher of a redirected job may have its acknowledgement already.
        let is_accepted = for_group.hops >= FIRST_HOP_OF_MOVE || for_group.hops > 0 && !is_offline;
        let refusal = self.store_refusal();
        // A handover takes a job for delivered once a member on this node has it no more. With replicas, each redirected job
        // may be in one.
        if is_accepted || for_group.hops > 0 && self.turn.service.is_replicated() {
            self.journal.refusable = None;
        } else if refusal.is_some_and(|reason| refusals::refuse(self, message, member, done, reason)) {
            return;
        }
        if self.turn.service.is_replicated() && message.qos != Qos::AtMostOnce {
            // Of the two sessions that exist during a move, one is deleted.
            if let Some(entry) = self.sessions.at(slot).filter(|entry| entry.is_moving()) {
                return self.queue_for_group(message, for_group, Some(entry.handle(slot)), done);
            }
            self.record_group_receipt(message, for_group);
            self.confirm_after_commit(done.cloned());
        }
        if large_jobs::is_searching(for_group.hops)
            && let Some(session) = self.sessions.handle(slot)
        {
            self.members.keep_large_jobs(session, message.payload().len(), self.turn.now);
        }
        if is_accepted && refusal == Some(ReasonCode::QuotaExceeded) {
            self.push_op(store::Op::use_reserve());
        }
        repeats::record_job(self, message, &for_group.group);
        let delivery = to_delivery(self, message, member, for_group, done);
        let before = self.tracer.is_on().then(|| BeforeDelivery::new(&self.sessions, slot, self.out.tally));
        let give = |shard: &mut Self| {
            if may_exceed {
                return shard.deliver_beyond_limits(slot, &delivery);
            }
            shard.step_session(slot, |session, limits, now, out| session.deliver(&delivery, limits, now, out));
        };
        match self.tracer.span_of(message) {
            None => give(self),
            Some(span) => self.deliver_in_span(span, message, 1, give),
        }
        if let Some(before) = before {
            let step = (&before, &self.out.tally);
            self.tracer.delivered_to_member(&self.sessions, slot, step, message, &for_group.group);
        }
        if is_offline {
            self.update_member(slot);
            redistribute::add_source_of(self, &for_group.group, slot);
        }
    }

    /// Delivers a message that must not push another one out of the queue. The only limit is that for a client for which
    /// publishers wait.
    pub(super) fn deliver_beyond_limits(&mut self, slot: Slot, delivery: &Delivery) {
        let extra_bytes = self.shared.settings.max_partial_bytes;
        self.step_session(slot, |session, limits, now, out| {
            if has_capacity_for(session, &limits.queue, delivery.message.heap_size()) {
                return session.deliver(delivery, limits, now, out);
            }
            let mut limits = limits.clone();
            limits.queue.depth = usize::MAX;
            limits.queue.bytes = limits.queue.bytes.saturating_add(extra_bytes);
            limits.queue.flowing_bytes = limits.queue.flowing_bytes.max(limits.queue.bytes);
            session.deliver(delivery, &limits, now, out);
            out.fills = true;
        });
    }

    /// Delivers a message that the session's previous node had accepted for it.
    pub(super) fn deliver_late(&mut self, slot: Slot, delivery: &Delivery) {
        if delivery.shared.is_some() {
            // The end of the pause passes on a job that is too large for the client.
            let must_pause = self.sessions.at(slot).is_some_and(|entry| {
                !entry.session.is_on_hold() && large_jobs::may_exceed_limit_of(entry, &delivery.message)
            });
            if must_pause {
                self.set_on_hold(slot, true);
            }
            self.deliver_beyond_limits(slot, delivery);
            if must_pause {
                self.set_on_hold(slot, false);
            }
            redistribute::add_source(self, slot, false);
        } else if queue_shares::is_shared_by_tenants(self, slot) {
            queue_shares::deliver(self, slot, delivery);
        } else if !reassign::displace_jobs(self, slot, delivery) {
            self.step_session(slot, |session, limits, now, out| session.deliver(delivery, limits, now, out));
        }
    }

    /// Sends a message to another member than the chosen one. `done` waits for the delivery.
    pub(crate) fn redispatch(
        &mut self,
        message: &SharedMessage,
        for_group: &GroupDelivery,
        done: Option<&Arc<OnDelivered>>,
    ) {
        let needs_row = self.turn.service.is_replicated() && message.qos != Qos::AtMostOnce;
        // A sender that waits for `done` still has the job, so a full disk can do without the row.
        let may_skip_row = done.is_some() && self.turn.may_route;
        if needs_row
            && (!may_skip_row || self.store_refusal().is_none() && has_space_for_rows(self, message.heap_size()))
        {
            self.queue_for_group(message, for_group, None, done);
        } else {
            self.choose_other_member(message, for_group, done);
        }
    }

    pub(super) fn choose_other_member(
        &mut self,
        message: &SharedMessage,
        for_group: &GroupDelivery,
        done: Option<&Arc<OnDelivered>>,
    ) -> Destination {
        let GroupDelivery { group, key, hops, floor } = for_group;
        if handover::must_await_restart(self, message, group) {
            handover::keep_for_restart(self, message, for_group);
            return Destination::ThisNode;
        }
        if let Some(done) = done
            && message.qos != Qos::AtMostOnce
            && handover::awaits_offline_store(self, group)
        {
            done.fail(); // the sender keeps the job
            return Destination::Peer;
        }
        let (groups, forward) = (self.shared.index.groups(), &self.shared.forward);
        // Read first, so that a peer that is returning right now is in one of the two sets.
        let away = if message.qos == Qos::AtMostOnce { PeerSet::default() } else { forward.away() };
        let may_wait_for_link = self.journal.moves.is_store_shared && message.qos != Qos::AtMostOnce;
        let partitioned = if may_wait_for_link { forward.held() } else { PeerSet::default() };
        let terms = SelectionInput { topic: message.topic(), key: *key, peers: forward.up(), here: !self.is_stopping };
        let for_size =
            if large_jobs::is_searching(*hops) { large_jobs::next_target(self, message, group) } else { None };
        let target = for_size.or_else(|| groups.choose_in(group, &terms));
        if target.is_none()
            && let Some(Target::There(peer)) =
                groups.choose_in(group, &SelectionInput { peers: away, here: false, ..terms })
        {
            self.queue_for_peer_member(peer, message, for_group.clone());
            return Destination::Peer;
        }
        // A member may have moved to a peer whose latest routes have not arrived. That peer may still count as down.
        let target = target.or_else(|| forward.flood().iter().next().map(Target::There));
        if target.is_none()
            && *hops < MAX_HOPS
            && let Some(peer) = away.union(partitioned).iter().next()
        {
            self.queue_for_peer_member(peer, message, GroupDelivery { hops: hops + 1, ..for_group.clone() });
            return Destination::Peer;
        }
        let Some(target) = target.filter(|_| *hops < MAX_HOPS) else {
            tracing::debug!(
                group = &**group,
                hops,
                topic = message.topic(),
                "dropped a message: its group has no member"
            );
            self.counters.inc(Counter::MessagesDropped);
            self.counters.inc(Counter::DroppedNoSubscribers);
            return Destination::Nowhere;
        };
        self.counters.inc(Counter::SharedRedispatched);
        let for_group = GroupDelivery { group: group.clone(), key: *key, hops: hops + 1, floor: *floor };
        send_to_target(self, message, target, for_group, done)
    }
}

/// A job in the form in which its member keeps it.
fn to_delivery(
    shard: &mut Shard,
    message: &SharedMessage,
    member: &Subscriber,
    for_group: &GroupDelivery,
    done: Option<&Arc<OnDelivered>>,
) -> Delivery {
    let qos = message.qos.min(member.qos);
    let needs_key = shard.shared.index.groups().goes_by_publisher();
    let mut job = if needs_key { job_key::attach(message, for_group.key) } else { message.clone() };
    let has_waited = for_group.hops >= FIRST_HOP_OF_MOVE || done.is_some_and(|done| done.may_use_reserve());
    let may_be_stored = has_waited && qos != Qos::AtMostOnce && shard.shared.store.is_some();
    if may_be_stored && shard.sessions.at(Slot(member.session)).is_some_and(|entry| entry.sid().is_none()) {
        job = clean_members::store_copy(shard, &for_group.group, &job, done);
    }
    Delivery {
        message: job,
        qos,
        retain: message.retain && member.flags & Subscriber::RETAIN_AS_PUBLISHED != 0,
        tags: Tags::of_subscription(member.subscription_id),
        shared: NonZeroU32::new(member.serial),
    }
}

fn send_to_target(
    shard: &mut Shard,
    message: &SharedMessage,
    target: Target,
    for_group: GroupDelivery,
    done: Option<&Arc<OnDelivered>>,
) -> Destination {
    match target {
        Target::Here(member) if member.worker == shard.worker => {
            shard.deliver_to_member(message, Some(&member), &for_group, done);
        }
        Target::Here(member) => {
            let subscribers = [member].into();
            let shared = Some(for_group);
            let delivery = router::Delivery { message: message.clone(), subscribers, shared, publisher: 0 };
            shard.shared.mailboxes.deliver(member.worker, vec![delivery], done.cloned());
        }
        Target::There(peer) => {
            let waiting = ConfirmWaiter::Redispatched(done.cloned());
            let ticket = (message.qos != Qos::AtMostOnce).then(|| shard.turn.add_waiter(waiting, 1));
            let GroupDelivery { group, key, hops, floor } = for_group;
            let share = Share { serve: vec![group], key, hops, floor, only_groups: true, ..Share::default() };
            let outbound = Outbound { message: message.clone(), ticket, share: Some(Arc::new(share)), retained_at: 0 };
            shard.turn.push_to_peer(peer, outbound);
            shard.flush_soon();
            return Destination::Peer;
        }
    }
    Destination::ThisNode
}

/// Decides with the member's true `state`. The node that has chosen it may have known an older one.
fn place(
    shard: &Shard,
    job: &SharedMessage,
    member: &Subscriber,
    state: Option<MemberState>,
    for_group: &GroupDelivery,
) -> Placement {
    let GroupDelivery { group, key, hops, .. } = for_group;
    let Some((entry, state)) = shard.sessions.at(Slot(member.session)).zip(state) else {
        return Placement::OtherMember;
    };
    let has_left = entry.is_departing && shard.takeovers.is_move_confirmed(entry.session.client_id());
    if has_left || !entry.session.is_subscribed(member.serial) {
        return Placement::OtherMember;
    }
    match entry.hiding_flags(member.flags, job, shard.policy()) {
        0 => {}
        WILDCARD_OF_MOUNTPOINT => return Placement::OtherMember,
        _ => return Placement::Forbidden,
    }
    let down_peer = || down_peer_with_capacity(shard, group, job, *key);
    if large_jobs::exceeds(job, large_jobs::max_size(entry, member.subscription_id)) {
        if let Some(hops) = large_jobs::hops_for_search(shard, job, for_group) {
            return Placement::TooLarge(hops);
        }
        if let Some(peer) = down_peer() {
            return Placement::DownPeer(peer);
        }
    }
    // A queue that is not full takes one job of any size.
    if state.tier() == MemberState::Ready {
        return Placement::BeyondLimits;
    }
    let limits = queue_limits(&shard.shared, entry);
    let state = state_at_qos(state, member.qos, limits);
    let best = shard.best_member_state(group, Some(job.topic())).unwrap_or(state);
    if best.tier() < state.tier() && hops - first_hop(*hops) < MAX_SELECTIVE_HOPS {
        return Placement::OtherMember;
    }
    let fits_elsewhere = best.has_capacity() && !large_jobs::is_searching(*hops);
    if *hops >= FIRST_HOP_OF_MOVE || fits_elsewhere || !is_queue_full(&entry.session, limits) {
        return Placement::BeyondLimits;
    }
    match down_peer() {
        Some(peer) => Placement::DownPeer(peer),
        None if job.qos == Qos::AtMostOnce => Placement::WithinLimits,
        None if awaits_routes(shard) || refusals::has_member_without_store(shard, group) => Placement::BeyondLimits,
        None => Placement::WithinLimits,
    }
}

/// A peer that is down, and may have a member with capacity. A peer that this node has never met may have any member.
pub(super) fn down_peer_with_capacity(shard: &Shard, group: &str, job: &Message, key: u64) -> Option<PeerSlot> {
    if shard.turn.down.is_empty() || job.qos == Qos::AtMostOnce {
        return None;
    }
    let on_down_peers = SelectionInput { topic: job.topic(), key, peers: shard.turn.down, here: false };
    match shard.shared.index.groups().choose_with_state(group, &on_down_peers) {
        Some((Target::There(peer), state)) if state.has_capacity() => Some(peer),
        _ => super::unreachable_peers::down_peers_without_routes(shard).iter().next(),
    }
}

/// Whether this node is still learning which members its peers have. A backlog can arrive before their routes do.
fn awaits_routes(shard: &Shard) -> bool {
    !shard.wakeup.timers_started || !shard.shared.forward.unmet().is_empty()
}

/// Tells a peer which groups to serve. `plain` are the peers with known plain subscribers. `flooded` are those that get all
/// messages, because this node is not in sync with them.
pub(crate) fn group_assignment_for_peer(
    peer: PeerSlot,
    plain: PeerSet,
    flooded: PeerSet,
    chosen: &[GroupTarget],
    (key, floor): (u64, u64),
) -> Option<Arc<Share>> {
    let is_its = |chosen: &&GroupTarget| chosen.target == Target::There(peer);
    let serve: Vec<Arc<str>> = chosen.iter().filter(is_its).map(|chosen| chosen.group.clone()).collect();
    if !flooded.contains(peer) {
        let share = Share { serve, key, floor, only_groups: !plain.contains(peer), ..Share::default() };
        return (!share.serve.is_empty()).then(|| Arc::new(share));
    }
    let served = chosen.iter().filter(|chosen| !is_its(chosen)).map(|chosen| chosen.group.clone()).collect();
    let is_guess = serve.is_empty() && !plain.contains(peer);
    Some(Arc::new(Share { serve, served, flooded, is_guess, key, floor, ..Share::default() }))
}

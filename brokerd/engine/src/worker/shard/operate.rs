//! The steps of a worker for operators and bridges: new settings, redirects, deletions and imports.

use super::queue_space;
use mqtt::session::{FullQueue, FullState};
use std::num::NonZeroU32;
use std::sync::Arc;

use brokerd_access::auth::DecisionCache;
use brokerd_base::metrics::Counter;
use brokerd_base::retain::Content;
use brokerd_base::trace::sampler::{Samples, TooManyWatches};
use mqtt::packet::{Subscription, SubscriptionOptions};
use mqtt::session::{Closing, Delivery, Granted, Session};
use mqtt::{Message, Qos, ReasonCode, Tags, Version, codec, topic};
use store::{Op, Stamp, Store, Stored};
use tokio::sync::oneshot;

use crate::worker::journal::records;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::review::MAX_CLOSED_PER_TURN;
use crate::worker::shard::{Shard, ended_members, exclusive, observe, queue_shares, redistribute};
use crate::worker::shared::Shared;
use crate::worker::turn::ConfirmWaiter;

/// Sessions checked per turn.
const LISTENER_PAGE_SIZE: usize = 10_000;
/// Sessions visited per turn, which takes about a millisecond.
const SCAN_LIMIT: usize = 64 * 1024;

/// What the DISCONNECT for MQTT 5 clients contains. MQTT 3 clients are just closed.
#[derive(Clone, Debug)]
pub struct Redirect {
    /// 0x9C for a temporary move, 0x9D for a permanent one.
    pub reason: ReasonCode,
    /// Server References, distributed among the clients. May be empty.
    pub references: Vec<String>,
}

pub(crate) struct RemovedRetained {
    pub(crate) ops: Vec<Op>,
    pub(crate) next: Option<String>,
    pub(crate) store: Option<Arc<Store>>,
}

impl Shard {
    pub(crate) fn reconfigure(&mut self, new: Arc<Shared>) {
        self.begin_turn();
        let old = std::mem::replace(&mut self.shared, new.clone());
        let slow_qos0 = self.limits.queue.slow_qos0; // off under memory pressure
        self.limits = new.settings.session.clone();
        self.limits.queue.slow_qos0 = slow_qos0;
        queue_space::update_limits(self);
        self.configure_events();
        self.intake.partials.lock().max_bytes = new.settings.max_partial_bytes / new.mailboxes.iter().len();
        // The tags are indexes into the table, so they must change in the same step as the table.
        for client_id in old.settings.custom_queues.client_ids().chain(new.settings.custom_queues.client_ids()) {
            if let Some(slot) = self.sessions.find(client_id) {
                self.update_queue_tag(slot);
            }
        }
        let both = [&old.settings.custom_queues, &new.settings.custom_queues];
        if self.policy().tenants().separate_client_ids && both.iter().any(|it| it.has_queues_of_clients()) {
            let own_ids: platform::hash::HashSet<&str> = both.iter().flat_map(|it| it.client_ids()).collect();
            let is_named = |entry: &Entry| own_ids.contains(entry.identity.own_client_id(entry.session.client_id()));
            for slot in self.sessions.slots_where(is_named) {
                self.update_queue_tag(slot);
            }
        }
    }

    fn update_queue_tag(&mut self, slot: Slot) {
        queue_shares::close_account(self, slot);
        let (Some(entry), queues) = (self.sessions.at_mut(slot), &self.shared.settings.custom_queues) else { return };
        entry.session.tag = queues.tag_for(entry.session.client_id(), &entry.identity);
        // The limit may have grown by less than the eighth that ends a refusal.
        let relieved = |full| FullQueue { state: FullState::Relieved(self.turn.now), ..full };
        entry.session.set_full_queue(entry.session.full_queue().map(relieved));
        if entry.queue_limits_index() != 0 {
            self.end_backlog(slot); // no publisher waits for a client with its own queue
        }
        queue_space::check(self, slot);
    }

    pub(crate) fn reload_listeners(&mut self, place: u32) -> (Option<u32>, u64) {
        self.begin_turn();
        let (mut slots, mut closed) = (Vec::new(), 0);
        let next = self.sessions.visit_page(place, LISTENER_PAGE_SIZE, |slot, _| slots.push(slot));
        for slot in slots {
            if closed >= MAX_CLOSED_PER_TURN {
                return (Some(slot.0), closed);
            }
            let Some(entry) = self.sessions.at_mut(slot) else { continue };
            let Some(conn) = &mut entry.conn else { continue };
            conn.connected.follow_reload();
            if self.authorizer.policy().needs_login(&entry.identity, conn.connected.allows_anonymous()) {
                self.disconnect(slot, ReasonCode::NotAuthorized);
                closed += 1;
            } else if !entry.is_scope_current(self.authorizer.policy()) {
                self.log().closed(slot, &"a reload has changed its mountpoint or tenant");
                self.disconnect(slot, ReasonCode::AdministrativeAction);
                closed += 1;
            } else {
                self.set_quota(slot); // the limits of its tenant may have changed
            }
        }
        (next, closed)
    }

    /// Returns how many clients were disconnected, and the slot to continue from.
    pub(crate) fn redirect_clients(&mut self, from: u32, at_most: usize, to: &Redirect) -> (usize, u32) {
        if at_most == 0 {
            return (0, from);
        }
        self.begin_turn();
        let (mut slots, mut next) = (Vec::new(), 0);
        for (looked, at) in (from..self.sessions.slot_count()).enumerate() {
            if slots.len() == at_most || looked == SCAN_LIMIT {
                next = at;
                break;
            }
            if self.sessions.conn(Slot(at)).is_some() {
                slots.push(Slot(at));
            }
        }
        for slot in &slots {
            self.redirect_client(*slot, to);
        }
        (slots.len(), next)
    }

    /// Keeps the will, because a server's DISCONNECT does not delete it (MQTT 5, 3.1.2.5). Without a delay, the will is
    /// published now. Otherwise it waits for the client to reconnect to any node.
    fn redirect_client(&mut self, slot: Slot, to: &Redirect) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let Some(conn) = &mut entry.conn else { return };
        conn.drop_held_output(&mut entry.session);
        if entry.session.version() == Version::V5 && !conn.lacks_connack() {
            let reference = to.references.get(slot.0 as usize % to.references.len().max(1)).map(String::as_str);
            self.counters.inc(Counter::DisconnectSent);
            self.counters.inc(Counter::PacketsSent);
            self.step_session(slot, |session, _, _, out| {
                let limit = session.connection().map(|connection| connection.maximum_packet_size);
                codec::redirect(&mut out.wire, to.reason, reference, limit);
            });
        }
        self.counters.inc(Counter::ClientSentAway);
        self.close(slot, Closing::Redirected);
    }

    pub(crate) fn remove_retained(
        &mut self,
        filter: Option<&str>,
        after: Option<&str>,
        limit: usize,
        is_wanted: &dyn Fn(&Message) -> bool,
    ) -> RemovedRetained {
        self.refresh_now();
        let (retained, now) = (&self.shared.retained, self.turn.now);
        let page = match filter {
            Some(filter) => retained.matching(filter, after, limit, now),
            None => retained.all(after, limit, now),
        };
        let mut ops = Vec::with_capacity(page.messages.len());
        for message in page.messages.iter().filter(|message| is_wanted(message)) {
            // A message without payload deletes the retained one, which always succeeds. Peers learn of the deletion
            // when they compare retained messages.
            let mut deletion = Message::new(message.topic(), &[], &[]);
            deletion.id.origin = self.shared.origin;
            let set = retained.set_at(Arc::new(deletion), |floor| self.shared.hybrid_clock.above(floor));
            let Ok((stamp, what)) = set else { continue };
            let (topic, stamp) = (message.topic().into(), Stamp { hlc: stamp.hlc, node: stamp.node });
            ops.push(match what {
                Content::Deleted => Op::PutRetained { topic, stamp, message: None, expires_at: None },
                _ => Op::DropRetained { topic, stamp },
            });
        }
        RemovedRetained { ops, next: page.next, store: self.shared.store.clone() }
    }

    pub(crate) fn enqueue(&mut self, slot: Slot, messages: Vec<Message>) -> Option<oneshot::Receiver<bool>> {
        self.begin_turn();
        if self.store_refusal().is_some() || self.sessions.at(slot)?.is_moving() {
            return None;
        }
        for mut message in messages {
            self.assign_id(&mut message);
            let (message, qos, tags) = (Arc::new(message), Qos::AtLeastOnce, Tags::default());
            let delivery = Delivery { message, qos, retain: false, tags, shared: None };
            self.step_session(slot, |session, limits, now, out| session.deliver(&delivery, limits, now, out));
        }
        let (result_tx, stored) = oneshot::channel();
        if self.shared.store.is_some() {
            let ticket = self.turn.add_waiter(ConfirmWaiter::Operator(result_tx), 1);
            self.confirm_with_batch(Some(ticket));
        } else {
            let _ = result_tx.send(true); // the receiver is right here
        }
        Some(stored)
    }

    pub(crate) fn disconnect_clients(&mut self) {
        self.begin_turn();
        let was_stopping = std::mem::replace(&mut self.is_stopping, true);
        let is_client = |slot: &Slot| self.sessions.at(*slot).is_some_and(|it| it.conn.is_some() && !it.is_bridge());
        let clients: Vec<Slot> = self.sessions.slots().filter(is_client).collect();
        for (done, slot) in clients.into_iter().enumerate() {
            super::event_loop::split_long_turn(self, done);
            self.disconnect(slot, ReasonCode::ServerShuttingDown);
        }
        self.is_stopping = was_stopping;
    }

    /// Pauses all connections for an import. The timers that end these pauses are due at once, but wait for the import.
    pub(crate) fn stop_reading(&mut self) {
        for slot in self.sessions.slots_where(|entry| entry.conn.as_ref().is_some_and(|conn| !conn.is_rate_limited)) {
            let Some(entry) = self.sessions.at_mut(slot) else { continue };
            entry.conn.iter_mut().for_each(|conn| conn.is_rate_limited = true);
            self.intake.rate_limits.resume_timers.set(self.turn.now, entry.handle(slot));
        }
    }

    pub(crate) fn merge_messages(&mut self, slot: Slot, messages: Vec<Stored>) -> u64 {
        self.begin_turn();
        let clock = self.shared.clock();
        let deliveries = messages.into_iter().map(|stored| records::to_delivery(stored, clock)).collect();
        let mut deliveries = ended_members::merge_former_jobs(self, slot, deliveries);
        let Some(entry) = self.sessions.at(slot) else { return 0 };
        let all = deliveries.len();
        let is_offline = entry.conn.is_none();
        deliveries.retain_mut(|delivery| entry.is_bridge() || assign_subscriptions(delivery, &entry.session));
        for metric in [Counter::DeliveryDropped, Counter::DeliveryDroppedForbidden] {
            self.counters.add(metric, (all - deliveries.len()) as u64);
        }
        deliveries.iter_mut().for_each(|delivery| self.assign_id(Arc::make_mut(&mut delivery.message)));
        self.step_session(slot, |session, limits, now, out| {
            // Each of the two queues was within its limits, and the client could not take messages meanwhile.
            let mut limits = limits.clone();
            (limits.queue.depth, limits.queue.bytes, limits.queue.flowing_bytes) = (usize::MAX, usize::MAX, 0);
            limits.queue.sharing = None;
            deliveries.iter().for_each(|delivery| session.deliver(delivery, &limits, now, out));
            out.fills = true;
        });
        if is_offline {
            redistribute::add_source(self, slot, false);
        }
        deliveries.len() as u64
    }

    pub(crate) fn set_importing(&mut self, is_importing: bool) {
        self.wakeup.is_importing = is_importing;
        if !is_importing {
            self.presence.take_interrupted(usize::MAX);
        }
    }

    pub(crate) fn read_samples(&mut self, watch: u64, filter: &str) -> Result<Samples, TooManyWatches> {
        let samples = self.tracer.topic_sampler().read(watch, filter, self.turn.now);
        observe::configure(self);
        samples
    }

    pub(crate) fn remove_if_queued(&mut self, slot: Slot, messages: &[(u64, mqtt::MessageId)]) {
        self.begin_turn();
        let Some(entry) = self.sessions.at(slot).filter(|entry| !entry.is_moving()) else { return };
        let is_queued = |(seq, id): &&(u64, _)| {
            let found = entry.session.queued_after(seq.saturating_sub(1), 1).pop();
            found.is_some_and(|(at, body)| at == *seq && body.is_none_or(|body| body.message.id == *id))
        };
        let mut seqs: Vec<u64> = messages.iter().filter(is_queued).map(|(seq, _)| *seq).collect();
        seqs.sort_unstable();
        self.step_session(slot, |session, _, _, out| session.remove_queued(&seqs, out));
        self.check_queue(slot);
    }

    /// Changes with nearly all that changes the sessions and messages of this worker.
    pub(crate) fn activity(&self) -> u64 {
        let counters = [
            Counter::MessagesDelivered,
            Counter::MessagesAcked,
            Counter::DeliveryDropped,
            Counter::SessionCreated,
            Counter::SessionRestored,
            Counter::SessionResumed,
            Counter::SessionTerminated,
            Counter::SessionDiscarded,
        ];
        let counted: u64 = counters.iter().map(|counter| self.counters.get(*counter)).sum();
        let sizes =
            (self.sessions.len() as u64).rotate_left(32) ^ (self.shared.delayed.messages() as u64).rotate_left(48);
        (counted + self.last_sequence + self.turn.received_batches) ^ sizes
    }

    /// The number of sessions, and of those without a connection.
    pub(crate) fn count_sessions(&self, with_bridges: bool) -> (u64, u64) {
        let hidden = || self.sessions.bridges().filter(|_| !with_bridges);
        let offline = self.offline.local().saturating_sub(hidden().filter(|entry| entry.conn.is_none()).count());
        // A node with placeholders is not empty, although no list has them.
        let placeholders = match with_bridges {
            true => {
                let has_other_jobs = self.handovers.has_unstored() || !self.job_copies.is_empty();
                self.reassignments.placeholder_count() + usize::from(has_other_jobs)
            }
            false => 0,
        };
        ((self.sessions.len() - hidden().count() + placeholders) as u64, (offline + placeholders) as u64)
    }

    /// Without `decisions`, the session is on hold until a review has the answers.
    pub(crate) fn subscribe_for_operator(
        &mut self,
        slot: Slot,
        filter: &str,
        qos: Qos,
        decisions: Option<DecisionCache>,
    ) -> Result<(), &'static str> {
        self.begin_turn();
        let Some(entry) = self.sessions.at_mut(slot) else { return Err("the session has ended") };
        let asked = Subscription { filter, options: SubscriptionOptions { qos, ..SubscriptionOptions::default() } };
        let requested = entry.session.request(std::iter::once(asked), &self.shared.settings.session);
        if decisions.is_none() {
            entry.session.set_on_hold(true);
            let serials = requested.iter().flat_map(|it| &it.outcome).map(|it| it.serial).collect();
            exclusive::claim_and_activate(self, slot, None, requested, serials);
            self.begin_review(slot);
            return Ok(());
        }
        self.authorizer.set_operator_decisions(decisions);
        self.subscribe(slot, None, requested);
        self.authorizer.set_operator_decisions(None);
        let refusal = "the client may not subscribe to this filter, or has too many subscriptions";
        self.find_subscription(slot, filter).map(drop).ok_or(refusal)
    }

    pub(crate) fn unsubscribe_for_operator(&mut self, slot: Slot, filter: &str) -> bool {
        // Operators also copy filters from a list, where they have their mountpoint.
        let Some(entry) = self.sessions.at(slot) else { return false };
        let find = |filter: &str| {
            let suspended =
                || entry.session.suspended_subscriptions().find(|it| *it.filter == *topic::expand_queue(filter));
            entry.session.subscription_to(filter).or_else(suspended).cloned()
        };
        let Some(granted) = find(&entry.mounted(filter)).or_else(|| find(filter)) else { return false };
        self.begin_turn();
        if let Some(entry) = self.sessions.at_mut(slot) {
            entry.session.forget_subscription(&granted.filter);
        }
        self.unsubscribe(slot, &[granted]);
        true
    }
}

/// Whether a subscription could have queued a message.
pub(super) fn brings(granted: &Granted, topic: &str, is_job: bool) -> bool {
    let filter = topic::parse_share(granted.plain()).map_or(granted.plain(), |(_, inner)| inner);
    granted.is_shared() == is_job && topic::matches(filter, topic)
}

/// Returns false if no subscription matches. The client then has no known permission for the message.
fn assign_subscriptions(delivery: &mut Delivery, session: &Session) -> bool {
    let brings = |granted: &&Granted| brings(granted, delivery.message.topic(), delivery.shared.is_some());
    let most = if delivery.shared.is_some() { 1 } else { usize::MAX };
    let matching: Vec<_> = session.subscriptions().filter(brings).take(most).collect();
    let Some(first) = matching.first() else { return false };
    delivery.shared = delivery.shared.and(NonZeroU32::new(first.serial));
    delivery.tags = matching.iter().map(|granted| granted.id).collect();
    true
}

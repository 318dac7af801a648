//! Takes a frame of messages from a peer, and records the answer to it.

use std::sync::Arc;

use brokerd_base::legacy;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{ClusterRegistry, is_delayed, is_sent_once, is_will, is_will_or_last_event};
use brokerd_base::router::{OnDelivered, Outbound, Outcome};
use proto::peer::forward_refused::Why;
use proto::peer::{Forward, Importance};

use crate::members::core::Core;
use crate::members::full_disk::{OwnCopies, is_disk_full};
use crate::members::peer::Peer;
use crate::messages::inbound::{LocalContext, ReceivedMessage};
use crate::messages::{inbound, repeats, replica};

struct Frame<'a> {
    peer: &'a Arc<Peer>,
    generation: u64,
    forward: &'a Forward,
    is_backlog: bool,
    keeps_mqtt3: bool,
}

/// The messages of a frame that a full disk would leave in memory.
struct KeptIfFull {
    keys: Vec<repeats::Key>,
    copies: Vec<Outbound>,
    own_copies: Arc<OwnCopies>,
}

pub(super) fn receive(core: &Core, peer: &Arc<Peer>, generation: u64, mut forward: Forward) {
    legacy::upgrade_forward(&mut forward);
    let forward = &forward;
    if !peer.received.lock().accept(generation, forward.number, forward.ack) {
        return;
    }
    core.parts.counters.add(Counter::MessagesForwardReceived, forward.messages.len() as u64);
    let is_backlog = forward.is_backlog;
    let frame = Frame { peer, generation, forward, is_backlog, keeps_mqtt3: keeps_mqtt3_messages(core, peer, forward) };
    let (messages, kept) = frame.decode(core);
    let here = LocalContext {
        index: &core.parts.index,
        mailboxes: &*core.parts.mailboxes,
        node: &core.parts.identity.node,
        up: core.hot.up_peers(),
    };
    let rivals = |sent: &_| core.other_flooded_peers(sent);
    let kept = (!kept.is_empty()).then(|| {
        let (keys, copies) =
            kept.into_iter().map(|(place, key)| (key, inbound::to_copy(&messages[place], &here, &rivals))).unzip();
        Box::new(KeptIfFull { keys, copies, own_copies: core.own_copies.clone() })
    });
    let done = frame.answer_when_done(kept);
    if forward.may_wait {
        done.allow_delay();
    }
    if is_backlog {
        done.allow_reserve();
        // The first copy of a dropped duplicate may be only in memory, so the sender must keep its own.
        if messages.len() < forward.messages.len() && is_disk_full(core) {
            done.fail_for_space();
        }
    }
    // Retain before delivery, so that later subscribers find the message (cluster-traps 15).
    let retained = messages.iter().filter(|incoming| incoming.message.retain && incoming.sent.stamp != 0);
    let retained = retained.map(|incoming| replica::change(&incoming.message, incoming.sent.stamp));
    core.replica.apply(retained, Some(done.clone()));
    inbound::deliver(&messages, &here, rivals, &done);
}

impl<'a> Frame<'a> {
    /// Returns the new messages, and the places and keys of those that a full disk would keep in memory.
    #[inline]
    fn decode(&self, core: &Core) -> (Vec<ReceivedMessage<'a>>, Vec<(usize, repeats::Key)>) {
        let Self { peer, generation, forward, is_backlog, keeps_mqtt3 } = *self;
        let now = core.time();
        let mut may_overflow = is_backlog.then_some(!core.parts.mode.has_database());
        let mut kept = Vec::new();
        let mut messages = Vec::with_capacity(forward.messages.len());
        for sent in &forward.messages {
            match inbound::decode(sent, now) {
                Ok(_) if is_backlog && peer.repeats.lock().is_repeat(sent, generation) => {}
                Ok(message) if is_duplicate(core, &message, sent) => {}
                Ok(mut message) => {
                    let is_marked = sent.importance() == Importance::Unrepeatable
                        || sent.importance() == Importance::Mqtt3 && keeps_mqtt3;
                    if is_marked {
                        message.mark_unrepeatable();
                    }
                    if (is_marked || is_backlog) && *may_overflow.get_or_insert_with(|| is_disk_full(core)) {
                        kept.extend(repeats::key(sent).map(|key| (messages.len(), key)));
                    }
                    let message = Arc::new(message);
                    if is_sent_once(message.id) && !sent.only_groups && sent.hops == 0 {
                        self.record_will_or_event(core, &message);
                    }
                    messages.push(ReceivedMessage { message, sent });
                }
                Err(bad) => {
                    if sent.stamp != 0 {
                        core.replica.reject(&peer.name, sent, &bad);
                    }
                    core.parts.counters.add(Counter::PublishError, 1);
                    tracing::debug!(peer = %peer.name, "dropped a message: {bad}");
                }
            }
        }
        (messages, kept)
    }

    #[cold]
    fn record_will_or_event(&self, core: &Core, message: &Arc<mqtt::Message>) {
        if is_will_or_last_event(message.id) || is_delayed(message.id) {
            core.will_senders.lock().record(message.id, (self.peer.name.clone(), self.generation));
        }
        if is_will(message.id) {
            core.hold_will(message);
        }
    }

    #[inline]
    fn answer_when_done(&self, kept: Option<Box<KeptIfFull>>) -> Arc<OnDelivered> {
        let Self { generation, forward, keeps_mqtt3, .. } = *self;
        let Forward { number, ack: is_wanted, .. } = *forward;
        let peer = self.peer.clone();
        let count = forward.messages.len();
        OnDelivered::new(move |outcome| {
            if let Some(kept) = kept.filter(|_| outcome == Outcome::FullThere) {
                peer.repeats.lock().record(kept.keys, generation);
                for copy in kept.copies {
                    kept.own_copies.add(copy, Some((peer.name.clone(), generation)));
                }
            }
            if is_wanted {
                let mut received = peer.received.lock();
                if outcome.is_refusal() {
                    let why = match outcome {
                        Outcome::FullThere if keeps_mqtt3 => Why::FullButKept,
                        Outcome::FullThere => Why::Full,
                        _ => Why::StoreDown,
                    };
                    received.refuse(generation, number, count, why as i32);
                }
                received.mark_done(generation, number);
                drop(received);
                peer.processed.notify_one();
            }
        })
    }
}

/// A full disk takes as much from the MQTT 3 publishers of a peer as that peer would queue if this node were down. A shared
/// store takes nothing, because it is full for that peer too.
fn keeps_mqtt3_messages(core: &Core, peer: &Peer, forward: &Forward) -> bool {
    let Some(store) = core.replica.keeper.as_ref().filter(|_| !core.parts.mode.has_database()) else { return false };
    forward.messages.iter().any(|sent| sent.importance() == Importance::Mqtt3)
        && !store.is_down()
        && peer.mqtt3_allowance.admit(&forward.messages, store.is_full(), core.parts.settings.offline_queue)
}

/// The peers for which [`keeps_mqtt3_messages`] is false while the store refuses messages.
pub(super) fn peers_without_mqtt3_allowance(core: &Core) -> Vec<Arc<str>> {
    let mut peers = core.all_peers();
    if !core.parts.mode.has_database() && core.replica.keeper.as_ref().is_some_and(|store| !store.is_down()) {
        peers.retain(|peer| peer.mqtt3_allowance.is_exceeded(core.parts.settings.offline_queue));
    }
    peers.iter().map(|peer| peer.name.clone()).collect()
}

/// Whether this node has already seen a will (cluster-traps 13). The will's node may have seemed dead and sent it too.
/// Deliveries for members of shared groups do not count.
fn is_duplicate(core: &Core, message: &mqtt::Message, sent: &proto::peer::Message) -> bool {
    let is_whole = is_sent_once(message.id) && !sent.only_groups && sent.hops == 0;
    let claims = if is_whole { core.handlers.read().claims.upgrade() } else { None };
    let Some(claims) = claims.filter(|claims| !claims.is_first_copy(message.id)) else { return false };
    claims.local_sessions().filter(|_| core.is_replicated()).inspect(|owners| owners.repeated(message));
    if let Some(outbound) = inbound::decode_kept(sent, core.time()) {
        super::orphans::repeat_if_interrupted(core, outbound);
    }
    true
}

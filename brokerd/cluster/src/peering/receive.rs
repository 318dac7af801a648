//! Takes a frame of messages from a peer, and records the answer to it.

use std::sync::Arc;

use brokerd_base::legacy;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{ClusterRegistry, is_delayed, is_sent_once, is_will, is_will_or_last_event};
use brokerd_base::router::{OnDelivered, Outcome};
use proto::peer::forward_refused::Why;
use proto::peer::{Forward, Importance};

use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::messages::inbound::{LocalContext, ReceivedMessage};
use crate::messages::{inbound, replica};

struct Frame<'a> {
    peer: &'a Arc<Peer>,
    generation: u64,
    forward: &'a Forward,
}

pub(super) fn receive(core: &Core, peer: &Arc<Peer>, generation: u64, mut forward: Forward) {
    legacy::upgrade_forward(&mut forward);
    let forward = &forward;
    if !peer.received.lock().accept(generation, forward.number, forward.ack) {
        return;
    }
    core.parts.counters.add(Counter::MessagesForwardReceived, forward.messages.len() as u64);
    let frame = Frame { peer, generation, forward };
    let messages = frame.decode(core);
    let here = LocalContext {
        index: &core.parts.index,
        mailboxes: &*core.parts.mailboxes,
        node: &core.parts.identity.node,
        up: core.hot.up_peers(),
    };
    let rivals = |sent: &_| core.other_flooded_peers(sent);
    let done = frame.answer_when_done();
    if forward.may_wait {
        done.allow_delay();
    }
    if forward.is_backlog {
        done.allow_reserve();
    }
    // Retain before delivery, so that later subscribers find the message (cluster-traps 15).
    let retained = messages.iter().filter(|incoming| incoming.message.retain && incoming.sent.stamp != 0);
    let retained = retained.map(|incoming| replica::change(&incoming.message, incoming.sent.stamp));
    core.replica.apply(retained, Some(done.clone()));
    inbound::deliver(&messages, &here, rivals, &done);
}

impl<'a> Frame<'a> {
    /// Returns the new messages.
    #[inline]
    fn decode(&self, core: &Core) -> Vec<ReceivedMessage<'a>> {
        let Self { peer, forward, .. } = *self;
        let now = core.time();
        let mut messages = Vec::with_capacity(forward.messages.len());
        for sent in &forward.messages {
            match inbound::decode(sent, now) {
                Ok(message) if is_duplicate(core, &message, sent) => {}
                Ok(mut message) => {
                    if sent.importance() == Importance::Unrepeatable {
                        message.mark_unrepeatable();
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
        messages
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
    fn answer_when_done(&self) -> Arc<OnDelivered> {
        let Self { generation, forward, .. } = *self;
        let Forward { number, ack: is_wanted, .. } = *forward;
        let peer = self.peer.clone();
        let count = forward.messages.len();
        OnDelivered::new(move |outcome| {
            if is_wanted {
                let mut received = peer.received.lock();
                if outcome.is_refusal() {
                    let why = if outcome == Outcome::FullThere { Why::Full } else { Why::StoreDown };
                    received.refuse(generation, number, count, why as i32);
                    *peer.refused_at.lock() = Some(tokio::time::Instant::now());
                }
                received.mark_done(generation, number);
                drop(received);
                peer.processed.notify_one();
            }
        })
    }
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

//! Messages of operators and of event rules. Permissions do not apply to them. The result comes when all receivers have
//! the message.

use std::collections::VecDeque;

use mqtt::{Message, MessageId, ReasonCode};

use crate::worker::parts::delayed::delayed_topic;
use crate::worker::parts::rule_runner::event_contexts;
use crate::worker::shard::Shard;
use crate::worker::shard::rules::EventBatch;
use crate::worker::workers::Workers;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Published {
    /// All subscribers have received the message, or it waits in their queues. A delayed message waits on this node.
    Delivered(MessageId),
    /// Nobody is subscribed. The message may still have been retained.
    Unheard,
    /// The broker or a receiver refused the message, because of a full queue or the store.
    Refused(ReasonCode),
}

impl Workers {
    /// Publishes a message that expires after `expires_in` seconds. Messages with the same `name` keep their order,
    /// because `name` selects the worker like a client id. Returns `None` if the node stops meanwhile.
    pub async fn publish(&self, name: &str, message: Message, expires_in: Option<u32>) -> Option<Published> {
        let publish = move |shard: &mut Shard| {
            let topic = delayed_topic(message.topic()).filter(|_| mqtt::topic::is_delayed(message.topic()));
            let root = topic.unwrap_or(message.topic()).split('/').next();
            let is_event = shard.shared().settings.presence && root == Some("$presence");
            if is_event || shard.policy().is_certificate_topic(message.topic()) {
                return Err(ReasonCode::TopicNameInvalid);
            }
            shard.publish_for_operator(message, expires_in)
        };
        let (heard, kept) = match self.call(self.worker_of(name), publish).await? {
            Ok(routed) => routed,
            Err(reason) => return Some(Published::Refused(reason)),
        };
        let is_kept = match kept {
            Some(kept) => kept.await.ok()?,
            None => true,
        };
        Some(match heard {
            _ if !is_kept => Published::Refused(ReasonCode::QuotaExceeded),
            Some(id) => Published::Delivered(id),
            None => Published::Unheard,
        })
    }

    /// Runs the rule of a bridge's dead letter again. The result comes when the bridge's queue has the outputs. Calls
    /// keep their order.
    pub fn rerun_rule(
        &self,
        bridge: &brokerd_config::Bridge,
        id: u128,
        letter: Message,
    ) -> impl Future<Output = Result<(), String>> + use<> {
        let (worker, name) = (self.worker_of(&bridge.session()), bridge.name.clone());
        let routed = self.call_paced(worker, move |shard| shard.rerun_rule(&letter, &name, id));
        async move {
            let Some(stored) = routed.await.map_err(|_| "the node stops")?? else { return Ok(()) };
            if stored.await == Ok(true) { Ok(()) } else { Err("the queue has no capacity for its outputs".into()) }
        }
    }

    /// Runs the rules for events in order. Each event has its unique id and its message. Returns the number of leading
    /// events whose outputs are all confirmed, and the reason why the next event failed.
    pub async fn run_rules_for_events(&self, events: &[(u128, &Message)]) -> (usize, Option<ReasonCode>) {
        let (mut rest, mut ends) = (VecDeque::new(), Vec::new());
        for &(id, message) in events {
            rest.extend(event_contexts(message, id));
            ends.push(rest.len());
        }
        let (mut confirmations, mut refusal) = (Vec::new(), None);
        while !rest.is_empty() && refusal.is_none() {
            let stopping = EventBatch { refusal: Some(ReasonCode::ServerShuttingDown), ..EventBatch::default() };
            let piece = self.call(0, move |shard| shard.run_event_rules(rest)).await.unwrap_or(stopping);
            confirmations.extend(piece.confirmations);
            (rest, refusal) = (piece.rest, piece.refusal);
        }
        let mut done = 0;
        for confirmation in confirmations {
            if let Some(confirmation) = confirmation
                && confirmation.await != Ok(true)
            {
                refusal = Some(ReasonCode::QuotaExceeded);
                break;
            }
            done += 1;
        }
        (ends.partition_point(|end| *end <= done), refusal)
    }
}

//! Messages that operators publish through the HTTP API. Client rules do not apply to them. As with PUBACK, the answer
//! comes when all receivers have the message.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use brokerd_access::auth::{Identity, Principal};
use brokerd_base::router::Outcome;
use mqtt::{Message, MessageId, Qos, ReasonCode, topic};
use tokio::sync::oneshot;

use super::delayed::OPERATOR;
use super::with_rules::Sender;
use crate::worker::shard::Shard;
use crate::worker::shard::turn::Waiting;
use crate::worker::shard::workers::Workers;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Published {
    /// All subscribers have received the message, or it waits in their queues. A delayed message waits on this node.
    Delivered(MessageId),
    /// Nobody is subscribed. The message may still have been retained.
    Unheard,
    /// The broker or a receiver refused the message, for lack of room or because of the store.
    Refused(ReasonCode),
}

impl Workers {
    /// Publishes a message that expires after `expires_in` seconds. Messages with the same `name` keep their order,
    /// because `name` selects the worker like a client id. Returns `None` if the node stops meanwhile.
    pub async fn publish(&self, name: &str, message: Message, expires_in: Option<u32>) -> Option<Published> {
        let publish = move |shard: &mut Shard| shard.publish_of_operator(message, expires_in);
        let (heard, kept) = match self.ask(self.worker_of(name), publish).await? {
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
}

/// The message id if there are subscribers, and a receiver for the result if some of them still have to confirm.
type Routed = (Option<MessageId>, Option<oneshot::Receiver<bool>>);

impl Shard {
    fn publish_of_operator(&mut self, mut message: Message, expires_in: Option<u32>) -> Result<Routed, ReasonCode> {
        self.begin_turn();
        if self.wakeup.is_importing {
            return Err(ReasonCode::ServerBusy);
        }
        if let Some(reason) = self
            .store_trouble()
            .or_else(|| self.cluster_trouble(message.topic()))
            .filter(|_| message.qos != Qos::AtMostOnce)
        {
            return Err(reason);
        }
        self.identify(&mut message);
        message.expires_at = expires_in.map(|seconds| self.turn.now.after_secs(seconds.into()));
        let is_delayed = topic::is_delayed(message.topic());
        if is_delayed {
            let nobody = Identity::new(Principal::Anonymous, IpAddr::V4(Ipv4Addr::UNSPECIFIED));
            match self.delay(OPERATOR.into(), nobody, &message) {
                ReasonCode::Success => {}
                reason => return Err(reason),
            }
        }
        let is_kept = message.qos != Qos::AtMostOnce && !is_delayed;
        if is_kept && self.shared.index.has_full_queues() && self.is_refused(message.topic(), None) {
            return Err(ReasonCode::QuotaExceeded);
        }
        let mut ruled = if is_delayed { None } else { self.run_rules(&message, message.topic(), Sender::Operator) };
        if let Some(ruled) = ruled.take_if(|ruled| ruled.is_rejected) {
            self.route_outputs_alone(*ruled, None);
            return Err(ReasonCode::PayloadFormatInvalid);
        }
        if let Some(reason) = ruled.as_ref().and_then(|ruled| self.refusal_of_outputs(ruled)) {
            return Err(reason);
        }
        let message = Arc::new(self.with_publisher(&message, None).unwrap_or(message));
        let heard = (is_delayed || ruled.is_some() || self.has_subscribers(message.topic())).then_some(message.id);
        let retained_at = match message.retain && !is_delayed {
            true => self.retain(&message).ok_or(ReasonCode::QuotaExceeded)?,
            false => 0,
        };
        let (told, kept) = oneshot::channel();
        let mut told = Some(told);
        let mut wait = |shard: &mut Self, remaining| {
            let waiting = Waiting::Published { told: told.take()?, remaining, worst: Outcome::Done };
            Some(shard.turn.wait(shard.worker, waiting))
        };
        if let Some(ruled) = ruled {
            let ticket = wait(self, 1);
            let routed = self.route_with_outputs(*ruled, None, ticket, |shard, ticket| {
                shard.route(&message, message.topic(), retained_at, None, None, ticket)
            });
            return Ok((heard, routed.ticket.map(|_| kept)));
        }
        if !is_delayed && self.route(&message, message.topic(), retained_at, None, None, &mut wait).ticket.is_some() {
            return Ok((heard, Some(kept)));
        }
        // A client's acknowledgement waits for the turn's batch in the store anyway. This answer must wait for it
        // explicitly.
        if message.qos == Qos::AtMostOnce || self.shared.store.is_none() {
            return Ok((heard, None));
        }
        let ticket = wait(self, 1);
        self.confirm_with_batch(ticket);
        Ok((heard, Some(kept)))
    }

    fn has_subscribers(&self, topic: &str) -> bool {
        let mut matches = brokerd_base::router::Matches::default();
        self.shared.index.matches(topic, &mut matches);
        let elsewhere = matches.remote.intersection(self.turn.up).union(self.turn.flood);
        !matches.local.is_empty() || !matches.shared.is_empty() || !elsewhere.is_empty()
    }
}

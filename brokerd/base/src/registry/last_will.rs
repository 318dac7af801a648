//! A client's will, replicated to another node that publishes it if the client's own node is down. A will has the same
//! message id on every node, so that no subscriber gets it twice.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use mqtt::MessageId;
use mqtt::session::Will;

use super::{Epoch, Holder};

/// What another node needs to send the will of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastWill {
    pub client_id: Arc<str>,
    pub epoch: Epoch,
    /// The user whose permission to publish is checked when the will is sent; `None` is anonymous.
    pub user: Option<Arc<str>>,
    pub ip: IpAddr,
    /// The message, and its delay after the end of the connection.
    pub will: Will,
    /// In seconds. The will is sent when the session ends at the latest.
    pub session_expiry: u32,
    /// The time left until the will is sent, if the connection has already ended.
    pub due_in: Option<Duration>,
}

/// A page of wills, and where the next page begins; `None` on the last one.
pub type WillPage = (Vec<LastWill>, Option<u64>);

/// These replace the worker number in a message id. No real worker has them.
const WILL_WORKER_ID: u16 = u16::MAX;
const DELAYED_WORKER_ID: u16 = u16::MAX - 1;

impl LastWill {
    /// The time from the end of the connection until the will is sent, if the client does not return.
    #[must_use]
    pub fn delay(&self) -> Duration {
        Duration::from_secs(self.will.delay.min(self.session_expiry).into())
    }

    /// The client id, if this entry is not a will but the client's last presence event.
    #[must_use]
    pub fn event_of(&self) -> Option<&str> {
        Some(super::client_of(&self.client_id)).filter(|client| client.len() < self.client_id.len())
    }

    #[must_use]
    pub fn size(&self) -> usize {
        let user = self.user.as_ref().map_or(0, |user| user.len());
        self.will.message.heap_size() + self.client_id.len() + user + size_of::<Self>()
    }
}

/// The message id of a connection's will, from the epoch of its claim.
#[must_use]
pub fn will_id(client_id: &str, epoch: Epoch) -> MessageId {
    MessageId { origin: Holder::of(client_id).0, worker: WILL_WORKER_ID, sequence: epoch.0 }
}

/// The message id of a will that a node stores locally, because it had no peer to replicate it to.
#[must_use]
pub fn stored_will_id(node: &str, epoch: Epoch) -> MessageId {
    MessageId { origin: delayed_message_origin(node), worker: WILL_WORKER_ID, sequence: epoch.0 }
}

#[must_use]
pub const fn is_will(id: MessageId) -> bool {
    id.worker == WILL_WORKER_ID
}

#[must_use]
pub const fn is_delayed(id: MessageId) -> bool {
    id.worker == DELAYED_WORKER_ID
}

/// The id of a delayed message. It names the node that holds the message, even after a restart. `stamp` is from that
/// node's clock, which never repeats a stamp.
#[must_use]
pub fn delayed_id(node: &str, stamp: u64) -> MessageId {
    MessageId { origin: delayed_message_origin(node), worker: DELAYED_WORKER_ID, sequence: stamp }
}

/// The origin in the ids of a node's delayed messages.
#[must_use]
pub fn delayed_message_origin(node: &str) -> u64 {
    Holder::of(&format!("node/{node}")).0
}

/// Whether several nodes may send this message, because it is a will, a delayed message or a presence event. Every node
/// drops the duplicates.
#[must_use]
pub const fn is_sent_once(id: MessageId) -> bool {
    id.worker >= super::presence::EVENT_WORKER_ID
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delayed_id_identifies_its_node() {
        let id = delayed_id("n1", 9);
        assert!(
            is_sent_once(id) && id.origin == delayed_message_origin("n1") && id.origin != delayed_message_origin("n2")
        );
    }

    #[test]
    fn will_identity_is_unique_per_connection() {
        // A literal, not computed: a different value would change the protocol.
        let id = will_id("abc", Epoch(7));
        assert_eq!(id, MessageId { origin: 0xba78_16bf_8f01_cfea, worker: 0xffff, sequence: 7 });
        assert!(is_sent_once(id) && !is_sent_once(MessageId { origin: 1, worker: 3, sequence: 7 }));
        assert_ne!(id, will_id("abc", Epoch(8)));
    }
}

//! Exchanges the keys of TLS session tickets between nodes. They use only the authenticated control links, never
//! gossip.

use std::time::Duration;

use brokerd_base::tickets::ExportedKey;
use proto::peer::frame::Body;
use proto::peer::{TicketKey, TicketKeys};
use tokio::time::Instant;

use crate::members::core::Core;
use crate::members::peer::Peer;

impl Core {
    pub(crate) fn ticket_keys(&self) -> Body {
        let key = |key: ExportedKey| TicketKey {
            name: key.name.to_vec().into(),
            secret: key.secret.to_vec().into(),
            age_ms: u64::try_from(key.age.as_millis()).unwrap_or(u64::MAX),
        };
        let keys = self.parts.tickets.give(Instant::now());
        Body::TicketKeys(TicketKeys { keys: keys.into_iter().map(key).collect() })
    }

    pub(crate) fn on_ticket_keys(&self, peer: &Peer, told: &TicketKeys) {
        self.parts.tickets.take(&peer.name, decode(told), Instant::now());
    }
}

/// Ignores invalid keys. Their tickets only cost a full handshake.
pub(crate) fn decode(told: &TicketKeys) -> impl Iterator<Item = ExportedKey> {
    told.keys.iter().filter_map(|key| {
        let (name, secret) = (key.name[..].try_into().ok()?, <[u8; 32]>::try_from(&key.secret[..]).ok()?);
        Some(ExportedKey { name, secret: secret.into(), age: Duration::from_millis(key.age_ms) })
    })
}

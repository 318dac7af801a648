//! The keys of TLS session tickets: this node's own, and those of other nodes. So a client can resume its TLS session
//! on any node. Keys are never stored or printed.
//!
//! A ticket has the name of its key (16 bytes), a nonce (12 bytes), the ciphertext and the tag. It is encrypted with a
//! key that is derived from the named key and from what the listener trusts. So a listener that requires certificates
//! accepts no ticket of one that does not.

mod keys;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::metrics::Counter;
use aws_lc_rs::digest::{SHA256, digest};
use parking_lot::{Mutex, RwLock};
use platform::watch;
use rustls::server::ProducesTickets;
use tokio::time::Instant;

use self::keys::{KEY_LIFETIME, Key, KeyName, Keys, OpenedTicket, Secret, TrustDigest};
use crate::metrics::{Counters, Metrics};

pub struct ExportedKey {
    pub name: KeyName,
    pub secret: Secret,
    /// The age is sent, because nodes do not compare clocks.
    pub age: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyView {
    /// In hexadecimal, as at the start of each ticket.
    pub name: String,
    /// The node that made it; `None` is this node.
    pub node: Option<Arc<str>>,
    pub age: Duration,
    pub is_used: bool,
}

/// The keys of a node. Clones share them.
#[derive(Clone)]
pub struct Tickets(Arc<Shared>);

struct Shared {
    keys: RwLock<Keys>,
    new_key_tx: watch::Sender<()>,
    /// Every worker does handshakes, but a block of counters is for one thread at a time.
    counters: Mutex<Arc<Counters>>,
}

impl Tickets {
    /// Creates the first key. Nothing else may count in the block `counters`.
    #[must_use]
    pub fn new(counters: Arc<Counters>) -> Self {
        let (mut keys, now) = (Keys::default(), Instant::now());
        keys.rotate(now);
        keys.rotate(now); // no node has an earlier key, so this one is used at once
        Self(Arc::new(Shared {
            keys: RwLock::new(keys),
            new_key_tx: watch::Sender::new(()),
            counters: Mutex::new(counters),
        }))
    }

    /// Creates, activates and erases keys when that is due. Call this repeatedly, at least a few seconds apart. A new
    /// key is used from the next call on, and other nodes must have it by then.
    pub fn turn(&self, now: Instant) {
        if self.0.keys.write().rotate(now) {
            self.0.new_key_tx.send_replace(());
        }
    }

    /// Signals a new key of this node, which its peers must get.
    #[must_use]
    pub fn made(&self) -> watch::Receiver<()> {
        self.0.new_key_tx.subscribe()
    }

    /// The keys of this node, for an authenticated peer.
    #[must_use]
    pub fn give(&self, now: Instant) -> Vec<ExportedKey> {
        let keys = self.0.keys.read();
        let given = |key: &Key| ExportedKey { name: key.name, secret: key.secret.clone(), age: key.age(now) };
        keys.own.iter().chain(&keys.next).map(given).collect()
    }

    /// Adds the keys of another node. They expire at the same age as those of this node.
    pub fn take(&self, from: &Arc<str>, given: impl IntoIterator<Item = ExportedKey>, now: Instant) {
        self.0.keys.write().add_peer_keys(from, given, now);
    }

    /// All keys that decrypt tickets now, those of this node first.
    #[must_use]
    pub fn list(&self, now: Instant) -> Vec<KeyView> {
        let keys = self.0.keys.read();
        let view = |key: &Key, node, is_used| KeyView {
            name: key.name.iter().map(|byte| format!("{byte:02x}")).collect(),
            node,
            age: key.age(now),
            is_used,
        };
        let used = keys.own.last().map(|key| key.name);
        let own = keys.own.iter().chain(&keys.next).map(|key| view(key, None, used == Some(key.name)));
        own.chain(keys.peer_keys.iter().map(|(node, key)| view(key, Some(node.clone()), false))).collect()
    }

    /// The ticketer of a listener for rustls. `trust` contains everything that decides which clients the listener
    /// accepts. A ticket is valid only on listeners with the same `trust`, on any node.
    #[must_use]
    pub fn of_listener(&self, trust: &[u8]) -> Arc<dyn ProducesTickets> {
        let mut trust_digest = [0; 32];
        trust_digest.copy_from_slice(digest(&SHA256, trust).as_ref());
        Arc::new(Ticketer { tickets: self.clone(), trust_digest })
    }
}

impl Default for Tickets {
    fn default() -> Self {
        Self::new(Metrics::default().block())
    }
}

impl fmt::Debug for Tickets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tickets(..)")
    }
}

#[derive(Debug)]
struct Ticketer {
    tickets: Tickets,
    trust_digest: TrustDigest,
}

impl ProducesTickets for Ticketer {
    fn enabled(&self) -> bool {
        true
    }
    fn lifetime(&self) -> u32 {
        u32::try_from(KEY_LIFETIME.as_secs()).unwrap_or(u32::MAX)
    }
    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.tickets.0.keys.read().seal(&self.trust_digest, plain, Instant::now())
    }
    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        let shared = &self.tickets.0;
        let opened = shared.keys.read().open(&self.trust_digest, cipher, Instant::now());
        let (session, metric) = match opened {
            OpenedTicket::Session { session, is_from_peer: false } => return Some(session),
            OpenedTicket::Session { session, is_from_peer: true } => (Some(session), Counter::TicketsOfPeers),
            OpenedTicket::Unknown => (None, Counter::TicketsUnknown),
            OpenedTicket::Refused => (None, Counter::TicketsRefused),
        };
        shared.counters.lock().inc(metric);
        session
    }
}

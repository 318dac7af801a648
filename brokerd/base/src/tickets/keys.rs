use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::ExportedKey;

/// How long a key encrypts.
pub(super) const ROTATION_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// How long a key decrypts. Then it is erased.
pub(super) const KEY_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// More than one process has, because the keys of a node's earlier processes stay valid after a restart.
pub(super) const MAX_KEYS_PER_PEER: usize = 8;
/// The limit for all peers together.
pub(super) const MAX_PEER_KEYS: usize = 64 * MAX_KEYS_PER_PEER;

pub(super) type KeyName = [u8; 16];
pub(super) type Secret = Zeroizing<[u8; 32]>;
/// The digest of a listener's trust settings.
pub(super) type TrustDigest = [u8; 32];

pub(super) struct Key {
    pub(super) name: KeyName,
    pub(super) secret: Secret,
    expires_at: Instant,
}

impl Key {
    /// `None` if the system gives no random numbers.
    fn random(now: Instant) -> Option<Self> {
        let (mut name, mut secret) = ([0; 16], Secret::default());
        SystemRandom::new().fill(&mut name).ok()?;
        SystemRandom::new().fill(&mut *secret).ok()?;
        Some(Self { name, secret, expires_at: now + KEY_LIFETIME })
    }

    pub(super) fn age(&self, now: Instant) -> Duration {
        KEY_LIFETIME.saturating_sub(self.expires_at.saturating_duration_since(now))
    }

    fn derive_aead_key(&self, profile: &TrustDigest) -> Option<LessSafeKey> {
        let root = Salt::new(HKDF_SHA256, b"brokerd tls ticket 1").extract(&*self.secret);
        let info = [&profile[..]];
        let key = root.expand(&info, &CHACHA20_POLY1305).ok()?;
        Some(LessSafeKey::new(UnboundKey::from(key)))
    }
}

#[derive(Default)]
pub(super) struct Keys {
    /// The last one encrypts.
    pub(super) own: Vec<Key>,
    /// Peers get this key now, and it encrypts from the next rotation on.
    pub(super) next: Option<Key>,
    pub(super) peer_keys: Vec<(Arc<str>, Key)>,
}

impl Keys {
    /// Returns whether there is a new key.
    pub(super) fn rotate(&mut self, now: Instant) -> bool {
        self.own.extend(self.next.take());
        self.own.retain(|key| key.expires_at > now);
        self.peer_keys.retain(|(_, key)| key.expires_at > now);
        if self.own.last().is_none_or(|key| key.age(now) >= ROTATION_INTERVAL) {
            self.next = Key::random(now);
        }
        self.next.is_some()
    }

    pub(super) fn add_peer_keys(
        &mut self,
        from: &Arc<str>,
        given: impl IntoIterator<Item = ExportedKey>,
        now: Instant,
    ) {
        for ExportedKey { name, secret, age } in given.into_iter().take(MAX_KEYS_PER_PEER) {
            let is_known = self.peer_keys.iter().any(|(_, key)| key.name == name);
            let left = KEY_LIFETIME.saturating_sub(age);
            if is_known || left.is_zero() {
                continue;
            }
            let is_its = |(node, _): &(Arc<str>, Key)| node == from;
            if self.peer_keys.iter().filter(|other| is_its(other)).count() == MAX_KEYS_PER_PEER {
                self.peer_keys.remove(self.peer_keys.iter().position(is_its).unwrap_or_default());
            } else if self.peer_keys.len() == MAX_PEER_KEYS {
                self.peer_keys.remove(0);
            }
            self.peer_keys.push((from.clone(), Key { name, secret, expires_at: now + left }));
        }
    }

    pub(super) fn seal(&self, profile: &TrustDigest, session: &[u8], now: Instant) -> Option<Vec<u8>> {
        let key = self.own.last().filter(|key| key.expires_at > now)?;
        // Random, because a counter would reveal the number of clients.
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).ok()?;
        let mut body = session.to_vec();
        let sealing = key.derive_aead_key(profile)?;
        sealing.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(key.name), &mut body).ok()?;
        Some([&key.name[..], &nonce, &body].concat())
    }

    pub(super) fn open(&self, profile: &TrustDigest, ticket: &[u8], now: Instant) -> OpenedTicket {
        let Some((name, rest)) = ticket.split_first_chunk::<16>() else { return OpenedTicket::Unknown };
        let Some((nonce, body)) = rest.split_first_chunk::<NONCE_LEN>() else { return OpenedTicket::Unknown };
        let own = self.own.iter().map(|key| (key, false));
        let mut live =
            own.chain(self.peer_keys.iter().map(|(_, key)| (key, true))).filter(|(key, _)| key.expires_at > now);
        let Some((key, is_others)) = live.find(|(key, _)| key.name == *name) else { return OpenedTicket::Unknown };
        let mut body = body.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let opened = key.derive_aead_key(profile).and_then(|sealing| {
            let length = sealing.open_in_place(nonce, Aad::from(name), &mut body).ok()?.len();
            body.truncate(length);
            Some(body)
        });
        opened.map_or(OpenedTicket::Refused, |session| OpenedTicket::Session { session, is_from_peer: is_others })
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum OpenedTicket {
    Session {
        session: Vec<u8>,
        /// Whether another node issued the ticket.
        is_from_peer: bool,
    },
    /// No live key has the name in the ticket.
    Unknown,
    /// The ticket is forged, or from a listener with other trust settings.
    Refused,
}

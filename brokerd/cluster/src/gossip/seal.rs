//! Encrypts (seals) and decrypts (opens) gossip datagrams. Owns the sessions of senders and their replay windows. Keeps
//! no state for a sender that has not proven the cluster secret.
//!
//! A datagram has a version (1 byte), the sender's session (16 bytes), a counter (8 bytes, big endian), ciphertext and
//! tag. A session has the id of the secret (4 bytes), its start in seconds since 1970 (4 bytes, big endian) and 8
//! random bytes.
//!
//! Each session has its own key, so the counter alone is a unique nonce. The id selects the secret. One datagram
//! therefore costs one attempt, however many secrets are accepted. A sender starts a new session every ten minutes.
//! Recorded datagrams are thus refused after an hour, even by a node that does not remember their session.

use std::collections::VecDeque;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::Prk;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use platform::hash::HashMap;

use crate::secret::{KeyId, Keys, Ring};

/// Sessions of version 1 were random bytes only.
const VERSION: u8 = 2;
const SESSION_RANGE: std::ops::Range<usize> = 1..17;
const COUNTER_RANGE: std::ops::Range<usize> = 17..25;
const HEADER_LEN: usize = 25;
pub(super) const OVERHEAD: usize = HEADER_LEN + 16;
/// The longest payload of UDP over IPv4.
pub(super) const MAX_DATAGRAM: usize = 65_507;
/// A cluster has at most 129 nodes, each with a new session every ten minutes. This is more than can start while a
/// session can be replayed.
const MAX_SESSIONS: usize = 2_048;
/// Limit for remembered own sessions. It covers all that can be replayed.
const MAX_OWN_SESSIONS: usize = 16;
/// The maximum age of a sender's session, in seconds.
const SESSION_SECS: u32 = 600;
/// Additional tolerance for clock differences, in seconds. Peer links report wrong clocks, so gossip must still work to
/// establish them.
const SKEW_SECS: u32 = 3_000;

type Session = [u8; 16];
/// Seconds since 1970.
type Seconds = u32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rejected {
    /// Too short, too long, or of another version.
    Malformed,
    /// Sealed with an unknown secret, or for a cluster with another name.
    Stranger,
    /// Changed in transit, or made by a sender that knows only the id of a secret.
    Forged,
    /// Seen before, or older than the replay window.
    Replayed,
    /// The session is too old, or the sender's clock is far off.
    Stale,
    /// Sent by this node to itself. Not counted.
    Own,
}

pub(super) struct Sealer {
    session: Session,
    started_at: Seconds,
    id: KeyId,
    key: LessSafeKey,
    counter: u64,
}

impl Sealer {
    pub(super) fn new(keys: &Keys, now: Seconds) -> Option<Self> {
        let mut session = [0; 16];
        session[..4].copy_from_slice(&keys.id().0);
        session[4..8].copy_from_slice(&now.to_be_bytes());
        SystemRandom::new().fill(&mut session[8..]).ok()?;
        let key = session_key(keys.gossip(), &session)?;
        Some(Self { session, started_at: now, id: keys.id(), key, counter: 0 })
    }

    pub(super) const fn session(&self) -> Session {
        self.session
    }

    /// Whether to start a new session, because the secret has changed or this one is too old.
    pub(super) fn needs_renewal(&self, keys: &Keys, now: Seconds) -> bool {
        self.id != keys.id() || self.started_at.abs_diff(now) >= SESSION_SECS
    }

    /// Replaces the content of `out` with the sealed text. False if the text is too long for a datagram.
    pub(super) fn seal(&mut self, plain: &[u8], out: &mut Vec<u8>) -> bool {
        out.clear();
        if plain.len() + OVERHEAD > MAX_DATAGRAM {
            return false;
        }
        self.counter += 1;
        out.reserve(plain.len() + OVERHEAD);
        out.push(VERSION);
        out.extend_from_slice(&self.session);
        out.extend_from_slice(&self.counter.to_be_bytes());
        out.extend_from_slice(plain);
        let (header, body) = out.split_at_mut(HEADER_LEN);
        let tag = self.key.seal_in_place_separate_tag(nonce(self.counter), Aad::from(&*header), body);
        tag.map(|tag| out.extend_from_slice(tag.as_ref())).is_ok()
    }
}

#[derive(Default)]
pub(super) struct Opener {
    own: VecDeque<Session>,
    sessions: HashMap<Session, Sender>,
    /// Increases with each opened datagram, to find the least recently used session.
    tick: u64,
}

struct Sender {
    key: LessSafeKey,
    window: ReplayWindow,
    last_used: u64,
}

impl Opener {
    /// Marks a session as this node's own, so that its datagrams are ignored.
    pub(super) fn ignore_session(&mut self, session: Session) {
        self.own.truncate(MAX_OWN_SESSIONS - 1);
        self.own.push_front(session);
    }

    pub(super) fn open<'a>(&mut self, datagram: &'a mut [u8], ring: &Ring, now: Seconds) -> Result<&'a [u8], Rejected> {
        let length = datagram.len();
        if !(OVERHEAD..=MAX_DATAGRAM).contains(&length) || datagram[0] != VERSION {
            return Err(Rejected::Malformed);
        }
        let (header, body) = datagram.split_at_mut(HEADER_LEN);
        let session: Session = header[SESSION_RANGE].try_into().map_err(|_| Rejected::Malformed)?;
        let counter = u64::from_be_bytes(header[COUNTER_RANGE].try_into().map_err(|_| Rejected::Malformed)?);
        if self.own.contains(&session) {
            return Err(Rejected::Own);
        }
        let [a, b, c, d, e, f, g, h, ..] = session;
        // Look up the secret for every datagram, so that a removed secret is useless at once, even for known sessions.
        let keys = ring.find(KeyId([a, b, c, d])).ok_or(Rejected::Stranger)?;
        self.tick += 1;
        if let Some(sender) = self.sessions.get_mut(&session) {
            if !sender.window.is_new(counter) {
                return Err(Rejected::Replayed);
            }
            let plain = sender.key.open_in_place(nonce(counter), Aad::from(&*header), body);
            let plain = plain.map_err(|_| Rejected::Forged)?;
            sender.window.mark(counter);
            sender.last_used = self.tick;
            return Ok(plain);
        }
        if u32::from_be_bytes([e, f, g, h]).abs_diff(now) > SESSION_SECS + SKEW_SECS {
            return Err(Rejected::Stale);
        }
        let key = session_key(keys.gossip(), &session).ok_or(Rejected::Forged)?;
        let plain = key.open_in_place(nonce(counter), Aad::from(&*header), body);
        let plain = plain.map_err(|_| Rejected::Forged)?;
        let (window, last_used) = (ReplayWindow::starting_at(counter), self.tick);
        self.cache_session(session, Sender { key, window, last_used });
        Ok(plain)
    }

    fn cache_session(&mut self, session: Session, sender: Sender) {
        if self.sessions.len() >= MAX_SESSIONS {
            let oldest = self.sessions.iter().min_by_key(|(_, sender)| sender.last_used).map(|(session, _)| *session);
            if let Some(oldest) = oldest {
                self.sessions.remove(&oldest);
            }
        }
        self.sessions.insert(session, sender);
    }
}

/// The counters already seen in a session: the highest, and a bit for each of the 63 below it.
struct ReplayWindow {
    highest: u64,
    seen: u64,
}

impl ReplayWindow {
    const fn starting_at(counter: u64) -> Self {
        Self { highest: counter, seen: 1 }
    }

    const fn is_new(&self, counter: u64) -> bool {
        if counter > self.highest {
            return true;
        }
        let behind = self.highest - counter;
        behind < 64 && self.seen & (1 << behind) == 0
    }

    fn mark(&mut self, counter: u64) {
        if counter > self.highest {
            let ahead = u32::try_from(counter - self.highest).unwrap_or(u32::MAX);
            self.seen = self.seen.checked_shl(ahead).unwrap_or(0) | 1;
            self.highest = counter;
        } else {
            self.seen |= 1 << (self.highest - counter);
        }
    }
}

fn session_key(master: &Prk, session: &Session) -> Option<LessSafeKey> {
    let info: [&[u8]; 1] = [session];
    let okm = master.expand(&info, &CHACHA20_POLY1305).ok()?;
    Some(LessSafeKey::new(UnboundKey::from(okm)))
}

fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[NONCE_LEN - 8..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const SECRET: &str = "a secret of sixteen";
    const NOW: Seconds = 1_700_000_000;

    fn ring() -> Ring {
        Ring::derive(SECRET, [], "one")
    }

    struct Receiver(Opener);

    impl Receiver {
        fn open<'a>(&mut self, datagram: &'a mut [u8]) -> Result<&'a [u8], Rejected> {
            self.0.open(datagram, &ring(), NOW)
        }
    }

    fn pair() -> (Sealer, Receiver) {
        (Sealer::new(ring().current(), NOW).unwrap(), Receiver(Opener::default()))
    }

    fn sealed(sealer: &mut Sealer, text: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        assert!(sealer.seal(text, &mut out));
        out
    }

    #[test]
    fn a_sealed_datagram_opens_once() {
        let (mut sealer, mut opener) = pair();
        let mut datagram = sealed(&mut sealer, b"hello");
        assert!(!datagram.windows(5).any(|window| window == b"hello"));
        assert_eq!(opener.open(&mut datagram.clone()), Ok(&b"hello"[..]));
        assert_eq!(opener.open(&mut datagram), Err(Rejected::Replayed));
    }

    #[test]
    fn reordered_datagrams_within_window_are_accepted() {
        let (mut sealer, mut opener) = pair();
        let mut all: Vec<_> = (0..70).map(|_| sealed(&mut sealer, b"x")).collect();
        assert!(opener.open(&mut all[69].clone()).is_ok());
        assert!(opener.open(&mut all[6].clone()).is_ok(), "63 behind the highest is in the window");
        assert_eq!(opener.open(&mut all[6].clone()), Err(Rejected::Replayed));
        assert_eq!(opener.open(&mut all[5]), Err(Rejected::Replayed), "64 behind cannot be told from a replay");
    }

    #[test]
    fn flipped_bits_are_rejected_without_state() {
        let (mut sealer, mut opener) = pair();
        let datagram = sealed(&mut sealer, b"hello");
        for bit in 0..datagram.len() * 8 {
            let mut changed = datagram.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(opener.open(&mut changed).is_err(), "bit {bit} changed and was not noticed");
        }
        assert!(opener.0.sessions.is_empty(), "a stranger made this node remember something");
    }

    #[test]
    fn another_secret_and_another_cluster_do_not_open() {
        for keys in [Keys::derive("another secret of it", "one"), Keys::derive("a secret of sixteen", "two")] {
            let mut stranger = Sealer::new(&keys, NOW).unwrap();
            let (_, mut opener) = pair();
            let mut datagram = sealed(&mut stranger, b"x");
            assert_eq!(opener.open(&mut datagram.clone()), Err(Rejected::Stranger));
            datagram[1..5].copy_from_slice(&ring().current().id().0);
            assert_eq!(opener.open(&mut datagram), Err(Rejected::Forged), "it names our secret and does not hold it");
        }
    }

    #[test]
    fn dropped_secret_opens_nothing() {
        let (old, new) = (Keys::derive(SECRET, "one"), "another secret of it");
        let (mut sealer, mut opener) = (Sealer::new(&old, NOW).unwrap(), Opener::default());
        let both = Ring::derive(new, [SECRET], "one");
        assert!(opener.open(&mut sealed(&mut sealer, b"x"), &both, NOW).is_ok());
        let dropped = Ring::derive(new, [], "one");
        let next = &mut sealed(&mut sealer, b"x");
        assert_eq!(opener.open(next, &dropped, NOW), Err(Rejected::Stranger), "its session was known");
        assert!(sealer.needs_renewal(dropped.current(), NOW), "a node that got another secret seals with that");
    }

    #[test]
    fn recorded_datagrams_are_rejected_later() {
        let (mut sealer, mut opener) = (Sealer::new(ring().current(), NOW).unwrap(), Opener::default());
        let mut datagram = sealed(&mut sealer, b"x");
        let late = NOW + SESSION_SECS + SKEW_SECS + 1;
        assert_eq!(opener.open(&mut datagram.clone(), &ring(), late), Err(Rejected::Stale));
        assert_eq!(
            opener.open(&mut datagram.clone(), &ring(), NOW - SESSION_SECS - SKEW_SECS - 1),
            Err(Rejected::Stale)
        );
        assert!(opener.sessions.is_empty());
        assert!(opener.open(&mut datagram.clone(), &ring(), late - 1).is_ok(), "a clock may be off by 50 minutes");
        assert_eq!(opener.open(&mut datagram, &ring(), late + 9_999), Err(Rejected::Replayed));
        assert!(!sealer.needs_renewal(ring().current(), NOW + SESSION_SECS - 1));
        assert!(sealer.needs_renewal(ring().current(), NOW + SESSION_SECS));
        assert!(sealer.needs_renewal(ring().current(), NOW - SESSION_SECS), "the clock was set back");
    }

    #[test]
    fn own_datagrams_are_ignored() {
        let mut opener = Opener::default();
        let mut sealers: Vec<_> = (0..=MAX_OWN_SESSIONS).map(|_| Sealer::new(ring().current(), NOW).unwrap()).collect();
        sealers.iter().for_each(|sealer| opener.ignore_session(sealer.session()));
        for sealer in &mut sealers[1..] {
            assert_eq!(opener.open(&mut sealed(sealer, b"x"), &ring(), NOW), Err(Rejected::Own));
        }
        assert_eq!(opener.own.len(), MAX_OWN_SESSIONS);
    }

    #[test]
    fn session_cache_evicts_least_recently_used() {
        let (mut used, mut opener) = pair();
        for _ in 0..MAX_SESSIONS + 10 {
            assert!(opener.open(&mut sealed(&mut used, b"x")).is_ok());
            let mut once = Sealer::new(ring().current(), NOW).unwrap();
            assert!(opener.open(&mut sealed(&mut once, b"x")).is_ok());
        }
        assert_eq!(opener.0.sessions.len(), MAX_SESSIONS);
        assert!(opener.0.sessions.contains_key(&used.session()));
    }

    #[test]
    fn oversized_datagrams_are_rejected() {
        let (mut sealer, mut opener) = pair();
        let mut out = Vec::new();
        assert!(sealer.seal(&vec![0; MAX_DATAGRAM - OVERHEAD], &mut out));
        assert!(opener.open(&mut out).is_ok());
        assert!(!sealer.seal(&vec![0; MAX_DATAGRAM - OVERHEAD + 1], &mut out));
        assert_eq!(opener.open(&mut vec![VERSION; MAX_DATAGRAM + 1]), Err(Rejected::Malformed));
    }
}

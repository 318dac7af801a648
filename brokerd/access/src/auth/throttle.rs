//! Slows down password guessing. Wrong passwords are counted by user name, address and client id, so that a client
//! delays only itself. If one network sends many wrong passwords for one name, its attempts are spaced out, except for
//! clients that logged in before. Unknown names are treated alike, so that nobody learns which names exist.

use std::hash::{BuildHasher, RandomState};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use brokerd_config::Network;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::lru::LruMap;
use super::{Credentials, Denied};

/// The period, in milliseconds, in which `FREE_ATTEMPTS` wrong passwords cause no pause.
const WINDOW_MS: u64 = 60_000;
const FREE_ATTEMPTS: usize = 4;
/// The first and the longest pause, in milliseconds. Each pause is twice as long as the last.
const MIN_PAUSE_MS: u64 = 1000;
const MAX_PAUSE_MS: u64 = 30_000;
/// The number of distinct wrong passwords in a minute, for one name from one network, at which the network is
/// throttled. A house full of devices with old passwords sends fewer.
const NETWORK_THRESHOLD: u32 = 20;
/// The longest wait of a client in a throttled network.
const MAX_WAIT_MS: u64 = 5000;

#[derive(Clone, Copy, Debug)]
pub(super) struct ThrottleKey {
    client: u64,
    network: u64,
}

/// Recent wrong passwords; `None` if they are not counted.
#[derive(Clone, Default)]
pub(super) struct Throttle(Option<Arc<ThrottleState>>);

struct ThrottleState {
    started_at: Instant,
    hasher: RandomState,
    clients: Mutex<LruMap<ClientFailures>>,
    networks: Mutex<LruMap<NetworkFailures>>,
    /// Clients that logged in before. Wrong passwords cannot evict them.
    trusted: Mutex<LruMap<bool>>,
}

/// A user name with an address and a client id. Clients with generated ids share one entry.
#[derive(Debug, Default)]
struct ClientFailures {
    all: Backoff,
    /// Passwords that were not tried before. A device that repeats an old password counts once.
    distinct: Backoff,
}

/// Times are in milliseconds. The clock starts at one minute, so that 0 is always long ago.
#[derive(Debug, Default)]
struct Backoff {
    last_failures: [u64; FREE_ATTEMPTS],
    pause: u64,
    until: u64,
}

impl Backoff {
    fn record_failure(&mut self, now: u64) {
        let is_too_many = now < self.last_failures[0] + WINDOW_MS;
        self.last_failures.rotate_left(1);
        self.last_failures[FREE_ATTEMPTS - 1] = now;
        // After a pause, the next one is twice as long, unless the client was quiet for a minute.
        let is_going_on = self.pause > 0 && now < self.until + WINDOW_MS;
        if is_too_many || is_going_on {
            self.pause = if is_going_on { (self.pause * 2).min(MAX_PAUSE_MS) } else { MIN_PAUSE_MS };
            self.until = now + self.pause;
        } else {
            self.pause = 0;
        }
    }
}

#[derive(Debug, Default)]
struct NetworkFailures {
    window_start: u64,
    failures: u32,
    /// The time between two attempts; 0 if the network is not throttled.
    interval: u64,
    until: u64,
    last_attempt: u64,
}

impl NetworkFailures {
    fn record_failure(&mut self, now: u64) {
        if now >= self.until {
            self.interval = 0;
        }
        if now >= self.window_start + WINDOW_MS {
            (self.window_start, self.failures) = (now, 0);
        }
        self.failures += 1;
        if self.failures >= NETWORK_THRESHOLD || self.interval > 0 {
            self.interval = (self.interval * 5 / 4).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS);
            self.until = now + WINDOW_MS;
        }
    }

    const fn is_throttled(&self, now: u64) -> bool {
        now < self.until
    }

    /// How long the next client waits; `None` if that is longer than `MAX_WAIT_MS`.
    fn reserve_attempt(&mut self, now: u64) -> Option<u64> {
        let turn = now.max(self.last_attempt + self.interval);
        let wait = (turn - now <= MAX_WAIT_MS).then_some(turn - now)?;
        self.last_attempt = turn;
        Some(wait)
    }
}

impl ThrottleState {
    fn now(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX / 2) + WINDOW_MS
    }

    fn is_paused(&self, who: ThrottleKey, until: fn(&ClientFailures) -> u64) -> bool {
        let now = self.now();
        self.clients.lock().get(who.client).is_some_and(|client| now < until(client))
    }

    fn is_throttled(&self, who: ThrottleKey) -> bool {
        let now = self.now();
        let is_crowded = self.networks.lock().get(who.network).is_some_and(|crowd| crowd.is_throttled(now));
        is_crowded && self.trusted.lock().get(who.client).is_none()
    }
}

impl Throttle {
    pub(super) fn new(is_wanted: bool) -> Self {
        let counted = || ThrottleState {
            started_at: Instant::now(),
            hasher: RandomState::new(),
            clients: Mutex::default(),
            networks: Mutex::default(),
            trusted: Mutex::default(),
        };
        Self(is_wanted.then(|| Arc::new(counted())))
    }

    pub(super) const fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn key(&self, given: &Credentials, name: &str) -> ThrottleKey {
        let Some(counted) = &self.0 else { return ThrottleKey { client: 0, network: 0 } };
        let (name, address) = (given.full_name(name), given.ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()).to_canonical());
        let client_id = if given.has_made_up_id { "" } else { &*given.client_id };
        let bits = if address.is_ipv4() { 24 } else { 56 };
        ThrottleKey {
            client: counted.hasher.hash_one((&name, address, client_id)),
            network: counted.hasher.hash_one((&name, Network::around(address, bits))),
        }
    }

    /// Waits until this client may try a password. A comparison with a cached correct password counts too, because it
    /// is also a guess. Returns whether the client reserved an attempt in a throttled network.
    pub(super) async fn wait_for_attempt(&self, who: ThrottleKey) -> Result<bool, Denied> {
        let Some(counted) = &self.0 else { return Ok(false) };
        if counted.is_paused(who, |client| client.distinct.until) {
            return Err(Denied::Throttled);
        }
        if !counted.is_throttled(who) {
            return Ok(false);
        }
        let wait =
            counted.networks.lock().entry(who.network).reserve_attempt(counted.now()).ok_or(Denied::Throttled)?;
        tokio::time::sleep(Duration::from_millis(wait)).await;
        Ok(true)
    }

    /// Whether to skip this check, because other guesses of the client failed while this one waited.
    pub(super) fn should_skip(&self, who: ThrottleKey, has_turn: bool) -> bool {
        let Some(counted) = &self.0 else { return false };
        counted.is_paused(who, |client| client.distinct.until) || !has_turn && counted.is_throttled(who)
    }

    /// Whether the client must pause if its next password is wrong too.
    pub(super) fn would_pause(&self, who: ThrottleKey) -> bool {
        self.0.as_ref().is_some_and(|counted| counted.is_paused(who, |client| client.all.until))
    }

    /// Counts a wrong password that was not tried before.
    pub(super) fn record_new_failure(&self, who: ThrottleKey) {
        let Some(counted) = &self.0 else { return };
        let now = counted.now();
        counted.clients.lock().entry(who.client).distinct.record_failure(now);
        counted.networks.lock().entry(who.network).record_failure(now);
    }

    /// Counts any refused login.
    pub(super) fn record_refusal(&self, who: ThrottleKey) {
        if let Some(counted) = &self.0 {
            counted.clients.lock().entry(who.client).all.record_failure(counted.now());
        }
    }

    pub(super) fn record_success(&self, who: ThrottleKey) {
        if let Some(counted) = &self.0 {
            *counted.trusted.lock().entry(who.client) = true;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn fifth_wrong_password_starts_backoff() {
        let (mut pace, mut now) = (Backoff::default(), WINDOW_MS);
        for _ in 0..4 {
            pace.record_failure(now);
            assert_eq!(pace.until, 0);
            now += 14_000;
        }
        let mut pauses = Vec::new();
        for _ in 0..8 {
            pace.record_failure(now);
            pauses.push((pace.until - now) / 1000);
            now = pace.until;
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 30, 30, 30]);
        now += WINDOW_MS;
        pace.record_failure(now);
        assert!(pace.until < now, "a minute is over, and one may be wrong again");
    }

    #[test]
    fn four_failures_a_minute_never_pause() {
        let mut pace = Backoff::default();
        (0..100).for_each(|turn| pace.record_failure(WINDOW_MS + turn * 15_000));
        assert_eq!(pace.until, 0);
    }

    #[test]
    fn network_throttle_grows_until_failures_stop() {
        let (mut crowd, mut now) = (NetworkFailures::default(), WINDOW_MS);
        (1..NETWORK_THRESHOLD).for_each(|_| crowd.record_failure(now));
        assert!(!crowd.is_throttled(now), "a house with old passwords is no crowd");
        crowd.record_failure(now);
        let waits: Vec<_> = (0..7).map(|_| crowd.reserve_attempt(now)).collect();
        assert_eq!(waits, [Some(0), Some(1000), Some(2000), Some(3000), Some(4000), Some(5000), None]);
        for _ in 0..20 {
            now += crowd.interval;
            crowd.record_failure(now);
        }
        assert_eq!(crowd.interval, MAX_PAUSE_MS);
        assert!(!crowd.is_throttled(now + WINDOW_MS));
        crowd.record_failure(now + WINDOW_MS);
        assert!(!crowd.is_throttled(now + WINDOW_MS), "it begins anew");
    }

    fn key_of(guesses: &Throttle, client_id: &str, address: &str, name: &str) -> ThrottleKey {
        let given = Credentials { client_id: client_id.into(), ip: address.parse().ok(), ..Credentials::default() };
        guesses.key(&given, name)
    }

    #[tokio::test]
    async fn guessing_client_delays_only_itself() {
        let guesses = Throttle::new(true);
        let guesser = key_of(&guesses, "plug", "10.0.0.1", "home");
        for _ in 0..6 {
            guesses.record_new_failure(guesser);
        }
        assert_eq!(guesses.wait_for_attempt(guesser).await, Err(Denied::Throttled));
        assert!(guesses.should_skip(guesser, true));
        for (client_id, address, name) in
            [("lamp", "10.0.0.1", "home"), ("plug", "10.0.0.2", "home"), ("plug", "10.0.0.1", "other")]
        {
            let tried = guesses.wait_for_attempt(key_of(&guesses, client_id, address, name)).await;
            assert_eq!(tried, Ok(false), "{client_id} {address} {name}");
        }
    }

    #[tokio::test]
    async fn repeated_password_is_one_guess() {
        let guesses = Throttle::new(true);
        let plug = key_of(&guesses, "plug", "10.0.0.1", "home");
        guesses.record_new_failure(plug);
        (0..6).for_each(|_| guesses.record_refusal(plug));
        assert!(guesses.would_pause(plug));
        assert_eq!(guesses.wait_for_attempt(plug).await, Ok(false), "another password may be the right one");
    }

    #[tokio::test(start_paused = true)]
    async fn network_throttle_spares_trusted_clients() {
        let guesses = Throttle::new(true);
        let (lamp, new) = (key_of(&guesses, "lamp", "10.0.0.9", "home"), key_of(&guesses, "new", "10.0.0.9", "home"));
        guesses.record_success(lamp);
        for client in 0..NETWORK_THRESHOLD {
            guesses.record_new_failure(key_of(&guesses, &client.to_string(), "10.0.0.1", "home"));
        }
        assert!(guesses.should_skip(new, false) && !guesses.should_skip(new, true));
        assert_eq!((guesses.wait_for_attempt(lamp).await, guesses.wait_for_attempt(new).await), (Ok(false), Ok(true)));
        assert_eq!(guesses.wait_for_attempt(key_of(&guesses, "new", "10.0.1.9", "home")).await, Ok(false));
    }
}

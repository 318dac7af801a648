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

use super::latest::Latest;
use super::{Credentials, Denied};

/// The period, in milliseconds, in which `FREE_ATTEMPTS` wrong passwords cause no pause.
const MINUTE: u64 = 60_000;
const FREE: usize = 4;
/// The first and the longest pause, in milliseconds. Each pause is twice as long as the last.
const FIRST: u64 = 1000;
const MAX_VALUE: u64 = 30_000;
/// The number of distinct wrong passwords in a minute, for one name from one network, at which the network is
/// throttled. A house full of devices with old passwords sends fewer.
const CROWD: u32 = 20;
/// The longest wait of a client in a throttled network.
const WAIT_LIMIT: u64 = 5000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Guesser {
    client: u64,
    crowd: u64,
}

/// Recent wrong passwords; `None` if they are not counted.
#[derive(Clone, Default)]
pub(super) struct Guesses(Option<Arc<Counted>>);

struct Counted {
    begun: Instant,
    hasher: RandomState,
    clients: Mutex<Latest<Client>>,
    crowds: Mutex<Latest<Crowd>>,
    /// Clients that logged in before. Wrong passwords cannot evict them.
    known: Mutex<Latest<bool>>,
}

/// A user name with an address and a client id. Clients with generated ids share one entry.
#[derive(Debug, Default)]
struct Client {
    all: Pace,
    /// Passwords that were not tried before. A device that repeats an old password counts once.
    new: Pace,
}

/// Times are in milliseconds. The clock starts at one minute, so that 0 is always long ago.
#[derive(Debug, Default)]
struct Pace {
    last: [u64; FREE],
    pause: u64,
    until: u64,
}

impl Pace {
    fn note(&mut self, now: u64) {
        let is_too_many = now < self.last[0] + MINUTE;
        self.last.rotate_left(1);
        self.last[FREE - 1] = now;
        // After a pause, the next one is twice as long, unless the client was quiet for a minute.
        let is_going_on = self.pause > 0 && now < self.until + MINUTE;
        if is_too_many || is_going_on {
            self.pause = if is_going_on { (self.pause * 2).min(MAX_VALUE) } else { FIRST };
            self.until = now + self.pause;
        } else {
            self.pause = 0;
        }
    }
}

#[derive(Debug, Default)]
struct Crowd {
    begun: u64,
    wrong: u32,
    /// The time between two attempts; 0 if the network is not throttled.
    each: u64,
    until: u64,
    turn: u64,
}

impl Crowd {
    fn note(&mut self, now: u64) {
        if now >= self.until {
            self.each = 0;
        }
        if now >= self.begun + MINUTE {
            (self.begun, self.wrong) = (now, 0);
        }
        self.wrong += 1;
        if self.wrong >= CROWD || self.each > 0 {
            self.each = (self.each * 5 / 4).clamp(FIRST, MAX_VALUE);
            self.until = now + MINUTE;
        }
    }

    const fn takes_turns(&self, now: u64) -> bool {
        now < self.until
    }

    /// How long the next client waits; `None` if that is longer than `WAIT_LIMIT`.
    fn wait(&mut self, now: u64) -> Option<u64> {
        let turn = now.max(self.turn + self.each);
        let wait = (turn - now <= WAIT_LIMIT).then_some(turn - now)?;
        self.turn = turn;
        Some(wait)
    }
}

impl Counted {
    fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX / 2) + MINUTE
    }

    fn pauses(&self, who: Guesser, until: fn(&Client) -> u64) -> bool {
        let now = self.now();
        self.clients.lock().get(who.client).is_some_and(|client| now < until(client))
    }

    fn takes_turns(&self, who: Guesser) -> bool {
        let now = self.now();
        let is_crowded = self.crowds.lock().get(who.crowd).is_some_and(|crowd| crowd.takes_turns(now));
        is_crowded && self.known.lock().get(who.client).is_none()
    }
}

impl Guesses {
    pub(super) fn new(is_wanted: bool) -> Self {
        let counted = || Counted {
            begun: Instant::now(),
            hasher: RandomState::new(),
            clients: Mutex::default(),
            crowds: Mutex::default(),
            known: Mutex::default(),
        };
        Self(is_wanted.then(|| Arc::new(counted())))
    }

    pub(super) const fn are_counted(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn guesser(&self, given: &Credentials, name: &str) -> Guesser {
        let Some(counted) = &self.0 else { return Guesser { client: 0, crowd: 0 } };
        let (name, address) = (given.known_as(name), given.ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()).to_canonical());
        let client_id = if given.has_made_up_id { "" } else { &*given.client_id };
        let bits = if address.is_ipv4() { 24 } else { 56 };
        Guesser {
            client: counted.hasher.hash_one((&name, address, client_id)),
            crowd: counted.hasher.hash_one((&name, Network::around(address, bits))),
        }
    }

    /// Waits until this client may try a password. A comparison with a cached correct password counts too, because it
    /// is also a guess. Returns whether the client reserved an attempt in a throttled network.
    pub(super) async fn may_try(&self, who: Guesser) -> Result<bool, Denied> {
        let Some(counted) = &self.0 else { return Ok(false) };
        if counted.pauses(who, |client| client.new.until) {
            return Err(Denied::Throttled);
        }
        if !counted.takes_turns(who) {
            return Ok(false);
        }
        let wait = counted.crowds.lock().entry(who.crowd).wait(counted.now()).ok_or(Denied::Throttled)?;
        tokio::time::sleep(Duration::from_millis(wait)).await;
        Ok(true)
    }

    /// Whether to skip this check, because other guesses of the client failed while this one waited.
    pub(super) fn is_too_late(&self, who: Guesser, has_turn: bool) -> bool {
        let Some(counted) = &self.0 else { return false };
        counted.pauses(who, |client| client.new.until) || !has_turn && counted.takes_turns(who)
    }

    /// Whether the client must pause if its next password is wrong too.
    pub(super) fn is_to_pause(&self, who: Guesser) -> bool {
        self.0.as_ref().is_some_and(|counted| counted.pauses(who, |client| client.all.until))
    }

    /// Counts a wrong password that was not tried before.
    pub(super) fn note_new(&self, who: Guesser) {
        let Some(counted) = &self.0 else { return };
        let now = counted.now();
        counted.clients.lock().entry(who.client).new.note(now);
        counted.crowds.lock().entry(who.crowd).note(now);
    }

    /// Counts any refused login.
    pub(super) fn note(&self, who: Guesser) {
        if let Some(counted) = &self.0 {
            counted.clients.lock().entry(who.client).all.note(counted.now());
        }
    }

    pub(super) fn note_right(&self, who: Guesser) {
        if let Some(counted) = &self.0 {
            *counted.known.lock().entry(who.client) = true;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn fifth_wrong_password_starts_backoff() {
        let (mut pace, mut now) = (Pace::default(), MINUTE);
        for _ in 0..4 {
            pace.note(now);
            assert_eq!(pace.until, 0);
            now += 14_000;
        }
        let mut pauses = Vec::new();
        for _ in 0..8 {
            pace.note(now);
            pauses.push((pace.until - now) / 1000);
            now = pace.until;
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 30, 30, 30]);
        now += MINUTE;
        pace.note(now);
        assert!(pace.until < now, "a minute is over, and one may be wrong again");
    }

    #[test]
    fn who_is_wrong_four_times_a_minute_for_ever_never_pauses() {
        let mut pace = Pace::default();
        (0..100).for_each(|turn| pace.note(MINUTE + turn * 15_000));
        assert_eq!(pace.until, 0);
    }

    #[test]
    fn crowd_gets_slower_until_it_is_quiet() {
        let (mut crowd, mut now) = (Crowd::default(), MINUTE);
        (1..CROWD).for_each(|_| crowd.note(now));
        assert!(!crowd.takes_turns(now), "a house with old passwords is no crowd");
        crowd.note(now);
        let waits: Vec<_> = (0..7).map(|_| crowd.wait(now)).collect();
        assert_eq!(waits, [Some(0), Some(1000), Some(2000), Some(3000), Some(4000), Some(5000), None]);
        for _ in 0..20 {
            now += crowd.each;
            crowd.note(now);
        }
        assert_eq!(crowd.each, MAX_VALUE);
        assert!(!crowd.takes_turns(now + MINUTE));
        crowd.note(now + MINUTE);
        assert!(!crowd.takes_turns(now + MINUTE), "it begins anew");
    }

    fn who(guesses: &Guesses, client_id: &str, address: &str, name: &str) -> Guesser {
        let given = Credentials { client_id: client_id.into(), ip: address.parse().ok(), ..Credentials::default() };
        guesses.guesser(&given, name)
    }

    #[tokio::test]
    async fn guesser_holds_up_itself_alone() {
        let guesses = Guesses::new(true);
        let guesser = who(&guesses, "plug", "10.0.0.1", "home");
        for _ in 0..6 {
            guesses.note_new(guesser);
        }
        assert_eq!(guesses.may_try(guesser).await, Err(Denied::Throttled));
        assert!(guesses.is_too_late(guesser, true));
        for (client_id, address, name) in
            [("lamp", "10.0.0.1", "home"), ("plug", "10.0.0.2", "home"), ("plug", "10.0.0.1", "other")]
        {
            let tried = guesses.may_try(who(&guesses, client_id, address, name)).await;
            assert_eq!(tried, Ok(false), "{client_id} {address} {name}");
        }
    }

    #[tokio::test]
    async fn repeated_password_is_one_guess() {
        let guesses = Guesses::new(true);
        let plug = who(&guesses, "plug", "10.0.0.1", "home");
        guesses.note_new(plug);
        (0..6).for_each(|_| guesses.note(plug));
        assert!(guesses.is_to_pause(plug));
        assert_eq!(guesses.may_try(plug).await, Ok(false), "another password may be the right one");
    }

    #[tokio::test(start_paused = true)]
    async fn many_guessers_of_one_network_hold_up_no_client_that_is_known() {
        let guesses = Guesses::new(true);
        let (lamp, new) = (who(&guesses, "lamp", "10.0.0.9", "home"), who(&guesses, "new", "10.0.0.9", "home"));
        guesses.note_right(lamp);
        for client in 0..CROWD {
            guesses.note_new(who(&guesses, &client.to_string(), "10.0.0.1", "home"));
        }
        assert!(guesses.is_too_late(new, false) && !guesses.is_too_late(new, true));
        assert_eq!((guesses.may_try(lamp).await, guesses.may_try(new).await), (Ok(false), Ok(true)));
        assert_eq!(guesses.may_try(who(&guesses, "new", "10.0.1.9", "home")).await, Ok(false));
    }
}

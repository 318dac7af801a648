//! Counts problems that clients cause repeatedly, where they happen. It never disconnects a client.

use std::time::Duration;

use parking_lot::Mutex;
use platform::hash::HashMap;
use tokio::time::Instant;

use super::{Description, Found};

/// An alarm ends after this time without the problem. Clients that are refused or disconnected wait before they return.
const CALM: Duration = Duration::from_secs(60);
/// The limit for each kind. All further subjects share one entry.
const SUBJECTS: usize = 16;
const OTHERS: &str = " and others";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Repeated {
    Takeover,
    Login,
    /// A client may not publish or subscribe to a topic.
    Forbidden,
    /// Messages are dropped, because the queue of a client is full.
    Lost,
    /// A connected client is a slow consumer.
    Slow,
    /// A client sends as fast as the node reads, or faster than allowed.
    Flood,
    Certificate,
    Limit,
}

/// For each kind: the name of the alarm, the number of occurrences that raise it, and the longest interval between
/// them.
const KINDS: [(&str, u32, Duration); 8] = [
    ("client_id", 5, CALM),
    ("login", 5, CALM),
    ("forbidden", 5, CALM),
    ("lost_messages", 1, CALM),
    ("slow_client", 1, CALM),
    ("flood", 3, Duration::from_secs(3)),
    ("client_certificate", 5, CALM),
    ("limit", 3, CALM),
];

/// A flood counts once per second. Descriptions are updated at this interval too.
const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct Repeats([Mutex<HashMap<String, Seen>>; KINDS.len()]);

#[derive(Debug)]
struct Seen {
    times: u32,
    last: Instant,
    /// The description and the next command.
    told: (Description, String),
    told_at: Option<Instant>,
}

impl Repeats {
    /// Counts a problem. `told` returns the description and the next command. It is called only if somebody may read
    /// them.
    pub fn note<D: Into<Description>>(
        &self,
        kind: Repeated,
        subject: &str,
        now: Instant,
        told: impl FnOnce() -> (D, String),
    ) {
        let (_, enough, apart) = KINDS[kind as usize];
        let mut all = self.0[kind as usize].lock();
        let has_place = all.len() < SUBJECTS || all.contains_key(subject);
        if !has_place && kind == Repeated::Takeover {
            forget_least(&mut all);
        }
        let subject = if has_place || kind == Repeated::Takeover { subject } else { OTHERS };
        let seen = match all.get_mut(subject) {
            Some(seen) => seen,
            None => {
                let new = Seen { times: 0, last: now, told: Default::default(), told_at: None };
                all.entry(subject.to_owned()).or_insert(new)
            }
        };
        let since = now.saturating_duration_since(seen.last);
        if kind == Repeated::Flood && seen.times > 0 && since < SECOND {
            return;
        }
        if seen.times < enough && since > apart {
            seen.times = 0;
        }
        seen.times = seen.times.saturating_add(1);
        seen.last = now;
        let is_fresh = seen.told_at.is_some_and(|told_at| now.saturating_duration_since(told_at) < SECOND);
        if seen.times >= enough && !is_fresh {
            let (description, next) = told();
            (seen.told, seen.told_at) = ((description.into(), next), Some(now));
        }
    }

    /// The problems that are an alarm now. Forgets those that have stopped.
    #[must_use]
    pub fn found(&self, now: Instant) -> Vec<Found> {
        let mut found = Vec::new();
        for ((name, enough, _), all) in KINDS.iter().zip(&self.0) {
            let mut all = all.lock();
            all.retain(|_, seen| now.saturating_duration_since(seen.last) < CALM);
            let enough = all.iter().filter(|(_, seen)| seen.times >= *enough);
            found.extend(enough.map(|(subject, seen)| {
                let (what, next) = seen.told.clone();
                Found::warning(name, subject.trim_start(), what, next)
            }));
        }
        found
    }
}

/// Forgets the client id with the fewest takeovers. When a fleet reconnects, each id is taken over once, which is
/// harmless. Only repeated takeovers of one id matter, so client ids do not share an entry.
fn forget_least(all: &mut HashMap<String, Seen>) {
    let least = all.iter().min_by_key(|(_, seen)| (seen.times, seen.last)).map(|(subject, _)| subject.clone());
    if let Some(subject) = least {
        all.remove(&subject);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told() -> (String, String) {
        ("what".to_owned(), "next".to_owned())
    }
    fn subjects(repeats: &Repeats, now: Instant) -> Vec<String> {
        repeats.found(now).into_iter().map(|found| found.subject).collect()
    }

    #[test]
    fn what_happens_again_and_again_is_found_until_it_has_stopped() {
        let (repeats, mut now) = (Repeats::default(), Instant::now());
        for times in 0..5 {
            assert!(subjects(&repeats, now).is_empty(), "after {times}");
            now += CALM / 2;
            repeats.note(Repeated::Takeover, "pump", now, told);
        }
        assert_eq!(subjects(&repeats, now + CALM / 2), ["pump"]);
        assert!(subjects(&repeats, now + CALM).is_empty(), "it has stopped");
        repeats.note(Repeated::Takeover, "pump", now + CALM, told);
        assert!(subjects(&repeats, now + CALM).is_empty(), "it begins anew");
    }

    #[test]
    fn reconnecting_fleet_hides_no_offender() {
        let (repeats, now) = (Repeats::default(), Instant::now());
        for number in 0..10_000 {
            if number % 10 == 0 {
                repeats.note(Repeated::Takeover, "twin", now, told);
            }
            repeats.note(Repeated::Takeover, &number.to_string(), now, told);
        }
        assert_eq!(subjects(&repeats, now), ["twin"]);
        assert_eq!(repeats.0[Repeated::Takeover as usize].lock().len(), SUBJECTS);
    }

    #[test]
    fn however_often_it_happens_words_are_made_once_a_second() {
        let (repeats, now, mut made) = (Repeats::default(), Instant::now(), 0);
        for millis in 0..2_000 {
            repeats.note(Repeated::Forbidden, "pump", now + Duration::from_millis(millis), || {
                made += 1;
                told()
            });
        }
        assert_eq!(made, 2);
    }

    #[test]
    fn a_flood_lasts_for_seconds_however_much_comes_in_one() {
        let (repeats, now) = (Repeats::default(), Instant::now());
        for _ in 0..1_000 {
            repeats.note(Repeated::Flood, "pump", now, told);
        }
        assert!(subjects(&repeats, now).is_empty());
        for second in 1..3 {
            repeats.note(Repeated::Flood, "pump", now + SECOND * second, told);
        }
        assert_eq!(subjects(&repeats, now + SECOND * 2), ["pump"]);
        for large in 1..10 {
            repeats.note(Repeated::Flood, "now and then", now + SECOND * 10 * large, told);
        }
        assert!(!subjects(&repeats, now + SECOND * 60).contains(&"now and then".to_owned()));
    }

    #[test]
    fn who_invents_names_fills_no_memory_and_is_found_all_the_same() {
        let (repeats, now) = (Repeats::default(), Instant::now());
        for number in 0..10_000 {
            repeats.note(Repeated::Login, &number.to_string(), now, told);
        }
        assert_eq!(subjects(&repeats, now), ["and others"]);
        assert_eq!(repeats.0[Repeated::Login as usize].lock().len(), SUBJECTS + 1);
    }
}

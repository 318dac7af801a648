use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Alarm, Found};
use crate::time::wall_millis;

/// The log has all past alarms.
pub const PAST: usize = 256;

#[derive(Debug, Default)]
pub struct Board(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    found: BTreeMap<(&'static str, &'static str, String), Entry>,
    /// The oldest first.
    past: VecDeque<Alarm>,
    changes: u64,
}

#[derive(Debug)]
struct Entry {
    found: Found,
    since: Instant,
    since_wall: u64,
    is_active: bool,
}

impl Entry {
    fn alarm(&self, until: Option<u64>) -> Alarm {
        let Found { name, subject, what, description, severity, next, .. } = self.found.clone();
        Alarm { name, subject, what, description, severity, next, since: self.since_wall, until }
    }
}

impl Board {
    /// Reports all current problems of a module. Its earlier problems that are not in `found` are over.
    pub fn report(&self, room: &'static str, found: Vec<Found>, now: Instant) {
        let mut kept = self.0.lock();
        let Kept { found: board, past, changes } = &mut *kept;
        let present: BTreeSet<_> = found.iter().map(|it| (it.name, &*it.subject)).collect();
        board.retain(|(by, name, subject), entry| {
            let stays = *by != room || present.contains(&(*name, &**subject));
            if !stays && entry.is_active {
                tracing::info!(alarm = name, subject, "the alarm has ended");
                if past.len() == PAST {
                    past.pop_front();
                }
                past.push_back(entry.alarm(Some(wall_millis())));
                *changes += 1;
            }
            stays
        });
        for found in found {
            let entry = board.entry((room, found.name, found.subject.clone())).or_insert_with(|| Entry {
                found: found.clone(),
                since: now,
                since_wall: wall_millis(),
                is_active: false,
            });
            entry.found = found;
            let is_active = now.saturating_duration_since(entry.since) >= entry.found.patience;
            if is_active && !std::mem::replace(&mut entry.is_active, is_active) {
                *changes += 1;
                let Found { name, description, next, .. } = &entry.found;
                let fields = Some(description.fields_text()).filter(|fields| !fields.is_empty());
                let remedy = Some(&*description.remedy).filter(|remedy| !remedy.is_empty());
                tracing::warn!(alarm = name, numbers = fields, remedy, next, "{}", description.statement);
            }
        }
    }

    /// How often an alarm has begun or ended.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.0.lock().changes
    }

    /// Ordered by module, name and subject.
    #[must_use]
    pub fn active(&self) -> Vec<Alarm> {
        self.0.lock().found.values().filter(|entry| entry.is_active).map(|entry| entry.alarm(None)).collect()
    }

    /// The oldest first.
    #[must_use]
    pub fn past(&self) -> Vec<Alarm> {
        self.0.lock().past.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    fn cut(subject: &str) -> Found {
        Found::critical("partition", subject, "no link".to_owned(), "brokerctl cluster status").after(TIMEOUT)
    }
    fn subjects(board: &Board) -> Vec<String> {
        board.active().into_iter().map(|alarm| alarm.subject).collect()
    }

    #[test]
    fn lasting_problem_raises_alarm() {
        let (board, now) = (Board::default(), Instant::now());
        board.report("cluster", vec![cut("b")], now);
        assert!(subjects(&board).is_empty(), "at once");
        board.report("cluster", vec![cut("b"), cut("c")], now + TIMEOUT);
        assert_eq!(subjects(&board), ["b"], "c is new");
        board.report("cluster", vec![cut("c")], now + TIMEOUT * 2);
        assert_eq!(subjects(&board), ["c"], "b is over");
        board.report("cluster", vec![], now + TIMEOUT * 3);
        board.report("cluster", vec![cut("c")], now + TIMEOUT * 4);
        assert!(subjects(&board).is_empty(), "what comes again begins anew");
    }

    #[test]
    fn a_room_says_nothing_of_what_another_found() {
        let (board, now) = (Board::default(), Instant::now());
        for at in [now, now + TIMEOUT] {
            board.report("cluster", vec![cut("b")], at);
            board.report("store", vec![], at);
        }
        assert_eq!(subjects(&board), ["b"]);
    }

    #[test]
    fn ended_alarms_are_remembered() {
        let (board, now) = (Board::default(), Instant::now());
        board.report("cluster", vec![cut("never active")], now);
        for number in 0..=PAST {
            board.report("cluster", vec![cut(&number.to_string()).after(Duration::ZERO)], now);
        }
        board.report("cluster", vec![], now);
        let past = board.past();
        assert_eq!((past.len(), past[0].subject.as_str()), (PAST, "1"), "the oldest is forgotten");
        assert!(past.iter().all(|alarm| alarm.until.is_some_and(|until| until >= alarm.since)));
    }
}

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Alarm, AlarmCause};
use crate::time::wall_millis;

/// The log has all past alarms.
pub const MAX_PAST_ALARMS: usize = 256;

#[derive(Debug, Default)]
pub struct Board(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    problems: BTreeMap<(&'static str, &'static str, String), Entry>,
    /// The oldest first.
    past: VecDeque<Alarm>,
    changes: u64,
}

#[derive(Debug)]
struct Entry {
    problem: AlarmCause,
    since: Instant,
    since_wall: u64,
    is_active: bool,
}

impl Entry {
    fn alarm(&self, until: Option<u64>) -> Alarm {
        let AlarmCause { name, subject, what, description, severity, next, .. } = self.problem.clone();
        Alarm { name, subject, what, description, severity, next, since: self.since_wall, until }
    }
}

impl Board {
    /// Reports all current problems of a module. Its earlier problems that are not in `found` are over.
    pub fn report(&self, room: &'static str, found: Vec<AlarmCause>, now: Instant) {
        let mut kept = self.0.lock();
        let State { problems: board, past, changes } = &mut *kept;
        let present: BTreeSet<_> = found.iter().map(|it| (it.name, &*it.subject)).collect();
        board.retain(|(by, name, subject), entry| {
            let stays = *by != room || present.contains(&(*name, &**subject));
            if !stays && entry.is_active {
                tracing::info!(alarm = name, subject, "the alarm has ended");
                if past.len() == MAX_PAST_ALARMS {
                    past.pop_front();
                }
                past.push_back(entry.alarm(Some(wall_millis())));
                *changes += 1;
            }
            stays
        });
        for problem in found {
            let entry = board.entry((room, problem.name, problem.subject.clone())).or_insert_with(|| Entry {
                problem: problem.clone(),
                since: now,
                since_wall: wall_millis(),
                is_active: false,
            });
            entry.problem = problem;
            let is_active = now.saturating_duration_since(entry.since) >= entry.problem.patience;
            if is_active && !std::mem::replace(&mut entry.is_active, is_active) {
                *changes += 1;
                let AlarmCause { name, description, next, .. } = &entry.problem;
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
        self.0.lock().problems.values().filter(|entry| entry.is_active).map(|entry| entry.alarm(None)).collect()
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

    fn partition(subject: &str) -> AlarmCause {
        AlarmCause::critical("partition", subject, "no link".to_owned(), "brokerctl cluster status").after(TIMEOUT)
    }
    fn subjects(board: &Board) -> Vec<String> {
        board.active().into_iter().map(|alarm| alarm.subject).collect()
    }

    #[test]
    fn lasting_problem_raises_alarm() {
        let (board, now) = (Board::default(), Instant::now());
        board.report("cluster", vec![partition("b")], now);
        assert!(subjects(&board).is_empty(), "at once");
        board.report("cluster", vec![partition("b"), partition("c")], now + TIMEOUT);
        assert_eq!(subjects(&board), ["b"], "c is new");
        board.report("cluster", vec![partition("c")], now + TIMEOUT * 2);
        assert_eq!(subjects(&board), ["c"], "b is over");
        board.report("cluster", vec![], now + TIMEOUT * 3);
        board.report("cluster", vec![partition("c")], now + TIMEOUT * 4);
        assert!(subjects(&board).is_empty(), "what comes again begins anew");
    }

    #[test]
    fn report_keeps_alarms_of_other_modules() {
        let (board, now) = (Board::default(), Instant::now());
        for at in [now, now + TIMEOUT] {
            board.report("cluster", vec![partition("b")], at);
            board.report("store", vec![], at);
        }
        assert_eq!(subjects(&board), ["b"]);
    }

    #[test]
    fn ended_alarms_are_remembered() {
        let (board, now) = (Board::default(), Instant::now());
        board.report("cluster", vec![partition("never active")], now);
        for number in 0..=MAX_PAST_ALARMS {
            board.report("cluster", vec![partition(&number.to_string()).after(Duration::ZERO)], now);
        }
        board.report("cluster", vec![], now);
        let past = board.past();
        assert_eq!((past.len(), past[0].subject.as_str()), (MAX_PAST_ALARMS, "1"), "the oldest is forgotten");
        assert!(past.iter().all(|alarm| alarm.until.is_some_and(|until| until >= alarm.since)));
    }
}

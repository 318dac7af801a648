//! Copies of other nodes' history, for times when those nodes are gone. Each node follows its next neighbours by name.
//! At the limit, the least recently updated history is evicted.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use brokerd_base::time::wall_millis;
use brokerd_cluster::MemberState;
use parking_lot::Mutex;
use proto::admin::node_answer::Answer as Said;
use proto::admin::node_question::Question;
use proto::admin::{History as Told, HistoryQuestion};

use super::{LIMIT, Past, ROWS, STEP, write};
use crate::node::{Node, Whom, hear};

/// Number of nodes to follow: all others in a cluster of five.
const FOLLOWED: usize = 4;
/// Limit for stored nodes, including departed ones, at 3 MB each.
const KEPT: usize = 8;
/// The deadline for each node, in milliseconds.
const WAIT_LIMIT: u32 = 3_000;
/// Other nodes may write their rows this much later.
const LATE: u64 = 3 * STEP;
/// How far back to ask: slightly less than the ten-second ring covers.
const AGE: u64 = STEP * (ROWS.0 as u64 - 10);
/// The file with the node's name, next to its rows.
const NAME: &str = "name";

struct Other {
    name: String,
    past: Past,
    /// The end of the last requested period.
    asked: u64,
    directory: Option<PathBuf>,
}

#[derive(Default)]
pub(super) struct Others {
    all: Mutex<Vec<Other>>,
    directory: Mutex<Option<PathBuf>>,
}

impl Others {
    /// Loads the histories stored on disk, and stores new ones there.
    pub(super) fn keep_in(&self, directory: &Path) -> io::Result<()> {
        let mut all = self.all.lock();
        for number in 0..KEPT {
            let directory = place(directory, number);
            let Ok(name) = fs::read_to_string(directory.join(NAME)) else { continue };
            let past = Past::default();
            past.keep_in(&directory)?;
            all.push(Other { name, past, asked: 0, directory: Some(directory) });
        }
        *self.directory.lock() = Some(directory.to_owned());
        Ok(())
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.all.lock().iter().map(|other| other.name.clone()).collect()
    }

    pub(super) fn with<T>(&self, name: &str, look: impl FnOnce(&Past) -> T) -> Option<T> {
        self.all.lock().iter().find(|other| other.name == name).map(|other| look(&other.past))
    }

    /// The start of the missing history of another node, whose last row may be unfinished. `None` if it is not stored.
    fn lacks(&self, name: &str, until: u64) -> Option<u64> {
        let all = self.all.lock();
        let other = all.iter().find(|other| other.name == name)?;
        let known = other.past.last().max(other.asked.saturating_sub(LATE));
        Some(known.max(until.saturating_sub(AGE)))
    }

    /// Starts the history of another node. May block, but does not hold the lock meanwhile.
    fn begin(&self, name: &str) -> io::Result<()> {
        let free = {
            let mut all = self.all.lock();
            if all.len() >= KEPT {
                let oldest = all.iter().enumerate().min_by_key(|(_, other)| other.past.last()).map(|(at, _)| at);
                drop(oldest.map(|oldest| all.remove(oldest)));
            }
            let is_taken = |place: &PathBuf| all.iter().any(|other| other.directory.as_ref() == Some(place));
            let directory = self.directory.lock().clone();
            directory.and_then(|it| (0..KEPT).map(|number| place(&it, number)).find(|place| !is_taken(place)))
        };
        let past = Past::default();
        if let Some(free) = &free {
            clear(free)?;
            past.keep_in(free)?;
            fs::write(free.join(NAME), name)?;
        }
        self.all.lock().push(Other { name: name.to_owned(), past, asked: 0, directory: free });
        Ok(())
    }

    fn learn(&self, name: &str, told: &Told, from: u64, until: u64) -> Vec<super::Write> {
        let mut all = self.all.lock();
        let Some(other) = all.iter_mut().find(|other| other.name == name) else { return Vec::new() };
        other.asked = until;
        other.past.learn(told, from)
    }
}

fn place(directory: &Path, number: usize) -> PathBuf {
    directory.join("others").join(number.to_string())
}

fn clear(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// After a rename of this node, stores its old history as a peer's, because other nodes know it by the old name.
pub(super) fn hand_over(directory: &Path, name: &str) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let former = fs::read_to_string(directory.join(NAME)).unwrap_or_default();
    if former == name {
        return Ok(());
    }
    if !former.is_empty() {
        let is_free = |number: &usize| !place(directory, *number).join(NAME).exists();
        let successor = place(directory, (0..KEPT).find(is_free).unwrap_or(0));
        clear(&successor)?;
        fs::create_dir_all(&successor)?;
        for file in ["10s", "1m"] {
            fs::rename(directory.join(file), successor.join(file))?;
        }
        fs::write(successor.join(NAME), former)?;
    }
    fs::write(directory.join(NAME), name)
}

/// Asks the next live nodes by name for their new rows.
pub(super) async fn follow(node: &Arc<Node>) {
    let members = node.asker.members();
    let own = node.asker.name();
    let live = members.iter().filter(|member| !member.is_self && member.state == MemberState::Up);
    let mut names: Vec<&str> = live.map(|member| &*member.name).collect();
    names.sort_unstable_by_key(|name| (*name < own, *name));
    for name in names.into_iter().take(FOLLOWED) {
        let until = wall_millis().next_multiple_of(STEP);
        if node.history.others.lacks(name, until).is_none() {
            let (begins, name) = (node.clone(), name.to_owned());
            let begun = brokerd_base::blocking(move || begins.history.others.begin(&name)).await;
            if let Ok(Err(error)) = begun {
                tracing::warn!(%error, "cannot store the history of removed nodes");
            }
        }
        let Some(mut from) = node.history.others.lacks(name, until) else { continue };
        while from < until {
            let end = until.min(from + STEP * LIMIT);
            let question = HistoryQuestion { from, until: end, step_ms: STEP, ..HistoryQuestion::default() };
            let Ok(said) = node.ask(Question::History(question), Whom::One(name)).await else { break };
            for (_, said) in said {
                if let Said::History(told) = said
                    && told.step_ms == STEP
                {
                    write(node.history.others.learn(name, &told, from, end)).await;
                }
            }
            from = end;
        }
    }
}

/// Asks other nodes for their copies of this node's history.
pub(super) async fn recall(node: &Node) {
    let until = wall_millis() / STEP * STEP;
    let mut from = until.saturating_sub(AGE);
    while from < until {
        let end = until.min(from + STEP * LIMIT);
        let of = node.asker.name().to_owned();
        let question = HistoryQuestion { from, until: end, step_ms: STEP, of: of.clone() };
        let (said, _) = hear(node, Question::History(question), WAIT_LIMIT).await;
        for (_, said) in said {
            let Said::History(told) = said else { continue };
            if told.of == of && told.step_ms == STEP {
                write(node.history.own.learn(&told, from)).await;
            }
        }
        from = end;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::super::series::PLACES;
    use super::*;

    fn note(others: &Others, name: &str, at: u64) {
        if others.lacks(name, at).is_none() {
            others.begin(name).unwrap();
        }
        let writes = others.with(name, |past| past.note(at, [1.0; PLACES])).unwrap();
        writes.into_iter().for_each(|write| write.run().unwrap());
    }

    #[test]
    fn least_recent_node_history_makes_room() {
        let directory = tempfile::tempdir().unwrap();
        let open = || {
            let others = Others::default();
            others.keep_in(directory.path()).unwrap();
            others
        };
        let others = open();
        let now = wall_millis() / STEP * STEP;
        for number in 0..=KEPT as u64 {
            note(&others, &format!("n{number}"), now + number * STEP);
        }
        drop(others);
        let mut names = open().names();
        names.sort();
        assert_eq!(names, (1..=KEPT).map(|number| format!("n{number}")).collect::<Vec<_>>());
        assert_eq!(open().with("n3", Past::last), Some(now + 2 * STEP));
        assert_eq!(open().lacks("n3", now + 10 * STEP), Some(now + 2 * STEP));
    }

    #[test]
    fn renamed_node_keeps_its_old_history() {
        let directory = tempfile::tempdir().unwrap();
        let now = wall_millis() / STEP * STEP;
        for (name, own) in [("old", 0), ("old", now), ("new", 0)] {
            hand_over(directory.path(), name).unwrap();
            let past = Past::default();
            past.keep_in(directory.path()).unwrap();
            assert_eq!(past.last(), own, "{name}");
            if name == "old" {
                past.note(now + STEP, [1.0; PLACES]).into_iter().for_each(|write| write.run().unwrap());
            }
        }
        let others = Others::default();
        others.keep_in(directory.path()).unwrap();
        assert_eq!(others.with("old", Past::last), Some(now));
    }
}

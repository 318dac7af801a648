//! Copies of other nodes' history, for times when those nodes are gone. Each node follows its next neighbours by name.
//! At the limit, the least recently updated history is evicted.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use brokerd_base::time::wall_millis;
use brokerd_cluster::MemberState;
use parking_lot::Mutex;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{History as PeerHistory, HistoryQuestion};

use super::{MAX_POINTS, NodeHistory, RING_SIZES, STEP, write};
use crate::node::{Node, Target, poll_nodes};

/// Number of nodes to follow: all others in a cluster of five.
const MAX_POLLED_PEERS: usize = 4;
/// Limit for stored nodes, including departed ones, at 3 MB each.
const MAX_STORED_PEERS: usize = 8;
/// The deadline for each node, in milliseconds.
const TIMEOUT_MS: u32 = 3_000;
/// Other nodes may write their rows this much later.
const MAX_LAG: u64 = 3 * STEP;
/// How far back to ask: slightly less than the ten-second ring covers.
const MAX_AGE: u64 = STEP * (RING_SIZES.0 as u64 - 10);
/// The file with the node's name, next to its rows.
const NAME_FILE: &str = "name";

struct Peer {
    name: String,
    history: NodeHistory,
    /// The end of the last requested period.
    fetched_until: u64,
    directory: Option<PathBuf>,
}

#[derive(Default)]
pub(super) struct Peers {
    all: Mutex<Vec<Peer>>,
    directory: Mutex<Option<PathBuf>>,
}

impl Peers {
    /// Loads the histories stored on disk, and stores new ones there.
    pub(super) fn persist_in(&self, directory: &Path) -> io::Result<()> {
        let mut all = self.all.lock();
        for number in 0..MAX_STORED_PEERS {
            let directory = slot_dir(directory, number);
            let Ok(name) = fs::read_to_string(directory.join(NAME_FILE)) else { continue };
            let history = NodeHistory::default();
            history.persist_in(&directory)?;
            all.push(Peer { name, history, fetched_until: 0, directory: Some(directory) });
        }
        *self.directory.lock() = Some(directory.to_owned());
        Ok(())
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.all.lock().iter().map(|other| other.name.clone()).collect()
    }

    pub(super) fn with_history<T>(&self, name: &str, look: impl FnOnce(&NodeHistory) -> T) -> Option<T> {
        self.all.lock().iter().find(|other| other.name == name).map(|other| look(&other.history))
    }

    /// The start of the missing history of another node, whose last row may be unfinished. `None` if it is not stored.
    fn first_missing_time(&self, name: &str, until: u64) -> Option<u64> {
        let all = self.all.lock();
        let other = all.iter().find(|other| other.name == name)?;
        let known = other.history.last().max(other.fetched_until.saturating_sub(MAX_LAG));
        Some(known.max(until.saturating_sub(MAX_AGE)))
    }

    /// Starts the history of another node. May block, but does not hold the lock meanwhile.
    fn add(&self, name: &str) -> io::Result<()> {
        let free = {
            let mut all = self.all.lock();
            if all.len() >= MAX_STORED_PEERS {
                let oldest = all.iter().enumerate().min_by_key(|(_, other)| other.history.last()).map(|(at, _)| at);
                drop(oldest.map(|oldest| all.remove(oldest)));
            }
            let is_taken = |place: &PathBuf| all.iter().any(|other| other.directory.as_ref() == Some(place));
            let directory = self.directory.lock().clone();
            directory
                .and_then(|it| (0..MAX_STORED_PEERS).map(|number| slot_dir(&it, number)).find(|place| !is_taken(place)))
        };
        let history = NodeHistory::default();
        if let Some(free) = &free {
            clear(free)?;
            history.persist_in(free)?;
            fs::write(free.join(NAME_FILE), name)?;
        }
        self.all.lock().push(Peer { name: name.to_owned(), history, fetched_until: 0, directory: free });
        Ok(())
    }

    fn merge(&self, name: &str, told: &PeerHistory, from: u64, until: u64) -> Vec<super::PendingWrite> {
        let mut all = self.all.lock();
        let Some(other) = all.iter_mut().find(|other| other.name == name) else { return Vec::new() };
        other.fetched_until = until;
        other.history.merge(told, from)
    }
}

fn slot_dir(directory: &Path, number: usize) -> PathBuf {
    directory.join("others").join(number.to_string())
}

fn clear(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// After a rename of this node, stores its old history as a peer's, because other nodes know it by the old name.
pub(super) fn handle_rename(directory: &Path, name: &str) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let former = fs::read_to_string(directory.join(NAME_FILE)).unwrap_or_default();
    if former == name {
        return Ok(());
    }
    if !former.is_empty() {
        let is_free = |number: &usize| !slot_dir(directory, *number).join(NAME_FILE).exists();
        let successor = slot_dir(directory, (0..MAX_STORED_PEERS).find(is_free).unwrap_or(0));
        clear(&successor)?;
        fs::create_dir_all(&successor)?;
        for file in ["10s", "1m"] {
            fs::rename(directory.join(file), successor.join(file))?;
        }
        fs::write(successor.join(NAME_FILE), former)?;
    }
    fs::write(directory.join(NAME_FILE), name)
}

/// Asks the next live nodes by name for their new rows.
pub(super) async fn follow(node: &Arc<Node>) {
    let members = node.asker.members();
    let own = node.asker.name();
    let live = members.iter().filter(|member| !member.is_self && member.state == MemberState::Up);
    let mut names: Vec<&str> = live.map(|member| &*member.name).collect();
    names.sort_unstable_by_key(|name| (*name < own, *name));
    for name in names.into_iter().take(MAX_POLLED_PEERS) {
        let until = wall_millis().next_multiple_of(STEP);
        if node.history.peers.first_missing_time(name, until).is_none() {
            let (begins, name) = (node.clone(), name.to_owned());
            let begun = brokerd_base::blocking(move || begins.history.peers.add(&name)).await;
            if let Ok(Err(error)) = begun {
                tracing::warn!(%error, "cannot store the history of removed nodes");
            }
        }
        let Some(mut from) = node.history.peers.first_missing_time(name, until) else { continue };
        while from < until {
            let end = until.min(from + STEP * MAX_POINTS);
            let question = HistoryQuestion { from, until: end, step_ms: STEP, ..HistoryQuestion::default() };
            let Ok(said) = node.ask(Question::History(question), Target::One(name)).await else { break };
            for (_, said) in said {
                if let Reply::History(told) = said
                    && told.step_ms == STEP
                {
                    write(node.history.peers.merge(name, &told, from, end)).await;
                }
            }
            from = end;
        }
    }
}

/// Asks other nodes for their copies of this node's history.
pub(super) async fn restore_own_history(node: &Node) {
    let until = wall_millis() / STEP * STEP;
    let mut from = until.saturating_sub(MAX_AGE);
    while from < until {
        let end = until.min(from + STEP * MAX_POINTS);
        let of = node.asker.name().to_owned();
        let question = HistoryQuestion { from, until: end, step_ms: STEP, of: of.clone() };
        let (said, _) = poll_nodes(node, Question::History(question), TIMEOUT_MS).await;
        for (_, said) in said {
            let Reply::History(told) = said else { continue };
            if told.of == of && told.step_ms == STEP {
                write(node.history.own.merge(&told, from)).await;
            }
        }
        from = end;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::super::series::COLUMNS;
    use super::*;

    fn record(others: &Peers, name: &str, at: u64) {
        if others.first_missing_time(name, at).is_none() {
            others.add(name).unwrap();
        }
        let writes = others.with_history(name, |past| past.record(at, [1.0; COLUMNS])).unwrap();
        writes.into_iter().for_each(|write| write.run().unwrap());
    }

    #[test]
    fn least_recent_history_is_evicted() {
        let directory = tempfile::tempdir().unwrap();
        let open = || {
            let others = Peers::default();
            others.persist_in(directory.path()).unwrap();
            others
        };
        let others = open();
        let now = wall_millis() / STEP * STEP;
        for number in 0..=MAX_STORED_PEERS as u64 {
            record(&others, &format!("n{number}"), now + number * STEP);
        }
        drop(others);
        let mut names = open().names();
        names.sort();
        assert_eq!(names, (1..=MAX_STORED_PEERS).map(|number| format!("n{number}")).collect::<Vec<_>>());
        assert_eq!(open().with_history("n3", NodeHistory::last), Some(now + 2 * STEP));
        assert_eq!(open().first_missing_time("n3", now + 10 * STEP), Some(now + 2 * STEP));
    }

    #[test]
    fn renamed_node_keeps_its_old_history() {
        let directory = tempfile::tempdir().unwrap();
        let now = wall_millis() / STEP * STEP;
        for (name, own) in [("old", 0), ("old", now), ("new", 0)] {
            handle_rename(directory.path(), name).unwrap();
            let past = NodeHistory::default();
            past.persist_in(directory.path()).unwrap();
            assert_eq!(past.last(), own, "{name}");
            if name == "old" {
                past.record(now + STEP, [1.0; COLUMNS]).into_iter().for_each(|write| write.run().unwrap());
            }
        }
        let others = Peers::default();
        others.persist_in(directory.path()).unwrap();
        assert_eq!(others.with_history("old", NodeHistory::last), Some(now));
    }
}

//! The recent metrics of this node: rows of ten seconds for a day, and averages of each minute for a week. Each node
//! stores its own history and that of a few others. Requests never wait for the disk.

mod peers;
mod ring;
mod series;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::time::wall_millis;
use parking_lot::Mutex;
use peers::Peers;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{History as PeerHistory, HistoryQuestion, Nothing, Series};
use ring::{PendingWrite, Ring};
use series::{Snapshot, mean, names};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::node::Node;

/// The distance between rows, in milliseconds. Rows are at full tens of seconds of the wall clock, so that those of
/// several nodes can be added.
const STEP: u64 = 10_000;
const MINUTE: u64 = 60_000;
/// How often the unfinished row is written and copied, so that a node that dies keeps its last seconds.
const UPDATE_INTERVAL: u64 = 2_000;
/// 25 hours, and 8 days.
const RING_SIZES: (usize, usize) = (9_000, 11_520);
const MAX_POINTS: u64 = 1_000;

struct Rings {
    ten_seconds: Ring,
    minutes: Ring,
}

struct NodeHistory(Mutex<Rings>);

#[derive(Default)]
pub(super) struct History {
    own: NodeHistory,
    peers: Peers,
}

impl History {
    /// The metrics of a period, with one average for each step. If the request names another node, returns that node's
    /// history.
    pub(super) fn query(&self, question: &HistoryQuestion) -> PeerHistory {
        let mut told = match &*question.of {
            "" => self.own.query(question),
            of => self.peers.with_history(of, |past| past.query(question)).unwrap_or_default(),
        };
        told.of.clone_from(&question.of);
        told.others = self.peers.names();
        told
    }
}

impl Default for NodeHistory {
    fn default() -> Self {
        Self(Mutex::new(Rings { ten_seconds: Ring::new(STEP, RING_SIZES.0), minutes: Ring::new(MINUTE, RING_SIZES.1) }))
    }
}

impl NodeHistory {
    /// Also stores the history on disk. If that fails, it stays in memory.
    fn persist_in(&self, directory: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(directory)?;
        let mut rings = self.0.lock();
        rings.ten_seconds.persist_in(&directory.join("10s"))?;
        rings.minutes.persist_in(&directory.join("1m"))
    }

    /// Adds or replaces the row of the ten seconds before `at`, and the average of its minute.
    fn record(&self, at: u64, values: series::Values) -> Vec<PendingWrite> {
        let mut rings = self.0.lock();
        let of_row = at.saturating_sub(STEP);
        let mut writes: Vec<PendingWrite> = rings.ten_seconds.record(of_row, values).into_iter().collect();
        let minute = of_row / MINUTE * MINUTE;
        let mean = mean(rings.ten_seconds.between(minute, at));
        writes.extend(rings.minutes.record(minute, mean));
        writes
    }

    /// Adds rows from another node. Unknown values do not replace known ones.
    fn merge(&self, told: &PeerHistory, from: u64) -> Vec<PendingWrite> {
        let mut writes = Vec::new();
        let length = told.rows.iter().map(|row| row.values.len()).max().unwrap_or(0);
        for place in 0..length {
            let values = series::row(&told.rows, place);
            if values.iter().any(|value| !value.is_nan()) {
                writes.extend(self.record(from + (place as u64 + 1) * STEP, values));
            }
        }
        writes
    }

    /// The start of the last row, or 0 without any.
    fn last(&self) -> u64 {
        self.0.lock().ten_seconds.last()
    }

    fn query(&self, question: &HistoryQuestion) -> PeerHistory {
        let HistoryQuestion { from, until, step_ms, .. } = *question;
        let step = step_ms.max(STEP).max(until.saturating_sub(from) / MAX_POINTS);
        let rings = self.0.lock();
        let is_recent = wall_millis().saturating_sub(from) <= STEP * RING_SIZES.0 as u64;
        let ring = if is_recent && step < MINUTE { &rings.ten_seconds } else { &rings.minutes };
        let mut rows: Vec<Series> = names().map(|name| Series { name: name.to_owned(), values: Vec::new() }).collect();
        let mut at = from;
        while at < until {
            let values = mean(ring.between(at, at.saturating_add(step)));
            rows.iter_mut().zip(values).for_each(|(row, value)| row.values.push(value));
            at = at.saturating_add(step);
        }
        PeerHistory { rows, step_ms: step, ..PeerHistory::default() }
    }
}

/// Records this node's metrics until the API stops.
pub(super) async fn run_recorder(node: Arc<Node>, directory: std::path::PathBuf, stop: CancellationToken) {
    let (opening, name) = (node.clone(), node.asker.name().to_owned());
    let opened = brokerd_base::blocking(move || {
        peers::handle_rename(&directory, &name)?;
        opening.history.peers.persist_in(&directory)?;
        opening.history.own.persist_in(&directory)
    });
    if let Ok(Err(error)) = opened.await {
        tracing::warn!(%error, "cannot store the history of the dashboard on disk: keeping it in memory");
    }
    if node.history.own.last() == 0 {
        peers::restore_own_history(&node).await; // this node may have lost its directory
    }
    tokio::select! {
        () = record(&node, &stop) => {}
        () = follow_peers(&node) => {}
    }
}

async fn record(node: &Node, stop: &CancellationToken) {
    let begun = Instant::now();
    let mut before: Option<Snapshot> = None;
    loop {
        let next = Duration::from_millis(UPDATE_INTERVAL - wall_millis() % UPDATE_INTERVAL);
        if tokio::time::timeout(next, stop.cancelled()).await.is_ok() {
            return;
        }
        // Round, because a timer may fire slightly early.
        let at = (wall_millis() + UPDATE_INTERVAL / 2) / UPDATE_INTERVAL * UPDATE_INTERVAL;
        let Some(values) = read_metrics(node).await else { continue };
        let now = Snapshot { at: u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX), values };
        let end = at.next_multiple_of(STEP);
        let writes = before.as_ref().map(|before| node.history.own.record(end, now.since(before)));
        if before.is_none() || at == end {
            before = Some(now);
        }
        write(writes.unwrap_or_default()).await;
    }
}

/// Copies the rows of other nodes, between their updates. An unresponsive node thus never delays this node's own rows.
async fn follow_peers(node: &Arc<Node>) {
    loop {
        let since_update = (wall_millis() + UPDATE_INTERVAL * 3 / 4) % UPDATE_INTERVAL;
        tokio::time::sleep(Duration::from_millis(UPDATE_INTERVAL - since_update)).await;
        peers::follow(node).await;
    }
}

async fn write(writes: Vec<PendingWrite>) {
    let writing = brokerd_base::blocking(|| writes.into_iter().try_for_each(PendingWrite::run));
    if let Ok(Err(error)) = writing.await {
        tracing::debug!(%error, "cannot write a row of the history");
    }
}

async fn read_metrics(node: &Node) -> Option<std::collections::HashMap<String, u64>> {
    let mut all = std::collections::HashMap::new();
    for question in [Question::Stats(Nothing {}), Question::Metrics(Nothing {})] {
        for (_, said) in node.ask(question, node.local_target()).await.ok()? {
            let Reply::Numbers(numbers) = said else { continue };
            all.extend(numbers.numbers.into_iter().map(|number| (number.name, number.value)));
        }
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::series::COLUMNS;
    use super::*;

    fn clients(past: &NodeHistory, from: u64, until: u64, step_ms: u64) -> Vec<f32> {
        let told = past.query(&HistoryQuestion { from, until, step_ms, ..HistoryQuestion::default() });
        told.rows.into_iter().find(|row| row.name == "live_connections.count").unwrap().values
    }

    #[test]
    fn gaps_stay_and_minutes_are_averaged() {
        let history = NodeHistory::default();
        let now = wall_millis() / MINUTE * MINUTE;
        for at in (now - 2 * MINUTE..now).step_by(STEP as usize) {
            let value = if at < now - MINUTE { 6.0 } else { 2.0 };
            history.record(at + STEP, [value; COLUMNS]);
        }
        let recent = clients(&history, now - 3 * MINUTE, now, STEP);
        assert_eq!(recent.len(), 18);
        assert!(
            recent[..6].iter().all(|value| value.is_nan()) && recent[6..12] == [6.0; 6] && recent[12..] == [2.0; 6]
        );
        let week = clients(&history, now - 3 * MINUTE, now, MINUTE);
        assert!(week[0].is_nan() && week[1..] == [6.0, 2.0], "{week:?}");
    }

    #[test]
    fn long_range_gets_longer_steps() {
        let question = HistoryQuestion { until: 1_000 * MINUTE * 60, step_ms: 1, ..HistoryQuestion::default() };
        let told = History::default().query(&question);
        assert!(told.rows[0].values.len() <= MAX_POINTS as usize && told.step_ms == MINUTE * 60);
    }

    #[test]
    fn merged_rows_fill_both_rings() {
        let (told_by, past, now) = (NodeHistory::default(), NodeHistory::default(), wall_millis() / MINUTE * MINUTE);
        for at in (now - 2 * MINUTE..now).step_by(STEP as usize).filter(|at| *at != now - 3 * STEP) {
            told_by.record(at + STEP, [4.0; COLUMNS]);
        }
        let from = now - 3 * MINUTE;
        let question = HistoryQuestion { from, until: now, step_ms: STEP, ..HistoryQuestion::default() };
        past.merge(&told_by.query(&question), from);
        assert_eq!(past.last(), now - STEP);
        let recent = clients(&past, now - MINUTE, now, STEP);
        assert!(recent[3].is_nan() && recent.iter().filter(|value| **value == 4.0).count() == 5, "{recent:?}");
        assert_eq!(clients(&past, now - 2 * MINUTE, now, MINUTE), [4.0, 4.0]);
    }
}

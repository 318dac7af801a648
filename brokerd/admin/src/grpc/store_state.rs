//! The state and statistics of the store, for the API and the metrics. Never blocks.

use brokerd_base::metrics::{COMMIT, Histogram};
use brokerd_engine::worker::{LargeQueue, QueueUsage};
use proto::admin as wire;
use store::{Commit, SYNC_BOUNDS_MICROS, State, Stats, Store};

use super::stored_data::StoredData;

impl StoredData {
    pub(super) fn state(&self) -> wire::Store {
        let QueueUsage { used, quota, large } = self.workers.queue_usage();
        let large_queues = large.into_iter().map(large_queue).collect();
        let queues =
            wire::Store { queued_bytes: used, queue_quota_bytes: quota, large_queues, ..wire::Store::default() };
        let Some(store) = &self.store else {
            return wire::Store { backend: "memory".into(), state: "ok".into(), ..queues };
        };
        let stats = store.stats();
        let (state, reason) = match &stats.state {
            State::Ok => ("ok", ""),
            State::Full => ("full", ""),
            State::Down(reason) => ("down", reason.as_str()),
        };
        wire::Store {
            backend: store.caps().name.into(),
            commit: commit_mode_name(store).into(),
            state: state.into(),
            reason: reason.into(),
            pending_ops: stats.queued_ops,
            pending_bytes: stats.queued_bytes,
            commits: stats.commits,
            commit_mean_micros: stats.commit_micros_sum.checked_div(stats.commits).unwrap_or(0),
            commit_p99_micros: percentile(&stats, 99),
            disk_bytes: stats.backend.disk_bytes,
            quarantined: stats.backend.corrupt,
            is_shared: store.caps().is_shared,
            no_copy: match store.kept_replicas().ids().is_empty() {
                true => store.copies().map(|copies| copies.why_missing()).unwrap_or_default(),
                false => "the long queues of a failed node are still being copied".to_owned(),
            },
            free_bytes: stats.backend.free_bytes,
            ..queues
        }
    }

    pub(super) fn counters(&self) -> Vec<(&'static str, u64)> {
        let Some(stats) = self.store.as_ref().map(|store| store.stats()) else { return Vec::new() };
        vec![
            ("store.commits", stats.commits),
            ("store.commits.microseconds", stats.commit_micros_sum),
            ("store.commits.retried", stats.retries),
            ("store.batches", stats.batches),
            ("store.batches.failed", stats.failed),
            ("store.batches.refused_full_queue", stats.refused),
            ("store.batches.refused_no_room", stats.full),
            ("store.changes", stats.ops),
            ("store.sessions.fenced", stats.fenced),
            ("store.records.quarantined", stats.backend.corrupt),
        ]
    }

    pub(super) fn commit_histogram(&self) -> Option<Histogram> {
        let stats = self.store.as_ref()?.stats();
        let ((name, help), counts) = (COMMIT, stats.commit_micros.to_vec());
        Some(Histogram { name, help, bounds: &SYNC_BOUNDS_MICROS, counts, micros: stats.commit_micros_sum })
    }

    pub(super) fn gauges(&self) -> Vec<(&'static str, u64)> {
        let QueueUsage { used, quota, .. } = self.workers.queue_usage();
        let mut gauges = vec![("queues.used.bytes", used), ("queues.quota.bytes", quota)];
        let Some(store) = &self.store else { return gauges };
        let stats = store.stats();
        gauges.extend([
            ("store.pending.changes", stats.queued_ops),
            ("store.pending.bytes", stats.queued_bytes),
            ("store.disk.bytes", stats.backend.disk_bytes),
            (
                "store.copies",
                u64::from(store.copies().is_some_and(|it| it.is_named()) && store.kept_replicas().ids().is_empty()),
            ),
            ("store.disk.free.bytes", stats.backend.free_bytes),
            ("store.messages.shared", stats.backend.shared_messages),
        ]);
        gauges
    }
}

fn large_queue(
    LargeQueue { client_id, messages, bytes, growth, waiting_seconds, oldest_seconds }: LargeQueue,
) -> wire::LargeQueue {
    wire::LargeQueue { client_id: client_id.to_string(), messages, bytes, growth, waiting_seconds, oldest_seconds }
}

fn commit_mode_name(store: &Store) -> &'static str {
    match store.commit() {
        Commit::Group => "group",
        Commit::Every => "every",
        Commit::None => "none",
    }
}

/// The upper bound of the bucket that contains this percentile. `u64::MAX` if it is above the last bound.
fn percentile(stats: &Stats, percent: u64) -> u64 {
    let total: u64 = stats.commit_micros.iter().sum();
    if total == 0 {
        return 0;
    }
    let wanted = (total * percent).div_ceil(100);
    let mut seen = 0;
    let bucket = stats.commit_micros.iter().position(|count| {
        seen += count;
        seen >= wanted
    });
    bucket.and_then(|bucket| SYNC_BOUNDS_MICROS.get(bucket)).copied().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentile_is_upper_bucket_bound() {
        let mut stats = Stats::default();
        assert_eq!(percentile(&stats, 99), 0, "before the first commit");
        stats.commit_micros[0] = 99;
        stats.commit_micros[3] = 1;
        assert_eq!((percentile(&stats, 99), percentile(&stats, 100)), (250, 2_000));
        stats.commit_micros[SYNC_BOUNDS_MICROS.len()] = 100;
        assert_eq!(percentile(&stats, 99), u64::MAX);
    }
}

//! Alarms about the node itself: its store, memory, certificates and clients. Checks them once a second.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::Access;
use brokerd_base::alarms::{AlarmCause, Board, Description, Repeats, command_with_name};
use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::overload::Overload;
use brokerd_base::{limits, telemetry};
use brokerd_engine::listener::Listeners;
use brokerd_engine::worker::{LargeQueue, QueueUsage, Workers};
use store::{State, Store};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Alarms about events in bursts end after this time without one.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

/// The command that shows the store's configuration.
const SHOW_STORE_COMMAND: &str = "brokerctl conf show persistence";

/// Reads the memory use in bytes, if it is known.
pub type Gauge = Box<dyn Fn() -> Option<u64> + Send + Sync>;

/// Reports the state of the store until `stop`. `place` is the directory of a disk store.
pub(super) async fn monitor_store(store: Arc<Store>, place: PathBuf, alarms: Arc<Board>, stop: CancellationToken) {
    while tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_err() {
        alarms.report("store", store_alarm(&store, &place).into_iter().collect(), Instant::now());
    }
}

fn store_alarm(store: &Store, place: &Path) -> Option<AlarmCause> {
    let (name, is_shared) = (store.caps().name, store.caps().is_shared);
    let stats = store.stats();
    match stats.state {
        State::Ok => low_disk_alarm(&stats.backend, place),
        State::Full => {
            let (cure, next) = if is_shared {
                let cure = "Give its server more space, but do not let it evict data";
                (cure.to_owned(), SHOW_STORE_COMMAND.to_owned())
            } else {
                let place = place.display().to_string();
                let cure = format!("Free more than `persistence.disk.reserve` on the file system of {place}");
                (cure, command_with_name("df -h", &place, "df -h"))
            };
            let what = Description::new(
                format!("the store {name} is full: QoS 1 and 2 messages for persistent sessions are refused"),
                format!("{cure}. The store then resumes by itself."),
            );
            Some(AlarmCause::critical("store_full", name, what, next))
        }
        State::Down(why) => {
            let what = Description::new(
                format!("the store {name} is down: {why}"),
                "Clients with a session are refused, and so are messages that must be stored. Repair the store or the \
                 connection to it. The node then resumes by itself.",
            );
            Some(AlarmCause::critical("store_down", name, what, SHOW_STORE_COMMAND))
        }
    }
}

fn low_disk_alarm(disk: &store::BackendStats, place: &Path) -> Option<AlarmCause> {
    if disk.free_bytes / 2 >= disk.reserve_bytes {
        return None;
    }
    let place = place.display().to_string();
    let what = Description::new(
        "the disk of the store is nearly full",
        format!(
            "Free space on the file system of {place}. Below `persistence.disk.reserve`, the node refuses messages."
        ),
    );
    let what = what.field("free_mib", disk.free_bytes >> 20).field("reserve_mib", disk.reserve_bytes >> 20);
    Some(AlarmCause::warning("disk_low", "disk", what, command_with_name("df -h", &place, "df -h")))
}

/// Counts clients refused for lack of file descriptors, and raises an alarm while there are any. Runs until `stop`.
pub(super) async fn monitor_descriptors(
    listeners: Arc<Listeners>,
    counters: Arc<Counters>,
    alarms: Arc<Board>,
    node: String,
    stop: CancellationToken,
) {
    let mut last = None;
    while tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_err() {
        let refused = listeners.undescribed();
        let news = refused - counters.get(Counter::DescriptorsRefused);
        counters.add(Counter::DescriptorsRefused, news);
        let now = Instant::now();
        last = if news > 0 { Some(now) } else { last.filter(|last| now.duration_since(*last) < QUIET_PERIOD) };
        let what = || {
            Description::new(
                "new clients are disconnected: too many files and connections are open",
                "Raise the limit on open files (LimitNOFILE=, ulimit -n), or set max_connections of the listeners.",
            )
            .field("max_open_files", limits::client_fd_limit())
        };
        let next = command_with_name("brokerctl listeners --node", &node, "brokerctl listeners");
        let alarm = |_| AlarmCause::critical("descriptors", "clients", what(), next);
        alarms.report("descriptors", last.map(alarm).into_iter().collect(), now);
    }
}

/// Reports certificates that clients refuse, or soon will, until `stop`.
pub(super) async fn monitor_certificates(listeners: Arc<Listeners>, alarms: Arc<Board>, stop: CancellationToken) {
    loop {
        let alarm = |(subject, what): (String, String)| {
            let kind = if what.contains("clients refuse it") { AlarmCause::critical } else { AlarmCause::warning };
            kind("certificate", &subject, Description::of_error(&what), "brokerctl tls reload")
        };
        alarms.report("certificates", listeners.troubles().into_iter().map(alarm).collect(), Instant::now());
        if tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_ok() {
            return;
        }
    }
}

pub(super) async fn monitor_clients(repeats: Arc<Repeats>, alarms: Arc<Board>, stop: CancellationToken) {
    while tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_err() {
        let now = Instant::now();
        alarms.report("clients", repeats.found(now), now);
    }
}

/// Reports large and full queues, queues of unknown bridges, and failing rules, until `stop`.
pub(super) async fn monitor_queues(workers: Workers, alarms: Arc<Board>, stop: CancellationToken) {
    while tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_err() {
        let full = workers.full_queues().into_iter().map(full_queue_alarm);
        let full = full.chain(quota_alarm(&workers.queue_usage())).collect();
        alarms.report("full queues", full, Instant::now());
        alarms.report("rules", workers.rulebook().alarms(brokerd_base::time::wall_millis()), Instant::now());
        let alarm = |session: String| {
            let name = session.trim_start_matches("$bridge/");
            let what = Description::new(
                format!("messages wait for the bridge {name}, but this node has no section [bridges.{name}]"),
                "Add the bridge again, with `brokerctl bridges add` or in the file. If it is gone for good, `brokerctl \
                 sessions delete` deletes its session with these messages.",
            );
            let next = command_with_name("brokerctl sessions show", &session, "brokerctl sessions list");
            AlarmCause::warning("bridge_unknown", name, what, next)
        };
        let found = workers.unknown_bridges().await.into_iter().map(alarm).collect();
        alarms.report("unknown bridges", found, Instant::now());
    }
}

fn quota_alarm(usage: &QueueUsage) -> Option<AlarmCause> {
    if usage.used <= usage.quota / 2 {
        return None;
    }
    let largest = usage.large.first();
    let whose = largest.map(|it| format!(", and the largest is that of `{}`", it.client_id)).unwrap_or_default();
    let what = Description::new(
        format!("queues use more than half of their space{whose}"),
        "Get their clients or bridges to take the messages, or give the node more space. At its share of \
         `persistence.queue_quota`, the largest queue refuses new messages.",
    );
    let what = what.field("used_mib", usage.used >> 20).field("quota_mib", usage.quota >> 20);
    let show = |it: &LargeQueue| command_with_name("brokerctl sessions show", &it.client_id, "brokerctl top");
    Some(AlarmCause::warning("queues_large", "queues", what, largest.map_or_else(|| "brokerctl top".to_owned(), show)))
}

fn full_queue_alarm(client: String) -> AlarmCause {
    if let Some(name) = client.strip_prefix("$bridge/") {
        let what = Description::new(
            format!("the queue of the bridge {name} is full, and publishers are refused"),
            format!(
                "Fix the target, or give the queue more space: a larger disk, or bridges.{name}.queue_bytes if it is set. To go \
                 on without the target and lose the oldest messages, set bridges.{name}.when_full = \"drop_oldest\"."
            ),
        );
        return AlarmCause::critical("queue_full", name, what, "brokerctl bridges list");
    }
    let what = Description::new(
        format!("the queue of client `{client}` is full, and publishers are refused"),
        "Get the client to take its messages, or give the queue more space: a larger disk or persistence.queue_quota, \
         or queue_bytes if it has a [[queue]]. If the client is gone for good, `brokerctl sessions delete` deletes its session \
         with these messages.",
    );
    let next = command_with_name("brokerctl clients show", &client, "brokerctl clients list");
    AlarmCause::critical("queue_full", &client, what, next)
}

/// Counts log lines that were dropped because nobody read them in time, until `stop`.
pub(super) async fn count_dropped_log_lines(counters: Arc<Counters>, stop: CancellationToken) {
    while tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_err() {
        counters.add(Counter::LogDropped, telemetry::dropped() - counters.get(Counter::LogDropped));
    }
}

/// Saves accepted passwords for the next process, until `stop`.
pub(super) async fn save_password_cache(access: Access, stop: CancellationToken) {
    while tokio::time::timeout(Duration::from_secs(60), stop.cancelled()).await.is_err() {
        access.hold_on();
    }
    access.hold_on();
}

/// Reports memory use to the overload control and the alarms, until `stop`.
pub(super) async fn monitor_memory(overload: Arc<Overload>, taken: Gauge, alarms: Arc<Board>, stop: CancellationToken) {
    loop {
        if let Some(taken) = taken() {
            overload.told(taken);
        }
        let alarm = |(used, limit, steps): (u64, u64, String)| {
            let remedy = "Find the largest queues, or raise node.max_memory.";
            let what = Description::new(format!("memory is low: {steps}"), remedy);
            let what = what.field("used_mib", used).field("limit_mib", limit);
            AlarmCause::critical("overload", "memory", what, "brokerctl top")
        };
        alarms.report("overload", overload.state().map(alarm).into_iter().collect(), Instant::now());
        if tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_ok() {
            return;
        }
    }
}

//! `brokerctl status`: whether this node is up, and all problems of the cluster. The exit code concerns this node
//! alone, unless a flag asks for more.

mod health;
mod problems;

use std::io::Write;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{LargeQueue, NodeInfo, Nothing, Store};
use serde::Serialize;

pub(super) use self::health::uptime;
use self::health::{Health, NodeRow};
pub(super) use self::problems::{Problem, problems, suggested_command};
use crate::api::{Api, QueryScope};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::{json, paragraph};
use crate::session::CommandContext;
use files::words::printable;

/// Show problems, suggested fixes and node status
///
/// The exit code reflects only the responding node. It is 0 if that node is up, even if its disk or
/// other nodes have problems. Otherwise, health checks would restart the container, which fixes
/// neither problem.
///
/// With --check, the exit code is 8 for warnings and 9 for critical problems: refused clients,
/// rejected messages or a missing member. The check covers the whole cluster unless you pass
/// --node.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl status
  brokerctl status && echo up
  brokerctl status --check >/dev/null || page-somebody")]
pub(crate) struct Status {
    /// Exit with 8 for warnings and 9 for critical problems
    #[arg(long)]
    check: bool,
}

impl Status {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let mut api = Api::connect(&session.global).await?;
        let info = fetch_info(&mut api).await?;
        let whole = Health::gather(&mut api, &info).await;
        let has_copy = has_replica(&mut api, &info, &whole).await;
        match session.global.output {
            Format::Json => json(session.out, &StatusJson::new(&info, &whole, has_copy))?,
            Format::Table => {
                render(&info, session.out)?;
                // The alarm `no_copy` reports a missing replica, if `persistence.replicas` asks for one.
                if has_copy == Some(true) {
                    writeln!(session.out, "  another node has a replica of its sessions")?;
                }
                whole.render(info.now, session.layout(), session.out)?;
            }
        }
        match whole.severity() {
            "critical" if self.check => Err(Failure::Critical),
            "warning" if self.check => Err(Failure::Warning),
            _ => Ok(()),
        }
    }
}

pub(super) async fn info(session: &CommandContext<'_>) -> Result<NodeInfo, Failure> {
    fetch_info(&mut Api::connect(&session.global).await?).await
}

async fn fetch_info(api: &mut Api) -> Result<NodeInfo, Failure> {
    match api.ask_all(QueryScope::Local, Question::Node(Nothing {})).await?.into_answer()? {
        Answer::Node(info) => Ok(info),
        _ => Err(Failure::unexpected()),
    }
}

/// Whether another node has a replica of this node's sessions. `None` if none is expected, or the node does not say.
async fn has_replica(api: &mut Api, info: &NodeInfo, whole: &Health) -> Option<bool> {
    let is_due = info.store.as_ref().is_some_and(|store| store.backend == "disk") && whole.nodes.len() > 1;
    let mut gathered = match is_due {
        true => api.ask_all_with_new_timeout(QueryScope::Local, Question::Stats(Nothing {})).await.ok()?,
        false => return None,
    };
    let Some((_, Answer::Numbers(numbers))) = gathered.answers.pop() else { return None };
    numbers.numbers.into_iter().find(|number| number.name == "store.copies").map(|number| number.value > 0)
}

#[derive(Serialize)]
struct StatusJson<'a> {
    node: &'a str,
    version: &'a str,
    status: &'a str,
    generation: u64,
    uptime: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    store: Option<StoreDocument<'a>>,
    /// Whether another node has a replica of the sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    has_copy: Option<bool>,
    /// `ok`, `warning` or `critical`: the worst of `alarms`.
    severity: &'a str,
    alarms: &'a [Problem],
    nodes: &'a [NodeRow],
}

impl<'a> StatusJson<'a> {
    fn new(info: &'a NodeInfo, whole: &'a Health, has_copy: Option<bool>) -> Self {
        let NodeInfo { name: node, version, state: status, generation, .. } = info;
        let (generation, uptime) = (*generation, uptime(info));
        let store = info.store.as_ref().map(StoreDocument::new);
        let (severity, alarms, nodes) = (whole.severity(), &whole.problems, &whole.nodes);
        Self { node, version, status, generation, uptime, store, has_copy, severity, alarms, nodes }
    }
}

/// Times are in microseconds. The 99th percentile is the upper bound of its bucket, and absent above one second.
#[derive(Serialize)]
struct StoreDocument<'a> {
    backend: &'a str,
    commit: &'a str,
    state: &'a str,
    reason: &'a str,
    pending_changes: u64,
    pending_bytes: u64,
    commits: u64,
    commit_mean_us: u64,
    commit_p99_us: Option<u64>,
    disk_bytes: u64,
    quarantined: u64,
    free_bytes: u64,
    queued_bytes: u64,
    queue_quota_bytes: u64,
    large_queues: Vec<QueueDocument<'a>>,
}

#[derive(Serialize)]
struct QueueDocument<'a> {
    clientid: &'a str,
    messages: u64,
    bytes: u64,
    growth_bytes_per_s: i64,
    waiting_s: u64,
    oldest_s: u64,
}

impl<'a> QueueDocument<'a> {
    fn new(LargeQueue { client_id, messages, bytes, growth, waiting_seconds, oldest_seconds }: &'a LargeQueue) -> Self {
        Self {
            clientid: client_id,
            messages: *messages,
            bytes: *bytes,
            growth_bytes_per_s: *growth,
            waiting_s: *waiting_seconds,
            oldest_s: *oldest_seconds,
        }
    }
}

impl<'a> StoreDocument<'a> {
    fn new(store: &'a Store) -> Self {
        Self {
            backend: &store.backend,
            commit: &store.commit,
            state: &store.state,
            reason: &store.reason,
            pending_changes: store.pending_ops,
            pending_bytes: store.pending_bytes,
            commits: store.commits,
            commit_mean_us: store.commit_mean_micros,
            commit_p99_us: Some(store.commit_p99_micros).filter(|micros| *micros != u64::MAX),
            disk_bytes: store.disk_bytes,
            quarantined: store.quarantined,
            free_bytes: store.free_bytes,
            queued_bytes: store.queued_bytes,
            queue_quota_bytes: store.queue_quota_bytes,
            large_queues: store.large_queues.iter().map(QueueDocument::new).collect(),
        }
    }
}

fn render(info: &NodeInfo, out: &mut dyn Write) -> Result<(), Failure> {
    let NodeInfo { name: node, version, state: status, .. } = info;
    writeln!(out, "Node '{}' {} is {}", printable(node), printable(version), printable(status))?;
    let Some(store) = &info.store else { return Ok(()) };
    render_store(store, out)?;
    render_queues(store, out)
}

fn render_queues(store: &Store, out: &mut dyn Write) -> Result<(), Failure> {
    if store.large_queues.is_empty() {
        return Ok(());
    }
    writeln!(out, "Queues use {} of {} bytes", store.queued_bytes, store.queue_quota_bytes)?;
    for LargeQueue { client_id, messages, bytes, growth, waiting_seconds, oldest_seconds } in &store.large_queues {
        let client = printable(client_id);
        writeln!(
            out,
            "  {client}: {messages} messages, {bytes} bytes, {growth:+} a second; oldest {oldest_seconds} s, none taken for {waiting_seconds} s"
        )?;
    }
    Ok(())
}

fn render_store(store: &Store, out: &mut dyn Write) -> Result<(), Failure> {
    if store.commit.is_empty() {
        return Ok(writeln!(out, "Store '{}' does not survive a restart", printable(&store.backend))?);
    }
    let (backend, commit) = (printable(&store.backend), printable(&store.commit));
    writeln!(out, "Store '{backend}' (commit {commit}) is {}", printable(&store.state))?;
    let p99 = match store.commit_p99_micros {
        u64::MAX => "over 1 s".to_owned(),
        micros => format!("{} ms", millis(micros)),
    };
    let (commits, mean) = (store.commits, millis(store.commit_mean_micros));
    let free = if store.free_bytes > 0 { format!(", {} free", store.free_bytes) } else { String::new() };
    writeln!(out, "  {commits} commits, mean {mean} ms, p99 {p99}; {} bytes on disk{free}", store.disk_bytes)?;
    writeln!(out, "  {} changes ({} bytes) wait", store.pending_ops, store.pending_bytes)?;
    if store.quarantined > 0 {
        writeln!(out, "! {} records could not be read and were set aside", store.quarantined)?;
    }
    match store.state.as_str() {
        "ok" => {}
        "full" => writeln!(out, "! the store is full: QoS 1 and 2 messages for offline clients are refused")?,
        _ => paragraph(out, &format!("! {}", store.reason))?,
    }
    Ok(())
}

fn millis(micros: u64) -> String {
    format!("{}.{:02}", micros / 1000, micros % 1000 / 10)
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    pub(crate) fn node() -> NodeInfo {
        NodeInfo {
            name: "n1".into(),
            version: "0.1.0".into(),
            generation: 7,
            state: "started".into(),
            started_at: 1_684_736_435_155,
            now: 1_684_740_978_155,
            store: None,
            ..NodeInfo::default()
        }
    }

    #[test]
    fn status_prints_the_line_of_emqx_ctl() {
        let mut out = Vec::new();
        render(&node(), &mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "Node 'n1' 0.1.0 is started\n");
    }

    #[test]
    fn status_shows_store_state_and_problems() {
        let store = Store {
            backend: "disk".into(),
            commit: "group".into(),
            state: "down".into(),
            reason: "the write failed".into(),
            pending_ops: 3,
            pending_bytes: 400,
            commits: 12,
            commit_mean_micros: 1_234,
            commit_p99_micros: 2_000,
            disk_bytes: 67_108_864,
            quarantined: 1,
            ..Store::default()
        };
        let mut out = Vec::new();
        render(&NodeInfo { store: Some(store.clone()), ..node() }, &mut out).unwrap();
        let expected = "Node 'n1' 0.1.0 is started
Store 'disk' (commit group) is down
  12 commits, mean 1.23 ms, p99 2.00 ms; 67108864 bytes on disk
  3 changes (400 bytes) wait
! 1 records could not be read and were set aside
! the write failed
";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
        let slow = Store { state: "ok".into(), quarantined: 0, commit_p99_micros: u64::MAX, ..store };
        let mut out = Vec::new();
        render_store(&slow, &mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(text.contains("p99 over 1 s") && !text.contains('!'), "{text}");
        let mut out = Vec::new();
        render_store(&Store { state: "full".into(), ..slow }, &mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(text.contains("is full\n") && text.contains("! the store is full"), "{text}");
    }

    #[test]
    fn status_is_one_json_object() {
        let mut out = Vec::new();
        json(&mut out, &StatusJson::new(&node(), &Health::default(), None)).unwrap();
        let expected = r#"{
  "node": "n1",
  "version": "0.1.0",
  "status": "started",
  "generation": 7,
  "uptime": 4543,
  "severity": "ok",
  "alarms": [],
  "nodes": []
}
"#;
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}

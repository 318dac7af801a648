//! Collects a snapshot of all nodes: their state, their alarms and their busiest clients. Unresponsive nodes are
//! included, with the reason.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use brokerd_base::time::wall_millis;
use brokerd_cluster::{Member, MemberState};
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{Alarm, Client, NodeInfo, Nothing};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::rates::{Counters, Rates};
use crate::api::{BridgeRow, bridge_rows};
use crate::node::{Node, poll_nodes, rows_with_nodes};

/// The timeout for each node. The other nodes are shown even if one times out.
const TIMEOUT_MS: u32 = 1500;
const TOP_CLIENTS: u32 = 8;
/// Finding the busiest clients reads all sessions, so its frequency is limited, and it may take at most 1% of the time.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_FACTOR: u32 = 100;

#[derive(Default)]
pub(super) struct Sampler {
    started: Option<Instant>,
    previous: HashMap<String, Counters>,
    top_clients: Vec<Value>,
    next_search: Option<Instant>,
    samples: u32,
}

#[derive(Serialize)]
pub(super) struct Snapshot {
    at: u64,
    node: String,
    version: &'static str,
    nodes: Vec<Row>,
    alarms: Vec<Value>,
    worst: Vec<Value>,
    bridges: Vec<BridgeRow>,
}

#[derive(Default, Serialize)]
struct Row {
    name: String,
    /// `up`, `silent`, `joining`, `leaving` or `down`.
    state: &'static str,
    reason: String,
    since: u64,
    version: String,
    uptime: Option<u64>,
    rates: Option<Rates>,
    stats: BTreeMap<String, u64>,
    store: Option<Value>,
}

impl Row {
    fn new(member: Member) -> Self {
        let state = match member.state {
            _ if member.is_self => "up",
            MemberState::Up => "up",
            MemberState::Joining => "joining",
            MemberState::Leaving => "leaving",
            MemberState::Down => "down",
        };
        let Member { name, reason, since, version, .. } = member;
        Self { name, state, reason, since, version, ..Self::default() }
    }

    fn set_info(&mut self, info: NodeInfo) {
        self.uptime = Some(info.now.saturating_sub(info.started_at));
        self.store = info.store.map(|store| {
            json!({ "backend": store.backend, "state": store.state, "reason": store.reason, "p99": store.commit_p99_micros })
        });
    }
}

const SHOWN_GAUGES: &[&str] = &[
    "connections.count",
    "live_connections.count",
    "subscriptions.count",
    "topics.count",
    "retained.count",
    "cluster.queue.messages",
    "cluster.queue.bytes",
    "store.pending.bytes",
    "memory.used.bytes",
    "memory.limit.bytes",
];

impl Sampler {
    pub(super) const fn has_rates(&self) -> bool {
        self.samples > 1
    }

    pub(super) async fn sample(&mut self, node: &Node) -> Snapshot {
        let begun = *self.started.get_or_insert_with(Instant::now);
        let mut rows: Vec<Row> = node.asker.members().into_iter().map(Row::new).collect();
        let [infos, stats, metrics, alarms] = [
            Question::Node(Nothing {}),
            Question::Stats(Nothing {}),
            Question::Metrics(Nothing {}),
            Question::Alarms(Nothing {}),
        ]
        .map(|question| poll_nodes(node, question, TIMEOUT_MS));
        let bridges = poll_nodes(node, Question::Bridges(Nothing {}), TIMEOUT_MS);
        let (infos, stats, metrics, alarms, (bridges, _)) = tokio::join!(infos, stats, metrics, alarms, bridges);
        let now = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        let mut found = Vec::new();
        for (said, silent) in [infos, stats, metrics, alarms] {
            for (of, why) in silent {
                if let Some(row) = rows.iter_mut().find(|row| row.name == of) {
                    (row.state, row.reason) = ("silent", why);
                }
            }
            for (of, said) in said {
                let Some(row) = rows.iter_mut().find(|row| row.name == of) else { continue };
                match said {
                    Reply::Node(info) => row.set_info(info),
                    Reply::Alarms(alarms) => found.extend(alarms.rows.into_iter().map(|alarm| (of.clone(), alarm))),
                    Reply::Numbers(numbers) => {
                        let values: HashMap<String, u64> =
                            numbers.numbers.into_iter().map(|number| (number.name, number.value)).collect();
                        self.add_metrics(row, now, values);
                    }
                    _ => {}
                }
            }
        }
        self.find_top_clients(node).await;
        self.samples = self.samples.saturating_add(1);
        Snapshot {
            at: wall_millis(),
            node: node.asker.name().to_owned(),
            version: env!("CARGO_PKG_VERSION"),
            nodes: rows,
            alarms: merge_alarms(found),
            worst: self.top_clients.clone(),
            bridges: bridge_rows(bridges),
        }
    }

    /// Adds the gauges or the counters of a node. The names show which of the two `values` has.
    fn add_metrics(&mut self, row: &mut Row, at: u64, values: HashMap<String, u64>) {
        if values.contains_key("live_connections.count") {
            let shown = SHOWN_GAUGES.iter().filter_map(|name| Some(((*name).to_owned(), *values.get(*name)?)));
            row.stats = shown.collect();
            return;
        }
        let counters = Counters { at, values };
        row.rates = self.previous.get(&row.name).and_then(|before| counters.since(before));
        self.previous.insert(row.name.clone(), counters);
    }

    async fn find_top_clients(&mut self, node: &Node) {
        let begun = Instant::now();
        if self.next_search.is_some_and(|next| begun < next) {
            return;
        }
        let (said, _) = poll_nodes(node, Question::TopClients(TOP_CLIENTS), TIMEOUT_MS).await;
        self.top_clients = rows_with_nodes(said).iter().map(|(of, client)| client_json(of, client)).collect();
        self.next_search = Some(Instant::now() + SEARCH_INTERVAL.max(begun.elapsed() * IDLE_FACTOR));
    }
}

fn client_json(node: &str, client: &Client) -> Value {
    json!({
        "clientid": client.client_id,
        "node": node,
        "connected": client.connected,
        "waiting": client.enqueued_msgs,
        "dropped": client.dropped_msgs,
        "received": client.received_msgs,
        "sent": client.delivered_msgs,
    })
}

/// Merges equal alarms of several nodes, and lists their names.
fn merge_alarms(found: Vec<(String, Alarm)>) -> Vec<Value> {
    let mut all: BTreeMap<(bool, String, String), (Vec<String>, Alarm)> = BTreeMap::new();
    for (node, alarm) in found {
        let key = (alarm.severity != "critical", alarm.name.clone(), alarm.subject.clone());
        let (nodes, first) = all.entry(key).or_insert_with(|| (Vec::new(), alarm.clone()));
        nodes.push(node);
        if alarm.since < first.since {
            *first = alarm;
        }
    }
    let show = |(nodes, alarm): (Vec<String>, Alarm)| {
        let (statement, fields) = (alarm.headline().to_owned(), alarm.numbers());
        let Alarm { name, subject, what, since, severity, next, remedy, .. } = alarm;
        json!({
            "nodes": nodes, "name": name, "subject": subject, "what": what, "since": since, "severity": severity,
            "next": next, "statement": statement, "fields": fields, "remedy": remedy,
        })
    };
    all.into_values().map(show).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn alarms_merge_and_sort_by_severity() {
        let alarm = |name: &str, severity: &str, since| Alarm {
            name: name.into(),
            subject: "b3".into(),
            severity: severity.into(),
            since,
            ..Alarm::default()
        };
        let found = vec![
            ("b1".to_owned(), alarm("a", "warning", 1)),
            ("b1".to_owned(), alarm("member_down", "critical", 9)),
            ("b2".to_owned(), alarm("member_down", "critical", 7)),
        ];
        let all = merge_alarms(found);
        assert_eq!(all.len(), 2);
        assert_eq!((&all[0]["nodes"], &all[0]["since"]), (&json!(["b1", "b2"]), &json!(7)));
        assert_eq!(all[1]["name"], "a");
    }
}

//! Collects a snapshot of all nodes: their state, their alarms and their busiest clients. Unresponsive nodes are
//! included, with the reason.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use brokerd_base::time::wall_millis;
use brokerd_cluster::{Member, MemberState};
use proto::admin::node_answer::Answer as Said;
use proto::admin::node_question::Question;
use proto::admin::{Alarm, Client, NodeInfo, Nothing};
use proto::lists::Rows;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::rates::{Counters, Rates};
use crate::api::{BridgeRow, bridge_rows};
use crate::node::{Node, hear};

/// The timeout for each node. The other nodes are shown even if one times out.
const WAIT_LIMIT: u32 = 1500;
const WORST: u32 = 8;
/// Finding the busiest clients reads all sessions, so its frequency is limited, and it may take at most 1% of the time.
const SEARCH: Duration = Duration::from_secs(10);
const SHARE: u32 = 100;

#[derive(Default)]
pub(super) struct Watch {
    begun: Option<Instant>,
    before: HashMap<String, Counters>,
    worst: Vec<Value>,
    next_search: Option<Instant>,
    looks: u32,
}

#[derive(Serialize)]
pub(super) struct Look {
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
    fn of(member: Member) -> Self {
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

    fn is(&mut self, info: NodeInfo) {
        self.uptime = Some(info.now.saturating_sub(info.started_at));
        self.store = info.store.map(|store| {
            json!({ "backend": store.backend, "state": store.state, "reason": store.reason, "p99": store.commit_p99_micros })
        });
    }
}

const SHOWN: &[&str] = &[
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

impl Watch {
    pub(super) const fn has_rates(&self) -> bool {
        self.looks > 1
    }

    pub(super) async fn look(&mut self, node: &Node) -> Look {
        let begun = *self.begun.get_or_insert_with(Instant::now);
        let mut rows: Vec<Row> = node.asker.members().into_iter().map(Row::of).collect();
        let [infos, stats, metrics, alarms] = [
            Question::Node(Nothing {}),
            Question::Stats(Nothing {}),
            Question::Metrics(Nothing {}),
            Question::Alarms(Nothing {}),
        ]
        .map(|question| hear(node, question, WAIT_LIMIT));
        let bridges = hear(node, Question::Bridges(Nothing {}), WAIT_LIMIT);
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
                    Said::Node(info) => row.is(info),
                    Said::Alarms(alarms) => found.extend(alarms.rows.into_iter().map(|alarm| (of.clone(), alarm))),
                    Said::Numbers(numbers) => {
                        let values: HashMap<String, u64> =
                            numbers.numbers.into_iter().map(|number| (number.name, number.value)).collect();
                        self.count(row, now, values);
                    }
                    _ => {}
                }
            }
        }
        self.search(node).await;
        self.looks = self.looks.saturating_add(1);
        Look {
            at: wall_millis(),
            node: node.asker.name().to_owned(),
            version: env!("CARGO_PKG_VERSION"),
            nodes: rows,
            alarms: merged(found),
            worst: self.worst.clone(),
            bridges: bridge_rows(bridges),
        }
    }

    /// Adds the gauges or the counters of a node. The names show which of the two `values` has.
    fn count(&mut self, row: &mut Row, at: u64, values: HashMap<String, u64>) {
        if values.contains_key("live_connections.count") {
            let shown = SHOWN.iter().filter_map(|name| Some(((*name).to_owned(), *values.get(*name)?)));
            row.stats = shown.collect();
            return;
        }
        let counters = Counters { at, values };
        row.rates = self.before.get(&row.name).and_then(|before| counters.since(before));
        self.before.insert(row.name.clone(), counters);
    }

    async fn search(&mut self, node: &Node) {
        let begun = Instant::now();
        if self.next_search.is_some_and(|next| begun < next) {
            return;
        }
        let (said, _) = hear(node, Question::TopClients(WORST), WAIT_LIMIT).await;
        let clients =
            said.into_iter().flat_map(|(of, said)| Client::of(said).into_iter().map(move |it| (of.clone(), it)));
        self.worst = clients.map(|(of, client)| shown(&of, &client)).collect();
        self.next_search = Some(Instant::now() + SEARCH.max(begun.elapsed() * SHARE));
    }
}

fn shown(node: &str, client: &Client) -> Value {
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
fn merged(found: Vec<(String, Alarm)>) -> Vec<Value> {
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
    fn an_alarm_of_several_nodes_is_one_and_the_worst_come_first() {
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
        let all = merged(found);
        assert_eq!(all.len(), 2);
        assert_eq!((&all[0]["nodes"], &all[0]["since"]), (&json!(["b1", "b2"]), &json!(7)));
        assert_eq!(all[1]["name"], "a");
    }
}

//! Compares two samples: current values, and rates per second.

use std::io::Write;

use clap::ValueEnum;
use proto::admin::Client;
use serde::Serialize;

use super::sample::Sample;
use crate::command::status::{Problem, problems, suggested_command};
use crate::failure::Failure;
use crate::output::print_key_values;
use crate::table::{self, Layout};
use crate::{drain, time};
use files::words::printable;

/// Clients on a screen. Each is selected by one digit.
const MAX_CLIENTS: usize = 9;
/// Longer client ids are truncated, so that the other columns fit.
const MAX_ID_WIDTH: usize = 24;
const MAX_ALARMS: usize = 3;

/// The figures to sort clients by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum SortBy {
    /// Messages waiting in the queue
    Waiting,
    /// Messages dropped per second
    Dropped,
    /// Messages published per second
    In,
    /// Messages delivered per second
    Out,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScreenMode {
    All,
    Client(usize),
}

#[derive(Debug, Serialize)]
pub(super) struct Screen {
    nodes: Vec<NodeRow>,
    alarms: Vec<Problem>,
    clients: Vec<ClientRow>,
}

/// Rates are in messages per second.
#[derive(Debug, Serialize)]
struct NodeRow {
    node: String,
    state: String,
    clients: u64,
    #[serde(rename = "in")]
    received: u64,
    out: u64,
    dropped: u64,
    alarms: usize,
}

#[derive(Debug, Serialize)]
struct ClientRow {
    clientid: String,
    node: String,
    waiting: u64,
    dropped: u64,
    #[serde(rename = "in")]
    received: u64,
    out: u64,
    #[serde(skip)]
    client: Client,
}

impl Screen {
    pub(super) fn new(before: &Sample, now: &Sample, by: SortBy) -> Self {
        let millis = now.at.saturating_duration_since(before.at).as_millis().max(1);
        let rate = |before: u64, now: u64| {
            u64::try_from(u128::from(now.saturating_sub(before)) * 1000 / millis).unwrap_or(u64::MAX)
        };
        let counter = |sample: &Sample, node: &str, name: &str| {
            sample.counters.get(node).and_then(|counters| counters.get(name)).copied().unwrap_or(0)
        };
        let nodes = now.reports.iter().map(|(node, sight)| {
            let rate = |name| rate(counter(before, node, name), counter(now, node, name));
            NodeRow {
                node: node.clone(),
                state: sight.node.as_ref().map(|node| node.state.clone()).unwrap_or_default(),
                clients: drain::connected(sight),
                received: rate("messages.received"),
                out: rate("messages.sent"),
                dropped: rate("delivery.dropped"),
                alarms: sight.alarms.as_ref().map_or(0, |alarms| alarms.rows.len()),
            }
        });
        let clients = now.clients.iter().map(|((node, id), client)| {
            let old = before.clients.get(&(node.clone(), id.clone())).unwrap_or(client);
            ClientRow {
                clientid: id.clone(),
                node: node.clone(),
                waiting: client.enqueued_msgs,
                dropped: rate(old.dropped_msgs, client.dropped_msgs),
                received: rate(old.received_msgs, client.received_msgs),
                out: rate(old.delivered_msgs, client.delivered_msgs),
                client: client.clone(),
            }
        });
        let mut clients: Vec<ClientRow> = clients.collect();
        let order = |row: &ClientRow| match by {
            SortBy::Waiting => row.waiting,
            SortBy::Dropped => row.dropped,
            SortBy::In => row.received,
            SortBy::Out => row.out,
        };
        clients.sort_by_key(|row| std::cmp::Reverse(order(row)));
        clients.truncate(MAX_CLIENTS);
        let sights: Vec<_> = now.reports.iter().map(|(node, sight)| (node.clone(), sight.clone())).collect();
        Self { nodes: nodes.collect(), alarms: problems(&sights, &[], 0), clients }
    }

    pub(super) fn draw(&self, view: ScreenMode, layout: Layout, out: &mut dyn Write) -> Result<(), Failure> {
        if let ScreenMode::Client(at) = view
            && let Some(row) = self.clients.get(at)
        {
            return row.draw(out);
        }
        let mut nodes =
            table::Writer::new(out, &["NODE", "STATE", "CLIENTS", "IN/s", "OUT/s", "DROPPED/s", "ALARMS"], layout);
        for row in &self.nodes {
            let figures = [row.clients, row.received, row.out, row.dropped, row.alarms as u64];
            let names = [row.node.clone(), row.state.clone()];
            nodes.push(names.into_iter().chain(figures.map(|figure| figure.to_string())).collect())?;
        }
        nodes.flush()?;
        for alarm in self.alarms.iter().take(MAX_ALARMS) {
            let (severity, next) = (alarm.severity.to_uppercase(), suggested_command(&alarm.next, &alarm.nodes));
            let subject = printable(truncate_id(&alarm.subject));
            writeln!(out, "{severity}: {} {subject} -> {}", printable(&alarm.name), printable(&next))?;
        }
        if self.alarms.len() > MAX_ALARMS {
            writeln!(out, "{} more: brokerctl status", self.alarms.len() - MAX_ALARMS)?;
        }
        writeln!(out)?;
        let columns = &["", "CLIENT", "NODE", "WAITING", "DROPPED/s", "IN/s", "OUT/s"];
        let mut clients = table::Writer::new(out, columns, layout);
        for (at, row) in self.clients.iter().enumerate() {
            let names = [(at + 1).to_string(), truncate_id(&row.clientid).to_owned(), row.node.clone()];
            let figures = [row.waiting, row.dropped, row.received, row.out].map(|figure| figure.to_string());
            clients.push(names.into_iter().chain(figures).collect())?;
        }
        clients.flush()
    }
}

impl ClientRow {
    fn draw(&self, out: &mut dyn Write) -> Result<(), Failure> {
        let client = &self.client;
        let (state, since) = match client.connected {
            true => ("connected", client.connected_at),
            false => ("away", client.disconnected_at),
        };
        let lines = [
            ("client", truncate_id(&client.client_id).to_owned()),
            ("user", client.username.clone().unwrap_or_default()),
            ("from", format!("{} by {} of {}", client.peername, client.listener, self.node)),
            ("state", format!("{state} since {}", time::rfc3339(since))),
            ("waiting", format!("{} messages, {} bytes", client.enqueued_msgs, client.enqueued_bytes)),
            ("in flight", client.inflight.to_string()),
            ("dropped", format!("{} in total, {}/s", client.dropped_msgs, self.dropped)),
            ("published", format!("{} in total, {}/s", client.received_msgs, self.received)),
            ("delivered", format!("{} in total, {}/s", client.delivered_msgs, self.out)),
            ("filters", client.subscriptions.to_string()),
        ];
        print_key_values(out, lines)
    }
}

fn truncate_id(text: &str) -> &str {
    text.char_indices().nth(MAX_ID_WIDTH).map_or(text, |(end, _)| &text[..end])
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use proto::admin::{Alarm, Alarms, Count, NodeInfo, Sight};
    use tokio::time::Instant;

    use super::*;

    fn sample(at: Instant, seconds: u64) -> Sample {
        let alarm = Alarm {
            name: "flood".into(),
            subject: "pump".into(),
            severity: "warning".into(),
            next: "look".into(),
            ..Alarm::default()
        };
        let sight = Sight {
            node: Some(NodeInfo { state: "started".into(), ..NodeInfo::default() }),
            count: Some(Count { total: 3, connected: 2 }),
            alarms: Some(Alarms { rows: vec![alarm] }),
            ..Sight::default()
        };
        let client = |id: &str, waiting, received| {
            let client =
                Client { client_id: id.into(), enqueued_msgs: waiting, received_msgs: received, ..Client::default() };
            (("n1".to_owned(), id.to_owned()), client)
        };
        let counters = [("messages.received", 500), ("delivery.dropped", 4)];
        let counters = counters.map(|(name, rate)| (name.to_owned(), rate * seconds));
        Sample {
            at: at + Duration::from_secs(seconds),
            reports: [("n1".to_owned(), sight)].into(),
            counters: [("n1".to_owned(), counters.into())].into(),
            clients: [client("pump", 0, 499 * seconds), client("slow\u{1b}[2J", 70, seconds)].into(),
        }
    }

    #[test]
    fn rates_sort_worst_client_first() {
        let now = Instant::now();
        let drawn = |by, view| {
            let mut out = Vec::new();
            Screen::new(&sample(now, 10), &sample(now, 12), by).draw(view, Layout::FULL, &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        let expected = "\
NODE  STATE    CLIENTS  IN/s  OUT/s  DROPPED/s  ALARMS
n1    started  2        500   0      4          1
WARNING: flood pump -> on n1: look

   CLIENT         NODE  WAITING  DROPPED/s  IN/s  OUT/s
1  slow\\u{1b}[2J  n1    70       0          1     0
2  pump           n1    0        0          499   0
";
        assert_eq!(drawn(SortBy::Waiting, ScreenMode::All), expected);
        assert!(drawn(SortBy::In, ScreenMode::All).contains("1  pump"));
        assert!(drawn(SortBy::In, ScreenMode::Client(0)).contains("published : 5988 in total, 499/s"));
    }
}

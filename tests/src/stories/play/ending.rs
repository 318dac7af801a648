//! The end of a story: checks in order what must hold after all faults have been healed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use guarantees::Guarantee;
use tokio::net::TcpStream;

use super::super::checks::{
    ExpectedNodeState, PresenceEvent, RetainedSet, describe_mismatch, liveness_violations, overtaken_events,
    retained_violations, safety_violations, stale_sessions,
};
use super::super::client::{Client, with_prefix};
use super::super::facts::{Facts, Session, Subscription};
use super::super::generate::TOPICS;
use super::super::record::{Conn, Event, EventIndex, EventLog, EventRecorder};
use super::super::views::NodeSnapshot;
use super::{ANSWER_TIMEOUT, POLL_INTERVAL, SETTLE_TIMEOUT, StoryRun};
use crate::packet::Connect;

/// For retained messages to agree in a story without faults, on a busy machine.
const RETAINED_TIMEOUT: Duration = Duration::from_secs(2);
/// Client numbers that no story uses.
const FIRST_PROBE_CLIENT: usize = 100;

impl StoryRun<'_> {
    pub(super) async fn end(&mut self) {
        self.heal();
        for node in self.dead.clone() {
            self.restart(node).await;
        }
        self.heal_and_converge().await;
        self.is_unsettled = false;
        self.reconnect_clients().await;
        self.publish_probes().await;
        self.wait_for_pending_messages().await;
        self.ping_all().await;
        let facts = self.facts();
        self.violations.extend(safety_violations(&facts));
        self.check_presence().await;
        self.check_routes(&facts).await;
        self.compare_retained(&facts).await;
        if self.violations.is_empty() {
            self.clean_up(&facts).await;
        }
    }

    fn facts(&self) -> Facts {
        Facts::of(&self.record.lock_log(), self.setup)
    }

    /// Reconnects offline clients with persistent sessions, which then receive their queued messages.
    async fn reconnect_clients(&mut self) {
        self.ping_all().await; // a fenced node has closed its connections, but the clients may not have read that yet
        self.drop_closed();
        let facts = self.facts();
        for session in facts.sessions.iter().filter(|session| session.ended.is_none() && session.is_persistent) {
            if !self.clients.contains_key(&session.client) {
                self.connect(session.client, session.node, true, true).await;
            }
        }
    }

    async fn publish_probes(&mut self) {
        for node in 0..self.sandbox.nodes.len() {
            self.connect(FIRST_PROBE_CLIENT + node, node, true, false).await;
            for topic in TOPICS {
                self.publish(FIRST_PROBE_CLIENT + node, topic, 1, false).await;
            }
        }
    }

    async fn wait_for_pending_messages(&mut self) {
        let setup = self.setup;
        let is_over = self
            .record
            .wait_until(ANSWER_TIMEOUT, |so_far| liveness_violations(&Facts::of(so_far, setup)).is_empty())
            .await;
        if !is_over {
            self.violations.extend(liveness_violations(&self.facts()));
        }
    }

    /// Waits until all messages on their way to clients have arrived.
    async fn ping_all(&mut self) {
        let from = self.record.lock_log().events.len();
        for client in self.clients.values() {
            client.ping().await;
        }
        let open: Vec<usize> = self.clients.values().map(|client| client.conn).collect();
        let is_over = |so_far: &EventLog, conn: usize| {
            so_far.events.iter().enumerate().any(|(at, (_, event))| match event {
                Event::Pingresp(found) => *found == conn && at >= from,
                Event::Closed { conn: found, .. } => *found == conn,
                _ => false,
            })
        };
        if !self.record.wait_until(ANSWER_TIMEOUT, |so_far| open.iter().all(|conn| is_over(so_far, *conn))).await {
            self.report_unanswered("a PINGREQ had no answer".into());
        }
    }

    /// Links keep the order, so a node's earlier events have arrived when those about its probe have.
    async fn check_presence(&mut self) {
        let nodes = self.sandbox.nodes.len();
        let has_all = |seen: &Vec<PresenceEvent>| {
            (0..nodes).all(|node| seen.iter().any(|seen| seen.client == FIRST_PROBE_CLIENT + node))
        };
        for observer in &mut self.observers {
            let mut found = vec![];
            if tokio::time::timeout(ANSWER_TIMEOUT, observer.seen.wait_for(has_all)).await.is_err() {
                found.push("an event about a probe is missing".to_owned());
            }
            found.extend(overtaken_events(&observer.seen.borrow(), &self.ports));
            let found = found.into_iter().map(|text| format!("on n{}: {text}", observer.node));
            self.violations.extend(Guarantee::Presence.violations(found));
        }
    }

    async fn check_routes(&mut self, facts: &Facts) {
        let expected = self.expected_node_states(facts);
        let (ours, group) = (format!("{}/", self.name), format!("/{}/", self.name));
        let is_ours =
            |filter: &String| filter.starts_with(&ours) || filter.starts_with("$share/") && filter.contains(&group);
        let id = format!("{}-", self.name);
        let agreed = self.poll_views(SETTLE_TIMEOUT, |_, views| {
            let all_rows: Vec<usize> = views.iter().map(|view| view.filters.len()).collect();
            let own = views.iter().map(|view| NodeSnapshot {
                filters: view.filters.iter().filter(|filter| is_ours(filter)).cloned().collect(),
                sessions: view.sessions.iter().filter(|session| session.starts_with(&id)).cloned().collect(),
                ..view.clone()
            });
            describe_mismatch(&expected, &own.collect::<Vec<_>>(), &all_rows).map_or(Ok(()), Err)
        });
        let error = agreed.await.err();
        self.violations.extend(Guarantee::Routes.violations(error));
    }

    /// `None` for the filters of a node if the subscriptions of one of its sessions are unknown.
    fn expected_node_states(&self, facts: &Facts) -> Vec<ExpectedNodeState> {
        let here = |node: usize| facts.sessions.iter().filter(move |one| one.node == node && one.ended.is_none());
        let filters = |node: usize| -> Option<BTreeSet<String>> {
            let is_open =
                |sub: &Subscription| sub.ended.is_none() && (sub.begun.is_none() || sub.left.is_some() && sub.qos > 0);
            let is_certain =
                |session: &Session| !(session.is_uncertain || facts.has_replicas && session.subs.iter().any(is_open));
            let is_known = here(node).all(is_certain) && stale_sessions(facts, node).is_empty();
            let live = |session: &Session| -> Vec<String> {
                let subs = session.subs.iter().filter(|sub| sub.begun.is_some() && sub.ended.is_none());
                subs.map(|sub| with_prefix(&self.name, &sub.filter)).collect()
            };
            is_known.then(|| here(node).flat_map(live).collect())
        };
        let ids = |node: usize| here(node).map(|session| format!("{}-c{}", self.name, session.client)).collect();
        let stray =
            |node| stale_sessions(facts, node).into_iter().map(|client| format!("{}-c{client}", self.name)).collect();
        let nodes = 0..self.sandbox.nodes.len();
        nodes
            .map(|node| ExpectedNodeState { filters: filters(node), sessions: ids(node), stray: stray(node) })
            .collect()
    }

    /// Without faults, nodes must agree as soon as messages are acknowledged, not only after the comparison every 10 s.
    async fn compare_retained(&mut self, facts: &Facts) {
        let is_faultless = facts.had_all_links(0, EventIndex::MAX) && facts.deaths.is_empty();
        let until = tokio::time::Instant::now() + if is_faultless { RETAINED_TIMEOUT } else { SETTLE_TIMEOUT };
        loop {
            let mut retained_sets = vec![];
            for node in 0..self.sandbox.nodes.len() {
                retained_sets.push(self.retained_set(facts, node).await);
            }
            let found = retained_violations(facts, &retained_sets);
            if found.is_empty() || tokio::time::Instant::now() >= until {
                return self.violations.extend(found);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The messages that a new subscriber of this node receives. They arrive at the pace of its acknowledgements. The
    /// subscriber stops when two PINGREQs in a row are answered without a message before.
    async fn retained_set(&mut self, facts: &Facts, node: usize) -> RetainedSet {
        let record = Arc::new(EventRecorder::new());
        let mut retained_set = RetainedSet::new();
        let Ok(stream) = TcpStream::connect(self.sandbox.nodes[node].mqtt).await else { return retained_set };
        let conn = record.add_connection(Conn { client: 0, node, restarts: 0, is_persistent: false });
        let connect = Connect::v5(&format!("{}-looks{node}", self.name));
        let mut client = Client::connect(stream, &connect, conn, <_>::default(), record.clone()).await;
        client.subscribe(&with_prefix(&self.name, "#"), 1).await;
        let is_begun = |event: &Event| matches!(event, Event::Subscribed { .. });
        record.wait_until(ANSWER_TIMEOUT, |so_far| so_far.events.iter().any(|(_, event)| is_begun(event))).await;
        let (mut pings, mut seen, mut idle_rounds) = (0, 0, 0);
        while idle_rounds < 2 {
            client.ping().await;
            pings += 1;
            let count = |events: &[(Duration, Event)]| {
                events.iter().filter(|(_, event)| matches!(event, Event::Pingresp(_))).count()
            };
            if !record.wait_until(ANSWER_TIMEOUT, |so_far| count(&so_far.events) >= pings).await {
                self.report_unanswered(format!("n{node} did not answer while it sent its retained messages"));
                return retained_set;
            }
            let received =
                record.lock_log().events.iter().filter(|(_, event)| matches!(event, Event::Received { .. })).count();
            idle_rounds = if received == seen { idle_rounds + 1 } else { 0 };
            seen = received;
        }
        for (_, event) in &record.lock_log().events {
            if let Event::Received { number, is_retained: true, .. } = event
                && let Some(publication) = facts.publications.iter().find(|one| one.number == *number)
            {
                retained_set.insert(publication.topic.clone(), *number);
            }
        }
        client.leave().await;
        retained_set
    }

    /// Leaves nodes without data for the next story.
    async fn clean_up(&mut self, facts: &Facts) {
        for topic in TOPICS {
            self.clear_retained(FIRST_PROBE_CLIENT, topic).await;
        }
        let last = self.count;
        self.wait_for_ack(FIRST_PROBE_CLIENT, last).await;
        for session in facts.sessions.iter().filter(|session| session.ended.is_none()) {
            self.connect(session.client, session.node, true, false).await;
            if let Some(client) = self.clients.remove(&session.client) {
                client.leave().await;
            }
        }
    }
}

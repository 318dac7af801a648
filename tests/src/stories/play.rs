//! Plays a story on real nodes and records it. Then heals all faults, reconnects all clients, publishes from every node
//! to every topic, and checks the guarantees. The nodes play many stories, each with its own names.

mod ending;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use guarantees::{Guarantee, Violation};
use tokio::net::TcpStream;

use super::ClusterSetup;
use super::client::{Client, SessionState, with_prefix};
use super::observer::PresenceObserver;
use super::record::{Conn, Event, EventLog, EventRecorder};
use super::step::{Step, Story};
use super::views::NodeSnapshot;
use crate::packet::{Connect, Version};
use crate::sandbox::Sandbox;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Short, so that a story need not wait long until a node is declared down, but much longer than a handshake on a busy
/// machine. Gossip stays slow, so that it does not declare a node dead that lost its links only for a moment.
const SETTINGS: &[&str] = &[
    "cluster.peer_timeout=2s",
    "cluster.down_after=2s",
    "cluster.claim_timeout=1s",
    "cluster.gossip_interval=250ms",
    "sys.interval=0s",
];

#[derive(Debug)]
pub struct StoryRunner {
    sandbox: Sandbox,
}

pub async fn replay(story: &Story, setup: ClusterSetup) -> Vec<Violation> {
    StoryRunner::open(story.nodes, setup).await.play(story, setup).await
}

impl StoryRunner {
    pub async fn open(nodes: usize, setup: ClusterSetup) -> Self {
        let backend = setup.replica_backend.map(|backend| format!("persistence.backend={backend}"));
        let replica_backend =
            backend.iter().flat_map(|backend| [backend.as_str(), "persistence.replicas=1", "mqtt.connect_timeout=3s"]);
        let presence = setup.has_presence.then_some("mqtt.presence=true");
        let settings: Vec<&str> = SETTINGS.iter().copied().chain(replica_backend).chain(presence).collect();
        Self { sandbox: Sandbox::start_with(nodes, &settings).await }
    }

    /// Returns the violations. If there are any, these nodes must not play another story.
    pub async fn play(&mut self, story: &Story, setup: ClusterSetup) -> Vec<Violation> {
        let name = format!("h{}", story.seed);
        let mut run = StoryRun {
            sandbox: &mut self.sandbox,
            name,
            setup,
            record: Arc::new(EventRecorder::new()),
            clients: HashMap::new(),
            replaced: vec![],
            states: HashMap::new(),
            count: 0,
            deaths: HashMap::new(),
            dead: BTreeSet::new(),
            failed_links: BTreeSet::new(),
            is_unsettled: false,
            ports: vec![],
            observers: vec![],
            violations: vec![],
        };
        for node in 0..run.sandbox.nodes.len() {
            run.start_observer(node).await;
        }
        for step in &story.steps {
            run.execute(step).await;
            if !run.violations.is_empty() {
                break;
            }
        }
        if run.violations.is_empty() {
            run.end().await;
        }
        if !run.violations.is_empty() && std::env::var_os("BROKERD_HISTORIES_EVENTS").is_some() {
            let record = run.record.lock_log();
            record.events.iter().for_each(|(at, event)| eprintln!("{at:>12.3?} {event:?}"));
        }
        run.violations
    }
}

struct StoryRun<'a> {
    sandbox: &'a mut Sandbox,
    name: String,
    setup: ClusterSetup,
    record: Arc<EventRecorder>,
    clients: HashMap<usize, Client>,
    /// Connections whose client has connected again. The broker has to close them.
    replaced: Vec<Client>,
    states: HashMap<usize, SessionState>,
    count: usize,
    deaths: HashMap<usize, usize>,
    dead: BTreeSet<usize>,
    failed_links: BTreeSet<(usize, usize)>,
    /// A node died, and others may not know that yet.
    is_unsettled: bool,
    /// The client and its port, for each connection.
    ports: Vec<(usize, u16)>,
    /// One for each start of each node.
    observers: Vec<PresenceObserver>,
    violations: Vec<Violation>,
}

impl StoryRun<'_> {
    /// Forgets the clients that a node has disconnected. The checks decide later whether that was right.
    fn drop_closed(&mut self) {
        for (_, event) in &self.record.lock_log().events {
            if let Event::Closed { conn, .. } = event {
                self.clients.retain(|_, client| client.conn != *conn);
            }
        }
    }

    async fn execute(&mut self, step: &Step) {
        self.drop_closed();
        match step {
            Step::Connect { client, node, is_v5, is_persistent } => {
                self.connect(*client, *node, *is_v5, *is_persistent).await
            }
            Step::Leave(client) => {
                if let Some(client) = self.clients.remove(client) {
                    client.leave().await;
                }
            }
            Step::Abort(client) => {
                if let Some(client) = self.clients.remove(client) {
                    client.abort();
                }
            }
            Step::Subscribe(client, filter, qos) => self.subscribe(*client, filter, *qos).await,
            Step::Unsubscribe(client, filter) => self.unsubscribe(*client, filter).await,
            Step::Publish { client, topic, qos, is_retained, is_awaited } => {
                let number = self.publish(*client, topic, *qos, *is_retained).await;
                if let (Some(number), true, 1..) = (number, *is_awaited, *qos) {
                    self.wait_for_ack(*client, number).await;
                }
            }
            Step::Clear(client, topic) => self.clear_retained(*client, topic).await,
            Step::AwaitDown => self.await_down().await,
            Step::Settle => self.heal_and_converge().await,
            Step::Restart(node) => self.restart(*node).await,
            Step::Kill(_) if self.setup.replica_backend.is_some() && !self.is_replicated().await => {} // two faults at a time
            _ => self.fault(step),
        }
    }

    fn fault(&mut self, step: &Step) {
        let nodes = self.sandbox.nodes.len();
        match *step {
            Step::Cut(one, other) if one != other && one < nodes && other < nodes => {
                self.fail_link(one, other);
                self.sandbox.partition_between(one, other);
            }
            Step::Silence(from, to) if from != to && from < nodes && to < nodes => {
                self.fail_link(from, to);
                self.sandbox.block_one_way(from, to);
            }
            Step::Slow(one, other, by) => self.sandbox.slow_down(one, other, Duration::from_millis(by.min(100))),
            Step::Stall(node) if node < nodes => {
                (0..nodes).filter(|other| *other != node).for_each(|other| self.fail_link(node, other));
                self.sandbox.stall(node);
            }
            Step::Heal => self.heal(),
            Step::Kill(node) if node < nodes && !self.dead.contains(&node) && self.dead.len() + 1 < nodes => {
                let conns: Vec<_> = self.clients.iter().map(|(client, conn)| (*client, conn.conn)).collect();
                self.record.push(Event::Killed(node));
                self.sandbox.kill(node);
                *self.deaths.entry(node).or_default() += 1;
                self.dead.insert(node);
                self.is_unsettled = true;
                let record = self.record.lock_log();
                conns.iter().filter(|(_, conn)| record.conns[*conn].node == node).for_each(|(client, _)| {
                    self.clients.remove(client);
                });
            }
            _ => {}
        }
    }

    fn fail_link(&mut self, one: usize, other: usize) {
        self.failed_links.insert((one.min(other), one.max(other)));
        self.record.push(Event::LinkDown(one, other));
    }

    fn heal(&mut self) {
        self.sandbox.heal();
        // Dead nodes stay isolated.
        self.dead.iter().for_each(|node| self.sandbox.isolate(*node));
        self.failed_links.clear();
        self.record.push(Event::Healed);
    }

    /// Whether the loss of any node would lose no session. Waits for new replicas.
    async fn is_replicated(&self) -> bool {
        let are_replicated = |_: &Self, views: &[NodeSnapshot]| {
            views.iter().all(|view| view.is_replicated).then_some(()).ok_or_else(|| "no replica".to_owned())
        };
        self.failed_links.is_empty()
            && self.dead.is_empty()
            && self.poll_views(SETTLE_TIMEOUT, are_replicated).await.is_ok()
    }

    /// Connects a client. If the broker cannot serve it yet, the client tries again. With replicas, a node may refuse
    /// it as long as a partition lasts, so the story goes on without it.
    async fn connect(&mut self, client: usize, node: usize, is_v5: bool, is_persistent: bool) {
        let until = tokio::time::Instant::now() + SETTLE_TIMEOUT;
        while !self.connect_once(client, node, is_v5, is_persistent).await {
            if self.setup.replica_backend.is_some() && !self.failed_links.is_empty() {
                return self.replaced.extend(self.clients.remove(&client));
            }
            if tokio::time::Instant::now() > until {
                return self.report_unanswered(format!("n{node} refused c{client} for {SETTLE_TIMEOUT:?}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether the client need not try again.
    async fn connect_once(&mut self, client: usize, node: usize, is_v5: bool, is_persistent: bool) -> bool {
        if node >= self.sandbox.nodes.len() || self.dead.contains(&node) {
            return true;
        }
        let version = if is_v5 { Version::V5 } else { Version::V311 };
        let mut connect = Connect::new(version, &format!("{}-c{client}", self.name));
        if is_persistent {
            connect = connect.persistent();
        }
        let Ok(stream) = TcpStream::connect(self.sandbox.nodes[node].mqtt).await else {
            self.report_unanswered(format!("n{node} does not listen"));
            return true;
        };
        self.ports.push((client, stream.local_addr().expect("an address").port()));
        let restarts = self.deaths.get(&node).copied().unwrap_or_default();
        let conn = self.record.add_connection(Conn { client, node, restarts, is_persistent });
        let states = self.states.entry(client).or_default().clone();
        let connected = Client::connect(stream, &connect, conn, states, self.record.clone()).await;
        let earlier = self.clients.insert(client, connected);
        let is_done = |event: &Event| matches!(event, Event::Connected { conn: found, .. } if *found == conn);
        self.wait_for_answer(conn, &format!("CONNECT of c{client} to n{node}"), is_done).await;
        let is_refused = self.record.lock_log().events.iter().any(|(_, event)| *event == Event::Refused(conn));
        match earlier {
            // A refused CONNECT takes nothing over, so the client closes its earlier connection itself.
            Some(earlier) if is_refused => earlier.abort(),
            earlier => self.replaced.extend(earlier),
        }
        !is_refused
    }

    async fn subscribe(&mut self, client: usize, filter: &str, qos: u8) {
        let name = with_prefix(&self.name, filter);
        let Some(conn) = self.clients.get_mut(&client) else { return };
        let (number, asked) = (conn.conn, filter.to_owned());
        self.record.push(Event::Subscribing { conn: number, filter: asked.clone(), qos });
        let from = self.record.lock_log().events.len();
        conn.subscribe(&name, qos).await;
        let done = Self::has_event_since(
            from,
            move |event| matches!(event, Event::Subscribed { conn, filter, .. } if *conn == number && *filter == asked),
        );
        self.wait(number, &format!("SUBSCRIBE of c{client} to {filter}"), done).await;
    }

    async fn unsubscribe(&mut self, client: usize, filter: &str) {
        let name = with_prefix(&self.name, filter);
        let Some(conn) = self.clients.get_mut(&client) else { return };
        let (number, asked) = (conn.conn, filter.to_owned());
        self.record.push(Event::Unsubscribing { conn: number, filter: asked.clone() });
        let from = self.record.lock_log().events.len();
        conn.unsubscribe(&name).await;
        let done = Self::has_event_since(
            from,
            move |event| matches!(event, Event::Unsubscribed { conn, filter } if *conn == number && *filter == asked),
        );
        self.wait(number, &format!("UNSUBSCRIBE of c{client} from {filter}"), done).await;
    }

    async fn publish(&mut self, client: usize, topic: &str, qos: u8, is_retained: bool) -> Option<usize> {
        let conn = self.clients.get_mut(&client)?;
        self.count += 1;
        let (number, conn_number) = (self.count, conn.conn);
        let topic = topic.to_owned();
        let name = with_prefix(&self.name, &topic);
        self.record.push(Event::Publishing { conn: conn_number, number, topic, qos, is_retained });
        conn.publish(&name, number, qos, is_retained, false).await;
        Some(number)
    }

    async fn clear_retained(&mut self, client: usize, topic: &str) {
        let Some(conn) = self.clients.get_mut(&client) else { return };
        self.count += 1;
        self.record.push(Event::Clearing { conn: conn.conn, number: self.count, topic: topic.into() });
        conn.publish(&with_prefix(&self.name, topic), self.count, 1, true, true).await;
    }

    /// Waits for the acknowledgement, unless a fault may prevent it.
    async fn wait_for_ack(&mut self, client: usize, number: usize) {
        let Some(conn) = self.clients.get(&client) else { return };
        if self.failed_links.is_empty() && !self.is_unsettled {
            let is_done =
                |event: &Event| matches!(event, Event::Acknowledged { number: found, .. } if *found == number);
            self.wait_for_answer(conn.conn, &format!("message {number} of c{client}"), is_done).await;
        }
    }

    async fn wait_for_answer(&mut self, conn: usize, what: &str, is_done: impl Fn(&Event) -> bool) {
        self.wait(conn, what, Self::has_event_since(0, is_done)).await;
    }

    fn has_event_since(from: usize, is_done: impl Fn(&Event) -> bool) -> impl Fn(&[(Duration, Event)]) -> bool {
        move |events| events[from..].iter().any(|(_, event)| is_done(event))
    }

    /// Waits for the answer or the end of the connection. The checks decide later whether that end was right.
    async fn wait(&mut self, conn: usize, what: &str, is_done: impl Fn(&[(Duration, Event)]) -> bool) {
        let is_closed = |event: &Event| matches!(event, Event::Closed { conn: found, .. } if *found == conn);
        let is_over =
            |so_far: &EventLog| is_done(&so_far.events) || so_far.events.iter().any(|(_, event)| is_closed(event));
        if !self.record.wait_until(ANSWER_TIMEOUT, is_over).await {
            self.report_unanswered(format!("{what} had no answer within {ANSWER_TIMEOUT:?}"));
        }
    }

    fn report_unanswered(&mut self, text: String) {
        self.violations.push(Violation { guarantee: Guarantee::Response, text });
    }

    async fn restart(&mut self, node: usize) {
        if self.failed_links.is_empty() && self.dead.remove(&node) {
            // Without its disk, the node gets its sessions back from their replica.
            if self.setup.replica_backend == Some("disk") && self.count.is_multiple_of(2) {
                self.sandbox.restart_with_disk(node).await;
            } else {
                self.sandbox.restart(node).await;
            }
            self.start_observer(node).await;
        }
    }

    async fn start_observer(&mut self, node: usize) {
        if self.setup.has_presence {
            self.observers.push(PresenceObserver::start(&self.name, node, self.sandbox.nodes[node].mqtt).await);
        }
    }

    fn live_nodes(&self) -> Vec<usize> {
        (0..self.sandbox.nodes.len()).filter(|node| !self.dead.contains(node)).collect()
    }

    async fn views(&self) -> Result<Vec<NodeSnapshot>, String> {
        let mut views = vec![];
        for node in self.live_nodes() {
            views.push(NodeSnapshot::of(&self.sandbox.nodes[node].admin()).await?);
        }
        Ok(views)
    }

    /// Waits until the others see all partitioned and dead nodes as down. A timeout is no violation.
    async fn await_down(&mut self) {
        let pairs = self.failed_links.clone();
        self.poll_views(Duration::from_secs(6), |run, views| {
            let live = run.live_nodes();
            let sees_down = |one: usize, other: usize| {
                let place = live.iter().position(|node| *node == one);
                let member = place.and_then(|place| views[place].members.get(&format!("s{other}")));
                member.is_none_or(|(state, _)| state == "down")
            };
            let is_down = pairs.iter().all(|(one, other)| sees_down(*one, *other) && sees_down(*other, *one));
            let are_dead = run.dead.iter().all(|dead| live.iter().all(|one| sees_down(*one, *dead)));
            (is_down && are_dead).then_some(()).ok_or_else(String::new)
        })
        .await
        .unwrap_or_default();
    }

    async fn heal_and_converge(&mut self) {
        self.heal();
        let settled = self.poll_views(SETTLE_TIMEOUT, |run, views| {
            let live = run.live_nodes();
            // A node that has just lost its links is listed as up until it is declared down.
            let reaches = |view: &NodeSnapshot, name: &str| {
                view.linked.contains(name) && view.members.get(name).is_some_and(|(state, _)| state == "up")
            };
            let mut pairs =
                views.iter().zip(&live).flat_map(|(view, at)| live.iter().map(move |node| (view, at, node)));
            let is_settled = pairs.all(|(view, at, node)| at == node || reaches(view, &format!("s{node}")));
            // A node has a replica again when its view is settled.
            let is_served =
                run.setup.replica_backend.is_none() || views.len() == 1 || views.iter().all(|view| view.is_replicated);
            (is_settled && is_served)
                .then_some(())
                .ok_or_else(|| format!("{:?}", views.iter().map(|view| &view.members).collect::<Vec<_>>()))
        });
        if let Err(last) = settled.await {
            let text = format!("the live nodes did not see each other up within {SETTLE_TIMEOUT:?}: {last}");
            self.violations.push(Violation { guarantee: Guarantee::Routes, text });
        }
        self.is_unsettled = !self.dead.is_empty() && self.is_unsettled;
        self.record.push(Event::Settled);
    }

    /// Asks the live nodes for their views until `check` accepts them. Returns its last error at the deadline.
    async fn poll_views(
        &self,
        deadline: Duration,
        check: impl Fn(&Self, &[NodeSnapshot]) -> Result<(), String>,
    ) -> Result<(), String> {
        let until = tokio::time::Instant::now() + deadline;
        loop {
            let seen = match self.views().await {
                Ok(views) => check(self, &views),
                Err(why) => Err(why),
            };
            match seen {
                Err(last) if tokio::time::Instant::now() >= until => return Err(last),
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
                Ok(()) => return Ok(()),
            }
        }
    }
}

//! A stored session whose process crashes at any moment, before or after storing the changes. The tests check that no
//! acknowledged message is lost, that QoS 2 delivers once, and that the order holds. The clock does not advance. Client
//! and store are simple models.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::prelude::*;

use super::packets::*;
use super::*;

#[derive(Clone, Debug)]
enum Step {
    /// Another client publishes to this one.
    Deliver(Qos),
    Publish(Qos),
    /// The client handles the next packet, and answers it.
    Handle,
    /// The connection fails, and the client reconnects.
    Reconnect,
    /// The connection fails, and the client stays offline.
    Leave,
    /// The process dies during the next step. Its changes are not stored, and its output is not sent.
    CrashBeforeCommit,
    /// The process dies after the last step, whose changes are stored.
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    let qos = || prop_oneof![Just(Q1), Just(Q2)];
    prop_oneof![
        5 => qos().prop_map(Step::Deliver),
        4 => qos().prop_map(Step::Publish),
        10 => Just(Step::Handle),
        1 => Just(Step::Reconnect),
        1 => Just(Step::Leave),
        1 => Just(Step::CrashBeforeCommit),
        1 => Just(Step::Crash),
    ]
}

#[derive(Default)]
pub(super) struct Store {
    pub(super) messages: BTreeMap<u64, (Delivery, Stage)>,
    received: BTreeSet<crate::PacketId>,
    snapshot: Option<SessionSnapshot>,
}

impl Store {
    pub(super) fn apply(&mut self, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Queued { seq, delivery, id } => {
                    let known = self.messages.insert(seq, (delivery, id.map_or(Stage::Queued, Stage::Sent)));
                    assert!(known.is_none(), "the name {seq} is used again");
                }
                Change::Sent { seq, id } => self.messages.get_mut(&seq).expect("queued before").1 = Stage::Sent(id),
                Change::Released { seq, .. } => {
                    let message = self.messages.get_mut(&seq).expect("queued before");
                    let Stage::Sent(id) = message.1 else { panic!("{seq} was not sent: {:?}", message.1) };
                    message.1 = Stage::Released(id);
                }
                Change::Gone { seq } => drop(self.messages.remove(&seq).expect("queued before")),
                Change::Received(id) => assert!(self.received.insert(id), "{id} was received before"),
                Change::Finished(id) => assert!(self.received.remove(&id), "{id} was not received"),
            }
        }
    }

    /// Up to `most` messages from `first` on.
    pub(super) fn page(&self, first: u64, most: usize) -> Vec<Moving> {
        let message = |(seq, (delivery, stage)): (&u64, &(Delivery, Stage))| {
            let (size, expires_at) = (delivery.message.heap_size(), delivery.message.expires_at);
            (MessageMeta { seq: *seq, qos: delivery.qos, size, expires_at, stage: *stage }, Some(delivery.clone()))
        };
        self.messages.range(first..).take(most).map(message).collect()
    }

    fn session(&self, now: Time) -> Session {
        let messages = self.page(0, usize::MAX).into_iter().map(|(meta, _)| meta);
        let kept = self.snapshot.clone().expect("it was saved when it began");
        Session::restore(Arc::from("client"), kept, self.received.iter().copied(), messages, now)
    }
}

#[derive(Default)]
struct Client {
    inbox: VecDeque<String>,
    /// QoS 2 identifiers of delivered messages without a PUBREL.
    delivered: BTreeSet<u16>,
    log: Vec<(u32, Qos)>,
    /// The client's own publications: identifier, number, QoS, and whether PUBREC arrived.
    publishing: BTreeMap<u16, (u32, Qos, bool)>,
}

struct World {
    pair: SessionFixture,
    store: Store,
    client: Client,
    /// Messages that the server has accepted for delivery, and the number of all attempts.
    accepted: Vec<(u32, Qos)>,
    attempts: u32,
    /// Messages from the client that the router received and stored.
    routed: Vec<u32>,
    published: Vec<(u32, Qos)>,
    crashes_before_commit: bool,
}

impl World {
    fn new() -> Self {
        let mut pair = SessionFixture::new(Version::V5);
        pair.limits.queue.depth = 1000;
        pair.session.keep(true);
        let store = Store { snapshot: Some(pair.session.kept()), ..Store::default() };
        let client = Client::default();
        let mut world = Self {
            pair,
            store,
            client,
            accepted: vec![],
            attempts: 0,
            routed: vec![],
            published: vec![],
            crashes_before_commit: false,
        };
        world.reconnect();
        world
    }

    fn commit(&mut self) -> bool {
        let routed: Vec<u32> = std::mem::take(&mut self.pair.out.events).iter().filter_map(payload_number).collect();
        if std::mem::take(&mut self.crashes_before_commit) {
            self.crash();
            return false;
        }
        self.store.apply(std::mem::take(&mut self.pair.out.changes));
        self.routed.extend(routed);
        self.client.inbox.extend(self.pair.sent());
        true
    }

    fn crash(&mut self) {
        self.pair.out = Outputs::default();
        self.pair.session = self.store.session(self.pair.now);
        self.client.inbox.clear();
        self.reconnect();
    }

    fn reconnect(&mut self) {
        self.client.inbox.clear();
        let _ = self.pair.drop_connection();
        self.pair.session.unload(&self.pair.limits);
        assert_eq!(self.pair.session.load(&(0..=u64::MAX), &self.store.page(0, usize::MAX), &mut self.pair.out), 0);
        self.pair.attach(Connect::persistent(Version::V5));
        if !self.commit() {
            return; // the process died during this step and restarted
        }
        for (id, (number, qos, is_received)) in self.client.publishing.clone() {
            if is_received {
                self.send(pubrel(id));
            } else {
                self.send(publish_dup(Version::V5, qos, id, &number.to_string()));
            }
        }
    }

    fn send(&mut self, bytes: Vec<u8>) {
        if self.pair.session.connection().is_none() {
            return;
        }
        self.pair.feed(bytes);
        let tokens: Vec<u64> = self.pair.out.events.iter().filter_map(token).collect();
        for token in tokens {
            self.pair.routed(token, ReasonCode::Success);
        }
        self.commit();
    }

    fn apply(&mut self, step: &Step) {
        match step {
            Step::Deliver(qos) => {
                self.attempts += 1;
                let number = self.attempts;
                self.pair.deliver(*qos, &number.to_string());
                if self.commit() {
                    self.accepted.push((number, *qos));
                }
            }
            Step::Publish(qos) => {
                let free = (1..=4).find(|id| !self.client.publishing.contains_key(id));
                if let Some(id) = free {
                    let number = self.published.len() as u32 + 1;
                    self.published.push((number, *qos));
                    self.client.publishing.insert(id, (number, *qos, false));
                    self.send(publish(Version::V5, *qos, id, &number.to_string()));
                }
            }
            Step::Handle => self.handle(),
            Step::Reconnect => self.reconnect(),
            Step::Leave => {
                let _ = self.pair.drop_connection();
                self.pair.session.unload(&self.pair.limits);
                self.client.inbox.clear();
            }
            Step::CrashBeforeCommit => self.crashes_before_commit = true,
            Step::Crash => self.crash(),
        }
    }

    fn handle(&mut self) {
        let Some(line) = self.client.inbox.pop_front() else { return };
        let Some(id) = lines::id_of(&line) else { panic!("{line} has no identifier") };
        let client = &mut self.client;
        let answer = match line.split(' ').next() {
            Some("PUBLISH") => {
                let number = line.split(['=', ' ']).nth(2).and_then(|text| text.parse().ok()).expect("a number");
                let qos = if line.contains(" q2") { Q2 } else { Q1 };
                if qos == Q1 || client.delivered.insert(id) {
                    client.log.push((number, qos));
                }
                if qos == Q1 { puback(id) } else { pubrec(id) }
            }
            Some("PUBREL") => {
                client.delivered.remove(&id);
                pubcomp(id)
            }
            Some("PUBREC") => {
                if let Some(publishing) = client.publishing.get_mut(&id) {
                    publishing.2 = true;
                }
                pubrel(id)
            }
            Some("PUBACK" | "PUBCOMP") => {
                client.publishing.remove(&id);
                return;
            }
            _ => panic!("{line} was not expected"),
        };
        self.send(answer);
    }

    /// Runs without failures until nothing is left to do. Then all accepted messages must have arrived.
    fn settle(&mut self) {
        self.crashes_before_commit = false;
        self.reconnect();
        while !self.client.inbox.is_empty() {
            self.handle();
        }
        let log = &self.client.log;
        for (number, qos) in &self.accepted {
            let times = log.iter().filter(|(logged, _)| logged == number).count();
            assert!(times >= 1, "{number} was promised and never came");
            assert!(times == 1 || *qos == Q1, "{number} came {times} times at QoS 2");
        }
        let mut seen = BTreeSet::new();
        let firsts: Vec<u32> = log.iter().map(|(number, _)| *number).filter(|number| seen.insert(*number)).collect();
        assert!(firsts.is_sorted(), "out of order: {firsts:?}");
        assert_eq!(self.client.publishing, BTreeMap::new(), "what the client published was never answered");
        for (number, qos) in &self.published {
            let times = self.routed.iter().filter(|routed| *routed == number).count();
            assert!(times >= 1, "the client's {number} was answered and never routed");
            assert!(times == 1 || *qos == Q1, "the client's {number} was routed {times} times at QoS 2");
        }
        assert!(self.store.messages.is_empty() && self.store.received.is_empty(), "something is kept for good");
        assert_eq!(self.pair.session.depths(), (0, 0, 0, 0));
    }
}

fn token(event: &Event) -> Option<u64> {
    match event {
        Event::Publish(_, token) => *token,
        other => panic!("{other:?} was not asked for"),
    }
}

fn payload_number(event: &Event) -> Option<u32> {
    match event {
        Event::Publish(message, _) => std::str::from_utf8(message.payload()).ok()?.parse().ok(),
        other => panic!("{other:?} was not asked for"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn stored_session_survives_crashes(
        steps in prop::collection::vec(step(), 1..150),
    ) {
        let mut world = World::new();
        for step in &steps {
            world.apply(step);
        }
        world.settle();
    }
}

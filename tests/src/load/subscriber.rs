//! A subscriber with a persistent session. Depending on its `Behavior`, it stays connected, reconnects or is offline.
//! It subscribes and unsubscribes meanwhile, and keeps the state that MQTT requires of a QoS 2 receiver.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;

use super::publisher::CHURN_TOPICS;
use super::world::RunState;
use super::{ConnectOutcome, LOAD_TIMEOUT, LoadContext, Phase, try_connect};
use crate::load_checker::{Delivery, Message, Receiver, Subscription};
use crate::packet::{Connect, PINGREQ, Version, acknowledge, subscribe, unsubscribe};
use crate::raw::Raw;
use crate::read::{Packet, Publish};
use crate::seed::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behavior {
    Online,
    /// Drops its connection from time to time, and reconnects at once or after the next node kill.
    Flapping,
    Offline,
}

#[derive(Debug)]
pub struct Subscriber {
    index: usize,
    name: String,
    version: Version,
    qos: u8,
    behavior: Behavior,
    world: LoadContext,
    rng: Rng,
    state: watch::Receiver<RunState>,
    client: Option<Raw>,
    session: u32,
    /// Packet ids of QoS 2 messages that wait for PUBREL.
    unreleased: BTreeSet<u16>,
    /// Unanswered SUBSCRIBE and UNSUBSCRIBE packets: from packet id to the subscription's index in the history.
    pending: BTreeMap<u16, usize>,
    /// Subscribed churn topics: from topic number to the subscription's index in the history.
    churn_topics: BTreeMap<u32, usize>,
    last_id: u16,
}

enum CloseReason {
    Lost,
    Offline,
    Done,
}

impl Subscriber {
    #[must_use]
    pub fn new(name: String, version: Version, qos: u8, behavior: Behavior, world: LoadContext, rng: Rng) -> Self {
        let index = world.with_history(|history| {
            history.receivers.push(Receiver { name: name.clone(), ..Receiver::default() });
            history.receivers.len() - 1
        });
        let (state, unreleased, pending, churn_topics) =
            (world.watch(), BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
        let (client, session, last_id) = (None, 1, 1);
        Self {
            index,
            name,
            version,
            qos,
            behavior,
            world,
            rng,
            state,
            client,
            session,
            unreleased,
            pending,
            churn_topics,
            last_id,
        }
    }

    pub async fn start(mut self) -> Self {
        let connect = Connect::new(self.version, &self.name).persistent();
        let address = self.world.pick_node(self.index, &mut self.rng).await.expect("a node");
        let (mut client, connack) = Raw::connect_with_ack(address, &connect).await;
        self.world.record_connect(&self.name, address, connack.session_present, Some(false));
        let asked = self.world.elapsed();
        let at = self.record_subscription("load/#".into(), asked);
        assert_eq!(client.subscribe("load/#", self.qos).await, self.qos);
        self.update(at, |subscription, now| subscription.begun = Some(now));
        if self.behavior != Behavior::Offline {
            self.client = Some(client.timeout(10 * LOAD_TIMEOUT));
        }
        self
    }

    pub async fn run(mut self) {
        loop {
            let kills = self.state.borrow_and_update().kills;
            let end = match self.client.take() {
                Some(client) => self.receive(client).await,
                None if self.behavior == Behavior::Offline => CloseReason::Offline,
                None => self.connect().await,
            };
            match end {
                CloseReason::Done => return,
                CloseReason::Lost => self.world.back_off().await,
                CloseReason::Offline if self.behavior == Behavior::Flapping && self.rng.below(2) == 0 => {} // reconnects at once
                CloseReason::Offline => {
                    let is_away = self.behavior == Behavior::Offline;
                    let is_time = |now: &RunState| now.phase != Phase::Load || (!is_away && now.kills > kills);
                    self.state.wait_for(is_time).await.expect("a run");
                    if self.state.borrow().phase != Phase::Load {
                        self.behavior = Behavior::Online;
                    }
                }
            }
        }
    }

    async fn connect(&mut self) -> CloseReason {
        let Some(address) = self.world.pick_node(self.index, &mut self.rng).await else { return CloseReason::Done };
        let connect = Connect::new(self.version, &self.name).persistent();
        let (client, is_present) = match try_connect(address, &connect).await {
            ConnectOutcome::Accepted(client, is_present) => (client, is_present),
            ConnectOutcome::Refused(code) => {
                self.world.record_refusal("CONNACK", code);
                return CloseReason::Lost;
            }
            ConnectOutcome::Lost => return CloseReason::Lost,
        };
        self.world.record_connect(&self.name, address, is_present, Some(true));
        if !is_present {
            self.session += 1;
            self.unreleased.clear();
        }
        self.receive(client.timeout(10 * LOAD_TIMEOUT)).await
    }

    async fn receive(&mut self, mut client: Raw) -> CloseReason {
        self.pending.clear(); // requests of an earlier connection get no answer
        let mut left = if self.behavior == Behavior::Flapping { 20 + self.rng.below(400) } else { usize::MAX };
        let mut now = self.state.clone();
        let mut is_ending = false;
        loop {
            let is_done = now.borrow_and_update().phase == Phase::Done;
            if is_done && !std::mem::replace(&mut is_ending, true) {
                client.send(PINGREQ).await;
            }
            let packet = tokio::select! {
                packet = client.next_packet() => packet,
                _ = now.changed() => continue,
            };
            let answer = match packet {
                None => return CloseReason::Lost,
                Some(Packet::Disconnect(code)) => {
                    self.world.record_refusal("DISCONNECT of a subscriber", code);
                    return CloseReason::Lost;
                }
                Some(Packet::Pingresp) => return CloseReason::Done,
                Some(packet) => self.on_packet(packet),
            };
            client.send(&answer).await;
            if left % 50 == 49 && now.borrow().phase == Phase::Load {
                let ask = self.toggle_subscription();
                client.send(&ask).await;
            }
            left -= 1;
            if left == 0 {
                client.abort();
                return CloseReason::Offline;
            }
        }
    }

    fn on_packet(&mut self, packet: Packet) -> Vec<u8> {
        match packet {
            Packet::Publish(publish) => self.on_publish(&publish),
            Packet::Pubrel(id, _) => {
                self.unreleased.remove(&id);
                acknowledge(0x70, id)
            }
            Packet::Suback(id, codes) => {
                let is_granted = codes.iter().all(|code| *code < 0x80);
                if let Some(at) = self.pending.remove(&id).filter(|_| is_granted) {
                    self.update(at, |subscription, now| subscription.begun = Some(now));
                }
                vec![]
            }
            Packet::Unsuback(id, codes) => {
                let is_done = codes.iter().all(|code| *code < 0x80);
                if let Some(at) = self.pending.remove(&id).filter(|_| is_done) {
                    self.update(at, |subscription, now| subscription.ended = Some(now));
                }
                vec![]
            }
            other => panic!("{}: {other:?}", self.name),
        }
    }

    fn on_publish(&mut self, publish: &Publish) -> Vec<u8> {
        let is_news = publish.qos != 2 || self.unreleased.insert(publish.id);
        if is_news {
            let message = Message::decode(&publish.payload).expect("a message of this run");
            let (at, session, topic) = (self.world.elapsed(), self.session, publish.topic.clone());
            let delivery = Delivery { at, session, message, topic, qos: publish.qos, dup: publish.dup };
            let index = self.index;
            // Messages retained before the subscription are not part of the run.
            if !publish.retain {
                self.world.with_history(|history| history.receivers[index].deliveries.push(delivery));
            }
        }
        acknowledge(if publish.qos == 2 { 0x50 } else { 0x40 }, publish.id)
    }

    /// Subscribes to a random churn topic, or unsubscribes if the client is already subscribed.
    fn toggle_subscription(&mut self) -> Vec<u8> {
        self.last_id = self.last_id % 60_000 + 1;
        let (id, side) = (self.last_id, self.rng.below(CHURN_TOPICS as usize) as u32);
        let filter = format!("side/{side}");
        if let Some(at) = self.churn_topics.remove(&side) {
            self.update(at, |subscription, now| subscription.left = Some(now));
            self.pending.insert(id, at);
            unsubscribe(self.version, id, &[&filter])
        } else {
            let asked = self.world.elapsed();
            let at = self.record_subscription(filter.clone(), asked);
            self.churn_topics.insert(side, at);
            self.pending.insert(id, at);
            subscribe(self.version, id, &[(&filter, self.qos)])
        }
    }

    fn record_subscription(&self, filter: String, asked: std::time::Duration) -> usize {
        self.world.with_history(|history| {
            let subscriptions = &mut history.receivers[self.index].subscriptions;
            subscriptions.push(Subscription { filter, asked, begun: None, left: None, ended: None });
            subscriptions.len() - 1
        })
    }

    fn update(&self, at: usize, change: impl FnOnce(&mut Subscription, std::time::Duration)) {
        let now = self.world.elapsed();
        self.world.with_history(|history| change(&mut history.receivers[self.index].subscriptions[at], now));
    }
}

//! A client that publishes with many messages in flight, and resumes its exchanges after each lost connection. Keeps
//! the state that MQTT requires of a client.

use std::collections::VecDeque;

use tokio::sync::watch;

use super::world::RunState;
use super::{ConnectOutcome, LoadContext, Phase, try_connect};
use crate::load_checker::{Message, Publication};
use crate::packet::{Connect, PublishOut, Version, acknowledge};
use crate::raw::Raw;
use crate::read::Packet;
use crate::seed::Rng;

const MAX_INFLIGHT: usize = 50;
const TOPIC_COUNT: u32 = 3;
/// Every n-th message goes to a churn topic, to which subscribers repeatedly subscribe and unsubscribe.
const CHURN_EVERY: u32 = 8;
pub(super) const CHURN_TOPICS: u32 = 4;

#[derive(Debug)]
struct Inflight {
    id: u16,
    message: Message,
    topic: String,
    payload: Vec<u8>,
    has_pubrec: bool,
}

#[derive(Debug)]
pub struct Publisher {
    number: u16,
    name: String,
    version: Version,
    qos: u8,
    is_persistent: bool,
    world: LoadContext,
    inflight: VecDeque<Inflight>,
    next_number: u32,
    next_id: u16,
}

impl Publisher {
    #[must_use]
    pub fn new(number: u16, version: Version, qos: u8, is_persistent: bool, world: LoadContext) -> Self {
        let name = format!("publisher-{number}");
        let inflight = VecDeque::new();
        Self { number, name, version, qos, is_persistent, world, inflight, next_number: 0, next_id: 0 }
    }

    /// Publishes until the load ends and all exchanges are finished.
    pub async fn run(mut self, mut chance: Rng) {
        let now = self.world.watch();
        // There is no session before the first CONNECT. After a CONNACK, there is one.
        let mut expected = Some(false);
        loop {
            let Some(address) = self.world.pick_node(usize::from(self.number), &mut chance).await else { return };
            let connect = Connect::new(self.version, &self.name);
            let connect = if self.is_persistent { connect.persistent() } else { connect };
            let client = match try_connect(address, &connect).await {
                ConnectOutcome::Accepted(client, is_present) => {
                    self.world.record_connect(&self.name, address, is_present, expected);
                    expected = Some(self.is_persistent);
                    client
                }
                ConnectOutcome::Refused(code) => {
                    self.world.record_refusal("CONNACK", code);
                    self.world.back_off().await;
                    continue;
                }
                ConnectOutcome::Lost => {
                    expected = if expected == Some(true) || !self.is_persistent { expected } else { None };
                    self.world.back_off().await;
                    continue;
                }
            };
            if self.publish(*client, &now, &mut chance).await {
                return;
            }
            self.world.back_off().await;
        }
    }

    /// Returns `true` when there is nothing more to do, `false` when the connection has ended.
    async fn publish(&mut self, mut client: Raw, now: &watch::Receiver<RunState>, chance: &mut Rng) -> bool {
        client.send(&self.resend()).await;
        loop {
            let is_over = now.borrow().phase != Phase::Load;
            if is_over && self.inflight.is_empty() {
                return true;
            }
            if !is_over {
                client.send(&self.fill_window(chance)).await;
            }
            let answer = match client.next_packet().await {
                None => {
                    self.world.record_refusal("end of a connection", 0);
                    return false;
                }
                Some(Packet::Disconnect(code)) => {
                    self.world.record_refusal("DISCONNECT", code);
                    return false;
                }
                Some(Packet::Puback(id, code)) if self.qos == 1 => self.end_exchange(id, "PUBACK", code),
                Some(Packet::Pubrec(id, code)) if self.qos == 2 && code >= 0x80 => {
                    self.end_exchange(id, "PUBREC", code)
                }
                Some(Packet::Pubrec(id, _)) if self.qos == 2 => self.on_pubrec(id),
                Some(Packet::Pubcomp(id, _)) if self.qos == 2 => self.on_pubcomp(id),
                Some(other) => panic!("{}: {other:?}", self.name),
            };
            client.send(&answer).await;
            if !is_over {
                self.world.sleep_if_throttled().await;
            }
        }
    }

    /// Resends the packets that were in flight on the last connection, in their original order [MQTT-4.4.0-1].
    fn resend(&self) -> Vec<u8> {
        self.world.with_history(|history| {
            for open in self.inflight.iter().filter(|open| !open.has_pubrec) {
                history.publications.get_mut(&open.message).expect("what was sent").is_resent = true;
            }
        });
        let again = |open: &Inflight| match open.has_pubrec {
            true => acknowledge(0x62, open.id),
            false => self.encode(open, self.is_persistent),
        };
        self.inflight.iter().flat_map(again).collect()
    }

    fn fill_window(&mut self, chance: &mut Rng) -> Vec<u8> {
        let mut wire = vec![];
        while self.inflight.len() < MAX_INFLIGHT {
            self.next_id = self.next_id % 60_000 + 1;
            let message = Message { publisher: self.number, number: self.next_number };
            self.next_number += 1;
            let topic = match message.number {
                number if number.is_multiple_of(CHURN_EVERY) => format!("side/{}", number / CHURN_EVERY % CHURN_TOPICS),
                number => format!("load/{}/{}", self.name, number % TOPIC_COUNT),
            };
            let payload = [&message.encode()[..], &chance.bytes(message.number as usize % 200)].concat();
            let (topic_name, sent) = (topic.clone(), self.world.elapsed());
            let published =
                Publication { topic: topic_name, qos: self.qos, sent, is_resent: false, acknowledged: None };
            self.world.with_history(|history| history.publications.insert(message, published));
            let open = Inflight { id: self.next_id, message, topic, payload, has_pubrec: false };
            wire.extend(self.encode(&open, false));
            self.inflight.push_back(open);
        }
        wire
    }

    fn encode(&self, open: &Inflight, is_again: bool) -> Vec<u8> {
        let publish = PublishOut::new(&open.topic, &open.payload, self.qos, open.id);
        let publish = if is_again { publish.duplicate() } else { publish };
        // Each topic of this publisher ends up with its last message retained.
        let publish = if self.publishes_retained() { publish.retained() } else { publish };
        publish.encode(self.version)
    }

    const fn publishes_retained(&self) -> bool {
        self.number == 0
    }

    /// A PUBACK, or a PUBREC with an error, ends the exchange.
    fn end_exchange(&mut self, id: u16, by: &'static str, code: u8) -> Vec<u8> {
        let at = self.inflight.iter().position(|open| open.id == id).expect("an acknowledgement of what was sent");
        let open = self.inflight.remove(at).expect("it is there");
        if code < 0x80 {
            self.record_ack(open.message);
        } else {
            self.world.record_refusal(by, code);
        }
        vec![]
    }

    fn on_pubrec(&mut self, id: u16) -> Vec<u8> {
        let open = self.inflight.iter_mut().find(|open| open.id == id).expect("a PUBREC of what was sent");
        let message = open.message;
        if !std::mem::replace(&mut open.has_pubrec, true) {
            self.record_ack(message);
        }
        acknowledge(0x62, id)
    }

    fn record_ack(&self, message: Message) {
        let now = self.world.elapsed();
        self.world.with_history(|history| {
            history.publications.get_mut(&message).expect("what was sent").acknowledged = Some(now);
        });
        self.world.record_ack();
    }

    /// Accepts any reason code: the node no longer knows the packet id if an earlier PUBCOMP was lost.
    fn on_pubcomp(&mut self, id: u16) -> Vec<u8> {
        let at = self.inflight.iter().position(|open| open.id == id && open.has_pubrec);
        self.inflight.remove(at.unwrap_or_else(|| panic!("{}: PUBCOMP of {id}, which was not released", self.name)));
        vec![]
    }
}

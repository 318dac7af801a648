//! The client that has the exclusive subscriptions, and the client that publishes to them.

use guarantees::Guarantee;

use super::{ANSWER_TIMEOUT, FILTERS, Run, STEP};
use crate::clock::{self, Millis};
use crate::observations::{Arrival, Kind, Message, Subscription};
use crate::packet::{self, Connect, PublishOut, Version};
use crate::read::{Connack, Packet};

const HOLDER: &str = "holder";
/// One for each filter.
const TOPICS: [&str; FILTERS.len()] = ["a", "b", "c", "d/1", "e/1", "f"];
const MESSAGES_PER_TOPIC: usize = 4;
const PUBACK: u8 = 0x40;
/// The holder leaves after this time without a message, if it expects any.
const IDLE_TIME: Millis = 500;

impl Run {
    pub(super) fn subscribe_first(&mut self) -> Option<()> {
        self.until(|run| {
            let (socket, _) = run.connect(run.home, Connect::v5(HOLDER).persistent()).ok_or("CONNECT is refused")?;
            let codes = run.subscribe(socket);
            run.connections.close(&run.world, socket);
            if codes == Some(vec![1; FILTERS.len()]) { Ok(()) } else { Err(format!("the SUBACK has {codes:?}")) }
        })?;
        let subscription = Subscription { confirmed_at: Some(clock::now()), arrivals: Vec::new() };
        self.world.observed.subscriptions.insert(HOLDER.to_owned(), subscription);
        Some(())
    }

    pub(super) fn visit(&mut self, node: usize) -> Option<()> {
        self.until(|run| if run.try_visit(node) { Ok(()) } else { Err(format!("n{} refuses the holder", node + 1)) })
    }

    /// The holder connects, and reads its queue. Returns whether the node has accepted it.
    pub(super) fn try_visit(&mut self, node: usize) -> bool {
        let Some(socket) = self.resume(node) else { return false };
        if !crate::check::missing_messages(&self.world.observed).is_empty() {
            while self.await_answer(socket, IDLE_TIME).is_some() {}
        }
        // Many clients subscribe at every CONNECT. That would hide a lost subscription if it came first.
        if self.random.one_in(4)
            && let Some(codes) = self.subscribe(socket)
            && codes != [1; FILTERS.len()]
        {
            self.world.observed.report(Guarantee::Exclusive, &format!("the holder is refused its filters: {codes:?}"));
        }
        self.connections.close(&self.world, socket);
        true
    }

    /// The holder unsubscribes right after a move.
    pub(super) fn unsubscribe(&mut self) -> Option<()> {
        let node = self.pick_node_except(&[self.home]);
        self.until(|run| {
            let socket = run.resume(node).ok_or("the holder is refused")?;
            run.world.sockets.send(socket, Some(packet::unsubscribe(Version::V5, 1, &FILTERS)));
            let answer = run.await_answer(socket, ANSWER_TIMEOUT);
            run.connections.close(&run.world, socket);
            match answer {
                Some(Packet::Unsuback(_, codes)) if codes == [0; FILTERS.len()] => Ok(()),
                other => Err(format!("the answer to UNSUBSCRIBE is {other:?}")),
            }
        })
    }

    pub(super) fn publish(&mut self) -> Option<()> {
        self.until(|run| {
            let node = run.pick_node_except(&[]);
            let (socket, _) = run.connect(node, Connect::v5("publisher")).ok_or("the publisher is refused")?;
            let is_accepted = TOPICS.repeat(MESSAGES_PER_TOPIC).into_iter().all(|topic| run.publish_one(socket, topic));
            run.connections.close(&run.world, socket);
            if is_accepted { Ok(()) } else { Err("messages are refused".to_owned()) }
        })
    }

    fn publish_one(&mut self, socket: u64, topic: &str) -> bool {
        let number = self.world.observed.messages.len();
        self.world.observed.messages.push(Message {
            publisher: format!("publisher{socket}"),
            is_publisher_persistent: false,
            publisher_moves: 0,
            moves_at_acknowledgement: 0,
            kind: Kind::Plain,
            qos: 1,
            sent_at: clock::now(),
            acknowledged_at: None,
        });
        let publish = PublishOut::new(topic, number.to_string().as_bytes(), 1, 1).encode(Version::V5);
        self.world.sockets.send(socket, Some(publish));
        let is_accepted = matches!(self.await_answer(socket, ANSWER_TIMEOUT), Some(Packet::Puback(_, 0..0x80)));
        self.world.observed.messages[number].acknowledged_at = is_accepted.then(clock::now);
        is_accepted
    }

    fn resume(&mut self, node: usize) -> Option<u64> {
        let (socket, has_session) = self.connect(node, Connect::v5(HOLDER).persistent())?;
        tracing::info!(has_session, "the holder connects to n{}", node + 1);
        if !has_session {
            self.world.observed.report(Guarantee::SessionPresent, "the holder has lost its session");
        }
        self.home = node;
        Some(socket)
    }

    /// Returns the socket, and Session Present.
    fn connect(&mut self, node: usize, connect: Connect) -> Option<(u64, bool)> {
        let socket = self.connections.open(&mut self.world, node, connect);
        if let Some(Packet::Connack(Connack { code: 0, session_present, .. })) =
            self.await_answer(socket, ANSWER_TIMEOUT)
        {
            return Some((socket, session_present));
        }
        self.connections.close(&self.world, socket);
        None
    }

    fn subscribe(&mut self, socket: u64) -> Option<Vec<u8>> {
        self.world.sockets.send(socket, Some(packet::subscribe(Version::V5, 1, &FILTERS.map(|filter| (filter, 1)))));
        match self.await_answer(socket, ANSWER_TIMEOUT)? {
            Packet::Suback(_, codes) => Some(codes),
            _ => None,
        }
    }

    /// The next packet that is no message. Messages are recorded and acknowledged.
    fn await_answer(&mut self, socket: u64, timeout: Millis) -> Option<Packet> {
        let until = clock::now() + timeout;
        loop {
            match self.connections.next(&mut self.world, socket) {
                None if clock::now() < until => self.wait(STEP),
                Some(Some(Packet::Publish(publish))) => {
                    let message = publish.text().parse().expect("a number");
                    let subscription = self.world.observed.subscriptions.entry(HOLDER.to_owned()).or_default();
                    // A message comes again if its PUBACK was lost with the connection or the node.
                    if subscription.arrivals.iter().all(|arrival| arrival.message != message) {
                        let arrival = Arrival { message, at: clock::now(), moves: 0, qos: 1, has_dup_flag: false };
                        subscription.arrivals.push(arrival);
                    }
                    self.world.sockets.send(socket, Some(packet::acknowledge(PUBACK, publish.id)));
                }
                packet => return packet.flatten(),
            }
        }
    }
}

//! Clients that connect, do one thing and leave. Each call runs the world until it has its answer.

use guarantees::Guarantee;

use crate::clock::{self, Millis};
use crate::packet::{self, Connect, PublishOut, Version};
use crate::read::{self, Connack, Packet};
use crate::world::World;

/// Longer than `mqtt.connect_timeout`.
const ANSWER_TIMEOUT: Millis = 15_000;
/// A device leaves after this time without a message.
const IDLE_TIME: Millis = 300;
const STEP: Millis = 10;
const PUBACK: u8 = 0x40;
const MESSAGES: u16 = 5;
pub(super) const DELAY_SECONDS: u64 = 20;

struct Connection {
    socket: u64,
    input: Vec<u8>,
    has_session: bool,
}

impl Connection {
    fn open(world: &mut World, node: usize, connect: Connect) -> Option<Self> {
        let mut connection = Self { socket: world.sockets.connect(0, node), input: Vec::new(), has_session: false };
        connection.send(world, connect.keep_alive(0).encode());
        let Some(Packet::Connack(Connack { code: 0, session_present, .. })) = connection.next(world, ANSWER_TIMEOUT)
        else {
            connection.close(world);
            return None;
        };
        connection.has_session = session_present;
        Some(connection)
    }

    fn send(&self, world: &World, bytes: Vec<u8>) {
        world.sockets.send(self.socket, Some(bytes));
    }

    fn next(&mut self, world: &mut World, timeout: Millis) -> Option<Packet> {
        let until = clock::now() + timeout;
        loop {
            if let Some((packet, length)) = read::packet(&self.input, Version::V5).expect("a valid packet") {
                self.input.drain(..length);
                return Some(packet);
            }
            match world.inbox.pop_front() {
                Some((_, socket, bytes)) if socket == self.socket => self.input.extend(bytes?),
                Some(_) => {}
                None if clock::now() < until => world.run_for(STEP),
                None => return None,
            }
        }
    }

    fn close(self, world: &World) {
        world.sockets.send(self.socket, None);
    }
}

/// Publishes a few messages for all devices, the last one with a delay. Returns whether all were acknowledged.
pub(super) fn publish(world: &mut World, node: usize) -> bool {
    let Some(mut connection) = Connection::open(world, node, Connect::v5("office")) else { return false };
    let is_accepted = (1..=MESSAGES).all(|id| {
        let number = world.observed.ledger.next_number();
        let topic = if id == MESSAGES { format!("$delayed/{DELAY_SECONDS}/m/later") } else { "m/now".to_owned() };
        connection.send(world, PublishOut::new(&topic, number.to_string().as_bytes(), 1, id).encode(Version::V5));
        let is_acknowledged = matches!(connection.next(world, ANSWER_TIMEOUT), Some(Packet::Puback(_, 0..0x80)));
        if is_acknowledged {
            tracing::info!(topic, "n{} acknowledges message {number}", node + 1);
            world.observed.ledger.acknowledge(number);
        }
        is_acknowledged
    });
    connection.close(world);
    is_accepted
}

/// A device subscribes, and reads its queue. Returns whether the node has accepted it.
pub(super) fn visit(world: &mut World, node: usize, device: &str, must_have_session: bool) -> bool {
    let Some(mut connection) = Connection::open(world, node, Connect::v5(device).persistent()) else { return false };
    tracing::info!(device, "connects to n{}", node + 1);
    if must_have_session && !connection.has_session {
        world.observed.report(Guarantee::SessionPresent, &format!("{device} has lost its session"));
    }
    connection.send(world, packet::subscribe(Version::V5, 1, &[("m/#", 1)]));
    let mut is_subscribed = false;
    while let Some(packet) = connection.next(world, if is_subscribed { IDLE_TIME } else { ANSWER_TIMEOUT }) {
        match packet {
            Packet::Suback(_, codes) => is_subscribed = codes == [1],
            Packet::Publish(message) => {
                world.observed.ledger.receive(device, message.text().parse().expect("a number"));
                connection.send(world, packet::acknowledge(PUBACK, message.id));
            }
            _ => {}
        }
    }
    connection.close(world);
    is_subscribed
}

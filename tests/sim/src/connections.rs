//! The connections of a theme that runs its own MQTT 5 clients.

use std::collections::{BTreeMap, VecDeque};

use crate::packet::{Connect, Version};
use crate::read::{self, Packet};
use crate::world::World;

/// What the nodes have sent on the open connections.
#[derive(Default)]
pub(crate) struct Connections(BTreeMap<u64, Connection>);

#[derive(Default)]
struct Connection {
    input: Vec<u8>,
    /// `None` is the end of the connection.
    packets: VecDeque<Option<Packet>>,
}

impl Connections {
    pub(crate) fn open(&mut self, world: &mut World, node: usize, connect: Connect) -> u64 {
        let socket = world.sockets.connect(0, node);
        world.sockets.send(socket, Some(connect.keep_alive(0).encode()));
        self.0.insert(socket, Connection::default());
        socket
    }

    pub(crate) fn close(&mut self, world: &World, socket: u64) {
        world.sockets.send(socket, None);
        self.0.remove(&socket);
    }

    /// `None` if nothing has arrived.
    pub(crate) fn next(&mut self, world: &mut World, socket: u64) -> Option<Option<Packet>> {
        for (_, socket, bytes) in world.inbox.drain(..) {
            let Some(Connection { input, packets }) = self.0.get_mut(&socket) else { continue };
            input.extend(bytes.iter().flatten());
            while let Some((packet, length)) = read::packet(input, Version::V5).expect("a valid packet") {
                input.drain(..length);
                packets.push_back(Some(packet));
            }
            if bytes.is_none() {
                packets.push_back(None);
            }
        }
        self.0.get_mut(&socket)?.packets.pop_front()
    }
}

//! The connections of clients. They are Unix sockets to each node's real listener, because a worker's path for sockets
//! must stay free of branches for the simulator. The kernel passes their bytes at once and in order. The delay of the
//! network is added here.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use crate::clock::{self, Millis};
use crate::disk::Crash;
use crate::events::{Event, EventQueue};
use crate::random::Random;

pub(crate) struct Sockets {
    queue: EventQueue,
    random: Random,
    open: BTreeMap<u64, Socket>,
    last: u64,
}

struct Socket {
    client: usize,
    node: usize,
    delay: Millis,
    /// `None` before the connection has reached the node.
    stream: Option<UnixStream>,
}

impl Sockets {
    pub(crate) const fn new(queue: EventQueue, random: Random) -> Self {
        Self { queue, random, open: BTreeMap::new(), last: 0 }
    }

    pub(crate) fn connect(&mut self, client: usize, node: usize) -> u64 {
        self.last += 1;
        // A near subscriber answers within the write delay, so that its QoS 1 messages are never written.
        let delay = if self.random.one_in(2) { self.random.within(0..2) } else { self.random.within(1..10) };
        self.open.insert(self.last, Socket { client, node, delay, stream: None });
        self.queue.add(clock::now() + delay, Event::ClientConnects { socket: self.last });
        self.last
    }

    /// Sends a client's bytes. `None` closes the socket.
    pub(crate) fn send(&self, socket: u64, bytes: Option<Vec<u8>>) {
        if let Some(open) = self.open.get(&socket) {
            self.queue.add(clock::now() + open.delay, Event::ToNode { socket, bytes });
        }
    }

    pub(crate) fn node(&self, socket: u64) -> Option<usize> {
        Some(self.open.get(&socket)?.node)
    }

    /// The connection has reached a machine that is on.
    pub(crate) fn connect_to_listener(&mut self, socket: u64, listener: &Path) {
        match (UnixStream::connect(listener), self.open.get_mut(&socket)) {
            (Ok(stream), Some(open)) => {
                stream.set_nonblocking(true).expect("a socket");
                open.stream = Some(stream);
            }
            _ => self.close(socket),
        }
    }

    /// The client hears nothing more, and has to time out.
    pub(crate) fn silence(&mut self, socket: u64) {
        self.open.remove(&socket);
    }

    pub(crate) fn write(&mut self, socket: u64, bytes: Option<Vec<u8>>) {
        let Some(bytes) = bytes else { return self.silence(socket) };
        if let Some(mut stream) = self.open.get(&socket).and_then(|open| open.stream.as_ref()) {
            // The next read notices a closed socket.
            let is_full = stream.write_all(&bytes).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            assert!(!is_full, "a client has sent more than a socket holds");
        }
    }

    /// Forwards what a node has written to its clients.
    pub(crate) fn read(&mut self, node: usize) {
        let (mut buffer, mut closed) = ([0; 2048], Vec::new());
        for (&socket, open) in &self.open {
            let (true, Some(mut stream)) = (open.node == node, open.stream.as_ref()) else { continue };
            loop {
                match stream.read(&mut buffer) {
                    Ok(length @ 1..) => {
                        let event =
                            Event::ToClient { client: open.client, socket, bytes: Some(buffer[..length].to_vec()) };
                        self.queue.add(clock::now() + open.delay, event);
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    _ => break closed.push(socket),
                }
            }
        }
        closed.into_iter().for_each(|socket| self.close(socket));
    }

    pub(crate) fn crash(&mut self, node: usize, crash: Crash) {
        let connected = self.open.iter().filter(|(_, open)| open.node == node && open.stream.is_some());
        for socket in connected.map(|(socket, _)| *socket).collect::<Vec<_>>() {
            match crash {
                Crash::Process => self.close(socket),
                Crash::Machine => self.silence(socket),
            }
        }
    }

    fn close(&mut self, socket: u64) {
        if let Some(Socket { client, delay, .. }) = self.open.remove(&socket) {
            self.queue.add(clock::now() + delay, Event::ToClient { client, socket, bytes: None });
        }
    }
}

//! Small encrypted datagrams to single nodes over the gossip socket. Each may be lost. Does not interpret them.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use super::datagrams::Datagrams;
use super::seal::Sealer;
use super::thinning::Thinning;

/// The first byte. chitchat's own messages begin with the number of their version.
pub(super) const MARK: u8 = 0xff;

/// Returns whether the message was valid.
type Handler = Box<dyn Fn(&[u8]) -> bool + Send + Sync>;

pub(crate) struct Probes {
    /// `None` on a simulated machine, whose datagrams are not encrypted.
    socket: Option<Arc<Datagrams>>,
    pub(super) sealer: Mutex<Sealer>,
    pub(super) thinning: Mutex<Thinning>,
    handler: OnceLock<Handler>,
}

impl Probes {
    pub(super) const fn new(socket: Option<Arc<Datagrams>>, sealer: Sealer, thinning: Thinning) -> Self {
        Self { socket, sealer: Mutex::new(sealer), thinning: Mutex::new(thinning), handler: OnceLock::new() }
    }

    /// See [`Datagrams::gather_for`].
    pub(crate) fn gather_for(&self, time: Duration) {
        if let Some(socket) = &self.socket {
            socket.gather_for(time);
        }
    }

    /// Sets the handler for messages of other nodes. It must not block.
    pub(crate) fn receive_with(&self, handler: Handler) {
        self.handler.set(handler).ok();
    }

    pub(super) fn receive(&self, message: &[u8]) -> bool {
        self.handler.get().is_none_or(|handler| handler(message))
    }

    /// Sends a message unless the socket buffer is full.
    pub(crate) fn send(&self, to: SocketAddr, message: &impl prost::Message) {
        let Some(socket) = &self.socket else {
            platform::simulation::with(|machine| machine.send_datagram(to, message.encode_to_vec()));
            return;
        };
        let (mut plain, mut sealed) = (Vec::with_capacity(1 + message.encoded_len()), Vec::new());
        plain.push(MARK);
        if message.encode(&mut plain).is_ok() && self.sealer.lock().seal(&plain, &mut sealed) {
            socket.try_send(&sealed, to).ok();
        }
    }
}

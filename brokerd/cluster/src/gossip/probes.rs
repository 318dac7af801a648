//! Small encrypted datagrams to single nodes over the gossip socket. Each may be lost. Does not interpret them.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use super::datagrams::DatagramSocket;
use super::seal::Sealer;
use super::suppression::ExchangeLimiter;

/// The first byte. chitchat's own messages begin with the number of their version.
pub(super) const PROBE_TAG: u8 = 0xff;

/// Returns whether the message was valid.
type Handler = Box<dyn Fn(&[u8]) -> bool + Send + Sync>;

pub(crate) struct Probes {
    /// `None` on a simulated machine, whose datagrams are not encrypted.
    socket: Option<Arc<DatagramSocket>>,
    pub(super) sealer: Mutex<Sealer>,
    pub(super) suppressor: Mutex<ExchangeLimiter>,
    handler: OnceLock<Handler>,
}

impl Probes {
    pub(super) const fn new(socket: Option<Arc<DatagramSocket>>, sealer: Sealer, thinning: ExchangeLimiter) -> Self {
        Self { socket, sealer: Mutex::new(sealer), suppressor: Mutex::new(thinning), handler: OnceLock::new() }
    }

    /// See [`DatagramSocket::set_batch_delay`].
    pub(crate) fn set_batch_delay(&self, time: Duration) {
        if let Some(socket) = &self.socket {
            socket.set_batch_delay(time);
        }
    }

    /// Sets the handler for messages of other nodes. It must not block.
    pub(crate) fn set_handler(&self, handler: Handler) {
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
        plain.push(PROBE_TAG);
        if message.encode(&mut plain).is_ok() && self.sealer.lock().seal(&plain, &mut sealed) {
            socket.try_send(&sealed, to).ok();
        }
    }
}

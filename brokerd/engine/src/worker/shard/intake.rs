//! The state for reading sockets, and for pausing connections.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::listener::{Pace, Sent};
use crate::transport::Transport;
use crate::worker::sessions::connection::Conn;
use crate::worker::sessions::partials::Partials;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::sessions::timers::Timers;

const BUFFER: usize = 64 * 1024;
/// Maximum number of closing sockets per worker. Further ones are closed at once.
pub(crate) const PARTING: u32 = 1024;

pub(crate) struct Intake {
    pub(crate) buffer: Box<[u8]>,
    /// Connections to read in the next round without a report from epoll, because they were paused or not read
    /// completely.
    pub(crate) again: Vec<SessionHandle>,
    /// Sockets of closed connections that wait for a task.
    pub(crate) parted: Vec<Transport>,
    pub(crate) parting: Arc<Semaphore>,
    /// How many connections send more than one read takes.
    pub(crate) greedy: usize,
    /// Memory of incomplete packets. Behind its own lock, because holders may be dropped at any time.
    pub(crate) partials: Arc<Mutex<Partials>>,
    pub(crate) paced: Paced,
    pub(crate) is_echo: Option<EchoCheck>,
}

impl Intake {
    /// Schedules a connection for the next round, without a report from epoll.
    pub(crate) fn look_again(&mut self, conn: &mut Conn, session: SessionHandle) {
        if !std::mem::replace(&mut conn.is_read_again, true) {
            self.again.push(session);
        }
    }

    /// `most_partial` limits the memory of incomplete packets.
    pub(crate) fn new(most_partial: usize) -> Self {
        Self {
            buffer: vec![0; BUFFER].into_boxed_slice(),
            again: Vec::new(),
            parted: Vec::new(),
            parting: Arc::new(Semaphore::new(PARTING as usize)),
            greedy: 0,
            partials: Arc::new(Mutex::new(Partials::new(most_partial))),
            paced: Paced::default(),
            is_echo: None,
        }
    }
}

#[derive(Default)]
pub(crate) struct Paced {
    /// What rate-limited connections have sent.
    pub(crate) sent: platform::hash::HashMap<SessionHandle, Sent>,
    /// Rate limits of identities, and what their clients have sent.
    pub(crate) quotas: platform::hash::HashMap<SessionHandle, (Pace, Sent)>,
    pub(crate) until: Timers,
}

impl Paced {
    pub(crate) fn forget(&mut self, session: SessionHandle) {
        self.sent.remove(&session);
        self.quotas.remove(&session);
    }
}

/// Whether a message has left this broker by a bridge, and comes back unchanged.
pub type EchoCheck = std::sync::Arc<dyn Fn(&mqtt::Message) -> bool + Send + Sync>;

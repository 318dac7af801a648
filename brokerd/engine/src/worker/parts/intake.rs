//! The state for reading sockets, and for pausing connections.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::overload::{Overload, Step};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::listener::{Pace, Sent};
use crate::transport::Transport;
use crate::worker::sessions::connection::Conn;
use crate::worker::sessions::partials::{Holder, Partials, Ticket};
use crate::worker::sessions::table::SessionHandle;
use crate::worker::sessions::timers::Timers;

const BUFFER: usize = 64 * 1024;
/// Maximum number of closing sockets per worker. Further ones are closed at once.
pub(crate) const PARTING: u32 = 1024;
/// Memory charged for a connection before CONNECT, even if it sends nothing.
const SILENT: usize = 4096;
/// The pause between reads from a publisher under memory pressure, and the bytes per read. It must be read, because its
/// input includes acknowledgements that free its own queue.
pub(crate) const HOLD: Duration = Duration::from_secs(1);
const HELD_READ: usize = 4096;
/// Bytes per turn from all clients that send constantly, because other clients wait for the end of the turn.
pub(crate) const TURN: usize = 256 * 1024;
pub(crate) const LEAST_SHARE: usize = 4096;
/// Minimum milliseconds between reports of clients that send without a pause. If there are many, each is reported too
/// rarely to raise an alarm.
pub(crate) const FLOOD_REPORT_INTERVAL: u64 = 50;

pub(crate) struct Intake {
    pub(crate) buffer: Box<[u8]>,
    /// Connections to read in the next round without an epoll event, because they were paused or not read completely.
    pub(crate) again: Vec<SessionHandle>,
    /// Sockets of closed connections that wait for a task.
    pub(crate) parted: Vec<Transport>,
    pub(crate) parting: Arc<Semaphore>,
    /// How many connections have more input than one read takes.
    pub(crate) greedy: usize,
    /// Memory of incomplete packets. Behind its own lock, because holders may be dropped at any time.
    pub(crate) partials: Arc<Mutex<Partials>>,
    pub(crate) paced: Paced,
    pub(crate) is_echo: Option<EchoCheck>,
}

impl Intake {
    /// Schedules a connection for the next round, without an epoll event.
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

/// The memory of a connection before CONNECT. Released when dropped.
pub(crate) struct PreConnectMemory {
    partials: Arc<Mutex<Partials>>,
    sent_away: Arc<Notify>,
    ticket: Option<Ticket>,
}

impl PreConnectMemory {
    /// The caller must close the connections with the oldest packets afterwards.
    pub(crate) fn new(intake: &Intake) -> Self {
        let mut this = Self { partials: intake.partials.clone(), sent_away: Arc::default(), ticket: None };
        this.hold(0);
        this
    }

    pub(crate) fn sent_away(&self) -> Arc<Notify> {
        self.sent_away.clone()
    }

    pub(crate) fn hold(&mut self, bytes: usize) {
        let holder = Holder::PreConnect(self.sent_away.clone());
        self.ticket = Some(self.partials.lock().hold(self.ticket, &holder, SILENT + bytes));
    }
}

impl Drop for PreConnectMemory {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.partials.lock().release(ticket);
        }
    }
}

/// The maximum number of bytes for one read from a session's connection. `room` is the free space in the buffer.
pub(crate) fn at_once(conn: &Conn, overload: &Overload, room: usize) -> usize {
    let room = conn.connected.through().pace().map_or(room, |pace| room.min(pace.at_once()));
    let room = if conn.at_once == 0 { room } else { room.min(conn.at_once.into()) };
    if overload.sheds(Step::Publishers) { room.min(HELD_READ) } else { room }
}

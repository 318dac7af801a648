//! The interface to the simulator. While it runs the tasks of a node, the thread has that node's [`Machine`]. Code that
//! would start a thread, or use the network, the disk engine or the wall clock, asks for the machine first.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::ops::{Bound, ControlFlow};
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use crate::watch;

thread_local! {
    /// Has no destructor, so a real node pays one load for each check.
    static IS_ACTIVE: Cell<bool> = const { Cell::new(false) };
    static MACHINE: RefCell<Option<Rc<dyn Machine>>> = const { RefCell::new(None) };
}

/// A connection between two nodes.
pub trait Stream: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> Stream for T {}

pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send>>;

/// A new connection, and the address that it comes from.
pub type Accepted = (Box<dyn Stream>, SocketAddr);

/// A node as gossip knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub generation: u64,
    pub address: SocketAddr,
    pub keys: BTreeMap<String, String>,
    pub is_alive: bool,
}

/// The number of a table, a key, and the new value. `None` removes the row.
pub type Change = (usize, Box<[u8]>, Option<Box<[u8]>>);
pub type Range<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Ordered tables on a simulated disk.
pub trait Tables: Debug + Send + Sync {
    /// Applies all changes or none. With `is_durable`, they and all earlier ones survive a power cut once [`synced`]
    /// has completed.
    fn commit(&self, changes: Vec<Change>, is_durable: bool);
    fn get(&self, table: usize, key: &[u8]) -> Option<Vec<u8>>;
    /// The range must not be empty.
    fn scan(&self, table: usize, range: Range<'_>, visit: Visit<'_>);
}

/// The simulated machine of one process.
pub trait Machine {
    fn random(&self) -> u64;
    /// The wall clock, since 1970.
    fn wall(&self) -> Duration;

    /// Opens the tables of a directory, or creates both. The tables follow the directory if it is renamed or removed.
    fn open_tables(&self, directory: &Path) -> io::Result<Arc<dyn Tables>>;
    /// When the disk has finished all syncs that have begun. `None` if it is idle.
    fn synced_at(&self) -> Option<Instant>;
    /// Whether a node may do bulk work in far more commits than a real one needs.
    fn allows_tiny_slices(&self) -> bool {
        true
    }

    /// The connections to the peer port.
    fn listen(&self) -> mpsc::Receiver<Accepted>;
    /// With `user_timeout`, the connection fails once the network has carried nothing for this time.
    fn connect(&self, to: SocketAddr, user_timeout: Option<Duration>) -> Connecting;
    /// Connects a bridge to its target.
    fn connect_to_target(&self) -> Connecting {
        Box::pin(std::future::ready(Err(io::ErrorKind::ConnectionRefused.into())))
    }
    /// The datagrams to the peer port.
    fn datagrams(&self) -> mpsc::Receiver<Vec<u8>>;
    fn send_datagram(&self, to: SocketAddr, bytes: Vec<u8>);

    /// Starts gossip as this member. Returns all known members.
    fn gossip(&self, own: Member) -> watch::Receiver<Vec<Member>>;
    /// Changes one of this member's keys. With `is_urgent`, the other members are notified before the next round.
    fn publish(&self, key: &str, value: String, is_urgent: bool);
    /// Gossips with an address now.
    fn contact(&self, address: SocketAddr);

    /// Notifies a worker whenever a client has used one of this machine's sockets.
    fn watch_clients(&self, worker: Arc<Notify>);
}

/// Runs `work` on a simulated machine.
pub fn enter<T>(machine: Rc<dyn Machine>, work: impl FnOnce() -> T) -> T {
    struct ExitGuard;
    impl Drop for ExitGuard {
        fn drop(&mut self) {
            IS_ACTIVE.set(false);
            MACHINE.set(None);
        }
    }
    IS_ACTIVE.set(true);
    MACHINE.set(Some(machine));
    let _leave = ExitGuard;
    work()
}

#[must_use]
#[inline(never)] // cheaper for callers that are not optimized, as the store is in `tests/bench/cost`
pub fn is_active() -> bool {
    IS_ACTIVE.get()
}

/// Uses the simulated machine. Returns `None` on a real one.
#[inline]
pub fn with<T>(work: impl FnOnce(&dyn Machine) -> T) -> Option<T> {
    if is_active() { current().map(|machine| work(&*machine)) } else { None }
}

#[cold]
fn current() -> Option<Rc<dyn Machine>> {
    MACHINE.with_borrow(Clone::clone)
}

/// Waits for as long as a real thread would have been blocked in a sync. Completes at once on a real machine.
pub async fn synced() {
    if let Some(Some(at)) = with(|machine| machine.synced_at()) {
        tokio::time::sleep_until(at).await;
    }
}

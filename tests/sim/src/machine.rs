//! What one process of a node sees of the simulator.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use platform::simulation::{self, Accepted, Connecting, Member, Tables};
use platform::watch;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use crate::clock::{self, Millis};
use crate::disk::Disk;
use crate::gossip::Gossip;
use crate::network::{Network, node_at};
use crate::random::Random;
use crate::webhook::Webhook;

pub(crate) struct Machine {
    pub(crate) node: usize,
    /// The start of the process, on the clock of its runtime and on that of the world.
    pub(crate) started: (Instant, Millis),
    pub(crate) random: RefCell<Random>,
    pub(crate) disk: Rc<RefCell<Disk>>,
    pub(crate) network: Network,
    pub(crate) gossip: Rc<RefCell<Gossip>>,
    pub(crate) webhook: Webhook,
    pub(crate) allows_tiny_slices: bool,
    pub(crate) workers: RefCell<Vec<Arc<Notify>>>,
}

impl Machine {
    pub(crate) fn instant(&self, time: Millis) -> Instant {
        self.started.0 + Duration::from_millis(time.saturating_sub(self.started.1))
    }
}

impl simulation::Machine for Machine {
    fn random(&self) -> u64 {
        self.random.borrow_mut().next()
    }

    fn wall(&self) -> Duration {
        clock::START + Duration::from_millis(self.started.1) + self.started.0.elapsed()
    }

    fn allows_tiny_slices(&self) -> bool {
        self.allows_tiny_slices
    }

    fn open_tables(&self, directory: &Path) -> io::Result<Arc<dyn Tables>> {
        self.disk.borrow_mut().open(directory)
    }

    fn synced_at(&self) -> Option<Instant> {
        Some(self.instant(self.disk.borrow().synced_at())).filter(|at| *at > Instant::now())
    }

    fn listen(&self) -> mpsc::Receiver<Accepted> {
        self.network.listen(self.node)
    }

    fn connect(&self, to: SocketAddr, user_timeout: Option<Duration>) -> Connecting {
        self.network.connect(self.node, node_at(to), user_timeout.map(|timeout| timeout.as_millis() as Millis))
    }

    fn connect_to_target(&self) -> Connecting {
        Box::pin(std::future::ready(self.webhook.connect()))
    }

    fn datagrams(&self) -> mpsc::Receiver<Vec<u8>> {
        self.network.bind_datagrams(self.node)
    }

    fn send_datagram(&self, to: SocketAddr, bytes: Vec<u8>) {
        self.network.send_datagram(self.node, node_at(to), bytes);
    }

    fn gossip(&self, own: Member) -> watch::Receiver<Vec<Member>> {
        self.gossip.borrow_mut().start(self.node, own)
    }

    fn publish(&self, key: &str, value: String, is_urgent: bool) {
        self.gossip.borrow_mut().publish(self.node, key, value, is_urgent);
    }

    fn contact(&self, address: SocketAddr) {
        self.gossip.borrow_mut().schedule_exchange(self.node, node_at(address));
    }

    fn watch_clients(&self, worker: Arc<Notify>) {
        self.workers.borrow_mut().push(worker);
    }
}

//! The nodes, the clients and the network between them. Runs whatever is due next.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use brokerd_config::{Config, Running, Sources};
use guarantees::Guarantee;
use parking_lot::Mutex;

use crate::client::{ActivityLevel, Client, Context, Role};
use crate::clock::{self, Millis};
use crate::disk::{Crash, Disk};
use crate::events::{Event, EventQueue};
use crate::gossip::Gossip;
use crate::machine::Machine;
use crate::network::Network;
use crate::node::{self, Process, Setup};
use crate::observations::Observations;
use crate::random::Random;
use crate::sockets::Sockets;
use crate::story::{Storage, Story, StoryFamily};
use crate::webhook::Webhook;

pub(crate) struct World {
    pub(crate) nodes: Vec<Node>,
    pub(crate) clients: Vec<Client>,
    pub(crate) network: Network,
    pub(crate) observed: Observations,
    pub(crate) pace: ActivityLevel,
    pub(crate) webhook: Webhook,
    /// The store that all nodes share.
    pub(crate) database: Option<Arc<dyn store::Backend>>,
    /// Whether the exit code of a stop counts. Faults can make a stop fail rightly.
    pub(crate) checks_stops: Rc<Cell<bool>>,
    /// The theme `outage` limits the time of an acknowledgement. With a lag, a commit for each session would exceed that.
    allows_tiny_slices: bool,
    queue: EventQueue,
    random: Random,
    gossip: Rc<RefCell<Gossip>>,
    pub(crate) sockets: Sockets,
    /// The client, socket and bytes of each [`Event::ToClient`], if a theme runs its own clients.
    pub(crate) inbox: VecDeque<(usize, u64, Option<Vec<u8>>)>,
}

pub(crate) struct Node {
    pub(crate) disk: Rc<RefCell<Disk>>,
    pub(crate) process: Option<Process>,
    running: Running,
    /// What a reload reads.
    file: Arc<Mutex<Sources>>,
    pub(crate) directory: PathBuf,
}

impl Node {
    /// Edits the configuration, for the next reload or start.
    pub(crate) fn configure(&mut self, sources: Sources) {
        self.running = load(&sources);
        *self.file.lock() = sources;
    }

    pub(crate) const fn config(&self) -> &Config {
        self.running.config()
    }

    fn listener(&self) -> PathBuf {
        self.directory.join("mqtt.sock")
    }
}

fn load(sources: &Sources) -> Running {
    Running::load(sources).unwrap_or_else(|problems| panic!("{problems:?}"))
}

impl World {
    pub(crate) fn new(story: &Story, root: &Path, mut random: Random) -> Self {
        clock::set(0);
        let (queue, nodes) = (EventQueue::default(), story.nodes);
        let node = |node: usize| {
            let directory = root.join(format!("n{}", node + 1));
            let sources = node::configure(node, story, &directory);
            let running = load(&sources);
            let disk = Rc::new(RefCell::new(Disk::new(running.config().node.data_dir.clone(), random.fork())));
            Node { disk, process: None, running, file: Arc::new(Mutex::new(sources)), directory }
        };
        Self {
            nodes: (0..nodes).map(node).collect(),
            clients: Vec::new(),
            network: Network::new(nodes, queue.clone(), random.fork()),
            observed: Observations { lacks_replicas: story.storage != Storage::Replicas, ..Observations::default() },
            pace: ActivityLevel::Calm,
            webhook: Webhook::default(),
            database: (story.storage == Storage::Database).then(store::shared_memory),
            checks_stops: Rc::default(),
            allows_tiny_slices: story.theme != StoryFamily::Outage || story.faults.iter().all(|it| it.lag.is_none()),
            gossip: Rc::new(RefCell::new(Gossip::new(nodes, queue.clone(), random.fork()))),
            sockets: Sockets::new(queue.clone(), random.fork()),
            inbox: VecDeque::new(),
            queue,
            random,
        }
    }

    pub(crate) fn add_client(&mut self, name: &str, role: Role) -> usize {
        let client = self.clients.len();
        self.clients.push(Client::new(client, name.to_owned(), role, self.random.fork()));
        self.queue.add(clock::now() + self.random.within(0..200), Event::ClientTick { client });
        client
    }

    pub(crate) fn start(&mut self, node: usize) {
        tracing::info!("n{} starts", node + 1);
        self.network.switch_on(node);
        let Node { disk, running, file, .. } = &self.nodes[node];
        let setup = Setup {
            running: running.clone(),
            file: file.clone(),
            database: self.database.clone(),
            checks_stop: self.checks_stops.clone(),
        };
        let machine = |started| Machine {
            node,
            started,
            random: RefCell::new(self.random.fork()),
            disk: disk.clone(),
            network: self.network.clone(),
            gossip: self.gossip.clone(),
            webhook: self.webhook.clone(),
            allows_tiny_slices: self.allows_tiny_slices,
            workers: RefCell::default(),
        };
        self.nodes[node].process = Some(Process::start(setup, machine));
    }

    pub(crate) fn crash(&mut self, node: usize, crash: Crash) {
        self.catch_up(node);
        self.end(node, crash);
    }

    fn end(&mut self, node: usize, crash: Crash) {
        self.network.crash(node, crash);
        self.sockets.crash(node, crash);
        self.gossip.borrow_mut().stop(node);
        let listener = self.nodes[node].listener();
        let Node { disk, process, .. } = &mut self.nodes[node];
        let Some(process) = process.take() else { return };
        let image = disk.borrow().image(crash);
        self.observed.unwritten += process.skipped_writes();
        process.end();
        let _ = std::fs::remove_file(listener); // a task may have removed it
        disk.borrow_mut().restore(image);
    }

    /// Brings a node's process to the present, and applies `act` to it.
    pub(crate) fn with_process(&mut self, node: usize, act: impl FnOnce(&mut Process)) {
        self.catch_up(node);
        self.nodes[node].process.as_mut().map(act);
    }

    pub(crate) fn run_for(&mut self, time: Millis) {
        let until = clock::now() + time;
        loop {
            let (mut next, mut due_node) = (until, None);
            for (number, node) in self.nodes.iter().enumerate() {
                if let Some(Some(due)) = node.process.as_ref().map(Process::next_run_at)
                    && due <= next
                {
                    (next, due_node) = (due, Some(number));
                }
            }
            if let Some((at, event)) = self.queue.take(next) {
                clock::set(at.max(clock::now()));
                self.handle(event);
                continue;
            }
            clock::set(next);
            match due_node {
                Some(node) => self.catch_up(node),
                None => return,
            }
        }
    }

    fn catch_up(&mut self, node: usize) {
        let Some(process) = &mut self.nodes[node].process else { return };
        if !process.catch_up() {
            return;
        }
        self.sockets.read(node);
        if let Some(exit) = process.exit() {
            tracing::info!("n{} has ended", node + 1);
            self.end(node, Crash::Process);
            if let Err(why) = exit {
                self.observed.report(Guarantee::NoCrash, &format!("n{} ended: {why}", node + 1));
            }
        }
    }

    fn is_running(&self, node: usize) -> bool {
        self.nodes[node].process.as_ref().is_some_and(|process| process.next_run_at().is_some())
    }

    /// A process gets input only when its clock has reached the present.
    fn handle(&mut self, event: Event) {
        match event {
            Event::Segments { connection, side } => {
                let Some(node) = self.network.receiver(connection, side) else { return };
                self.with_process(node, Process::wake);
                self.network.deliver_segments(connection, side);
            }
            Event::Datagram { from, to, bytes } => {
                self.with_process(to, Process::wake_briefly);
                self.network.deliver_datagram(from, to, bytes);
            }
            Event::KeepAlive => {
                for (connection, node, error) in self.network.keep_alive() {
                    self.with_process(node, Process::wake);
                    self.network.fail(connection, error);
                }
            }
            Event::GossipRound { node } => {
                self.catch_up(node);
                self.gossip.borrow_mut().round(node, self.is_running(node));
            }
            Event::GossipExchange { from, to } => {
                for (from, to) in [(from, to), (to, from)] {
                    if !(self.is_running(from) && self.is_running(to) && self.network.can_reach(from, to)) {
                        return;
                    }
                    self.with_process(to, Process::wake_briefly);
                    self.gossip.borrow_mut().send_state(from, to);
                }
            }
            Event::ClientConnects { socket } => match self.sockets.node(socket) {
                Some(node) if !self.network.is_off(node) => {
                    self.with_process(node, Process::wake_workers);
                    self.sockets.connect_to_listener(socket, &self.nodes[node].listener());
                }
                _ => self.sockets.silence(socket),
            },
            Event::ToNode { socket, bytes } => {
                let Some(node) = self.sockets.node(socket) else { return };
                self.with_process(node, Process::wake_workers);
                self.sockets.write(socket, bytes);
            }
            Event::ClientTick { client } => {
                let pause = self.with_client(client, Client::tick);
                self.queue.add(clock::now() + pause, Event::ClientTick { client });
            }
            Event::ToClient { client, socket, bytes } if self.clients.is_empty() => {
                self.inbox.push_back((client, socket, bytes));
            }
            Event::ToClient { client, socket, bytes } => {
                self.with_client(client, |client, context| client.receive(socket, bytes, context));
            }
        }
    }

    fn with_client<T>(&mut self, client: usize, act: impl FnOnce(&mut Client, &mut Context<'_>) -> T) -> T {
        let Self { sockets, observed, pace, .. } = self;
        act(&mut self.clients[client], &mut Context { sockets, observed, nodes: self.nodes.len(), pace: *pace })
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.nodes.iter_mut().filter_map(|node| node.process.take()).for_each(Process::end);
    }
}

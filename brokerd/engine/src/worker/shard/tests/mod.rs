//! Tests with two workers behind a real socket. This file contains the test kit: a node without a cluster, and clients
//! that send bytes. Reads wait for the expected data for up to ten seconds. No test depends on elapsed time.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod adopting;
mod backpressure;
mod bounds;
mod commit_delay;
mod concurrent_claims;
mod connect_queue;
mod cross_worker;
mod delayed;
mod fairness;
mod groups;
mod idle_clock;
mod large_requests;
mod lending;
mod listing;
mod loading;
mod moving;
mod outage;
mod overload;
mod peers;
mod reading;
mod reassignment;
mod replay;
mod revoking;
mod shared_store;
mod sleeping;
mod slow_store;
mod takeover;
mod transfer;
mod write_delay;

#[allow(dead_code, reason = "the session's own tests use all of it")]
#[path = "../../../../../mqtt/src/session/tests/lines.rs"]
mod lines;
#[allow(dead_code, reason = "the session's own tests use all of it")]
#[path = "../../../../../mqtt/src/session/tests/packets.rs"]
mod packets;

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use brokerd_access::auth::Access;
use brokerd_base::metrics::Metrics;
use brokerd_base::overload::Overload;
use brokerd_base::registry::{Clock, ClusterRegistry, StandaloneRegistry};
use brokerd_base::retain::{Limits, Retained};
use brokerd_base::router::{Forward, Index, StandaloneForward};
use brokerd_config::{self as config, Config, Machine, Sources};
use mqtt::{Qos, Version};
use packets::Connect;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use crate::listener::Listeners;
use crate::worker::mailbox::Mail;
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::Shard;
use crate::worker::start::Dependencies;
use crate::worker::workers::Workers;

const Q0: Qos = Qos::AtMostOnce;
const Q1: Qos = Qos::AtLeastOnce;
const V5: Version = Version::V5;

fn load_config(set: &[&str]) -> Config {
    let set = ["listeners.tcp.default.bind=127.0.0.1:0", "node.workers=2"].iter().chain(set);
    let machine = Machine { host_name: "here".into(), root: false };
    let sources = Sources {
        environment: vec![("HOME".into(), "/nowhere".into())],
        machine,
        set: set.map(ToString::to_string).collect(),
        ..Sources::default()
    };
    config::load(&sources).expect("a configuration that is valid")
}

fn standalone() -> Arc<dyn ClusterRegistry> {
    Arc::new(StandaloneRegistry::new(Arc::new(Clock::new(0, Duration::from_secs(60)))))
}

struct Node {
    workers: Workers,
    address: SocketAddr,
    metrics: Metrics,
    overload: Arc<Overload>,
    runtime: Runtime,
    stop: CancellationToken,
    accepting: Option<JoinHandle<()>>,
}

impl Node {
    fn new(set: &[&str]) -> Self {
        Self::with_forward(set, |_| Arc::new(StandaloneForward))
    }

    fn with_forward(set: &[&str], forward: impl FnOnce(&Workers) -> Arc<dyn Forward>) -> Self {
        Self::with_dependencies(set, forward, standalone(), None)
    }

    fn with_store(store: Arc<store::Store>) -> Self {
        Self::with_dependencies(&[], |_| Arc::new(StandaloneForward), standalone(), Some(store))
    }

    fn with_dependencies(
        set: &[&str],
        forward: impl FnOnce(&Workers) -> Arc<dyn Forward>,
        elsewhere: Arc<dyn ClusterRegistry>,
        store: Option<Arc<store::Store>>,
    ) -> Self {
        // Its memory limit is in percent.
        let config = load_config(&[&["persistence.queue_quota=1GiB"], set].concat());
        let workers = Workers::new(&config.node);
        let (metrics, overload) = (Metrics::default(), Arc::new(Overload::new(100)));
        let begins = CancellationToken::new();
        begins.cancel();
        let parts = Dependencies {
            begins,
            index: Arc::new(Index::default()),
            clock: Arc::new(brokerd_base::registry::Clock::new(0, Duration::from_secs(60))),
            retained: Arc::new(Retained::new(Limits { max_messages: 1000, max_bytes: 100_000_000 })),
            system: Arc::new(Retained::new(Limits { max_messages: 0, max_bytes: 0 })),
            forward: forward(&workers),
            elsewhere,
            access: Access::start(&config, Vec::new(), None, None).unwrap(),
            overload: overload.clone(),
            repeats: Arc::default(),
            metrics: metrics.clone(),
            origin: 1,
            time: brokerd_base::time::NodeClock::start(),
            node: "here".into(),
            store,
        };
        let runtime = Runtime::new().unwrap();
        runtime.block_on(workers.start(&config, parts, Vec::new())).unwrap();
        let listeners =
            Arc::new(Listeners::bind(&config.listeners, Arc::new(workers.clone()), Default::default()).unwrap());
        let address = listeners.iter().find_map(|listener| listener.address()).unwrap();
        let stop = CancellationToken::new();
        let (ready, listens) = std::sync::mpsc::sync_channel(1);
        let accepting = std::thread::spawn({
            let (stop, evicting) = (stop.clone(), workers.clone().limit_offline_sessions(overload.clone()));
            move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(async {
                    listeners.open().await.unwrap();
                    ready.send(()).unwrap();
                    stop.run_until_cancelled(evicting).await;
                    listeners.close().await;
                });
            }
        });
        listens.recv().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { workers, address, metrics, overload, runtime, stop, accepting: Some(accepting) }
    }

    fn call<T: Send + 'static>(&self, worker: u16, question: impl FnOnce(&mut Shard) -> T + Send + 'static) -> T {
        self.runtime.block_on(self.workers.call(worker, question)).expect("the worker lives")
    }

    /// Blocks a worker's mail until the returned sender is dropped.
    fn block_worker(&self, worker: u16) -> SyncSender<()> {
        let (begun, begins) = sync_channel(1);
        let (let_go, held) = sync_channel(1);
        let wait = move |_: &mut Shard| {
            begun.send(()).unwrap();
            let _ = held.recv();
        };
        self.workers.mailboxes.get(worker).post(Mail::Call(Box::new(wait)));
        begins.recv().unwrap();
        let_go
    }

    fn with_entry<T: Send + 'static>(&self, id: &str, look: impl FnOnce(&Entry) -> T + Send + 'static) -> Option<T> {
        let owned = id.to_owned();
        self.call(self.worker_of(id), move |shard| {
            let slot = shard.sessions.find(&owned)?;
            shard.sessions.at(slot).map(look)
        })
    }

    fn wait_until(&self, what: &str, mut is_so: impl FnMut() -> bool) {
        let begin = tokio::time::Instant::now();
        while !is_so() {
            assert!(begin.elapsed() < Duration::from_secs(10), "in ten seconds: not {what}");
            self.call(0, |_| ()); // gives the worker time to work
        }
    }

    fn worker_of(&self, id: &str) -> u16 {
        self.workers.mailboxes.worker_of(id)
    }

    fn client_id_on_worker(&self, worker: u16, prefix: &str) -> &'static str {
        let id = (0..).map(|number| format!("{prefix}{number}")).find(|id| self.worker_of(id) == worker).unwrap();
        Box::leak(id.into_boxed_str())
    }

    fn session_counts(&self) -> (u64, u64) {
        let count = self.runtime.block_on(self.workers.count());
        (count.total, count.connected)
    }

    fn metric(&self, metric: brokerd_base::metrics::Counter) -> u64 {
        self.metrics.totals()[metric as usize].1
    }

    fn client(&self, connect: Connect) -> Client {
        let mut client = self.unconnected_client(connect.version);
        client.send(connect.bytes());
        assert!(client.line().starts_with("CONNACK"), "accepted");
        client
    }

    fn connect_as(&self, id: &'static str) -> Client {
        self.client(Connect { client_id: id, ..Connect::new(V5) })
    }

    fn unconnected_client(&self, version: Version) -> Client {
        let socket = TcpStream::connect(self.address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        socket.set_nodelay(true).unwrap();
        Client { socket, version, bytes: Vec::new() }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop.cancel();
        self.runtime.block_on(self.workers.stop());
        if let Some(accepting) = self.accepting.take() {
            let _ = accepting.join();
        }
    }
}

struct Client {
    socket: TcpStream,
    version: Version,
    bytes: Vec<u8>,
}

impl Client {
    fn send(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.socket.write_all(bytes.as_ref()).unwrap();
        self
    }

    /// The next packet as text, or `None` if the server has closed the connection.
    fn next(&mut self) -> Option<String> {
        loop {
            if let Some(length) = packet_len(&self.bytes) {
                let packet: Vec<u8> = self.bytes.drain(..length).collect();
                return Some(lines::lines(self.version, &packet).remove(0));
            }
            let mut buffer = [0; 65_536];
            match self.socket.read(&mut buffer) {
                Ok(0) => return None,
                Ok(read) => self.bytes.extend_from_slice(&buffer[..read]),
                Err(error) if error.kind() == ErrorKind::ConnectionReset => return None,
                Err(error) => panic!("nothing more comes: {error}"),
            }
        }
    }

    fn line(&mut self) -> String {
        self.next().expect("a packet, and not the end")
    }

    fn subscribe(&mut self, filter: &str, options: u8) -> &mut Self {
        self.send(packets::subscribe(self.version, 1, 0, &[(filter, options)]));
        let line = self.line();
        assert!(line.starts_with("SUBACK #1"), "{line}");
        self
    }

    /// Like [`Self::until_pong`], without the packet identifiers. Those of a session that has moved are random.
    fn lines_without_ids(&mut self) -> Vec<String> {
        let strip = |line: &String| line.split(' ').filter(|word| !word.starts_with('#')).collect::<Vec<_>>().join(" ");
        self.until_pong().iter().map(strip).collect()
    }

    /// Sends a PINGREQ, and returns the packets that arrive before its answer.
    fn until_pong(&mut self) -> Vec<String> {
        self.send(packets::pingreq());
        std::iter::from_fn(|| Some(self.line()).filter(|line| line != "PINGRESP")).collect()
    }
}

/// The length of the first packet, if complete.
fn packet_len(bytes: &[u8]) -> Option<usize> {
    let mut length = 0;
    for (at, byte) in bytes.iter().skip(1).take(4).enumerate() {
        length |= usize::from(byte & 0x7F) << (7 * at);
        if byte & 0x80 == 0 {
            return (bytes.len() >= 2 + at + length).then_some(2 + at + length);
        }
    }
    None
}

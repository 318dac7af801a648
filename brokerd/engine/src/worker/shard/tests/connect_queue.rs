//! CONNECTs of persistent sessions wait for each other in a cluster with replicas.

use brokerd_base::metrics::Counter;
use brokerd_base::registry::Service;
use brokerd_base::router::{Outbound, PeerSet, PeerSlot, Ticket};
use parking_lot::Mutex;

use super::*;
use crate::worker::parts::takeover::connect_queue::{Attempt, Lane};

pub(super) const REPLICAS: [&str; 2] = ["persistence.replicas=1", "cluster.secret=a secret for a test"];

pub(super) struct MockService(pub(super) Mutex<Service>);

impl Forward for MockService {
    fn service(&self) -> Service {
        *self.0.lock()
    }
    fn route_changed(&self, _: &Arc<str>, _: bool) -> u64 {
        0
    }
    fn when_live(&self, _: u64, _: Ticket) -> bool {
        true
    }
    fn up(&self) -> PeerSet {
        PeerSet::default()
    }
    fn flood(&self) -> PeerSet {
        PeerSet::default()
    }
    fn forward(&self, _: PeerSlot, _: &mut Vec<Outbound>) {}
    fn is_congested(&self) -> bool {
        false
    }
}

#[test]
fn connect_waits_in_queue_until_timeout() {
    let view = Arc::new(MockService(Mutex::new(Service::Serving)));
    let set = ["node.workers=1", "mqtt.connect_timeout=1s", REPLICAS[0], REPLICAS[1]];
    let node = Node::with_forward(&set, |_| view.clone());
    let head = node.call(0, |shard| shard.takeovers.connect_queues().lane(Lane::Other).head_lock_and_notify().0);
    let refused =
        || node.call(0, |shard| [Counter::BusyRefused, Counter::NoQuorumRefused].map(|it| shard.counters.get(it)));
    let connect = || {
        let mut socket = TcpStream::connect(node.address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        socket.write_all(b"\x10\x0d\0\x04MQTT\x04\0\0\0\0\x01p").unwrap();
        socket
    };
    let return_code = |mut socket: TcpStream| {
        let mut connack = [0; 4];
        socket.read_exact(&mut connack).unwrap();
        connack[3]
    };
    let earlier = node
        .call(0, |shard| (0..).take_while(|_| shard.takeovers.connect_queues().lane(Lane::Other).try_begin()).count());
    node.client(Connect { client_id: "clean", clean: true, ..Connect::new(V5) }).until_pong();
    assert_eq!((return_code(connect()), refused()), (3, [1, 0]));

    let waiting = connect();
    node.wait_until("it is the first in the queue", || head.try_lock().is_err());
    node.call(0, move |shard| {
        (0..earlier).for_each(|_| shard.takeovers.connect_queues().lane(Lane::Other).end(Attempt::Failed))
    });
    assert_eq!(return_code(waiting), 0);

    (0..).take_while(|_| node.call(0, |shard| shard.takeovers.connect_queues().lane(Lane::Other).try_begin())).count();
    assert_eq!(return_code(connect()), 0, "a client that returns to its session passes the full queue");
    node.call(0, |shard| {
        let queues = shard.takeovers.connect_queues();
        while queues.has_in_progress() {
            queues.lane(Lane::Other).end(Attempt::Succeeded(Duration::ZERO));
        }
    });

    *view.0.lock() = Service::Paused;
    let head = node.call(0, |shard| shard.takeovers.connect_queues().lane(Lane::Returning).head_lock_and_notify().0);
    let waiting = connect();
    node.wait_until("it waits for the failover", || head.try_lock().is_err());
    assert!(
        !node.call(0, |shard| shard.takeovers.connect_queues().has_in_progress()),
        "the failover would wait for it"
    );
    assert_eq!((return_code(waiting), refused()), (3, [1, 1]));
}

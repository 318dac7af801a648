//! The broker for tests of plain MQTT: a new `brokerd`, or an external broker at `BROKERD_TEST_BROKER=host:port`. An
//! external broker validates the tests themselves.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::node::{Node, NodeOptions};

#[derive(Debug)]
pub struct Broker {
    address: SocketAddr,
    node: Option<Node>,
    prefix: String,
}

impl Broker {
    /// Starts a broker, or uses the external one.
    pub async fn start() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // All tests share an external broker, so each test adds a unique prefix to its topics and client ids.
        let prefix = format!("{:x}{count:x}", now.as_nanos() as u64 & 0xff_ffff_ffff);
        if let Ok(named) = std::env::var("BROKERD_TEST_BROKER") {
            let address = named.to_socket_addrs().ok().and_then(|mut found| found.next());
            let address = address.unwrap_or_else(|| panic!("BROKERD_TEST_BROKER={named} is no address"));
            return Self { address, node: None, prefix };
        }
        let node = Node::start(NodeOptions::single("n1")).await;
        Self { address: node.mqtt(), node: Some(node), prefix }
    }

    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// A topic or client id that only this test uses.
    #[must_use]
    pub fn unique_name(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    /// `None` if the test runs against another broker.
    pub const fn node(&mut self) -> Option<&mut Node> {
        self.node.as_mut()
    }

    /// Checks the reason code that the broker sent before closing. Other brokers may close without one, as mosquitto
    /// 2.0 does on takeover and on a second CONNECT.
    #[track_caller]
    pub fn assert_reason(&self, given: Option<u8>, expected: Option<u8>, about: &str) {
        let is_tolerable = self.is_external() && given.is_none();
        assert!(given == expected || is_tolerable, "{about}: closed with {given:02x?}, expected {expected:02x?}");
    }

    /// Whether this is an external broker, which may behave differently within the specification.
    #[must_use]
    pub const fn is_external(&self) -> bool {
        self.node.is_none()
    }
}

//! Hosts on one Linux bridge, with nftables rules that drop packets between them. Clients use the bridge's own address,
//! so faults never affect them.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;

use super::namespace::{Namespace, run_command};

/// A directed link, as the indexes of the source host and the destination host.
pub type DirectedLink = (usize, usize);

/// The bridge's address, which clients and relays use.
const BRIDGE_IP: Ipv4Addr = Ipv4Addr::new(10, 66, 0, 254);
const RELAY_PORT: u16 = 8000;

#[derive(Debug)]
pub struct HostNetwork {
    hosts: Vec<Namespace>,
    faults: Mutex<Faults>,
    _bridge_ns: Namespace,
}

#[derive(Debug, Default)]
struct Faults {
    cut: BTreeSet<DirectedLink>,
    tcp_cut: BTreeSet<DirectedLink>,
    loss_percent: u8,
}

impl HostNetwork {
    pub(super) fn create(hosts: usize) -> Self {
        let own = Namespace::new();
        own.enter();
        own.run(&format!(
            "ip link set lo up; ip link add br0 type bridge; ip addr add {BRIDGE_IP}/24 dev br0; ip link set br0 up"
        ));
        let hosts: Vec<Namespace> = (0..hosts).map(|_| Namespace::new()).collect();
        for (number, host) in hosts.iter().enumerate() {
            let pid = host.pid();
            own.run(&format!(
                "ip link add v{number} type veth peer name eth0 netns {pid}; ip link set v{number} master br0 up"
            ));
            let address = address(number);
            host.run(&format!("ip link set lo up; ip addr add {address}/24 dev eth0; ip link set eth0 up"));
        }
        Self { hosts, faults: Mutex::default(), _bridge_ns: own }
    }

    #[must_use]
    pub const fn hosts(&self) -> usize {
        self.hosts.len()
    }

    pub(super) fn host(&self, number: usize) -> PathBuf {
        self.hosts[number].path()
    }

    /// Silently drops packets in these directions.
    pub fn block(&self, ways: &[DirectedLink]) {
        self.update_faults(|faults| faults.cut.extend(ways));
    }

    /// Like [`Self::block`], but datagrams still pass.
    pub fn block_tcp(&self, ways: &[DirectedLink]) {
        self.update_faults(|faults| faults.tcp_cut.extend(ways));
    }

    pub fn set_loss(&self, percent: u8) {
        self.update_faults(|faults| faults.loss_percent = percent);
    }

    pub fn heal(&self) {
        self.update_faults(|faults| *faults = Faults::default());
    }

    fn update_faults(&self, change: impl FnOnce(&mut Faults)) {
        let mut faults = self.faults.lock().expect("nobody panics with it");
        change(&mut faults);
        let mut command = Command::new("nft");
        command.args(["-f", "-"]);
        run_command(command, &faults.rules());
    }
}

impl Faults {
    /// Replaces all rules in one transaction.
    fn rules(&self) -> String {
        let loss = match self.loss_percent {
            0 => String::new(),
            percent => format!("numgen random mod 100 < {percent} drop;"),
        };
        let mut cuts = String::new();
        for (from, to) in &self.cut {
            let _ = write!(cuts, "ip saddr {} ip daddr {} drop; ", address(*from), address(*to));
        }
        for (from, to) in &self.tcp_cut {
            let _ = write!(cuts, "ip saddr {} ip daddr {} ip protocol tcp drop; ", address(*from), address(*to));
        }
        let relays = format!("{}-{}", RELAY_PORT, RELAY_PORT + 99);
        let to_relay =
            |kind: &str| if loss.is_empty() { String::new() } else { format!("{kind} dport {relays} {loss}") };
        format!(
            "add table bridge faults\ndelete table bridge faults\ntable bridge faults {{\n\
             chain forward {{ type filter hook forward priority 0; {cuts}{loss} }}\n\
             chain input {{ type filter hook input priority 0; {} {} }}\n}}\n",
            to_relay("tcp"),
            to_relay("udp")
        )
    }
}

fn address(number: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 66, 0, u8::try_from(number + 1).expect("few hosts"))
}

/// The address for gossip and peers.
pub(super) fn cluster_addr(number: usize) -> SocketAddr {
    (address(number), 7946).into()
}

pub(super) fn mqtt_addr(number: usize) -> SocketAddr {
    (address(number), 1883).into()
}

pub(super) fn relay_addr(number: usize) -> SocketAddr {
    (BRIDGE_IP, RELAY_PORT + u16::try_from(number).expect("few hosts")).into()
}

/// All pairs of nodes from different groups.
#[must_use]
pub fn pairs_between(groups: &[&[usize]]) -> Vec<DirectedLink> {
    let mut pairs = vec![];
    for (at, group) in groups.iter().enumerate() {
        for other in &groups[at + 1..] {
            pairs.extend(group.iter().flat_map(|one| other.iter().map(|other| (*one, *other))));
        }
    }
    pairs
}

/// All pairs that include this node.
#[must_use]
pub fn pairs_with(node: usize, of: usize) -> Vec<DirectedLink> {
    (0..of).filter(|other| *other != node).map(|other| (node, other)).collect()
}

//! The theme `upgrade`: a fault interrupts the switch from Paxos to Raft. One node holds the switch back with
//! `cluster.protocol`, and then restarts without that setting.

use std::rc::Rc;

use guarantees::Guarantee;

use crate::client::ActivityLevel;
use crate::clock::{self, Millis};
use crate::disk::Crash;
use crate::random::Random;
use crate::story::{Fault, FaultKind};
use crate::world::{Node, World};

const PAXOS_PROTOCOL: u32 = 2;
const RAFT_PROTOCOL: u32 = 3;
const FOUNDING_TIME: Millis = 15_000;
/// From the restart to the switch.
const TIMEOUT: Millis = 90_000;

pub(crate) fn fault(any: Fault, random: &mut Random) -> Fault {
    use FaultKind::*;
    Fault { kind: random.pick(&[Kill, Kill, MachineFailure, PowerCut]), lasts: 100 + any.lasts % 8000, ..any }
}

/// The first node founds the cluster, or else the others could begin with Raft.
pub(crate) fn start_with_paxos(world: &mut World) {
    Rc::make_mut(&mut world.nodes[0].config).cluster.protocol = PAXOS_PROTOCOL;
    world.start(0);
    world.run_for(FOUNDING_TIME);
    (1..world.nodes.len()).for_each(|node| world.start(node));
}

/// Returns shortly after the first voter has accepted the switch.
pub(crate) fn begin_raft_switch(world: &mut World, random: &mut Random) {
    let has_begun = |world: &World| world.nodes.iter().any(|node| view_file_contains(node, r#""group":{"#));
    if has_begun(world) {
        world.observed.report(Guarantee::NoCrash, "the cluster has switched to Raft in spite of cluster.protocol");
    }
    world.crash(0, Crash::Process);
    Rc::make_mut(&mut world.nodes[0].config).cluster.protocol = RAFT_PROTOCOL;
    world.start(0);
    world.pace = ActivityLevel::Busy;
    let deadline = clock::now() + TIMEOUT;
    while !has_begun(world) && clock::now() < deadline {
        world.run_for(2);
    }
    let max = random.pick(&[2, 20, 150]);
    world.run_for(random.within(0..max));
}

/// Every cluster with replicas must end with Raft.
pub(crate) fn check_switched(world: &mut World) {
    if !world.observed.lacks_replicas && !world.nodes.iter().all(|node| view_file_contains(node, r#""raft":{"#)) {
        world.observed.report(Guarantee::Recovery, "a node does not use Raft");
    }
}

fn view_file_contains(node: &Node, text: &str) -> bool {
    std::fs::read_to_string(node.config.node.data_dir.join("view")).is_ok_and(|file| file.contains(text))
}

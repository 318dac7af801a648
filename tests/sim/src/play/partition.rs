//! The theme `partition`. The first node loses some or all of its links, while subscribers move among the other nodes.
//! No client changes sides, because without replicas it would get a new session.

use super::{BUSY_TIME, StoryRunner};
use crate::client::{Mobility, Role};
use crate::network::Path;
use crate::observations::Kind;
use crate::random::Random;
use crate::story::{Fault, FaultKind, Story};

const PARTITIONED: usize = 0;
/// The only publisher on the nodes that may stop.
pub(crate) const ROAMING_PUBLISHER: &str = "near";

pub(crate) fn fault(any: Fault, nodes: usize, random: &mut Random) -> Fault {
    use FaultKind::*;
    let kind = random.pick(&[Isolation, Isolation, BrokenLink, SpreadingIsolation]);
    // The longest ones outlast the duplicate filter of an ordinary move.
    let lasts = random.pick(&[0, 4000, 10_000, 40_000]) + random.within(1000..5000);
    Fault { kind, node: PARTITIONED, peer: 1 + random.index(nodes - 1), lasts, ..any }
}

pub(super) fn play(play: &mut StoryRunner, story: &Story) {
    if play.random.one_in(3) {
        tracing::warn!("a firewall rejects connections");
        play.world.network.enable_firewall();
    }
    if play.recover() {
        add_clients(play);
        if story.faults.iter().all(|fault| run_fault(play, *fault)) {
            play.finish();
        }
    }
}

/// Few subscribers, so that some nodes have no route.
fn add_clients(play: &mut StoryRunner) {
    let others: Vec<usize> = (1..play.world.nodes.len()).collect();
    let publisher = |qos| Role::Publisher { qos, is_persistent: true, kind: Kind::Plain };
    let mut clients = vec![
        ("online", Role::Subscriber { is_often_offline: false }, others.clone()),
        ("copies", Role::RuleSubscriber, others.clone()),
        ("member", Role::GroupMember, others.clone()),
        ("qos1", publisher(1), vec![PARTITIONED]),
        ("qos2", publisher(2), vec![PARTITIONED]),
        // It sends no delayed messages, which a node with `memory` loses at its stop.
        (ROAMING_PUBLISHER, Role::Publisher { qos: 1, is_persistent: true, kind: Kind::Retained }, others.clone()),
    ];
    if play.random.one_in(2) {
        clients.push(("offline", Role::Subscriber { is_often_offline: true }, others));
    }
    for (name, role, nodes) in clients {
        let client = play.world.add_client(name, role);
        let client = &mut play.world.clients[client];
        client.mobility = if nodes.len() == 1 { Mobility::Stays } else { Mobility::Roams };
        client.nodes = nodes;
    }
}

fn run_fault(play: &mut StoryRunner, fault: Fault) -> bool {
    play.world.run_for(2000);
    play.set_lag(fault.lag, true);
    play.run_with_busy_clients(2 * BUSY_TIME);
    tracing::warn!("fault: {fault}");
    let began = crate::clock::now();
    play.begin_fault(fault);
    let busy = fault.lasts.min(9000);
    play.run_with_busy_clients(busy);
    let stopped = (fault.lasts > busy && play.random.one_in(3)).then_some(fault.peer);
    if let Some(node) = stopped {
        tracing::warn!("n{} stops", node + 1);
        play.world.with_process(node, crate::node::Process::terminate);
        play.await_stop(node);
        play.world.observed.partitions_before_stops.push(began..crate::clock::now());
    }
    play.world.run_for(fault.lasts - busy);
    heal(play);
    play.set_lag(fault.lag, false);
    stopped.into_iter().for_each(|node| play.world.start(node));
    play.run_with_busy_clients(3 * BUSY_TIME);
    let has_recovered = play.recover();
    play.world.observed.partitions.push(began..crate::clock::now());
    has_recovered
}

/// All links return at once, or one by one.
fn heal(play: &mut StoryRunner) {
    let mut peers: Vec<usize> = (1..play.world.nodes.len()).collect();
    let max = play.random.pick(&[1, 1000, 8000]);
    while !peers.is_empty() {
        let peer = peers.swap_remove(play.random.index(peers.len()));
        tracing::warn!("the link to n{} works", peer + 1);
        play.world.network.set_path(PARTITIONED, peer, Path::default());
        play.world.network.set_path(peer, PARTITIONED, Path::default());
        let time = play.random.within(0..max);
        play.run_with_busy_clients(time);
    }
}

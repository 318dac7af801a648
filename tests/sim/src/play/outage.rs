//! The theme `outage`. One fault is a little shorter or longer than one of the cluster's timeouts, or lasts for hours.
//! A majority must serve meanwhile, and all nodes must serve soon afterwards.

use guarantees::Guarantee;

use super::{BUSY_TIME, StoryRunner};
use crate::client::{ActivityLevel, IDLE_TICK, Mobility, Role};
use crate::clock::{self, Millis};
use crate::disk::Image;
use crate::node::Process;
use crate::observations::{Kind, Message};
use crate::random::Random;
use crate::story::{Fault, FaultKind, Storage, Story, StoryFamily};
use crate::world::World;

/// In seconds: `peer_timeout`, `down_after`, a store that is down, a stall, a missing replica,
/// `route_grace`, and `route_grace` after a fence.
const TIMEOUTS: [u64; 9] = [2, 5, 15, 20, 30, 60, 70, 70, 120];
/// Gossip forgets a node, `offline_time`, and beyond all timeouts. These cost more CPU time, so they are rarer.
const LONG_TIMEOUTS: [u64; 4] = [900, 900, 3600, 7200];
/// By then, the majority has removed a failed node and a stalled one.
const FAILOVER_TIME: Millis = 55_000;
/// From the end of the fault until all nodes serve. A failed join delays a node for 30 s.
pub(super) const RECOVERY_TIMEOUT: Millis = 40_000;
/// Nodes that have forgotten each other meet at the next poll of their seeds.
const REUNION_TIME: Millis = 65_000;
const PROBE: &str = "probe";
const PROBE_TIME: Millis = 4000;
const MIN_SKIPPED_WAIT: Millis = 150_000;
/// Short enough that gossip forgets no live member.
const MAX_SKIP: Millis = 840_000;

pub(crate) fn story(mut random: Random) -> Story {
    use FaultKind::*;
    let nodes = random.pick(&[2, 3, 3, 3, 5, 5]);
    let storage = if random.one_in(5) { random.pick(&[Storage::Memory, Storage::Disk]) } else { Storage::Replicas };
    let any = Fault::new(nodes, &mut random);
    let link = random.pick(&[BrokenLink, OneWayLoss, Isolation, Blackout, Pause]);
    let kind = match (storage, nodes) {
        (Storage::Memory, _) => link,
        (Storage::Disk, _) | (_, 2) => random.pick(&[link, link, Kill, MachineFailure]),
        (_, 3) => random.pick(&[any.kind, link, link, PartialRepair, HangingDisk, HangInJoin]),
        _ => random.pick(&[any.kind, link, link, PartialRepair, HangingDisk, HangInJoin, HangInFailover]),
    };
    let timeout = 1000 * if random.one_in(6) { random.pick(&LONG_TIMEOUTS) } else { random.pick(&TIMEOUTS) };
    let lasts = random.within(timeout * 3 / 4..timeout * 3 / 2);
    // The next node often has the replica. A node that has lost its replica does not leave by itself.
    let peer = if kind == HangInFailover && random.one_in(2) { (any.node + 1) % nodes } else { any.peer };
    let faults = vec![Fault { kind, lasts, peer, ..any }];
    Story { backlog: None, theme: StoryFamily::Outage, storage, nodes, faults, commit_delay: 1, has_history: false }
}

/// Each node has a subscriber during the fault. The other clients begin after the recovery, when all guarantees hold again.
pub(super) fn play_without_messages(play: &mut StoryRunner, fault: Fault) {
    if !play.recover() {
        return;
    }
    for node in 0..play.world.nodes.len() {
        let client = play.world.add_client(&format!("resident{node}"), Role::Subscriber { is_often_offline: false });
        play.world.clients[client].mobility = Mobility::Stays;
        play.world.clients[client].nodes = vec![node];
    }
    play.world.run_for(3000);
    tracing::warn!("fault: {fault}");
    play.begin_fault(fault);
    idle(play, fault.lasts);
    tracing::warn!("the fault ends");
    play.end_fault(fault, Image::default());
    // Each side of a partition is healthy by itself, so only messages show that the sides have met.
    idle(play, if fault.lasts > crate::gossip::FORGET_AFTER { REUNION_TIME } else { 10_000 });
    if play.recover() {
        play.add_clients();
        play.run_with_busy_clients(5 * BUSY_TIME);
        play.finish();
    }
}

/// Lets the fault last for `time`, and checks that it does not stop the other nodes.
pub(super) fn endure(play: &mut StoryRunner, fault: Fault, time: Millis) {
    use FaultKind::*;
    let nodes = play.world.nodes.len();
    let affected = match fault.kind {
        Blackout | PartialRepair | PowerCut | SlowLink | SpreadingIsolation => nodes,
        DoubleKill | HangInFailover => 2,
        // It may be the voter, without which the other node refuses.
        Kill | MachineFailure | Pause if nodes == 2 => nodes,
        _ => 1,
    };
    if time <= FAILOVER_TIME + PROBE_TIME || affected == nodes {
        return idle(play, time);
    }
    idle(play, FAILOVER_TIME);
    check_service(play, affected);
    idle(play, time - FAILOVER_TIME - PROBE_TIME);
}

/// All but the `affected` nodes must be healthy, and a new persistent session must get acknowledgements.
fn check_service(play: &mut StoryRunner, affected: usize) {
    let world = &mut play.world;
    let nodes = world.nodes.len();
    // A node that serves alone has nobody to give a replica to.
    (0..nodes).for_each(|node| world.with_process(node, |process| process.request_health_with(nodes - affected > 1)));
    world.run_for(100);
    let is_healthy =
        |node: &usize| matches!(world.nodes[*node].process.as_ref().and_then(Process::health), Some(Ok(_)));
    let healthy: Vec<usize> = (0..nodes).filter(is_healthy).collect();
    if healthy.len() + affected < nodes {
        world.observed.report(Guarantee::Recovery, &format!("only {} nodes serve during the fault", healthy.len()));
    }
    let probe = world.add_client(PROBE, Role::Publisher { qos: 1, is_persistent: true, kind: Kind::Plain });
    world.clients[probe].mobility = Mobility::Stays;
    world.clients[probe].nodes = healthy;
    play.run_with_busy_clients(PROBE_TIME);
    let observed = &mut play.world.observed;
    // After two failures, a store may be offline.
    if affected > 1 {
        return;
    }
    let is_served = |it: &Message| it.publisher == PROBE && it.kind != Kind::Delayed && it.acknowledged_at.is_some();
    if !observed.messages.iter().any(is_served) {
        observed.report(Guarantee::Recovery, "the healthy nodes acknowledge nothing during the fault");
    }
}

/// Waits with little CPU time. The clients rarely act in the middle of the wait, and most of a long one is skipped.
fn idle(play: &mut StoryRunner, time: Millis) {
    let world = &mut play.world;
    let edge = IDLE_TICK.min(time / 2);
    let until = clock::now() + time - edge;
    world.run_for(edge);
    world.pace = ActivityLevel::Idle;
    while until - clock::now() > MIN_SKIPPED_WAIT {
        skip(world, (until - clock::now() - 2 * IDLE_TICK).min(MAX_SKIP));
        world.run_for(IDLE_TICK);
    }
    world.run_for(until - clock::now());
    world.pace = ActivityLevel::Calm;
    world.run_for(edge);
}

/// Suspends the whole world, so each timer that becomes due fires only once.
fn skip(world: &mut World, time: Millis) {
    let is_running = |node: &usize| world.nodes[*node].process.as_ref().and_then(Process::next_run_at).is_some();
    let running: Vec<usize> = (0..world.nodes.len()).filter(is_running).collect();
    running.iter().for_each(|node| world.with_process(*node, Process::pause));
    clock::set(clock::now() + time);
    running.iter().for_each(|node| world.with_process(*node, Process::resume));
}

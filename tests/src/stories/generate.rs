//! Generates a story from a seed.

use super::step::{Step, Story};
use crate::seed::Seeded;

pub(super) const TOPICS: [&str; 4] = ["a", "a/b", "a/c", "b"];
const FILTERS: [&str; 10] = ["a", "a/b", "a/+", "a/#", "#", "+/b", "b", "$share/g/a", "$share/g/a/#", "$share/h/#"];
const CLIENTS: usize = 5;

/// The state of the story so far, so that the next step makes sense.
struct Scene {
    nodes: usize,
    fault_level: FaultLevel,
    connected: [bool; CLIENTS],
    dead: Option<usize>,
    /// Steps since a link was disturbed. 0 if all links work.
    hurt: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultLevel {
    /// At most slow links.
    Calm,
    /// Links are cut, silent or slow. Nodes stall, are killed and return.
    Storm,
    /// One node is separated from all others, while clients with persistent sessions change nodes.
    Roaming,
}

/// The same seed always gives the same story.
#[must_use]
pub fn generate(seed: u64, nodes: usize, fault_level: FaultLevel) -> Story {
    let mut chance = Seeded::from(seed);
    if fault_level == FaultLevel::Roaming {
        return Story { seed, nodes, steps: roaming(&mut chance, nodes) };
    }
    let mut scene = Scene { nodes, fault_level, connected: [false; CLIENTS], dead: None, hurt: 0 };
    let count = 12 + chance.below(20);
    let (mut steps, epilogue) = sights(&mut Seeded::from(!seed), nodes);
    let whole = steps.len() + count;
    steps.extend((0..3).map(|client| connect(&mut scene, &mut chance, client)));
    while steps.len() < whole {
        steps.push(next(&mut scene, &mut chance));
    }
    steps.extend(epilogue);
    Story { seed, nodes, steps }
}

/// Three clients move before, during and after a partition. A publisher on each node stays there.
fn roaming(chance: &mut Seeded, nodes: usize) -> Vec<Step> {
    const ROAMERS: usize = 3;
    let resume = |chance: &mut Seeded, client| Step::Connect {
        client,
        node: chance.below(nodes),
        is_v5: chance.below(3) > 0,
        is_kept: true,
    };
    let roam = |chance: &mut Seeded| {
        let (roamer, client) = (chance.below(ROAMERS), ROAMERS + chance.below(nodes));
        let (topic, qos) = ((*chance.pick(&TOPICS)).into(), 1 + chance.below(2) as u8);
        match chance.below(10) {
            0..=2 => resume(chance, roamer),
            3..=4 => Step::Leave(roamer),
            _ => Step::Publish { client, topic, qos, is_retained: false, is_awaited: true },
        }
    };
    let publisher = |node| Step::Connect { client: ROAMERS + node, node, is_v5: true, is_kept: false };
    let mut steps: Vec<Step> = (0..nodes).map(publisher).collect();
    for client in 0..ROAMERS {
        let filter = *chance.pick(&["#", "a/#", "$share/g/#"]);
        steps.extend([resume(chance, client), Step::Subscribe(client, filter.into(), 1 + chance.below(2) as u8)]);
    }
    steps.extend((0..8).map(|_| roam(chance)));
    steps.push(Step::Stall(chance.below(nodes)));
    steps.extend((0..chance.below(3)).map(|_| roam(chance)));
    steps.push(Step::Outlast);
    steps.extend((0..12).map(|_| roam(chance)));
    steps.push(Step::Settle);
    steps.extend((0..4).map(|_| roam(chance)));
    steps
}

/// Provokes moments that chance alone would rarely cause, with clients of its own on distant nodes. A client looks on
/// one node for what another has just acknowledged. Two nodes retain at the same moment. The last member of a group
/// leaves a node. A node dies right after an acknowledgement.
///
/// Returns the first and the last steps of the story.
fn sights(chance: &mut Seeded, nodes: usize) -> (Vec<Step>, Vec<Step>) {
    let (one, other, third) = (CLIENTS, CLIENTS + 1, CLIENTS + 2);
    let here = chance.below(nodes);
    let there = (here + 1 + chance.below(nodes - 1)) % nodes;
    let connect = |client, node| Step::Connect { client, node, is_v5: true, is_kept: false };
    let begin = [connect(one, here), connect(other, there), Step::Slow(here, there, 20)];
    let topic = (*chance.pick(&TOPICS)).to_owned();
    let publish = |client, is_retained, is_awaited| {
        let topic = topic.clone();
        Step::Publish { client, topic, qos: 1, is_retained, is_awaited }
    };
    let subscribe = |client| Step::Subscribe(client, topic.clone(), 1);
    let join = |client| Step::Subscribe(client, format!("$share/s/{topic}"), 1);
    let then = |steps: Vec<Step>| begin.iter().cloned().chain(steps).collect();
    match chance.below(8) {
        0..=2 => {
            let steps = vec![subscribe(other), publish(one, false, true), Step::Unsubscribe(other, topic.clone())];
            (then(steps), vec![])
        }
        3..=4 => (then(vec![publish(one, true, false), publish(other, true, false)]), vec![]),
        5..=6 => {
            let members = vec![connect(third, here), join(third), join(other), Step::Leave(other)];
            let published = [publish(one, false, true), publish(one, false, true)];
            (then(members.into_iter().chain(published).collect()), vec![])
        }
        _ => (vec![], then(vec![subscribe(other), publish(one, false, true), Step::Kill(here)])),
    }
}

fn next(scene: &mut Scene, chance: &mut Seeded) -> Step {
    if scene.hurt > 0 {
        scene.hurt += 1;
        if scene.hurt > 5 {
            scene.hurt = 0;
            return if chance.below(4) == 0 { Step::Settle } else { Step::Heal };
        }
    }
    let client = chance.below(CLIENTS);
    if !scene.connected[client] {
        return connect(scene, chance, client);
    }
    match chance.below(100) {
        0..=21 => Step::Subscribe(client, (*chance.pick(&FILTERS)).into(), chance.below(3) as u8),
        22..=29 => Step::Unsubscribe(client, (*chance.pick(&FILTERS)).into()),
        30..=64 => publish(chance, client),
        65..=67 => Step::Clear(client, (*chance.pick(&TOPICS)).into()),
        68..=75 => connect(scene, chance, client), // the client moves or reconnects
        76..=83 => {
            scene.connected[client] = false;
            if chance.below(2) == 0 { Step::Leave(client) } else { Step::Tear(client) }
        }
        _ => fault(scene, chance),
    }
}

fn connect(scene: &mut Scene, chance: &mut Seeded, client: usize) -> Step {
    scene.connected[client] = true;
    let node = chance.below(scene.nodes);
    Step::Connect { client, node, is_v5: chance.below(3) > 0, is_kept: chance.below(2) == 0 }
}

fn publish(chance: &mut Seeded, client: usize) -> Step {
    let (qos, is_retained, is_awaited) = (chance.below(3) as u8, chance.below(5) == 0, chance.below(2) == 0);
    Step::Publish { client, topic: (*chance.pick(&TOPICS)).into(), qos, is_retained, is_awaited }
}

fn fault(scene: &mut Scene, chance: &mut Seeded) -> Step {
    if let Some(node) = scene.dead
        && scene.hurt == 0
    {
        scene.dead = None;
        return Step::Restart(node);
    }
    let one = chance.below(scene.nodes);
    let other = (one + 1 + chance.below(scene.nodes - 1)) % scene.nodes;
    if scene.fault_level == FaultLevel::Calm {
        return Step::Slow(one, other, 1 + chance.below(30) as u64);
    }
    if scene.hurt > 0 && chance.below(5) == 0 {
        return Step::Outlast;
    }
    match chance.below(12) {
        0..=1 if scene.dead.is_none() => {
            scene.dead = Some(one);
            return Step::Kill(one);
        }
        0..=2 => return Step::Slow(one, other, 1 + chance.below(30) as u64),
        _ => scene.hurt = scene.hurt.max(1),
    }
    match chance.below(4) {
        0..=1 => Step::Cut(one, other),
        2 => Step::Silence(one, other),
        _ => Step::Stall(one),
    }
}

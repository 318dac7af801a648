//! Generates a story from a seed.

use super::step::{Step, Story};
use crate::seed::Rng;

pub(super) const TOPICS: [&str; 4] = ["a", "a/b", "a/c", "b"];
const FILTERS: [&str; 10] = ["a", "a/b", "a/+", "a/#", "#", "+/b", "b", "$share/g/a", "$share/g/a/#", "$share/h/#"];
const CLIENTS: usize = 5;

/// The state of the story so far, so that the next step makes sense.
struct GeneratorState {
    nodes: usize,
    fault_level: FaultLevel,
    connected: [bool; CLIENTS],
    dead: Option<usize>,
    /// Steps since a link failed. 0 if all links work.
    fault_steps: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultLevel {
    /// At most slow links.
    Calm,
    /// Links are closed, silent or slow. Nodes stall, are killed and return.
    Storm,
    /// One node is isolated, while clients with persistent sessions change nodes.
    Roaming,
}

/// The same seed always gives the same story.
#[must_use]
pub fn generate(seed: u64, nodes: usize, fault_level: FaultLevel) -> Story {
    let mut random = Rng::new(seed);
    if fault_level == FaultLevel::Roaming {
        return Story { seed, nodes, steps: roaming_steps(&mut random, nodes) };
    }
    let mut state = GeneratorState { nodes, fault_level, connected: [false; CLIENTS], dead: None, fault_steps: 0 };
    let count = 12 + random.below(20);
    let (mut steps, epilogue) = rare_case_steps(&mut Rng::new(!seed), nodes);
    let total = steps.len() + count;
    steps.extend((0..3).map(|client| connect(&mut state, &mut random, client)));
    while steps.len() < total {
        steps.push(next(&mut state, &mut random));
    }
    steps.extend(epilogue);
    Story { seed, nodes, steps }
}

/// Three clients move before, during and after a partition. A publisher on each node stays there.
fn roaming_steps(random: &mut Rng, nodes: usize) -> Vec<Step> {
    const ROAMING_CLIENTS: usize = 3;
    let resume = |random: &mut Rng, client| Step::Connect {
        client,
        node: random.below(nodes),
        is_v5: random.below(3) > 0,
        is_persistent: true,
    };
    let roam = |random: &mut Rng| {
        let (roamer, client) = (random.below(ROAMING_CLIENTS), ROAMING_CLIENTS + random.below(nodes));
        let (topic, qos) = ((*random.pick(&TOPICS)).into(), 1 + random.below(2) as u8);
        match random.below(10) {
            0..=2 => resume(random, roamer),
            3..=4 => Step::Leave(roamer),
            _ => Step::Publish { client, topic, qos, is_retained: false, is_awaited: true },
        }
    };
    let publisher = |node| Step::Connect { client: ROAMING_CLIENTS + node, node, is_v5: true, is_persistent: false };
    let mut steps: Vec<Step> = (0..nodes).map(publisher).collect();
    for client in 0..ROAMING_CLIENTS {
        let filter = *random.pick(&["#", "a/#", "$share/g/#"]);
        steps.extend([resume(random, client), Step::Subscribe(client, filter.into(), 1 + random.below(2) as u8)]);
    }
    steps.extend((0..8).map(|_| roam(random)));
    steps.push(Step::Stall(random.below(nodes)));
    steps.extend((0..random.below(3)).map(|_| roam(random)));
    steps.push(Step::AwaitDown);
    steps.extend((0..12).map(|_| roam(random)));
    steps.push(Step::Settle);
    steps.extend((0..4).map(|_| roam(random)));
    steps
}

/// Provokes rare races, with separate clients on two nodes with a slow link. A client unsubscribes on one node
/// right after the other has acknowledged a message. Two nodes retain at the same moment. The last member of a group
/// leaves a node. A node dies right after an acknowledgement.
///
/// Returns the first and the last steps of the story.
fn rare_case_steps(random: &mut Rng, nodes: usize) -> (Vec<Step>, Vec<Step>) {
    let (one, other, third) = (CLIENTS, CLIENTS + 1, CLIENTS + 2);
    let here = random.below(nodes);
    let there = (here + 1 + random.below(nodes - 1)) % nodes;
    let connect = |client, node| Step::Connect { client, node, is_v5: true, is_persistent: false };
    let begin = [connect(one, here), connect(other, there), Step::Slow(here, there, 20)];
    let topic = (*random.pick(&TOPICS)).to_owned();
    let publish = |client, is_retained, is_awaited| {
        let topic = topic.clone();
        Step::Publish { client, topic, qos: 1, is_retained, is_awaited }
    };
    let subscribe = |client| Step::Subscribe(client, topic.clone(), 1);
    let join = |client| Step::Subscribe(client, format!("$share/s/{topic}"), 1);
    let then = |steps: Vec<Step>| begin.iter().cloned().chain(steps).collect();
    match random.below(8) {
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

fn next(state: &mut GeneratorState, random: &mut Rng) -> Step {
    if state.fault_steps > 0 {
        state.fault_steps += 1;
        if state.fault_steps > 5 {
            state.fault_steps = 0;
            return if random.below(4) == 0 { Step::Settle } else { Step::Heal };
        }
    }
    let client = random.below(CLIENTS);
    if !state.connected[client] {
        return connect(state, random, client);
    }
    match random.below(100) {
        0..=21 => Step::Subscribe(client, (*random.pick(&FILTERS)).into(), random.below(3) as u8),
        22..=29 => Step::Unsubscribe(client, (*random.pick(&FILTERS)).into()),
        30..=64 => publish(random, client),
        65..=67 => Step::Clear(client, (*random.pick(&TOPICS)).into()),
        68..=75 => connect(state, random, client), // the client moves or reconnects
        76..=83 => {
            state.connected[client] = false;
            if random.below(2) == 0 { Step::Leave(client) } else { Step::Abort(client) }
        }
        _ => fault(state, random),
    }
}

fn connect(state: &mut GeneratorState, random: &mut Rng, client: usize) -> Step {
    state.connected[client] = true;
    let node = random.below(state.nodes);
    Step::Connect { client, node, is_v5: random.below(3) > 0, is_persistent: random.below(2) == 0 }
}

fn publish(random: &mut Rng, client: usize) -> Step {
    let (qos, is_retained, is_awaited) = (random.below(3) as u8, random.below(5) == 0, random.below(2) == 0);
    Step::Publish { client, topic: (*random.pick(&TOPICS)).into(), qos, is_retained, is_awaited }
}

fn fault(state: &mut GeneratorState, random: &mut Rng) -> Step {
    if let Some(node) = state.dead
        && state.fault_steps == 0
    {
        state.dead = None;
        return Step::Restart(node);
    }
    let one = random.below(state.nodes);
    let other = (one + 1 + random.below(state.nodes - 1)) % state.nodes;
    if state.fault_level == FaultLevel::Calm {
        return Step::Slow(one, other, 1 + random.below(30) as u64);
    }
    if state.fault_steps > 0 && random.below(5) == 0 {
        return Step::AwaitDown;
    }
    match random.below(12) {
        0..=1 if state.dead.is_none() => {
            state.dead = Some(one);
            return Step::Kill(one);
        }
        0..=2 => return Step::Slow(one, other, 1 + random.below(30) as u64),
        _ => state.fault_steps = state.fault_steps.max(1),
    }
    match random.below(4) {
        0..=1 => Step::Cut(one, other),
        2 => Step::Silence(one, other),
        _ => Step::Stall(one),
    }
}

//! Random histories. `BRIDGE_HISTORY=SEED` runs one of them again, and prints its actions.

use mqtt::Qos;

use super::target::{RefusalMode, TargetHealth};
use super::world::World;
use crate::Kind;

fn publish_locally(world: &mut World, has_bad: bool) {
    let topic = world.random.choose(&["out/a", "out/a", "out/b", "out/c", "out/state", "both/a", "both/b"]);
    let topic = if world.settings.takes_batches && topic.starts_with("both/") { "out/d" } else { topic };
    let retain = topic == "out/state" || topic.starts_with("both/");
    let is_bad = has_bad && !retain && world.random.one_in(4);
    let count = if world.random.one_in(8) { 2 + world.random.below(18) } else { 1 };
    for _ in 0..count {
        let mut message = world.new_message(topic, is_bad);
        (message.retain, message.qos) = (retain, world.random.choose(&[Qos::AtMostOnce, Qos::AtLeastOnce]));
        message.expires_at = (!retain && world.random.one_in(20)).then(|| world.now.after_secs(2));
        world.publish(message);
    }
}

fn publish_remotely(world: &mut World) {
    // This broker refuses the topic with five levels.
    let topic = world.random.choose(&["in/a/b", "in/a/x", "in/c/x", "in/secret", "in/a/b/c/d", "both/a", "both/b"]);
    let mut message = world.new_message(topic, false);
    message.retain = topic.starts_with("both/");
    message.qos =
        if message.retain { Qos::AtLeastOnce } else { world.random.choose(&[Qos::AtLeastOnce, Qos::ExactlyOnce]) };
    world.target.publish(&message);
}

fn run_history(seed: u64, is_traced: bool) -> World {
    let mut world = World::new(seed, seed.is_multiple_of(3));
    world.is_traced = is_traced;
    let is_mqtt = !world.settings.takes_batches;
    // Without refusals, no message has a reason to pass another.
    let has_refusals = !world.random.one_in(4);
    world.target.refusal_mode =
        world.random.choose(&[RefusalMode::Answers, RefusalMode::Answers, RefusalMode::Crashes, RefusalMode::Closes]);
    world.target.forbidden_filter = world.random.one_in(3).then_some("in/secret");
    world.target_window = world.random.choose(&[1, 3, 8]);
    world.settings.refuses = world.random.one_in(2);
    for _ in 0..5 + world.random.below(40) {
        match world.random.below(24) {
            0..=7 => publish_locally(&mut world, has_refusals),
            8..=10 if is_mqtt => publish_remotely(&mut world),
            11 => world.break_connection(),
            12 => world.restart(),
            13 => world.kick(),
            14 | 15 => {
                let refusing =
                    [Kind::Refused, Kind::Unclear, Kind::Misconfigured, Kind::Later(None), Kind::Later(Some(20_000))];
                let moods = [
                    TargetHealth::Unreachable,
                    TargetHealth::Silent,
                    TargetHealth::Fails(world.random.choose(&refusing)),
                ];
                world.target.condition =
                    if has_refusals { world.random.choose(&moods) } else { TargetHealth::Unreachable };
                if world.target.condition == TargetHealth::Unreachable {
                    world.break_connection();
                }
            }
            16 | 17 => world.target.condition = TargetHealth::Healthy,
            18 if is_mqtt && world.random.one_in(2) => {
                world.break_connection();
                world.run_for(0);
                world.target.lose_state();
                world.break_connection();
                // A crash at this moment would forget that the target has lost its session.
                world.target.condition = TargetHealth::Healthy;
                world.run_for(200_000);
            }
            19 if has_refusals && world.random.one_in(4) => {
                world.has_skipped |= world.machine.skip(world.local.queue.len() as u64).is_ok();
            }
            20 => world.local.is_full = world.random.one_in(3),
            _ => {
                let millis = world.random.choose(&[0, 50, 1000, 5000, 40_000]);
                world.run_for(millis);
            }
        }
        for _ in 0..world.random.below(12) {
            world.step();
        }
    }
    (world.target.condition, world.local.is_full) = (TargetHealth::Healthy, false);
    world.run_for(400_000);
    // The search for good messages slows down behind a run of bad ones.
    for _ in 0..20 {
        if world.local.queue.iter().any(|(_, envelope)| !super::is_poison_message(&envelope.message)) {
            world.run_for(100_000);
        }
    }
    world.run_for(100_000);
    world.check_delivered();
    if world.local.queue.is_empty() {
        world.check_order(!has_refusals);
    }
    if is_mqtt {
        world.check_fetched();
        if world.local.queue.is_empty() {
            world.check_retained();
        }
    }
    let has_reason = !world.local.queue.is_empty() || is_mqtt && world.target.forbidden_filter.is_some();
    let problem = world.machine.health().problem;
    assert_eq!(problem.is_some(), has_reason, "{problem:?}");
    world
}

#[test]
fn guarantees_hold_in_every_history() {
    let number = |name| std::env::var(name).ok().and_then(|text: String| text.parse::<u64>().ok());
    if let Some(seed) = number("BRIDGE_HISTORY") {
        run_history(seed, true);
        return;
    }
    let first = number("BROKERD_TEST_SEED").unwrap_or(0) % (1 << 40);
    let count = if std::env::var_os("BROKERD_NIGHTLY").is_some() { 10_000 } else { 1000 };
    let run = |half: u64| {
        let seeds = (first..first + count).filter(|seed| seed % 2 == half);
        seeds.filter(|seed| std::panic::catch_unwind(|| run_history(*seed, false)).is_err()).take(5).collect::<Vec<_>>()
    };
    let failed = std::thread::scope(|scope| {
        let other = scope.spawn(|| run(1));
        [run(0), other.join().unwrap()].concat()
    });
    assert!(failed.is_empty(), "run again with BRIDGE_HISTORY set to one of {failed:?}");
}

/// Both sides change a retained message at once, and the target then fails for every message.
#[test]
fn retained_repair_survives_target_outage() {
    assert!(run_history(850_320_107, false).has_repeated_repair);
}

#[test]
fn search_does_not_resend_a_replaced_retained_message() {
    assert!(run_history(840_750_488, false).has_found_sent_retained);
}

/// The queue has a retained message twice, and then a newer one of its topic.
#[test]
fn search_does_not_send_a_second_copy_after_a_newer_value() {
    let world = run_history(614_238_710, false);
    assert_eq!(world.target.retained.get("both/a").map(super::number_of), Some(66));
}

/// A restart repeats two delivered messages, and the operator skips the second one.
#[test]
fn skipped_message_is_not_repeated() {
    assert!(run_history(626_818_341, false).has_skipped);
}

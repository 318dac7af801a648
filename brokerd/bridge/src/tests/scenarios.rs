//! Single situations with exact expectations.

use mqtt::{Message, Qos};

use super::target::{RefusalMode, TargetHealth};
use super::world::World;
use super::{is_poison_message, number_of};
use crate::{Kind, WINDOW};

fn world(takes_batches: bool) -> World {
    let mut world = World::new(1, takes_batches);
    (world.queue_window, world.target_window) = (WINDOW.into(), if takes_batches { 500 } else { 20 });
    world.run_for(100);
    world
}

fn publish(world: &mut World, topic: &str, is_bad: bool, count: usize) {
    for _ in 0..count {
        let message = world.new_message(topic, is_bad);
        world.publish(message);
    }
}

#[test]
fn outage_causes_backoff_and_one_alarm() {
    for kind in [Kind::Refused, Kind::Unclear, Kind::Misconfigured, Kind::Later(None)] {
        let mut world = world(true);
        world.target.condition = TargetHealth::Fails(kind);
        publish(&mut world, "out/a", false, 1500);
        let mut requests = 0;
        for second in 0..180 {
            world.run_for(1000);
            assert_eq!(world.machine.health().alarm.is_some(), second >= 5, "{kind:?} after {second} s");
            requests = if second == 119 { world.target.requests } else { requests };
        }
        assert!(
            (4..=36).contains(&(world.target.requests - requests)),
            "{kind:?}: {requests}, {}",
            world.target.requests
        );
        assert_eq!((world.local.queue.len(), world.local.letters.len()), (1500, 0));
        world.target.condition = TargetHealth::Healthy;
        world.run_for(15_000);
        assert!(world.accepted().map(number_of).eq(1..=1500), "{kind:?}: each once, in order");
    }
}

#[test]
fn bad_messages_beyond_window_do_not_block() {
    for (takes_batches, manner) in [
        (true, RefusalMode::Answers),
        (false, RefusalMode::Answers),
        (true, RefusalMode::Crashes),
        (false, RefusalMode::Closes),
    ] {
        let mut world = world(takes_batches);
        world.target.refusal_mode = manner;
        publish(&mut world, "out/bad", true, 2500);
        publish(&mut world, "out/good", false, 20);
        world.run_for(20_000);
        assert!(world.accepted().map(number_of).eq(2501..=2520), "{manner:?}: {}", world.accepted().count());
        assert!(
            world.local.letters.iter().all(|(_, letter)| is_poison_message(letter)) && !world.local.letters.is_empty()
        );
    }
}

#[test]
fn many_bad_topics_delay_good_messages_briefly() {
    for (takes_batches, manner) in [
        (true, RefusalMode::Answers),
        (false, RefusalMode::Answers),
        (true, RefusalMode::Crashes),
        (false, RefusalMode::Closes),
    ] {
        for (topics, burst) in [(20, 40), (20, 2000), (9999, 2000)] {
            let mut world = world(takes_batches);
            world.target.refusal_mode = manner;
            for number in 0..burst + 200 {
                publish(&mut world, &format!("out/bad/{}", number % topics), true, 1);
                if number >= burst && number % 5 == 0 {
                    world.run_for(1000);
                    publish(&mut world, "out/good/1", false, 1);
                }
            }
            world.run_for(20_000);
            let accepted: std::collections::BTreeSet<_> = world.accepted().map(number_of).collect();
            assert_eq!(accepted.len(), 40, "{manner:?}, {topics} topics, {burst} at once");
        }
    }
}

#[test]
fn retry_after_is_respected() {
    let mut world = world(true);
    world.target.condition = TargetHealth::Fails(Kind::Later(Some(40_000)));
    publish(&mut world, "out/a", false, 1);
    world.run_for(39_000);
    assert_eq!(world.target.requests, 1);
    world.run_for(1000);
    assert_eq!(world.target.requests, 2);
}

#[test]
fn timeout_measures_the_time_without_progress() {
    let mut world = world(false);
    world.target.condition = TargetHealth::Silent;
    publish(&mut world, "out/a", false, 1);
    for _ in 0..10 {
        world.run_for(29_000);
        world.machine.progressed();
    }
    assert_eq!(world.target.requests, 1);
    world.run_for(32_000);
    assert_eq!(world.target.requests, 2);
}

#[test]
fn full_dead_letter_queue_drops_or_refuses() {
    for refuses in [false, true] {
        let mut world = world(true);
        (world.settings.rejected_bytes, world.settings.refuses) = (1000, refuses);
        world.restart();
        publish(&mut world, "out/bad", true, 20);
        publish(&mut world, "out/good", false, 1);
        world.run_for(60_000);
        let (waiting, letters) = (world.local.queue.len(), world.local.letters.len());
        let dropped = world.machine.health().counters.dropped as usize;
        assert!((1..10).contains(&letters), "{letters}");
        assert_eq!((waiting, dropped), if refuses { (20 - letters, 0) } else { (0, 20 - letters) });
    }
}

#[test]
fn retried_dead_letter_stays_until_accepted() {
    let mut world = world(true);
    world.target.condition = TargetHealth::Fails(Kind::Refused);
    publish(&mut world, "out/a", false, 1);
    world.run_for(100);
    world.has_skipped = world.machine.skip(1).is_ok();
    for (mood, letters) in [(TargetHealth::Fails(Kind::Refused), 1), (TargetHealth::Healthy, 0)] {
        world.run_for(100);
        world.restart();
        world.target.condition = mood;
        let id = world.machine.letters(0).unwrap().next().unwrap().1.envelope.id;
        world.machine.retry_letter(id);
        world.run_for(5000);
        assert_eq!((world.local.letters.len(), world.local.queue.len()), (letters, 0));
    }
    assert_eq!(world.accepted().count(), 1);
}

fn copy_with_topic(of: &Message, topic: &str) -> Message {
    let mut copy = Message::new(topic, of.properties(), of.payload());
    copy.qos = Qos::AtLeastOnce;
    copy
}

#[test]
fn response_with_request_properties_is_no_loop() {
    let mut world = world(false);
    let request = world.new_message("in/a/b", false);
    world.target.publish(&request);
    world.run_for(100);
    world.publish(copy_with_topic(&world.local.received[0], "out/answer"));
    world.run_for(100);
    assert_eq!(world.accepted().count(), 1);
}

/// Another bridge returns each message from the target, with the same topic or with a longer one.
#[test]
fn forwarding_loops_terminate() {
    for (suffix, rounds) in [("", 1), ("/again", 2)] {
        let mut world = world(false);
        publish(&mut world, "out/a", false, 1);
        for round in 0..10 {
            world.run_for(100);
            let Some(last) = world.accepted().nth(round).cloned() else { break };
            let back = copy_with_topic(&last, &format!("{}{suffix}", last.topic()));
            world.local.received.push(back.clone());
            world.publish(back);
        }
        assert_eq!((world.accepted().count(), world.machine.health().counters.refused), (rounds, 1));
    }
}

#[test]
fn overlapping_subscriptions_cause_no_duplicates() {
    let mut world = world(false);
    for topic in ["in/a/x", "in/a/b"] {
        let message = world.new_message(topic, false);
        world.target.publish(&message);
        world.target.publish(&message);
    }
    world.run_for(100);
    assert!(world.local.received.iter().map(number_of).eq([1, 1, 2, 2]));
}

#[test]
fn only_changed_topic_line_refetches_retained() {
    let mut world = world(false);
    let mut message = world.new_message("in/c/x", false);
    message.retain = true;
    world.target.publish(&message);
    for (line, topics) in [("in/+/x in 2", &["in/c/x"][..]), ("in/+/x in 2 new/", &["in/c/x", "new/in/c/x"])] {
        world.run_for(100);
        world.settings.lines[3] = mqtt::bridge_topic::BridgeTopic::parse(line).unwrap();
        world.restart();
        world.run_for(100);
        assert!(world.local.received.iter().map(Message::topic).eq(topics.iter().copied()), "{line}");
    }
}

#[test]
fn lost_retained_messages_are_fetched_back() {
    let mut world = world(false);
    let mut message = world.new_message("both/a", false);
    message.retain = true;
    world.publish(message);
    world.run_for(100);
    world.local = <_>::default();
    world.restart();
    world.run_for(100);
    world.check_retained();
    assert_eq!((world.local.retained.len(), world.machine.health().counters.refused), (1, 0));
}

/// Both sides change a retained message at once, and this broker is full when the target's message arrives.
#[test]
fn crossing_is_repaired_however_late_the_refused_message_returns() {
    for delay in [0, 1000, 5000, 25_000] {
        let mut world = world(false);
        let [here, there] = [(); 2].map(|()| {
            let mut message = world.new_message("both/a", false);
            (message.retain, message.qos) = (true, Qos::AtLeastOnce);
            message
        });
        (world.local.is_full, world.target.is_slow) = (true, true);
        world.target.publish(&there);
        world.publish(here);
        world.run_for(0);
        // The bridge reads the target's message and its PUBACK before this broker answers.
        world.target.is_slow = false;
        while world.target.step(&mut world.machine) {}
        world.target.is_slow = true;
        world.run_for(0);
        assert!(!world.target.is_connected && world.local.queue.len() == 1, "the check is postponed");
        world.local.is_full = false;
        while !world.target.is_connected {
            world.run_for(100);
        }
        world.run_for(delay);
        world.target.is_slow = false;
        world.run_for(10_000);
        let values = [&world.local.retained["both/a"].message, &world.target.retained["both/a"]].map(number_of);
        assert_eq!((values, world.local.queue.len()), ([number_of(&there); 2], 0), "after {delay} ms");
    }
}

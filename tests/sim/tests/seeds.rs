//! A few seeds for every run of the tests. `tests/nightly` plays the first 500 of each theme.

use std::ops::Range;

use parking_lot::Mutex;
use sim::{Outcome, StoryFamily};

/// Returns how many deliveries needed no write.
fn assert_guarantees(theme: StoryFamily, seeds: Range<u64>) -> usize {
    let (outcomes, count) = (Mutex::new(Vec::new()), seeds.clone().count());
    sim::run_all(theme, seeds, 2, |outcome| outcomes.lock().push(outcome));
    let outcomes = outcomes.into_inner();
    let failures: Vec<String> =
        outcomes.iter().filter(|it| !it.violations.is_empty()).map(Outcome::to_string).collect();
    assert!(failures.is_empty(), "{theme:?}: `sim THEME SEED` prints the log of a seed\n{}", failures.join("\n"));
    assert!(
        outcomes.iter().map(|it| it.deliveries).sum::<usize>() > 100 * count,
        "the clients hardly got any messages"
    );
    outcomes.iter().map(|it| it.unwritten).sum()
}

/// Plays seeds until the log of one shows the situation. A change of timing can remove it from a seed.
fn assert_guarantees_in(theme: StoryFamily, seeds: Range<u64>, has_occurred: impl Fn(&[String]) -> bool) {
    for seed in seeds.clone() {
        let filter = "warn,sim=debug,brokerd_handoff=debug,brokerd_cluster::claims::wills=debug,\
                      brokerd_engine::worker::shard::gaps=debug,brokerd_admin::drain=info,\
                      brokerd_engine::worker::parts::client_log=debug";
        let outcome = sim::run(theme, seed, Some(filter));
        assert!(outcome.violations.is_empty(), "{theme:?}: {outcome}");
        if has_occurred(&outcome.log) && outcome.deliveries > 100 {
            return println!("seed {seed} has the situation");
        }
    }
    panic!("{theme:?}: no seed in {seeds:?} has the situation: search a wider range, and begin at the printed seed");
}

fn logs_in_order(texts: &[&str]) -> impl Fn(&[String]) -> bool {
    move |log| {
        let mut lines = log.iter();
        texts.iter().all(|text| lines.any(|line| line.contains(text)))
    }
}

/// Whether a node that had the wills of a lost node lost the majority before that failover had ended.
fn holder_of_wills_fails(log: &[String]) -> bool {
    let node_of = |line: &str| line.split_whitespace().nth(1).map(str::to_owned);
    log.iter().enumerate().filter(|(_, line)| line.contains("the wills of a lost node are due")).any(|(at, due)| {
        let next_change = log[at..].iter().find(|line| line.contains("service=") && node_of(line) == node_of(due));
        next_change.is_some_and(|line| line.contains("service=Refusing"))
    })
}

#[test]
fn first_seeds_keep_all_guarantees() {
    assert!(assert_guarantees(StoryFamily::Faults, 0..8) > 80, "the write delay hardly saved any writes");
}

#[test]
fn overlapping_connects_keep_their_session() {
    assert_guarantees(StoryFamily::Overlap, 0..10);
}

#[test]
fn moved_sessions_get_the_last_messages_of_an_offline_store() {
    assert_guarantees(StoryFamily::Offline, 30..34);
}

#[test]
fn repeats_after_a_fence_keep_their_order() {
    assert_guarantees(StoryFamily::Faults, 1188..1189);
}

#[test]
fn first_link_after_a_blackout_fences_nobody() {
    assert_guarantees(StoryFamily::Firewall, 105..106);
}

#[test]
fn snapshot_of_another_line_is_ignored() {
    assert_guarantees(StoryFamily::Operator, 151..152);
}

#[test]
fn node_from_a_snapshot_deletes_nothing_of_the_majority() {
    assert_guarantees(StoryFamily::Snapshot, 0..2);
}

#[test]
fn store_that_was_offline_during_a_merge_keeps_its_queues() {
    assert_guarantees(StoryFamily::OperatorUnreplicated, 195..196);
}

#[test]
fn fenced_node_passes_no_late_message_to_a_group() {
    assert_guarantees(StoryFamily::Rejoin, 0..6);
}

#[test]
fn two_failed_nodes_keep_the_order_of_messages() {
    assert_guarantees_in(StoryFamily::Offline, 365..385, logs_in_order(&["restored the order of replayed"]));
}

#[test]
fn fan_out_overtakes_no_message_that_waits_for_a_partition_log() {
    let situation =
        logs_in_order(&["fault: BrokenLink n1-n3 42.", "a session needs a partition log client=\"copies\""]);
    assert_guarantees_in(StoryFamily::Partition, 47..48, situation);
}

/// The member's former node waits for the isolated one, and so deletes the session only with its timer.
#[test]
fn member_that_moves_just_before_a_partition_gets_its_late_jobs_once() {
    let situation = logs_in_order(&[
        "connects to n3 client=\"member\"",
        "publishes message 14 client=\"qos2\"",
        "fault: Isolation n1 11.",
        "is accepted by n3 client=\"member\"",
    ]);
    assert_guarantees_in(StoryFamily::Partition, 443..444, situation);
}

#[test]
fn message_published_on_a_rejoining_node_arrives_once() {
    assert_guarantees_in(
        StoryFamily::Rejoin,
        383..403,
        logs_in_order(&["is no longer in the view", "service=Paused", "m/now/joiner", "step=Load"]),
    );
}

#[test]
fn messages_during_an_import_arrive_once_and_in_order() {
    assert_guarantees(StoryFamily::Import, 0..3);
}

#[test]
fn will_survives_the_failure_of_its_replica_node_during_a_failover() {
    assert_guarantees_in(StoryFamily::Faults, 1694..1695, holder_of_wills_fails);
}

#[test]
fn batches_of_sessions_lose_nothing() {
    assert_guarantees(StoryFamily::Drain, 0..3);
}

#[test]
fn stop_of_all_nodes_loses_nothing() {
    assert_guarantees(StoryFamily::Shutdown, 0..4);
}

#[test]
fn rejecting_firewall_splits_no_cluster() {
    assert_guarantees(StoryFamily::Firewall, 0..2);
}

#[test]
fn sessions_that_move_in_a_partition_lose_nothing() {
    assert_guarantees(StoryFamily::Partition, 0..4);
}

#[test]
fn link_that_fails_for_longer_than_a_pause_heals() {
    assert_guarantees_in(
        StoryFamily::Outage,
        75..76,
        logs_in_order(&["fault: BrokenLink n1-n3 83.", "has fenced a node", "service=Refusing", "the fault ends"]),
    );
}

#[test]
fn majority_serves_after_all_links_have_failed_for_longer_than_a_pause() {
    assert_guarantees_in(
        StoryFamily::Outage,
        25..26,
        logs_in_order(&["fault: PartialRepair n1 68.", "service=Refusing", "the fault ends", "has fenced a node"]),
    );
}

#[test]
fn hanging_disk_stops_no_other_node() {
    assert_guarantees_in(
        StoryFamily::Outage,
        85..86,
        logs_in_order(&["fault: HangingDisk", "its disk hangs", "has fenced a node", "the fault ends"]),
    );
}

#[test]
fn member_that_stalls_a_failover_is_fenced() {
    assert_guarantees_in(
        StoryFamily::Outage,
        1340..1341,
        logs_in_order(&["fault: HangInFailover", "holds up the change of the view"]),
    );
}

#[test]
fn short_and_long_outages_end_in_a_recovery() {
    assert_guarantees(StoryFamily::Outage, 0..2);
}

#[test]
fn a_seed_gives_the_same_log_twice() {
    for seed in 0..2 {
        let [first, second] = [seed; 2].map(|seed| sim::run(StoryFamily::Faults, seed, Some("trace")).log);
        assert!(first.iter().any(|line| line.contains(" n1 ")), "seed {seed}: the log has no line of a node");
        let difference = first.iter().zip(&second).find(|(first, second)| first != second);
        assert_eq!(difference, None, "seed {seed}");
        assert_eq!(first.len(), second.len(), "seed {seed}");
    }
}

#[test]
fn history_has_each_acknowledged_message_once_and_in_order() {
    assert_guarantees(StoryFamily::History, 0..4);
}

#[test]
fn group_with_a_backlog_drops_only_what_its_limits_allow() {
    assert_guarantees(StoryFamily::Backlog, 0..20);
}

#[test]
fn planned_work_loses_nothing() {
    assert_guarantees(StoryFamily::Operator, 0..1);
}

#[test]
fn planned_work_without_replicas_loses_nothing() {
    assert_guarantees(StoryFamily::OperatorUnreplicated, 0..1);
}

#[test]
fn planned_work_with_a_database_loses_nothing() {
    assert_guarantees(StoryFamily::OperatorDatabase, 0..2);
}

/// These seeds have replicas, memory, a database and disks.
#[test]
fn exclusive_subscription_stays_with_its_session() {
    assert_guarantees(StoryFamily::Exclusive, 1..6);
}

/// A rival asks just after the registrar has met the holder's node again, before that node's routes arrive.
#[test]
fn exclusive_subscription_outlasts_the_return_of_a_link() {
    assert_guarantees(StoryFamily::Exclusive, 126..127);
}

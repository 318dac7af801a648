//! Made-up records, each of which violates one guarantee or nearly does.

use super::super::record::Delivery;
use super::*;

const LIMITS: Limits = Limits { depth: Some(3), propagation_time: 20 };
const LATE: Millis = 9000;

/// Two members, and a job every 100 ms from 100 ms on. The jobs that are not lost arrive after the last one was sent.
fn backlog(jobs: usize, lost: &[usize]) -> Record {
    let mut record = Record::default();
    record.join(0, 0);
    record.join(1, 0);
    for number in 0..jobs {
        let sent_at = 100 * (number as Millis + 1);
        let delivery = Delivery { worker: 0, qos: 2, arrived_at: LATE };
        let deliveries = if lost.contains(&number) { Vec::new() } else { vec![delivery] };
        let acknowledged_at = Some(sent_at + 10);
        record.messages.push(Message { device: 0, target: Target::Group, sent_at, acknowledged_at, deliveries });
    }
    record
}

fn violated(record: &Record) -> Vec<Guarantee> {
    violations(record, LIMITS).into_iter().map(|violation| violation.guarantee).collect()
}

#[test]
fn group_with_free_space_may_drop_nothing() {
    assert_eq!(violated(&backlog(6, &[])), []);
    assert_eq!(violated(&backlog(6, &[0])), [Guarantee::NoLoss]);
}

#[test]
fn each_job_beyond_the_capacity_allows_one_drop() {
    assert_eq!(violated(&backlog(8, &[0, 1])), []);
    assert_eq!(violated(&backlog(8, &[6, 7])), []);
    assert_eq!(violated(&backlog(8, &[0, 1, 2])), [Guarantee::NoLoss]);
}

#[test]
fn unacknowledged_job_may_be_missing() {
    let mut record = backlog(2, &[0]);
    record.messages[0].acknowledged_at = None;
    assert_eq!(violated(&record), []);
}

#[test]
fn free_space_counts_once_all_nodes_can_know_it() {
    for (at, expected) in [(690, &[][..]), (670, &[Guarantee::NoLoss])] {
        let mut delivered = backlog(7, &[6]);
        delivered.messages[0].deliveries[0].arrived_at = at;
        assert_eq!(violated(&delivered), expected);
        let mut joined = backlog(7, &[6]);
        joined.join(2, at);
        assert_eq!(violated(&joined), expected);
    }
}

#[test]
fn dropped_job_takes_no_space() {
    let mut record = backlog(8, &[6, 7]);
    record.messages[0].deliveries[0].arrived_at = 750;
    assert_eq!(violated(&record), [Guarantee::NoLoss]);
}

#[test]
fn departure_allows_drops_only_for_later_jobs() {
    for (at, expected) in [(450, &[][..]), (505, &[]), (550, &[Guarantee::NoLoss]), (650, &[Guarantee::NoLoss])] {
        let mut record = backlog(6, &[0, 1]);
        record.leave(1, at);
        assert_eq!(violated(&record), expected, "at {at}");
    }
}

#[test]
fn earlier_overflow_excuses_no_later_loss() {
    let mut record = backlog(9, &[8]);
    record.join(2, 850);
    assert_eq!(violated(&record), [Guarantee::NoLoss]);
}

#[test]
fn ordinary_message_may_find_its_queue_full_but_costs_no_job() {
    for (ordinary, lost, is_allowed) in [(5, &[5][..], true), (5, &[0], false), (2, &[2], false)] {
        let mut record = backlog(6, lost);
        record.messages[ordinary].target = Target::Member;
        assert_eq!(violated(&record).is_empty(), is_allowed, "{ordinary}, {lost:?}");
    }
}

#[test]
fn qos_2_job_arrives_twice_only_after_an_outage() {
    let mut record = backlog(1, &[]);
    record.messages[0].deliveries.push(Delivery { worker: 1, qos: 2, arrived_at: LATE });
    record.outage = Some(0..50);
    assert_eq!(violated(&record), [Guarantee::NoDuplicate]);
    record.outage = Some(200..300);
    assert_eq!(violated(&record), []);
}

#[test]
fn device_changes_its_worker_only_if_one_of_the_two_comes_or_goes() {
    let moved_to = |worker| {
        let mut record = backlog(2, &[]);
        record.calm_periods.push(0..LATE);
        record.join(2, 150);
        record.messages[1].deliveries[0].worker = worker;
        record
    };
    assert_eq!(violated(&moved_to(0)), []);
    assert_eq!(violated(&moved_to(2)), []);
    let mut record = moved_to(1);
    assert_eq!(violated(&record), [Guarantee::Shared]);
    record.leave(0, 150);
    assert_eq!(violated(&record), []);
}

#[test]
fn default_policy_allows_no_drop() {
    let limits = Limits { depth: None, ..LIMITS };
    assert!(violations(&backlog(8, &[]), limits).is_empty());
    assert_eq!(violations(&backlog(8, &[7]), limits).len(), 1);
}

#![allow(clippy::unwrap_used)]

use super::*;

const LIMIT: Duration = Duration::from_secs(20);

/// Polls `a`, `b` and `c` at these seconds. All have loaded, unless `change` says otherwise. Returns the first verdict.
fn verdict(seconds: impl IntoIterator<Item = u64>, change: impl Fn(u64, &mut Vec<Status>)) -> Option<String> {
    let names = ["a", "b", "c"];
    let members = names.map(|name| Member { name: name.into(), ..Member::default() }).into();
    let view = View { round: 1, members, ..View::default() };
    let mut watchdog = Watchdog::default();
    let start = Instant::now();
    seconds.into_iter().find_map(|second| {
        let mut statuses = names.map(|name| Status { name: name.into(), step: Step::Load, ..Status::default() }).into();
        change(second, &mut statuses);
        let member = watchdog.observe(&view, &statuses, LIMIT, start + Duration::from_secs(second))?;
        Some(format!("{} at {second}", member.name))
    })
}

fn lag(status: &mut Status, advances: u64, failures: u64, awaited: &[&str]) {
    status.step = Step::Flush;
    status.progress = ProgressReport { advances, failures, awaited: awaited.iter().map(|&it| it.into()).collect() };
}

#[test]
fn hanging_failing_and_silent_members_are_found() {
    assert_eq!(verdict(0..99, |now, all| lag(&mut all[1], now.min(30), 0, &[])).unwrap(), "b at 50");
    assert_eq!(verdict(0..99, |now, all| lag(&mut all[1], now, now, &[])).unwrap(), "b at 21");
    assert_eq!(verdict(0..99, |_, all| drop(all.remove(1))).unwrap(), "b at 20");
}

#[test]
fn slow_member_stays_and_so_do_those_that_wait_for_it() {
    let change = |now: u64, all: &mut Vec<Status>| {
        lag(&mut all[0], 0, 0, &["b"]);
        lag(&mut all[1], now / 15, now.min(5), &[]);
    };
    assert_eq!(verdict(0..3600, change), None);
}

#[test]
fn cause_of_a_wait_is_fenced() {
    assert_eq!(verdict(0..99, |_, all| lag(&mut all[2], 0, 0, &["a"])).unwrap(), "a at 20");
    assert_eq!(verdict(0..99, |_, all| lag(&mut all[0], 0, 0, &["b", "c"])).unwrap(), "a at 20");
    let chain = |_, all: &mut Vec<Status>| {
        lag(&mut all[0], 0, 0, &[]);
        lag(&mut all[1], 0, 0, &["a"]);
        lag(&mut all[2], 0, 0, &["b"]);
    };
    assert_eq!(verdict(0..99, chain).unwrap(), "a at 20");
}

#[test]
fn time_without_polls_does_not_count() {
    assert_eq!(verdict((0..15).chain(100..200), |_, all| lag(&mut all[0], 0, 0, &[])).unwrap(), "a at 120");
}

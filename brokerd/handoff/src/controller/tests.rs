#![allow(clippy::unwrap_used)]

use super::{PollResult, next_view, settled_view};
use crate::view::{Departure, Former, MAX_FORMER_MEMBERS, Replica, View};
use crate::wire::{MergedCluster, Status};

/// Nodes with links to each other.
fn nodes(names: &[&str]) -> Vec<Status> {
    let node = |(directory, name): (u64, &&str)| Status {
        name: (*name).into(),
        generation: 1,
        directory,
        is_durable: true,
        ..Status::default()
    };
    let mut all: Vec<Status> = (1..).zip(names).map(node).collect();
    link(&mut all);
    all
}

fn link(all: &mut [Status]) {
    let linked: Vec<(String, u64)> = all.iter().map(|status| (status.name.clone(), status.generation)).collect();
    all.iter_mut().for_each(|status| status.linked.clone_from(&linked));
}

fn decide(view: &View, statuses: &[Status]) -> Option<View> {
    next_view(view, &PollResult { statuses, awaits_links: false, stalled: None })
        .inspect(|next| assert!(next.is_valid(), "{next:?}"))
}

/// A serving cluster in which each store has 10 commits, and a replica on the next node.
fn cluster(names: &[&str]) -> (View, Vec<Status>) {
    let mut all = nodes(names);
    let view = settled_view(&decide(&View::default(), &all).unwrap());
    for (place, member) in view.members.iter().enumerate() {
        let holder = (place + 1) % names.len();
        all[holder].replicas.push((member.store, 10));
        (all[place].store, all[place].commits) = (member.store, 10);
        all[place].replica = Some(Replica { node: names[holder].into(), id: member.store });
    }
    (decide(&view, &all).unwrap(), all)
}

fn fail(all: &mut Vec<Status>, name: &str) -> Status {
    let failed = all.remove(all.iter().position(|status| status.name == name).unwrap());
    all.iter_mut().for_each(|status| status.down.push(name.into()));
    link(all);
    failed
}

fn restart(all: &mut Vec<Status>, status: Status) {
    all.push(Status { generation: 2, replica: None, ..status });
    link(all);
}

fn importers(view: &View) -> Vec<(&str, &str)> {
    view.stores.iter().filter_map(|store| Some((&*store.node, store.importer.as_deref()?))).collect()
}

#[test]
fn healthy_cluster_keeps_its_view() {
    let (view, all) = cluster(&["a", "b", "c"]);
    assert!(view.is_settled() && view.stores.iter().all(|store| store.replica.is_some()));
    assert_eq!(decide(&view, &all), None);
}

#[test]
fn silent_member_is_awaited_until_it_is_down() {
    let (view, mut all) = cluster(&["a", "b", "c"]);
    assert_eq!(decide(&view, &all[..2]), None);
    fail(&mut all, "c");
    assert_eq!(next_view(&view, &PollResult { statuses: &all, awaits_links: true, stalled: None }), None);
    let after = decide(&view, &all).unwrap();
    assert_eq!(importers(&after), [("c", "a")]);
    assert_eq!(after.store(all[1].store).unwrap().replica, None);
    assert_eq!(settled_view(&after).stores.len(), 2);
}

#[test]
fn stalled_member_keeps_the_last_copies_even_in_memory() {
    let (mut view, mut all) = cluster(&["a", "b", "c", "d", "e"]);
    view.stores.iter_mut().for_each(|store| store.is_durable = false);
    all[0].is_durable = false;
    all[0].replica = None;
    fail(&mut all, "e");
    let view = decide(&view, &all).unwrap();
    assert_eq!(importers(&view), [("e", "a")]);
    let poll = PollResult { statuses: &all, awaits_links: false, stalled: view.member("a") };
    let view = settled_view(&next_view(&view, &poll).unwrap());
    assert_eq!(Vec::from_iter(view.offline().map(|store| &store.node)), ["a", "e"]);

    let stalled = all.remove(0);
    restart(&mut all, stalled);
    all[0].delayed_joiners.push("a".into());
    assert_eq!(decide(&view, &all), None);
    all[0].delayed_joiners.clear();
    let view = decide(&view, &all).unwrap();
    assert_eq!(importers(&view), [("e", "a")]);
    assert!(view.abandoned.is_empty() && view.offline().next().is_none());
    assert!(!view.store(view.member("a").unwrap().store).unwrap().is_durable);
}

#[test]
fn copy_with_more_commits_wins() {
    for (commits, expected) in [(9, vec![("c", "a")]), (10, vec![]), (11, vec![])] {
        let (view, mut all) = cluster(&["a", "b", "c"]);
        let c = fail(&mut all, "c");
        restart(&mut all, Status { commits, ..c.clone() });
        let after = decide(&view, &all).unwrap();
        assert_eq!(importers(&after), expected);
        assert_eq!(after.member("c").unwrap().store == c.store, expected.is_empty());
    }
}

#[test]
fn one_broken_link_fences_one_node() {
    let (view, mut all) = cluster(&["a", "b", "c", "d"]);
    all[0].down = vec!["b".into(), "c".into()];
    let after = decide(&view, &all).unwrap();
    assert_eq!(after.former.iter().map(|former| &*former.name).collect::<Vec<_>>(), ["a"]);
}

#[test]
fn store_without_replica_is_offline_until_removed() {
    let (view, mut all) = cluster(&["a", "b", "c", "d", "e"]);
    let b = fail(&mut all, "b");
    fail(&mut all, "c");
    let after = settled_view(&decide(&view, &all).unwrap());
    assert_eq!(after.offline().map(|store| &*store.node).collect::<Vec<_>>(), ["b"]);
    all[0].replica = None;
    all[0].removed.push("b".into());
    let after = decide(&after, &all).unwrap();
    assert!(after.offline().next().is_none() && after.abandoned == [b.store] && after.lost.is_empty());
}

#[test]
fn outdated_copy_is_used_only_when_both_nodes_are_back() {
    let (view, mut all) = cluster(&["a", "b", "c", "d", "e"]);
    let (b, c) = (fail(&mut all, "b"), fail(&mut all, "c"));
    restart(&mut all, Status { commits: 3, ..b.clone() });
    assert_eq!(decide(&view, &all).unwrap().offline().count(), 1);
    restart(&mut all, Status { replicas: Vec::new(), ..c });
    let after = decide(&view, &all).unwrap();
    assert_eq!((after.member("b").unwrap().store, &after.lost[..]), (b.store, &["b".to_owned()][..]));
}

#[test]
fn stopping_node_hands_over_its_vote() {
    let (view, mut all) = cluster(&["a", "b"]);
    assert!(view.member("a").unwrap().is_voter);
    all[0].departure = Some(Departure::Stopped { is_empty: true });
    let after = decide(&view, &all).unwrap();
    assert!(after.member("b").unwrap().is_voter && after.stores.len() == 1);
}

#[test]
fn replica_without_the_last_jobs_of_a_stopped_node_is_not_imported() {
    for (commits, is_replica_behind, is_imported) in [(11, true, false), (10, true, true), (11, false, true)] {
        let (view, mut all) = cluster(&["a", "b", "c"]);
        let departure = Some(Departure::Stopped { is_empty: false });
        all[2] = Status { commits, is_replica_behind, departure, ..all[2].clone() };
        let after = decide(&view, &all).unwrap();
        assert_eq!(importers(&after).len(), usize::from(is_imported));
        assert_eq!(settled_view(&after).offline().count(), usize::from(!is_imported));
    }
}

#[test]
fn voters_are_spread_over_zones() {
    let mut all = nodes(&["a", "b", "c", "d"]);
    all.iter_mut().zip(["x", "x", "x", "y"]).for_each(|(status, zone)| status.zone = zone.into());
    let view = decide(&View::default(), &all).unwrap();
    assert_eq!(view.voters().map(|voter| &*voter.name).collect::<Vec<_>>(), ["a", "b", "d"]);
}

#[test]
fn fenced_third_node_votes_until_it_returns_or_is_removed() {
    let voters = |view: &View| view.voters().map(|voter| voter.name.clone()).collect::<String>();
    let (view, mut all) = cluster(&["a", "b", "c"]);
    let c = fail(&mut all, "c");
    let two = settled_view(&decide(&view, &all).unwrap());
    assert_eq!((two.members.len(), voters(&two)), (2, "abc".into()));

    let mut removing = all.clone();
    removing[0].removed.push("c".into());
    assert_eq!(voters(&decide(&two, &removing).unwrap()), "a");

    fail(&mut all, "a");
    restart(&mut all, c);
    let moved = decide(&two, &all).unwrap();
    assert_eq!((moved.members.len(), voters(&moved)), (2, "bca".into()));
}

#[test]
fn stopped_node_gives_up_its_vote() {
    let (view, mut all) = cluster(&["a", "b", "c"]);
    all[2].departure = Some(Departure::Stopped { is_empty: true });
    assert_eq!(decide(&view, &all).unwrap().voters().count(), 1);
}

/// Lets the members without a replica choose their replica nodes at the same time. Returns the most replicas on one node.
fn place_replicas(view: &mut View, zone_of: impl Fn(&str) -> bool) -> usize {
    let before = view.clone();
    for store in view.stores.iter_mut().filter(|store| store.replica.is_none()) {
        let chosen = before.replica_node(&store.node, |member| Some(zone_of(&member.name) == zone_of(&store.node)));
        store.replica = chosen.map(|member| Replica { node: member.name.clone(), id: store.id });
        assert_ne!(chosen.map(|member| &member.name), Some(&store.node));
    }
    let holders: Vec<_> = view.stores.iter().filter_map(|store| Some(&store.replica.as_ref()?.node)).collect();
    holders.iter().map(|node| holders.iter().filter(|other| *other == node).count()).max().unwrap_or(0)
}

#[test]
fn replicas_are_spread_in_any_order_of_joining() {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    let founded = |names| settled_view(&decide(&View::default(), &nodes(names)).unwrap());
    assert_eq!(place_replicas(&mut founded(&names), |_| true), 1, "all at once");
    assert_eq!(place_replicas(&mut founded(&names), |name| name < "f"), 1, "two zones");

    let mut view = founded(&names[..1]);
    for count in 2..=names.len() {
        let mut joined = settled_view(&decide(&view, &nodes(&names[..count])).unwrap());
        joined.stores.iter_mut().zip(&view.stores).for_each(|(store, before)| store.replica = before.replica.clone());
        view = joined;
        assert!(place_replicas(&mut view, |_| true) <= 2, "one by one: {:?}", view.stores);
    }
    assert!(view.stores.iter().all(|store| store.replica.is_some()));
}

#[test]
fn concurrent_forced_views_have_one_winner() {
    let parent = View { cluster: 7, number: 4, round: 2, served_round: 2, ..View::default() };
    let [first, second] = [8, 9].map(|cluster| View { round: 3, ..super::forced_view(&parent, cluster) });
    assert!(first.supersedes(&second) && !second.supersedes(&first));
    assert!(!first.supersedes(&settled_view(&second)), "a view that has served must merge its sessions");
}

#[test]
fn failed_node_rejoins_after_import_and_clear() {
    let (view, mut all) = cluster(&["a", "b", "c"]);
    let failed = fail(&mut all, "c");
    let importing = decide(&view, &all).unwrap();
    restart(&mut all, failed);
    let admits = |view: &View, all: &[Status]| decide(view, all).is_some_and(|next| next.member("c").is_some());
    assert!(!admits(&importing, &all) && admits(&settled_view(&importing), &all));
    all[2].is_clearing = true;
    assert!(!admits(&settled_view(&importing), &all));
}

/// The importer's disk is full.
fn withhold_replicas(status: &mut Status) {
    status.withheld_replicas = status.replicas.drain(..).map(|(id, _)| id).collect();
}

#[test]
fn returning_owner_keeps_its_store_if_the_import_fails() {
    let (view, mut all) = cluster(&["a", "b", "c"]);
    let c = fail(&mut all, "c");
    let importing = decide(&view, &all).unwrap();
    restart(&mut all, c.clone());
    assert!(decide(&importing, &all).is_none_or(|next| next.member("c").is_none()));
    withhold_replicas(&mut all[0]);
    let after = decide(&importing, &all).unwrap();
    assert_eq!(after.member("c").unwrap().store, c.store);
    assert!(after.abandoned.is_empty() && after.lost.is_empty());
}

#[test]
fn store_waits_for_a_replica_that_does_not_fit_yet() {
    let (view, mut all) = cluster(&["a", "b", "c"]);
    let c = fail(&mut all, "c");
    let importing = decide(&view, &all).unwrap();
    let replicas = all[0].replicas.clone();
    withhold_replicas(&mut all[0]);
    restart(&mut all, Status { store: 0, commits: 0, ..c.clone() });
    let offline = settled_view(&decide(&importing, &all).unwrap());
    assert_eq!(Vec::from_iter(offline.offline().map(|store| store.id)), [c.store]);

    all[0].replicas = replicas;
    assert_eq!(importers(&decide(&offline, &all).unwrap()), [("c", "a")]);
}

/// The view after a restart of these nodes, before it has served.
fn restarted(view: &View, all: &mut [Status]) -> View {
    for status in &mut *all {
        status.generation += 1;
        status.store = view.member(&status.name).map_or(0, |member| member.store);
        status.replica = None;
    }
    link(all);
    decide(view, all).unwrap()
}

/// A cluster that has grown from one node to three, and the line of that node's snapshot after many restarts.
fn two_lines(mut first: View) -> (View, Vec<Status>, View) {
    let mut all = nodes(&["a", "b", "c"]);
    first = settled_view(&decide(&first, &all[..1]).unwrap());
    let current = settled_view(&decide(&first, &all).unwrap());
    let mut restored = all[..1].to_vec();
    let old = (0..12).fold(first, |view, _| settled_view(&restarted(&view, &mut restored)));
    fail(&mut all, "a");
    (current, all, old)
}

#[test]
fn higher_number_of_an_old_snapshot_supersedes_no_view_of_the_majority() {
    let former = |number| Former { name: format!("gone{number}"), generation: 1, departure: Departure::Left };
    // A full list of former members must not count as proof that the others were forgotten.
    for count in [0, MAX_FORMER_MEMBERS] {
        let (current, mut majority, old) =
            two_lines(View { former: (0..count).map(former).collect(), ..View::default() });
        let unserved = restarted(&current, &mut majority);
        assert!(old.number > unserved.number && unserved.supersedes(&current));
        for view in [&current, &unserved, &restarted(&unserved, &mut majority), &settled_view(&unserved)] {
            assert!(old.has_diverged_from(view) && view.outranks(&old), "{view:?}");
        }
    }
}

#[test]
fn restored_node_that_has_served_is_not_superseded() {
    let (current, _, old) = two_lines(View::default());
    let mut restored = nodes(&["a"]);
    restored[0].generation = 100;
    let unserved = restarted(&old, &mut restored);
    assert!(View { number: 1000, ..current.clone() }.has_diverged_from(&unserved));
    let successor = View { cluster: 2, founded: 2, ancestors: vec![(old.cluster, 1000)], ..current };
    assert!(successor.has_diverged_from(&old), "nor by a cluster that has absorbed its own");
}

#[test]
fn commits_of_another_line_do_not_beat_the_replica() {
    let (view, mut all) = cluster(&["a", "b", "c", "d", "e"]);
    let (b, c) = (fail(&mut all, "b"), fail(&mut all, "c"));
    let offline = settled_view(&decide(&view, &all).unwrap());
    let merged = Some(MergedCluster { cluster: view.cluster, round: 1, stores: vec![b.store] });
    restart(&mut all, Status { commits: 500, merged, ..b.clone() });
    let joined = settled_view(&decide(&offline, &all).unwrap());
    assert_eq!(Vec::from_iter(joined.offline().map(|store| store.id)), [b.store]);
    restart(&mut all, c);
    assert_eq!(importers(&decide(&joined, &all).unwrap()), [("b", "c")]);
}

#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::cell::Cell;
use std::collections::BTreeMap;

use super::*;

fn member(worker: u16, session: u32) -> Subscriber {
    Subscriber { session, serial: session, subscription_id: 0, worker, qos: mqtt::Qos::AtLeastOnce, flags: 0 }
}

fn selection(topic: &str) -> SelectionInput<'_> {
    SelectionInput { topic, key: 7, peers: PeerSet::default(), here: true }
}

fn with_peers<'a>(topic: &'a str, peers: &[u8]) -> SelectionInput<'a> {
    let peers = peers.iter().fold(PeerSet::default(), |set, peer| set.with(PeerSlot(*peer)));
    SelectionInput { peers, ..selection(topic) }
}

fn groups(strategy: Strategy, members: u32) -> (Groups, Arc<str>) {
    let (groups, text) = (Groups::new(strategy), Arc::<str>::from("$share/g/t"));
    for session in 0..members {
        groups.subscribe(&text, member((session % 2) as u16, session), |_| 1);
    }
    (groups, text)
}

fn weight(online: u32, total: u32) -> Weight {
    Weight { ready: online, online, total }
}

fn tally(groups: &Groups, terms: &SelectionInput<'_>, times: usize) -> BTreeMap<String, usize> {
    let mut tally = BTreeMap::new();
    for _ in 0..times {
        let mut found = Vec::new();
        groups.choose(terms, &mut found);
        assert_eq!(found.len(), 1, "one copy for the group");
        let name = match found[0].target {
            Target::Here(member) => format!("member {}", member.session),
            Target::There(peer) => format!("peer {}", peer.0),
        };
        *tally.entry(name).or_default() += 1;
    }
    tally
}

#[test]
fn each_matching_group_gets_one_copy() {
    let groups = Groups::new(Strategy::RoundRobin);
    for (session, text) in (0..).zip(["$share/g/a/b", "$share/g/a/+", "$share/h/a/b", "$share/g/#", "$share/g/x"]) {
        groups.subscribe(&Arc::from(text), member(0, session), |_| 1);
    }
    let mut found = Vec::new();
    groups.choose(&selection("a/b"), &mut found);
    let mut texts: Vec<_> = found.iter().map(|chosen| &*chosen.group).collect();
    texts.sort_unstable();
    assert_eq!(texts, ["$share/g/#", "$share/g/a/+", "$share/g/a/b", "$share/h/a/b"]);
    assert_eq!(groups.counts(), (5, 5, 5));
}

#[test]
fn round_robin_is_exactly_even() {
    let (groups, _) = groups(Strategy::RoundRobin, 4);
    let tally = tally(&groups, &selection("t"), 10_000);
    assert_eq!(tally.into_values().collect::<Vec<_>>(), [2_500; 4]);
}

#[test]
fn random_is_even_within_a_tenth() {
    let (groups, _) = groups(Strategy::Random, 4);
    let tally = tally(&groups, &selection("t"), 10_000);
    assert!(tally.len() == 4 && tally.values().all(|count| (2_250..2_750).contains(count)), "{tally:?}");
}

#[test]
fn hashes_keep_a_publisher_or_a_topic_with_its_member() {
    let (by_client, _) = groups(Strategy::HashClientId, 4);
    assert_eq!(tally(&by_client, &selection("t"), 50).len(), 1);
    let of = |key| tally(&by_client, &SelectionInput { key, ..selection("t") }, 1).into_keys().next();
    let all: std::collections::BTreeSet<_> = (0..100).map(|client| of(publisher_key(&format!("p{client}")))).collect();
    assert_eq!(all.len(), 4, "a hundred publishers reach every member");
    let by_topic = Groups::new(Strategy::HashTopic);
    for session in 0..4 {
        by_topic.subscribe(&Arc::from("$share/g/#"), member(0, session), |_| 1);
    }
    assert_eq!(tally(&by_topic, &selection("one"), 50).len(), 1);
    let topics: Vec<String> = (0..100).map(|topic| topic.to_string()).collect();
    let reached: std::collections::BTreeSet<_> =
        topics.iter().flat_map(|topic| tally(&by_topic, &selection(topic), 1).into_keys()).collect();
    assert_eq!(reached.len(), 4, "a hundred topics reach every member");
}

#[test]
fn sticky_keeps_member_until_it_leaves() {
    let (groups, text) = groups(Strategy::Sticky, 4);
    assert_eq!(tally(&groups, &selection("t"), 20), BTreeMap::from([("member 0".to_owned(), 20)]));
    groups.unsubscribe(&text, 1, 1, |_| 1);
    assert_eq!(tally(&groups, &selection("t"), 20), BTreeMap::from([("member 0".to_owned(), 20)]));
    groups.set_presence(&text, 0, 0, Presence::Away, |_| 1);
    let after = tally(&groups, &selection("t"), 20);
    assert!(after.len() == 1 && !after.contains_key("member 0"), "{after:?}");
}

#[test]
fn local_strategy_uses_peers_only_as_fallback() {
    let (groups, text) = groups(Strategy::Local, 2);
    groups.set_remote(&text, PeerSlot(3), weight(9, 9));
    assert!(!tally(&groups, &with_peers("t", &[3]), 20).contains_key("peer 3"));
    for session in 0..2 {
        groups.set_presence(&text, session as u16, session, Presence::Away, |_| 1);
    }
    assert_eq!(tally(&groups, &with_peers("t", &[3]), 20), BTreeMap::from([("peer 3".to_owned(), 20)]));
}

#[test]
fn online_members_are_preferred() {
    let (groups, text) = groups(Strategy::RoundRobin, 3);
    groups.set_presence(&text, 0, 0, Presence::Away, |_| 1);
    groups.set_presence(&text, 0, 2, Presence::Away, |_| 1);
    assert_eq!(tally(&groups, &selection("t"), 20), BTreeMap::from([("member 1".to_owned(), 20)]));
    groups.set_presence(&text, 1, 1, Presence::Away, |_| 1);
    assert_eq!(tally(&groups, &selection("t"), 30).into_values().collect::<Vec<_>>(), [10; 3]);
    groups.set_remote(&text, PeerSlot(0), weight(1, 1));
    assert_eq!(tally(&groups, &with_peers("t", &[0]), 20), BTreeMap::from([("peer 0".to_owned(), 20)]));
}

#[test]
fn slow_member_is_skipped() {
    use Strategy::{HashClientId, HashTopic, Local, Random, RoundRobin, Sticky};
    for strategy in [RoundRobin, Random, Sticky, Local, HashClientId, HashTopic] {
        let (groups, text) = groups(strategy, 3);
        let all = |groups: &Groups| {
            let keys = (0..300).map(|key| SelectionInput { key, ..with_peers("t", &[4]) });
            keys.flat_map(|terms| tally(groups, &terms, 1).into_keys()).collect::<std::collections::BTreeSet<_>>()
        };
        groups.set_presence(&text, 0, 0, Presence::Behind, |_| 1);
        assert!(!all(&groups).contains("member 0"), "{strategy:?}");
        groups.set_presence(&text, 1, 1, Presence::Away, |_| 1);
        groups.set_presence(&text, 0, 2, Presence::Behind, |_| 1);
        groups.set_remote(&text, PeerSlot(4), weight(1, 1));
        assert_eq!(all(&groups), ["peer 4".to_owned()].into(), "{strategy:?}: one elsewhere is ready");
        groups.set_remote(&text, PeerSlot(4), Weight { ready: 0, online: 1, total: 1 });
        let behind = all(&groups);
        assert!(
            !behind.is_empty() && !behind.contains("member 1"),
            "{strategy:?}: who is behind comes before who is away"
        );
        groups.set_presence(&text, 0, 0, Presence::Ready, |_| 1);
        assert_eq!(all(&groups), ["member 0".to_owned()].into(), "{strategy:?}");
    }
}

#[test]
fn nodes_share_by_member_count() {
    let (groups, text) = groups(Strategy::RoundRobin, 2);
    groups.set_remote(&text, PeerSlot(1), weight(5, 6));
    groups.set_remote(&text, PeerSlot(2), weight(1, 1));
    let even = tally(&groups, &with_peers("t", &[1, 2]), 800);
    let expected = [("member 0", 100), ("member 1", 100), ("peer 1", 500), ("peer 2", 100)];
    assert_eq!(even, expected.map(|(name, count)| (name.to_owned(), count)).into());
    assert!(!tally(&groups, &with_peers("t", &[2]), 100).contains_key("peer 1"), "it is down");
    groups.clear_remote(PeerSlot(1));
    groups.clear_remote(PeerSlot(2));
    assert_eq!(groups.holders(&text), (2, PeerSet::default()));
}

#[test]
fn flooded_group_is_served_by_one_node() {
    let names: [Arc<str>; 3] = ["n1", "n2", "n3"].map(Arc::from);
    for group in 0..50 {
        let text = Arc::<str>::from(format!("$share/g{group}/t"));
        let served: usize = (0..3_u8)
            .map(|own| {
                let groups = Groups::new(Strategy::RoundRobin);
                groups.subscribe(&text, member(0, 1), |_| 1);
                let others = (0..3_u8).filter(|other| *other != own);
                let rivals: Vec<_> = others.map(|other| (PeerSlot(other), names[usize::from(other)].clone())).collect();
                for (slot, _) in &rivals {
                    groups.set_remote(&text, *slot, weight(1, 1));
                }
                assert!(groups.unserved("t", &names[usize::from(own)], &rivals, |_| true).is_empty(), "served already");
                groups.unserved("t", &names[usize::from(own)], &rivals, |_| false).len()
            })
            .sum();
        assert_eq!(served, 1, "{text}");
    }
}

#[test]
fn removing_all_members_deletes_the_group() {
    let (groups, text) = groups(Strategy::RoundRobin, 100);
    let told = Cell::new(Weight::default());
    let tell = |weight| {
        told.set(weight);
        1
    };
    for session in (0..100).step_by(3) {
        groups.set_presence(&text, (session % 2) as u16, session, Presence::Away, tell);
    }
    for session in 0..100 {
        assert!(groups.unsubscribe(&text, (session % 2) as u16, session, tell), "member {session}");
        assert!(!groups.unsubscribe(&text, (session % 2) as u16, session, tell));
    }
    assert_eq!(told.get(), Weight::default(), "peers know that nobody is left");
    assert_eq!(groups.counts(), (0, 0, 0));
    assert!(groups.is_empty() && groups.all(false).is_empty());
}

#[test]
fn reconnect_storm_causes_few_announcements() {
    let (groups, text) = groups(Strategy::RoundRobin, 1_000);
    let rows = Cell::new(0);
    for presence in [Presence::Away, Presence::Ready] {
        for session in 0..1_000 {
            groups.set_presence(&text, (session % 2) as u16, session, presence, |_| {
                rows.set(rows.get() + 1);
                1
            });
        }
    }
    assert!(rows.get() < 150, "{} rows for 2,000 changes", rows.get());
}

/// Adds a member, and applies its announcements to `peer`, which knows this node as peer 0.
fn join(groups: &Groups, peer: &Groups, session: u32, is_mounted: bool, state: MemberState) {
    let text = Arc::from("$share/g/acme/#");
    let announce = |weight, flags: GroupFlags| {
        peer.apply_remote(&text, PeerSlot(0), weight, GroupFlags::from_bits(flags.bits()));
        1
    };
    groups.join(&text, member(0, session), MemberId::new(&format!("w{session}"), is_mounted), state, announce);
}

fn session_for(groups: &Groups, key: u64) -> u32 {
    match groups.choose_in("$share/g/acme/#", &SelectionInput { key, ..selection("acme/t") }) {
        Some(Target::Here(member)) => member.session,
        other => panic!("{other:?}"),
    }
}

#[test]
fn hash_moves_only_the_share_of_a_changed_member() {
    let assignment = |sessions: &[u32]| -> Vec<u32> {
        let [groups, peer] = [Strategy::HashClientId; 2].map(Groups::new);
        sessions.iter().for_each(|session| join(&groups, &peer, *session, false, MemberState::Ready));
        (0..5_000).map(|device| session_for(&groups, publisher_key(&format!("d{device}")))).collect()
    };
    let four = assignment(&[0, 1, 2, 3]);
    assert_eq!(four, assignment(&[3, 1, 0, 2]));
    let five = assignment(&[4, 3, 2, 1, 0]);
    assert!(four.iter().zip(&five).all(|(before, after)| after == before || *after == 4));
    for session in 0..5 {
        let share = five.iter().filter(|chosen| **chosen == session).count();
        assert!((900..1_100).contains(&share), "member {session} has {share} of 5,000");
    }
}

#[test]
fn offline_member_with_capacity_precedes_a_full_one() {
    for strategy in [Strategy::RoundRobin, Strategy::Local, Strategy::Sticky, Strategy::HashTopic] {
        let [here, there] = [strategy; 2].map(Groups::new);
        join(&here, &there, 0, false, MemberState::Full);
        join(&there, &here, 1, false, MemberState::Offline);
        assert_eq!(tally(&here, &with_peers("acme/t", &[0]), 9), [("peer 0".to_owned(), 9)].into());
        join(&there, &here, 1, false, MemberState::OfflineFull);
        assert_eq!(tally(&here, &with_peers("acme/t", &[0]), 9), [("member 0".to_owned(), 9)].into());
    }
}

#[test]
fn dollar_topic_skips_the_wildcard_of_a_mountpoint() {
    for strategy in [Strategy::RoundRobin, Strategy::Local, Strategy::HashTopic] {
        let [here, there] = [strategy; 2].map(Groups::new);
        join(&here, &there, 0, true, MemberState::Ready);
        join(&there, &here, 1, true, MemberState::Ready);
        assert_eq!(here.choose_in("$share/g/acme/#", &with_peers("acme/$aws/1", &[0])), None);
        join(&there, &here, 2, false, MemberState::Offline);
        for topic in ["acme/$aws/1", "acme"] {
            assert_eq!(tally(&here, &with_peers(topic, &[0]), 9), [("peer 0".to_owned(), 9)].into());
            assert_eq!(tally(&there, &with_peers(topic, &[0]), 9), [("member 2".to_owned(), 9)].into());
        }
    }
}

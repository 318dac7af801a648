use super::packets::*;
use super::*;
use crate::packet::SubscriptionOptions;

fn granted(pair: &SessionFixture, filter: &str) -> Granted {
    pair.session.subscriptions().find(|granted| &*granted.filter == filter).cloned().unwrap()
}

#[test]
fn filters_are_answered_in_order() {
    let mut pair = SessionFixture::v5();
    pair.limits.capabilities.shared = false;
    pair.feed(subscribe(Version::V5, 1, 0, &[("a", 0), ("$share/g/b", 1), ("c/#", 2)]));
    assert_eq!(pair.events(), ["subscribe #1 a new, 0x9e, c/# new"]);
    assert_eq!(pair.sent(), Vec::<String>::new(), "SUBACK waits until they are live");
    let codes = [ReasonCode::Success, ReasonCode::SharedSubscriptionsNotSupported, ReasonCode::GrantedQos2];
    pair.session.suback(PacketId::MIN, &codes, &mut pair.out);
    assert_eq!(pair.sent(), ["SUBACK #1 [00, 9e, 02]"]);
}

#[test]
fn version_3_1_1_has_one_code_for_a_refusal() {
    let mut pair = SessionFixture::v311();
    pair.feed(subscribe(Version::V311, 1, 0, &[("a", 1)]));
    pair.session.suback(PacketId::MIN, &[ReasonCode::QuotaExceeded, ReasonCode::GrantedQos1], &mut pair.out);
    assert_eq!(pair.sent(), ["SUBACK #1 [80, 01]"]);
}

#[test]
fn a_repeated_filter_replaces_options_and_identifier() {
    let mut pair = SessionFixture::v5();
    pair.feed(subscribe(Version::V5, 1, 7, &[("a", 0)])).feed(subscribe(Version::V5, 2, 9, &[("a", 0b10_11_10)]));
    assert_eq!(pair.events(), ["subscribe #1 a new", "subscribe #2 a"]);
    let one = granted(&pair, "a");
    assert_eq!((one.id, one.options.qos, one.options.no_local, one.options.retain_as_published), (9, Q2, true, true));
    assert_eq!(pair.session.subscribed(), 1);
}

#[test]
fn v3_bridge_gets_no_local_and_retain_options() {
    let mut pair = SessionFixture::new(Version::V311);
    let mut connect = Connect::new(Version::V311).bytes();
    connect[8] |= 0x80;
    pair.attach_bytes(&connect);
    pair.feed(subscribe(Version::V311, 1, 0, &[("a", 1), ("$share/g/a", 1)]));
    let options = |filter| granted(&pair, filter).options;
    assert_eq!((options("a").qos, options("a").no_local, options("a").retain_as_published), (Q1, true, true));
    assert!(!options("$share/g/a").no_local, "[MQTT-3.8.3-4]");
    let mut other = SessionFixture::v311();
    other.feed(subscribe(Version::V311, 1, 0, &[("a", 1)]));
    assert_eq!(granted(&other, "a").options, SubscriptionOptions { qos: Q1, ..SubscriptionOptions::default() });
}

#[test]
fn replaced_subscription_keeps_earlier_matches() {
    let mut pair = SessionFixture::v5();
    pair.feed(subscribe(Version::V5, 1, 0, &[("a", 0)]));
    let before = granted(&pair, "a").serial;
    pair.feed(subscribe(Version::V5, 2, 0, &[("a", 1)]));
    assert!(pair.session.is_subscribed(before), "a message under way between workers would be lost [MQTT-3.8.4-3]");
}

#[test]
fn resubscribing_gets_a_new_serial() {
    let mut pair = SessionFixture::v5();
    pair.feed(subscribe(Version::V5, 1, 0, &[("a", 0)]));
    let before = granted(&pair, "a").serial;
    pair.feed(unsubscribe(Version::V5, 2, &["a"])).feed(subscribe(Version::V5, 3, 0, &[("a", 0)]));
    assert!(!pair.session.is_subscribed(before) && pair.session.is_subscribed(granted(&pair, "a").serial));
}

#[test]
fn successive_sessions_have_distinct_serials() {
    let serials = |incarnation| {
        let mut pair = SessionFixture::v5();
        pair.session = Session::new("c".into(), Version::V5, incarnation, pair.now);
        pair.attach(Connect::persistent(Version::V5));
        pair.feed(subscribe(Version::V5, 1, 0, &[("a", 0), ("b", 0)]));
        let serials: Vec<u32> = pair.session.subscriptions().map(|granted| granted.serial).collect();
        serials
    };
    let mut all: Vec<u32> = (0..1000).flat_map(serials).collect();
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 2000, "what was matched for a client must not reach the next one in its place");
}

#[test]
fn serials_may_wrap_within_a_session() {
    let mut pair = SessionFixture::v5();
    // The incarnation whose serials begin closest to the wrap.
    let nearest = (0..1_000_000_u32).max_by_key(|incarnation| incarnation.wrapping_mul(0x9E37_79B1)).unwrap();
    pair.session = Session::new("c".into(), Version::V5, nearest, pair.now);
    pair.attach(Connect::persistent(Version::V5));
    let filters: Vec<String> = (0..20_000).map(|number| format!("f/{number}")).collect();
    for filter in &filters {
        pair.feed(subscribe(Version::V5, 1, 0, &[(filter, 0)]));
    }
    let all: Vec<Granted> = pair.session.subscriptions().cloned().collect();
    assert!(all.iter().any(|one| one.serial < 20_000) && all.iter().any(|one| one.serial > u32::MAX - 20_000));
    assert!(all.iter().all(|one| pair.session.is_subscribed(one.serial)));
    for filter in &filters {
        pair.feed(unsubscribe(Version::V5, 1, &[filter]));
    }
    assert_eq!(pair.session.subscribed(), 0);
    assert!(!all.iter().any(|one| pair.session.is_subscribed(one.serial)));
}

#[test]
fn unsuback_has_codes_only_in_v5() {
    let mut pair = SessionFixture::v5();
    pair.feed(subscribe(Version::V5, 1, 0, &[("a", 0)])).events();
    pair.feed(unsubscribe(Version::V5, 2, &["b", "a", "a"]));
    assert_eq!((pair.sent(), pair.events()), (vec!["UNSUBACK #2 [11, 00, 11]".into()], vec!["unsubscribe a".into()]));
    let mut pair = SessionFixture::v311();
    pair.feed(unsubscribe(Version::V311, 2, &["b"]));
    assert_eq!((pair.sent(), pair.events()), (vec!["UNSUBACK #2 []".into()], vec![]));
}

#[test]
fn subscription_limit_allows_replacements() {
    let mut pair = SessionFixture::v5();
    pair.limits.max_subscriptions = 1;
    pair.feed(subscribe(Version::V5, 1, 0, &[("a", 0), ("b", 0), ("a", 1)]));
    assert_eq!(pair.events(), ["subscribe #1 a new, 0x97, a"]);
    pair.feed(unsubscribe(Version::V5, 2, &["a"])).feed(subscribe(Version::V5, 3, 0, &[("b", 0)]));
    assert_eq!(pair.events(), ["unsubscribe a", "subscribe #3 b new"]);
}

#[test]
fn subscription_byte_limit_counts_filter_length() {
    let mut pair = SessionFixture::v5();
    pair.limits.max_subscription_bytes = 40 * 150;
    let long = |number: u32| format!("{number:0>72}");
    let short = |number: u32| format!("{number:0>22}");
    for (filters, granted) in [((0..50).map(long).collect::<Vec<_>>(), 30), ((0..50).map(short).collect(), 40)] {
        let all: Vec<_> = filters.iter().map(|filter| (filter.as_str(), 0)).collect();
        pair.feed(subscribe(Version::V5, 1, 0, &all)).feed(subscribe(Version::V5, 2, 0, &all[..1]));
        let asked = pair.events();
        assert_eq!(asked[0].matches("0x97").count(), 50 - granted, "{}", asked[0]);
        assert!(!asked[1].contains("0x97"), "one that stands is replaced");
        let all: Vec<_> = filters.iter().map(String::as_str).collect();
        pair.feed(unsubscribe(Version::V5, 3, &all)).events();
    }
}

#[test]
fn subscriptions_outlive_the_connection() {
    let mut pair = SessionFixture::v5();
    pair.feed(subscribe(Version::V5, 1, 5, &[("a", 0)]));
    pair.reconnect();
    assert_eq!(granted(&pair, "a").id, 5);
    pair.feed(subscribe(Version::V5, 1, 0, &[("a", 0)]));
    assert_eq!(pair.events()[1], "subscribe #1 a", "not new: Retain Handling 1 sends nothing");
}

#[test]
fn many_subscriptions_are_replaced_and_removed() {
    let mut pair = SessionFixture::v5();
    for round in [5, 16, 17, 40, 3, 60] {
        let filters: Vec<String> = (0..round).map(|number| format!("f/{number}")).collect();
        for filter in &filters {
            pair.feed(subscribe(Version::V5, 1, 0, &[(filter, 1)])).feed(subscribe(Version::V5, 1, 0, &[(filter, 2)]));
        }
        assert_eq!(pair.session.subscribed(), round);
        assert!(pair.session.subscriptions().all(|one| one.options.qos == Q2));
        for filter in filters.iter().rev().step_by(2).chain(filters.iter().rev().skip(1).step_by(2)) {
            pair.feed(unsubscribe(Version::V5, 1, &[filter]));
        }
        assert_eq!(pair.session.subscribed(), 0);
        pair.sent();
        pair.events();
    }
}

#[test]
fn missing_features_downgrade_or_refuse_filters() {
    let mut pair = SessionFixture::v5();
    pair.limits.capabilities = Capabilities { max_qos: Q1, wildcards: false, ..Capabilities::default() };
    pair.feed(subscribe(Version::V5, 1, 0, &[("a", 2), ("b/#", 0), ("+/c", 0), ("d", 0)]));
    assert_eq!(pair.events(), ["subscribe #1 a new, 0xa2, 0xa2, d new"]);
    assert_eq!((granted(&pair, "a").options.qos, granted(&pair, "d").options.qos), (Q1, Q0));
    pair.limits.capabilities = Capabilities { subscription_ids: false, ..Capabilities::default() };
    pair.feed(subscribe(Version::V5, 2, 7, &[("e", 0)])).feed(subscribe(Version::V5, 3, 0, &[("f/#", 0)]));
    assert_eq!(pair.events(), ["subscribe #2 0xa1", "subscribe #3 f/# new"]);
}

#[test]
fn unsupported_exclusive_filter_is_refused() {
    let mut pair = SessionFixture::v5();
    pair.feed(subscribe(Version::V5, 1, 0, &[("$exclusive/a", 0), ("a", 0)]));
    assert_eq!(pair.events(), ["subscribe #1 0x8f, a new"]);
}

#[test]
fn exclusive_needs_a_plain_filter() {
    let mut pair = SessionFixture::v5();
    pair.limits.capabilities.exclusive = true;
    let filters = ["$exclusive/a", "$exclusive/", "$exclusive/$share/g/a", "$exclusive/$exclusive/a", "$exclusive/b/#"];
    for filter in filters.iter().chain(&["$share/g/$exclusive/a"]) {
        pair.feed(subscribe(Version::V5, 1, 0, &[(filter, 0)]));
    }
    let answers = ["$exclusive/a new", "0x8f", "0x8f", "0x8f", "$exclusive/b/# new", "0x8f"];
    assert_eq!(pair.events(), answers.map(|answer| format!("subscribe #1 {answer}")));
    let exclusive = granted(&pair, "$exclusive/b/#");
    assert_eq!((exclusive.exclusive(), exclusive.plain()), (Some("b/#"), "b/#"));
}

#[test]
fn plain_and_exclusive_forms_conflict() {
    let mut pair = SessionFixture::v5();
    pair.limits.capabilities.exclusive = true;
    pair.feed(subscribe(Version::V5, 1, 0, &[("$exclusive/a", 0), ("a", 0), ("b", 0), ("$exclusive/b", 0)]));
    assert_eq!(pair.events(), ["subscribe #1 $exclusive/a new, 0x8f, b new, 0x8f"]);
    pair.feed(unsubscribe(Version::V5, 2, &["$exclusive/a"]));
    pair.events();
    pair.feed(subscribe(Version::V5, 3, 0, &[("a", 0)]));
    assert_eq!(pair.events(), ["subscribe #3 a new"]);
}

//! Tests with the examples of section 4.7, and comparisons of `scan` and `matches` with simpler definitions.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use proptest::prelude::*;

use super::*;

#[test]
fn topic_names_are_validated() {
    for name in ["a", "/", "//", " ", "a/b", "$SYS/a", "é/ü", "sport/tennis/player1", "\u{feff}"] {
        assert!(valid_name(name), "{name:?}");
    }
    for name in ["", "#", "+", "a/+", "a/#", "a+b", "sport/tennis/player1#", "a\0", "\0", "0123456789abc\0ef"] {
        assert!(!valid_name(name), "{name:?}");
    }
    assert!(valid_name(&"x".repeat(MAX_TEXT)));
    assert!(!valid_name(&"x".repeat(MAX_TEXT + 1)));
}

#[test]
fn wildcard_must_be_a_whole_level() {
    for filter in ["#", "+", "/", "+/+", "/+", "/#", "a/#", "+/a/#", "sport/+/player1", "$SYS/#", "$share", "$shared/a"]
    {
        assert!(valid_filter(filter), "{filter:?}");
    }
    for filter in ["", "a#", "#/a", "a/#/b", "a+", "+a", "a/b+/c", "##", "++", "+#", "#/", "a/#/", "a\0b", "+/\0"] {
        assert!(!valid_filter(filter), "{filter:?}");
    }
}

#[test]
fn shared_filter_needs_group_and_filter() {
    assert_eq!(parse_share("$share/g/a/+/#"), Some(("g", "a/+/#")));
    assert_eq!(parse_share("$share/g//"), Some(("g", "/")));
    assert_eq!(parse_share("$share/g/$SYS/a"), Some(("g", "$SYS/a")));
    assert_eq!(parse_share("a/b"), None);
    for filter in
        ["$share/", "$share/g", "$share/g/", "$share//a", "$share/+/a", "$share/#/a", "$share/g+/a", "$share/g/a#"]
    {
        assert!(parse_share(filter).is_none() && !valid_filter(filter), "{filter:?}");
    }
}

#[test]
fn empty_levels_are_counted() {
    for (text, count) in [("a", 1), ("/", 2), ("//", 3), ("a/b/c", 3), ("aaaaaaaa/bbbbbbbb/", 3)] {
        assert_eq!(levels(text), count, "{text:?}");
    }
}

#[test]
fn matching_follows_the_examples_of_the_specification() {
    let sport = "sport/tennis/player1/#";
    let matching = [
        (sport, "sport/tennis/player1"),
        (sport, "sport/tennis/player1/ranking"),
        (sport, "sport/tennis/player1/score/wimbledon"),
        ("sport/#", "sport"),
        ("#", "a/b"),
        ("#", "/"),
        ("sport/tennis/+", "sport/tennis/player1"),
        ("sport/+", "sport/"),
        ("+/+", "/finance"),
        ("/+", "/finance"),
        ("$SYS/#", "$SYS/monitor"),
        ("$SYS/#", "$SYS"),
        ("$SYS/monitor/+", "$SYS/monitor/Clients"),
        ("+/#", "a"),
        ("a/+/#", "a/"),
        ("a/+", "a/$b"),
        ("é/+", "é/ü"),
    ];
    for (filter, topic) in matching {
        assert!(matches(filter, topic), "{filter:?} must match {topic:?}");
    }
    let not_matching = [
        ("sport/tennis/+", "sport/tennis/player1/ranking"),
        ("sport/+", "sport"),
        ("+", "/finance"),
        ("#", "$SYS/a"),
        ("+/monitor/Clients", "$SYS/monitor/Clients"),
        ("a", "/a"),
        ("/a", "a"),
        ("a", "A"),
        ("a/b", "a"),
        ("a", "a/"),
        ("a/+/#", "a"),
    ];
    for (filter, topic) in not_matching {
        assert!(!matches(filter, topic), "{filter:?} must not match {topic:?}");
    }
}

fn matches_recursively(filter: &[&str], topic: &[&str]) -> bool {
    match (filter, topic) {
        (["#"], _) => true,
        (["+", filter @ ..], [_, topic @ ..]) => matches_recursively(filter, topic),
        ([wanted, filter @ ..], [name, topic @ ..]) => wanted == name && matches_recursively(filter, topic),
        ([], []) => true,
        _ => false,
    }
}

fn filter() -> impl Strategy<Value = String> {
    let level = proptest::sample::select(vec!["a", "b", "ab", "$", "$a", "", "+"]);
    let levels = (proptest::collection::vec(level, 1..5), any::<bool>());
    levels.prop_map(|(levels, is_open)| match (levels.join("/"), is_open) {
        (levels, true) => levels + "/#",
        (levels, false) if levels.is_empty() => "#".into(),
        (levels, false) => levels,
    })
}

proptest! {
    #[test]
    fn scan_matches_bytewise_scan(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
        let expected = TopicScan {
            nul: bytes.contains(&0),
            wildcard: bytes.iter().any(|byte| matches!(byte, b'+' | b'#')),
            separators: bytes.iter().filter(|&&byte| byte == b'/').count(),
        };
        prop_assert_eq!(scan(&bytes), expected);
    }

    #[test]
    fn matching_agrees_with_its_recursive_definition(filter in filter(), topic in "[ab$/]{1,8}") {
        prop_assert!(valid_filter(&filter));
        let hidden = topic.starts_with('$') && filter.starts_with(['+', '#']);
        let filter_levels: Vec<&str> = filter.split('/').collect();
        let topic_levels: Vec<&str> = topic.split('/').collect();
        let expected = !hidden && matches_recursively(&filter_levels, &topic_levels);
        prop_assert_eq!(matches(&filter, &topic), expected, "{} {}", filter, topic);
    }

    #[test]
    fn topic_matches_filters_derived_from_it(topic in "[a-c/é]{1,12}", keep in any::<u16>()) {
        let level = |(at, name): (usize, &str)| if keep >> (at % 16) & 1 == 1 { name.to_owned() } else { "+".to_owned() };
        let filter = topic.split('/').enumerate().map(level).collect::<Vec<_>>().join("/");
        let below = format!("{filter}/#");
        prop_assert!(matches(&topic, &topic) && matches(&filter, &topic) && matches(&below, &topic));
    }
}

#[test]
fn delayed_topic_needs_number_and_topic() {
    assert_eq!(parse_delayed("$delayed/5/a/b"), Some((5, "a/b")));
    assert_eq!(parse_delayed("$delayed/0//"), Some((0, "/")));
    for name in [
        "$delayed",
        "$delayed/",
        "$delayed/5",
        "$delayed/5/",
        "$delayed//a",
        "$delayed/x/a",
        "$delayed/-1/a",
        "$delayed/+1/a",
        "$delayed/5/$delayed/5/a",
        "$delayed/99999999999999999999999/a",
        "delayed/5/a",
    ] {
        assert_eq!(parse_delayed(name), None, "{name}");
    }
}

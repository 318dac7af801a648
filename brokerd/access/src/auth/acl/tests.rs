#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::sync::LazyLock;

use mqtt::topic;
use proptest::prelude::*;

use super::*;

const ANN: Subject<'static> = client("c1", Some("ann"));

const fn client<'a>(client_id: &'a str, user: Option<&'a str>) -> Subject<'a> {
    Subject { client_id, user, identity: None, ip: IpAddr::V4(std::net::Ipv4Addr::LOCALHOST) }
}

fn acl(text: &str) -> Acl {
    Acl::parse(text).unwrap_or_else(|bad| panic!("refused: {bad}"))
}

fn may_publish(text: &str, subject: Subject<'_>, topic: &str) -> bool {
    acl(text).allows(&subject, Action::Publish(topic))
}

fn may_subscribe(text: &str, subject: Subject<'_>, filter: &str) -> bool {
    acl(text).allows(&subject, Action::Subscribe(filter))
}

#[test]
fn an_empty_file_denies_everything() {
    for text in ["", "\n\n", "# nothing but a comment\n  # and another"] {
        assert!(!may_publish(text, ANN, "a") && !may_subscribe(text, ANN, "a"), "{text:?}");
    }
}

#[test]
fn the_first_rule_that_matches_decides() {
    let text = "allow user ann publish a/b\ndeny all publish a/#\nallow all all #";
    assert!(may_publish(text, ANN, "a/b"));
    assert!(!may_publish(text, ANN, "a/c"));
    assert!(!may_publish(text, client("c1", Some("bob")), "a/b"));
    assert!(may_publish(text, ANN, "c"));
}

#[test]
fn rule_applies_to_its_selector_and_action() {
    let text = "allow client c1 publish c\nallow ip 127.0.0.0/8 publish i\nallow ip 10.0.0.0/8 publish x\n\
                allow user \"ann b\" publish u \"two words\"\nallow all subscribe s";
    let ann = client("c1", Some("ann b"));
    for (topic, allowed) in [("c", true), ("i", true), ("x", false), ("u", true), ("two words", true), ("s", false)] {
        assert_eq!(may_publish(text, ann, topic), allowed, "{topic}");
    }
    assert!(!may_publish(text, client("c2", None), "c") && !may_publish(text, client("c2", None), "u"));
    assert!(may_subscribe(text, client("c2", None), "s") && !may_subscribe(text, ann, "c"));
}

#[test]
fn allow_must_cover_the_whole_filter() {
    let text = "allow all subscribe a/+ b/#";
    for filter in ["a/x", "a/+", "b", "b/#", "b/+/c", "$share/g/a/x"] {
        assert!(may_subscribe(text, ANN, filter), "{filter}");
    }
    for filter in ["#", "a/#", "+/x", "a", "a/x/y", "+", "+/#", "$share/g/#", "$share/g/a/#"] {
        assert!(!may_subscribe(text, ANN, filter), "{filter}");
    }
}

#[test]
fn filter_overlapping_a_deny_is_denied() {
    let text = "allow all subscribe secret/public\ndeny all subscribe secret/#\nallow all subscribe #";
    for (filter, allowed) in
        [("secret/public", true), ("secret/x", false), ("#", false), ("+/x", false), ("+", false), ("x/#", true)]
    {
        assert_eq!(may_subscribe(text, ANN, filter), allowed, "{filter}");
    }
}

#[test]
fn a_leading_wildcard_does_not_reach_system_topics() {
    assert!(!may_subscribe("allow all subscribe #", ANN, "$SYS/#"));
    assert!(!may_publish("allow all publish +/x", ANN, "$x/x"));
    assert!(may_subscribe("allow all subscribe $SYS/#", ANN, "$SYS/broker/uptime"));
    assert!(
        may_subscribe("deny all subscribe $SYS/#\nallow all subscribe #", ANN, "#"),
        "`#` has no system topics in it"
    );
}

#[test]
fn client_id_and_user_name_are_one_literal_level() {
    let text = "allow all all c/%c/# u/%u";
    assert!(may_publish(text, ANN, "c/c1/x") && may_publish(text, ANN, "u/ann") && may_subscribe(text, ANN, "c/c1/#"));
    assert!(
        !may_publish(text, ANN, "c/c2/x") && !may_publish(text, ANN, "u/bob") && !may_subscribe(text, ANN, "c/+/x")
    );
    assert!(!may_publish(text, client("c1", None), "u/ann") && !may_publish(text, client("c1", None), "u/"));
    assert!(!may_publish(text, client("%c", Some("%u")), "c/c1/x"));
}

#[test]
fn unsafe_names_match_no_placeholder() {
    let text = "allow all all %c/# x/%c x/%u";
    for name in ["+", "#", "a/b", "a+", "a#", "/", "a\0"] {
        let subject = client(name, Some(name));
        for asked in
            ["#", "+", "+/x", "x/#", "x/+", "a/b", "x/a/b", "x/a\0", &*format!("x/{name}"), &*format!("{name}/x")]
        {
            assert!(!may_subscribe(text, subject, asked), "client id {name:?} may subscribe to {asked:?}");
            assert!(!may_publish(text, subject, asked), "client id {name:?} may publish to {asked:?}");
        }
    }
    assert!(!may_subscribe(text, client("$SYS", None), "$SYS/#"), "a client may call itself $SYS");
    assert!(may_subscribe(text, client("$SYS", None), "x/$SYS"));
}

#[test]
fn denial_with_a_gap_applies_to_every_value() {
    for padding in [0, list::MAX_UNINDEXED] {
        for placeholder in ["%c", "%u", "${tenant}", "${client_attrs.site}"] {
            let text = "allow all all unused\n".repeat(padding)
                + &format!("deny all all s/{placeholder}/set\nallow all all #");
            for subject in [client("a/b", None), client("+", Some("#")), client("#", Some("acme\0ann"))] {
                for (topic, allowed) in [
                    ("s/a/b/set", false),
                    ("s/x/set", false),
                    ("s//set", false),
                    ("s/a/b/get", true),
                    ("t/x/set", true),
                ] {
                    assert_eq!(may_publish(&text, subject, topic), allowed, "{text}: {topic}");
                }
                for (filter, allowed) in
                    [("s/a/b/#", false), ("$share/g/+/+/+/+", false), ("s/+/+/get", true), ("s/+", true)]
                {
                    assert_eq!(may_subscribe(&text, subject, filter), allowed, "{text}: {filter}");
                }
            }
        }
    }
    assert!(!may_subscribe("deny all all %c/#\nallow all all $SYS/#", client("$SYS", None), "$SYS/a"));
}

/// CVE-2026-44838: another broker inserted client ids into a regular expression.
#[test]
fn regular_expression_selects_names() {
    let named = |client_id, user| Subject { client_id, user, ip: IpAddr::from([127, 0, 0, 1]), identity: None };
    let text = "deny user-matching ^(guest)?$ all a\nallow client-matching ^pump-[0-9]+$ all a\nallow user-matching \".*\" all b";
    for (id, user, expected) in [
        ("pump-7", Some("ann"), [true, true]),
        ("pump-7a", Some("ann"), [false, true]),
        ("pump-7", Some("guest"), [false, true]),
        ("pump-7", None, [false, false]),
        ("pump-7", Some("acme\0ann"), [true, false]),
        ("pump-7", Some("acme\0guest"), [false, false]),
    ] {
        assert_eq!(["a", "b"].map(|topic| may_publish(text, named(id, user), topic)), expected, "{id} {user:?}");
    }
}

#[test]
fn regular_expressions_are_limited() {
    let rules =
        |count, step| (0..count).map(|n| format!("allow client-matching a{} all b\n", n * step)).collect::<String>();
    assert!(Acl::parse(&rules(256, 1)).is_ok() && Acl::parse(&rules(300, 0)).is_ok());
    assert_eq!(Acl::parse(&rules(257, 1)).unwrap_err().line, 257);
    for regex in ["(", "(a{1000}){1000}", "\"\""] {
        assert!(Acl::parse(&format!("allow client-matching {regex} all b")).is_err(), "{regex}");
    }
    assert_eq!(Acl::parse_stored("allow all all a\nallow user-matching a all b").unwrap_err().line, 2);
}

#[test]
fn regex_characters_are_literal() {
    let text = "allow all all c/%c u/%u";
    for name in [".*", "c.", "c1|c2", "(c2)?", "[a-z]", "^c2$", "\\w*", "c2|", "%c", "$0"] {
        let subject = client(name, Some(name));
        for other in ["c/c2", "u/c2", "c/", "c/c1|c2x", "u/x"] {
            assert!(!may_publish(text, subject, other), "client id {name:?} may publish to {other:?}");
            assert!(!may_subscribe(text, subject, other), "client id {name:?} may subscribe to {other:?}");
        }
        assert!(may_publish(text, subject, &format!("c/{name}")) && may_publish(text, subject, &format!("u/{name}")));
    }
}

#[test]
fn special_characters_in_words_are_literal() {
    let text =
        "allow user \"a,b 'c'\" all \"x,y\" \"*\" o'clock # $SYS/#\n  # comment\n\u{a0}\nallow\u{a0}all\tall it's/#";
    assert_eq!(acl(text).len(), 2);
    let subject = client("x", Some("a,b 'c'"));
    assert!(
        may_publish(text, subject, "x,y")
            && may_publish(text, subject, "*")
            && may_publish(text, subject, "o'clock")
            && may_subscribe(text, subject, "$SYS/a")
    );
    assert!(may_publish(text, client("x", None), "it's/x") && !may_publish(text, client("x", None), "x,y"));
}

#[test]
fn invalid_line_is_reported_with_its_number() {
    for (line, wanted) in [
        ("permit all all #", "neither allow nor deny"),
        ("topic readwrite a/#", "mosquitto's format"),
        ("allow", "is incomplete"),
        ("allow everyone all #", "not one of user, client, tenant, attribute, ip and all"),
        ("allow user", "is incomplete"),
        ("allow user \"\" all #", "name is empty"),
        ("allow ip 10.0.0.1/8 all #", "not an address"),
        ("allow all read #", "not one of publish, subscribe and all"),
        ("allow all publish", "no topic filter"),
        ("allow all publish a/#/b", "not a topic filter"),
        ("allow all publish a+", "not a topic filter"),
        ("allow all publish \"\"", "not a topic filter"),
        ("allow all publish x-%c/a", "each as a whole topic level"),
        ("allow all publish ${clientid}/a", "each as a whole topic level"),
        ("allow all subscribe $share/g/a", "remove `$share/group/`"),
        ("allow all publish \"a", "the closing quote is missing"),
        ("allow all publish a\"b", "middle of a word"),
        ("allow all publish \"a\"b", "middle of a word"),
        ("allow all publish \"a\\n\"", "must be followed by"),
        ("deny user bob subscribe secret/a, secret/b", "`secret/a,`: separate names and filters by spaces only"),
        ("deny user bob subscribe secret/a,secret/b", "remove `,`"),
        ("deny user \"bob\", subscribe a", "remove `,`"),
        ("deny user bob,ann subscribe a", "`bob,ann`"),
        ("deny user 'bob' subscribe a", "remove `'`"),
        ("deny user “bob” subscribe a", "remove `“`"),
        ("deny user bob subscribe [a b]", "remove `[`"),
        ("deny user bob subscribe a; b", "remove `;`"),
        ("deny user bob subscribe a\u{200b}", "the invisible character U+200B is in `a\\u{200b}`"),
        ("allow all all a/%c/#   # of each, (as said)", "`#`: put the comment on its own line"),
        ("allow all all a/#  #mine", "`#mine`: put the comment"),
        ("allow all all a // mine", "`//`: put the comment"),
        ("allow all publish a/{clientid}", "each as a whole topic level"),
        ("allow all publish %m/%u/a", "each as a whole topic level"),
        ("deny all subscribe secret/*", "`secret/*`: `*` is not a wildcard: use `+` for one topic level"),
        ("deny * subscribe secret", "`all` for everybody"),
        ("deny client sensor-* publish a", "`sensor-*`"),
        ("deny client sensors/# publish a", "`sensors/#`: rules name a single client or user, not a pattern"),
        ("deny user + publish a", "`+`: rules name a single client"),
    ] {
        let told = Acl::parse(&format!("allow all all #\n\n{line}\n")).expect_err(line).to_string();
        assert!(told.starts_with("line 3: ") && told.contains(wanted), "{line}: {told}");
    }
}

#[test]
fn shadowed_deny_names_both_lines() {
    for (text, told) in [
        ("allow all all #\n# but\ndeny user bob all secret/#", Some((3, 1))),
        ("allow user bob all #\ndeny user bob publish a/b x", Some((2, 1))),
        ("allow all all a/#\ndeny client c subscribe x a/+/%u", Some((2, 1))),
        ("allow all all u/%u/#\ndeny all all u/%u/x", Some((2, 1))),
        // Exceptions come before the broader rule, and a rule may overlap an earlier one in part.
        ("allow all all a/public\ndeny all all a/#\nallow all all #", None),
        ("allow all publish a\ndeny all all a", None),
        ("allow user ann all #\ndeny user bob all #\ndeny all all #", None),
        ("allow all all #\ndeny all all $SYS/#", None),
        ("allow all all u/%u\ndeny all all u/+", None),
        ("deny all all a\nallow all all #", None),
    ] {
        assert_eq!(acl(text).shadowed_deny, told, "{text}");
    }
    assert_eq!(acl(include_str!("../../../../../config/acl.conf.example")).shadowed_deny, None);
}

#[test]
fn example_file_matches_its_comments() {
    let example = include_str!("../../../../../config/acl.conf.example");
    let sensor = client("any", Some("sensor-7"));
    assert!(
        may_publish(example, sensor, "devices/sensor-7/temperature")
            && may_subscribe(example, sensor, "devices/sensor-7/#")
    );
    assert!(
        !may_publish(example, sensor, "devices/sensor-8/temperature") && !may_subscribe(example, sensor, "devices/#")
    );
    assert!(may_subscribe(example, client("x", Some("dashboard")), "$share/g/devices/+/temperature"));
    assert!(!may_subscribe(example, client("x", Some("dashboard")), "devices/+/secret"));
    assert!(!may_subscribe(example, client("x", Some("dashboard")), "devices/#"));
    assert!(
        may_subscribe(example, client("x", Some("admin")), "#")
            && may_publish(example, client("x", Some("admin")), "anything")
    );
    assert!(may_subscribe(example, client("x", Some("admin")), "$SYS/#"));
    assert!(!may_subscribe(example, ANN, "$SYS/broker/uptime") && !may_subscribe(example, ANN, "#"));
    for user in ["dashboard", "sensor-8"] {
        assert!(!may_subscribe(example, client("sensor-7", Some(user)), "devices/sensor-7/secret/key"), "{user}");
    }
}

/// Topics of up to four levels. Their levels are the letters of the filters, a letter that no filter has, and two
/// system names.
static TOPICS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut all: Vec<String> = ["a", "b", "z", "$s", "$z"].map(String::from).into();
    let mut longest = all.clone();
    for _ in 0..3 {
        longest =
            longest.iter().flat_map(|topic| ["a", "b", "z", "$s"].map(|level| format!("{topic}/{level}"))).collect();
        all.extend(longest.iter().cloned());
    }
    all
});

fn filter() -> impl Strategy<Value = String> {
    let level = prop_oneof![3 => Just("a"), 1 => Just("b"), 3 => Just("+"), 1 => Just("$s")];
    (prop::collection::vec(level, 0..=3), any::<bool>()).prop_filter_map("empty", |(mut levels, is_open)| {
        levels.extend(is_open.then_some("#"));
        (!levels.is_empty()).then(|| levels.join("/"))
    })
}

/// Client id `a` and user `b`, so that placeholders stand for letters of the alphabet.
const CLIENT_A_USER_B: Subject<'static> = client("a", Some("b"));

fn with_placeholders(filter: &str, by_value: bool) -> String {
    let level = |level| match level {
        "a" if by_value => "%c",
        "b" if by_value => "%u",
        other => other,
    };
    filter.split('/').map(level).collect::<Vec<_>>().join("/")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn cover_and_overlap_match_brute_force(p in filter(), f in filter(), by_value: bool) {
        let pattern = Pattern::parse(&with_placeholders(&p, by_value)).unwrap();
        let matched: Vec<_> = TOPICS.iter().filter(|it| topic::matches(&f, it)).collect();
        let all = matched.iter().all(|it| topic::matches(&p, it));
        let any = matched.iter().any(|it| topic::matches(&p, it));
        prop_assert!(!matched.is_empty(), "{} matches nothing", f);
        prop_assert_eq!(pattern.covers(&CLIENT_A_USER_B, &f), all, "{} covers {}", p, f);
        prop_assert_eq!(pattern.overlaps(&CLIENT_A_USER_B, &f), any, "{} overlaps {}", p, f);
    }

    #[test]
    fn gap_denies_what_its_value_would(p in filter(), f in filter(), action in 0..5_usize, is_indexed: bool) {
        let action = ["all", "receive", "subscribe-within", "subscribe-exactly", "subscribe-wildcards"][action];
        let padding = "allow all all unused\n".repeat(usize::from(is_indexed) * list::MAX_UNINDEXED);
        let with_gaps = acl(&format!("{padding}deny all {action} {}", with_placeholders(&p, true)));
        let pasted = acl(&format!("deny all {action} {}", p.replace('a', "a/a")));
        let subject = client("a/a", None);
        let topic = f.replace(['+', '#'], "a");
        for asked in [Action::Publish(&topic), Action::Subscribe(&f), Action::Receive(&f)] {
            prop_assert!(pasted.first_match(&subject, asked).is_none() || with_gaps.first_match(&subject, asked).is_some());
        }
    }

    #[test]
    fn allowed_filter_covers_its_topics(
        rules in prop::collection::vec((any::<bool>(), filter(), any::<bool>(), 0..4_usize), 1..6),
        f in filter(),
    ) {
        let line = |(allows, pattern, by_value, who): &(bool, String, bool, usize)| {
            let verdict = if *allows { "allow" } else { "deny" };
            let who = ["all", "user b", "client a", "ip 127.0.0.1"][*who];
            format!("{verdict} {who} subscribe {}\n", with_placeholders(pattern, *by_value))
        };
        let text: String = rules.iter().map(line).collect();
        let acl = acl(&text);
        if acl.allows(&CLIENT_A_USER_B, Action::Subscribe(&f)) {
            for one in TOPICS.iter().filter(|it| topic::matches(&f, it)) {
                prop_assert!(acl.allows(&CLIENT_A_USER_B, Action::Subscribe(one)), "{} is allowed, {} is not, by\n{}", f, one, text);
            }
        }
    }

    #[test]
    fn lookup_by_name_matches_linear_scan(
        rules in prop::collection::vec((any::<bool>(), 0..6_usize, filter()), 0..12),
        asked in filter(),
    ) {
        const SELECTORS: [&str; 6] = ["all", "user b", "user x", "client a", "client x", "ip 127.0.0.1"];
        let line = |(allows, who, pattern): &(bool, usize, String)| {
            format!("{} {} all {pattern}\n", if *allows { "allow" } else { "deny" }, SELECTORS[*who])
        };
        let acl = acl(&rules.iter().map(line).collect::<String>());
        let concerns = |rule: &&Rule| !matches!(&rule.selector, ClientSelector::User(name) | ClientSelector::Client(name) if &**name == "x");
        let action = Action::Subscribe(&asked);
        let walked = acl.rules.iter().filter(concerns).find(|rule| rule.matches(&CLIENT_A_USER_B, action));
        prop_assert_eq!(acl.allows(&CLIENT_A_USER_B, action), walked.is_some_and(|rule| rule.allows));
    }

    #[test]
    fn index_finds_the_first_rule_of_the_file(
        rules in prop::collection::vec((any::<bool>(), 0..3_usize, 0..8_usize, filter(), filter(), any::<bool>()), 1..4 * list::MAX_UNINDEXED),
        asked in filter(),
    ) {
        const SELECTORS: [&str; 3] = ["all", "user b", "ip 127.0.0.0/8"];
        let whats: Vec<_> = "publish subscribe all receive subscribe-within subscribe-exactly subscribe-wildcards subscribe-shared".split(' ').collect();
        let lines = rules.iter().map(|(allows, who, what, first, second, by_value)| {
            format!("{} {} {} \"{first}\" \"{}\"\n", if *allows { "allow" } else { "deny" }, SELECTORS[*who], whats[*what], with_placeholders(second, *by_value))
        });
        let acl = acl(&lines.collect::<String>());
        let (topic, shared) = (asked.replace('+', "a").replace('#', "b"), format!("$share/g/{asked}"));
        for action in [Action::Publish(&topic), Action::Subscribe(&asked), Action::Subscribe(&shared), Action::Receive(&asked)] {
            let walked = acl.rules.iter().find(|rule| rule.matches(&CLIENT_A_USER_B, action));
            prop_assert_eq!(acl.first_match(&CLIENT_A_USER_B, action).map(Rule::line), walked.map(Rule::line), "{:?}", action);
        }
    }

    #[test]
    fn no_text_makes_the_parser_panic(text in "(\\PC|\n|[\" \\\\/+#%c]){0,60}", start in "(allow|deny|) ?(all|user|ip|client|) ?") {
        let _ = Acl::parse(&text);
        let _ = Acl::parse(&format!("{start}{text}"));
    }
}

#[test]
fn index_tries_few_of_many_patterns() {
    for form in ["d/N", "+/N", "%c/N/#"] {
        let mut index = Index::new(false);
        (0..10_000).for_each(|at| index.add((at, 0), &Pattern::parse(&form.replace('N', &at.to_string())).unwrap()));
        let tried = std::cell::RefCell::new(Vec::new());
        for asked in ["d/9999", "d/none", "#", "d/+"] {
            index.find(asked, &mut None, &|place| {
                tried.borrow_mut().push(place.0);
                false
            });
        }
        assert_eq!(tried.into_inner(), [9999], "{form}");
    }
}

#![allow(clippy::unwrap_used)]

use std::net::IpAddr;

use proptest::prelude::*;

use super::*;
use crate::auth::Principal;
use crate::auth::acl::Acl;

const SELECTORS: [&str; 6] = ["all", "user ann", "user bob", "client c", "client d", "ip 10.0.0.0/8"];
const ACTIONS: [&str; 3] = ["publish", "subscribe", "all"];
const FILTERS: [&str; 8] = ["a", "a/b", "a/+", "a/#", "#", "b/%u", "%c/#", "+ b"];
const REQUESTED_TOPICS: [&str; 8] = ["a", "a/b", "b/ann", "c/x", "b", "$SYS/x", "a/+", "#"];

fn policy(text: &str) -> Policy {
    Policy { acl: Some(Acl::parse(text).unwrap().into()), ..Policy::default() }
}

proptest! {
    #[test]
    fn explained_rule_decides_alone(
        lines in prop::collection::vec((any::<bool>(), 0..6_usize, 0..3_usize, 0..8_usize), 0..24),
        user in 0..3_usize,
        asked in 0..8_usize,
        publishes: bool,
        is_near: bool,
    ) {
        let line = |(allows, who, what, filter): &(bool, usize, usize, usize)| {
            format!("{} {} {} {}", if *allows { "allow" } else { "deny" }, SELECTORS[*who], ACTIONS[*what], FILTERS[*filter])
        };
        let lines: Vec<String> = lines.iter().map(line).collect();
        let (user, asked) = (["ann", "bob", ""][user], REQUESTED_TOPICS[asked]);
        let action = if publishes { Action::Publish(asked) } else { Action::Subscribe(asked) };
        let address: IpAddr = if is_near { "10.1.2.3" } else { "192.0.2.1" }.parse().unwrap();
        let explain = |lines: &[String]| policy(&lines.join("\n")).explain("c", user, address, action);

        let explained = explain(&lines);
        let principal = if user.is_empty() { Principal::Anonymous } else { Principal::User(user.into()) };
        let answer = policy(&lines.join("\n")).authorize("c", &Identity::new(principal, address), action);
        prop_assert_eq!(explained.is_allowed, answer);
        match &explained.rule {
            Some(rule) => {
                let at = rule.number as usize - 1;
                prop_assert_eq!(&rule.text, &lines[at]);
                prop_assert_eq!(explain(&lines[at..=at]).is_allowed, answer);
                prop_assert!(explain(&lines[at..=at]).rule.is_some());
                prop_assert_eq!(explain(&lines[..at]).rule, None);
            }
            None => prop_assert!(lines.iter().all(|line| explain(std::slice::from_ref(line)).rule.is_none())),
        }
    }
}

#[test]
fn explanation_reports_missing_rules() {
    let free = Policy::default().explain("", "", [127, 0, 0, 1].into(), Action::Publish("a"));
    assert!(free.is_allowed && free.rule.is_none() && free.why.contains("auth.acl_file"));
    let system = Policy::default().explain("", "", [127, 0, 0, 1].into(), Action::Publish("$SYS/a"));
    assert!(!system.is_allowed && system.why.contains("$SYS"));
}

fn may_subscribe(text: &str, filter: &str) -> bool {
    let ann = Identity::new(Principal::User("ann".into()), [127, 0, 0, 1].into());
    policy(text).authorize("c", &ann, Action::Subscribe(filter))
}

#[test]
fn subscribe_and_receive_actions_match_filters() {
    for (rule, filter, allowed) in [
        ("deny all subscribe-within a/x", "a/#", true),
        ("deny all subscribe-within a/+", "a/x", false),
        ("deny all subscribe-within a/+", "$share/g/a/+", false),
        ("deny all subscribe-exactly #", "#", false),
        ("deny all subscribe-exactly #", "$share/g/#", false),
        ("deny all subscribe-exactly #", "+/x", true),
        ("deny all subscribe-exactly %u/#", "ann/#", false),
        ("deny all subscribe-wildcards #", "a/+", false),
        ("deny all subscribe-wildcards #", "a", true),
        ("deny all receive a/x", "a/#", false),
        ("deny all receive a/x", "a/y", true),
        ("allow all receive a/+\ndeny all receive #", "a/x", true),
        ("allow all receive a/+\ndeny all receive #", "a/#", false),
    ] {
        assert_eq!(may_subscribe(&format!("{rule}\nallow all subscribe #"), filter), allowed, "{rule}: {filter}");
    }
    assert!(!may_subscribe("allow all receive #", "a"), "to be sent something is no right to subscribe");
    let explained = policy("allow all subscribe #\ndeny all receive a").explain(
        "c",
        "",
        [127, 0, 0, 1].into(),
        Action::Subscribe("a"),
    );
    assert_eq!(explained.rule.map(|rule| rule.number), Some(2));
}

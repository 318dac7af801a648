//! Says what an edit has changed.

use proto::admin::{IdentityAbout, IdentityOrder};

use files::words::pluralize;

/// The properties of a user that differ, with their new values.
pub(super) fn differences(before: &IdentityAbout, now: &IdentityAbout) -> String {
    let names = |names: &[String], none: &str| if names.is_empty() { none.to_owned() } else { names.join(" ") };
    let rate = |rate: u64| if rate == 0 { "unlimited".to_owned() } else { format!("{rate}/s") };
    let all = [
        (before.groups != now.groups, format!("groups are now {}", names(&now.groups, "none"))),
        (before.client_ids != now.client_ids, format!("client ids are now {}", names(&now.client_ids, "unrestricted"))),
        (before.label != now.label, format!("label is now `{}`", now.label)),
        (before.rules != now.rules, format!("has {} now", count_rules(now))),
        (before.messages_rate != now.messages_rate, format!("messages are now {}", rate(now.messages_rate.into()))),
        (before.bytes_rate != now.bytes_rate, format!("bytes are now {}", rate(now.bytes_rate))),
    ];
    let changed: Vec<String> = all.into_iter().filter_map(|(differs, text)| differs.then_some(text)).collect();
    if changed.is_empty() { "nothing differs".to_owned() } else { changed.join(", ") }
}

/// Describes an order that replaces the rules of a group, a client id, a user name or all clients.
pub(super) fn rules_change(order: &IdentityOrder) -> String {
    let (name, rules) = (order.names.join(" "), count_rules(&order.about.clone().unwrap_or_default()));
    match order.kind.as_str() {
        "all" => format!("all clients have {rules} now"),
        kind => format!("{kind} {name} has {rules} now"),
    }
}

fn count_rules(about: &IdentityAbout) -> String {
    if about.rules.is_empty() { "no rules".to_owned() } else { pluralize(about.rules.len(), "rule") }
}

#[test]
fn only_differences_are_named() {
    let before = IdentityAbout { groups: vec!["pumps".into()], messages_rate: 5, ..IdentityAbout::default() };
    let now = IdentityAbout { groups: vec!["fans".into(), "hall".into()], ..IdentityAbout::default() };
    assert_eq!(differences(&before, &now), "groups are now fans hall, messages are now unlimited");
    assert_eq!(differences(&now, &now), "nothing differs");
}

//! Fuzzes the password file parser, and compares the ACL engine with a simple reference implementation.

use std::net::IpAddr;

use brokerd_access::auth::Action;
use brokerd_access::auth::fuzz::{Rules, passwords as read_passwords};
use mqtt::topic;

const IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 2, 3));

/// The first line is `client TAB user TAB topic TAB filter`, and the file follows.
pub(crate) fn acl(bytes: &[u8]) {
    let Some((head, file)) = std::str::from_utf8(bytes).ok().and_then(|text| text.split_once('\n')) else { return };
    let mut words = head.split('\t');
    let mut next = || words.next().unwrap_or_default();
    let (client, user, name, filter) = (next(), next(), next(), next());
    let user = (!user.is_empty()).then_some(user);
    let rules = match Rules::parse(file) {
        Ok(rules) => rules,
        Err(why) => {
            let line = why.strip_prefix("line ").and_then(|rest| rest.split_once(':')?.0.parse::<usize>().ok());
            assert!(line.is_some_and(|line| (1..=file.lines().count()).contains(&line)), "{why}");
            return;
        }
    };
    assert!(rules.count() <= file.lines().count());
    let allows = |action| rules.allows(client, user, IP, action);
    if topic::valid_name(name) {
        let expected = reference_allows(file, client, user, name);
        if let Some(expected) = expected {
            assert_eq!(allows(Action::Publish(name)), expected, "{client:?} {user:?} {name:?}");
        }
    }
    // `subscribe-` rules apply to filters, not to the topics that the filters match.
    let is_about_topics = !file.contains("subscribe-");
    let is_asked_for =
        is_about_topics && topic::valid_name(name) && topic::valid_filter(filter) && topic::matches(filter, name);
    if is_asked_for && allows(Action::Subscribe(filter)) {
        assert!(allows(Action::Subscribe(name)), "{filter:?} is allowed, of which {name:?} is a part that is not");
    }
}

/// The first matching rule decides. `None` for files with quotes or escapes, which this parser does not support.
fn reference_allows(file: &str, client: &str, user: Option<&str>, name: &str) -> Option<bool> {
    if file.contains(['"', '\\']) {
        return None;
    }
    for line in file.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        let allows = words.next()? == "allow";
        let concerns = match words.next()? {
            "all" => true,
            "client" => words.next()? == client,
            "user" => Some(words.next()?) == user,
            _ => brokerd_config::Network::parse(words.next()?)?.contains(IP),
        };
        let is_about = matches!(words.next()?, "publish" | "all");
        if concerns && is_about && words.any(|pattern| pattern_matches(pattern, allows, client, user, name)) {
            return Some(allows);
        }
    }
    Some(false)
}

/// Whether the topic matches the pattern with its variables replaced. A missing or unsafe value never matches in an `allow`.
/// In a `deny`, the levels from the first such value to the last stand for any levels of the topic.
fn pattern_matches(pattern: &str, allows: bool, client: &str, user: Option<&str>, name: &str) -> bool {
    let mut levels = Vec::new();
    for (at, level) in pattern.split('/').enumerate() {
        // Guards against CVE-2017-7650, and against access to `$SYS` through a client id.
        let is_safe = |value: &&str| !(value.contains(['+', '#', '/', '\0']) || (at == 0 && value.starts_with('$')));
        levels.push(match level {
            "%c" => Some(client).filter(is_safe),
            "%u" => user.filter(is_safe),
            _ if level.starts_with("${") => None, // this client has no tenant and no attributes
            _ => Some(level),
        });
    }
    let matches =
        |levels: &[Option<&str>]| topic::matches(&Vec::from_iter(levels.iter().flatten().copied()).join("/"), name);
    let Some(first) = levels.iter().position(Option::is_none) else { return matches(&levels) };
    let last = levels.iter().rposition(Option::is_none).unwrap_or(first);
    let of_topic: Vec<_> = name.split('/').map(Some).collect();
    let mut values = (first..of_topic.len()).map(|end| &of_topic[first..=end]);
    !allows && values.any(|value| matches(&[&levels[..first], value, &levels[last + 1..]].concat()))
}

/// Checks that the parser loses no user, or that its error names an existing line.
pub(crate) fn passwords(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let users = || text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let names: Vec<&str> = users().filter_map(|line| Some(line.split_once(':')?.0.trim_end())).collect();
    match read_passwords(text, &names) {
        Ok((known, count)) => {
            assert_eq!(count, users().count(), "a line was passed over");
            assert_eq!(known, vec![true; count], "a user was lost");
        }
        Err(why) => {
            let line = why.strip_prefix("line ").and_then(|rest| rest.split_once(':')?.0.parse::<usize>().ok());
            assert!(line.is_some_and(|line| (1..=text.lines().count()).contains(&line)), "{why}");
        }
    }
}

//! Translates the topic filters of rules. In brokerd, `%c` and `%u` are placeholders in every rule, but only as whole
//! levels. It refuses placeholders of other brokers, and invisible characters.

/// `None` if brokerd would read the filter differently.
pub(super) fn allow_filter(topic: &str, is_pattern: bool) -> Option<String> {
    let fits = |level: &str| (is_pattern && is_placeholder(level)) || is_literal(level);
    (!is_shared(topic) && topic.split('/').all(fits)).then(|| topic.to_owned())
}

/// The result may match more topics than mosquitto's filter, because a client id with `/` has several levels in
/// mosquitto.
pub(super) fn deny_filter(topic: &str) -> String {
    let levels = topic.split('/').take_while(|level| is_literal(level) && !is_shared(topic));
    let mut levels: Vec<&str> = levels.collect();
    if levels.len() < topic.split('/').count() {
        levels.push("#");
    }
    levels.join("/")
}

/// brokerd checks a shared subscription by its filter, without the prefix and the group.
pub(super) fn is_shared(topic: &str) -> bool {
    topic.starts_with("$share/") || topic.starts_with("$queue/")
}

/// The first level of a topic, if `#` does not match it and a rule can name it.
pub(super) fn system_level(topic: &str) -> Option<&str> {
    let level = topic.split('/').next().filter(|level| level.starts_with('$'))?;
    (is_literal(level) && !level.contains(['+', '#']) && !is_shared(&format!("{level}/"))).then_some(level)
}

fn is_placeholder(level: &str) -> bool {
    matches!(level, "%c" | "%u")
}

fn is_literal(level: &str) -> bool {
    let lower = level.to_lowercase();
    let is_foreign = matches!(level.as_bytes(), [b'%', letter] if letter.is_ascii_alphabetic());
    let is_hidden = files::hidden(level).is_some();
    !(is_hidden || is_foreign || ["%c", "%u", "{", "$clientid", "$username"].iter().any(|mark| lower.contains(mark)))
}

#[test]
fn placeholders_keep_their_meaning() {
    assert_eq!(allow_filter("a/%u/#", true).as_deref(), Some("a/%u/#"));
    for (topic, is_pattern) in [("a/%u/#", false), ("a/dev-%c", true), ("a/${x}", true), ("$share/g/a", false)] {
        assert_eq!(allow_filter(topic, is_pattern), None, "{topic}");
    }
    assert_eq!(deny_filter("a/b"), "a/b");
    assert_eq!((deny_filter("a/%c/b"), deny_filter("dev-%c/b")), ("a/#".into(), "#".into()));
}

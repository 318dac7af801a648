//! The topics of a bridge, in the grammar of mosquitto: `PATTERN [DIRECTION [QOS [LOCAL-PREFIX [REMOTE-PREFIX]]]]`.

use crate::{Qos, topic};

/// One entry of `bridges.NAME.topic`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BridgeTopic {
    /// Whether messages go to the other broker.
    pub goes_out: bool,
    /// Whether messages come from the other broker.
    pub comes_in: bool,
    /// The QoS of the subscription at the other broker. Outgoing messages have QoS 1 at most.
    pub qos: Qos,
    /// The topics in this broker.
    pub here: Side,
    /// The topics in the other broker.
    pub there: Side,
    /// The group, if the subscription at the other broker is shared.
    pub share: Option<String>,
}

/// The topics of a topic line, as one of the two brokers names them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Side {
    prefix: String,
    /// The prefix and the pattern.
    pub filter: String,
}

impl BridgeTopic {
    /// Parses a topic line.
    ///
    /// # Errors
    /// What is wrong with the line, as a message for the operator.
    pub fn parse(line: &str) -> Result<Self, String> {
        let words = split_words(line)?;
        let word = |at: usize| words.get(at).map(String::as_str);
        let (goes_out, comes_in) = match word(1).unwrap_or("out") {
            "out" => (true, false),
            "in" => (false, true),
            "both" => (true, true),
            other => return Err(format!("`{other}` is not a direction: write out, in or both")),
        };
        let qos = match word(2).unwrap_or("1") {
            "0" => Qos::AtMostOnce,
            "1" => Qos::AtLeastOnce,
            "2" if comes_in => Qos::ExactlyOnce,
            "2" => return Err("bridges do not support QoS 2 for `out`: write 1".into()),
            other => return Err(format!("`{other}` is not a QoS: write 0, 1 or 2")),
        };
        if let Some(more) = word(5) {
            return Err(format!("`{more}` is too much: a line has at most five words"));
        }
        let (of_pattern, pattern) = split_share(word(0).unwrap_or_default());
        let (of_prefix, remote_prefix) = split_share(word(4).unwrap_or_default());
        let share = of_pattern.or(of_prefix).map(str::to_owned);
        if goes_out && share.is_some() {
            return Err("`$share/` begins a special subscription, which only `in` lines can have".into());
        }
        let [here, there] = [word(3).unwrap_or_default(), remote_prefix].map(|prefix| Side::new(prefix, pattern));
        if goes_out && topic::is_queue(&[word(3).unwrap_or_default(), pattern].concat()) {
            return Err("`$queue/` begins a special subscription, which bridges do not support".into());
        }
        Ok(Self { goes_out, comes_in, qos, here: here?, there: there?, share })
    }

    /// The filter of the subscription at the other broker.
    #[must_use]
    pub fn remote_subscription(&self) -> String {
        let filter = &self.there.filter;
        self.share.as_ref().map_or_else(|| filter.clone(), |group| format!("$share/{group}/{filter}"))
    }
}

/// Splits `$share/GROUP/REST` into group and rest.
fn split_share(word: &str) -> (Option<&str>, &str) {
    let parts = word.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
    let parts = parts.filter(|(group, _)| !group.is_empty() && !group.contains(['+', '#']));
    parts.map_or((None, word), |(group, rest)| (Some(group), rest))
}

/// Whether a topic can match both filters.
#[must_use]
pub fn overlap(one: &str, other: &str) -> bool {
    let is_apart = |wild: &str, system: &str| wild.starts_with(['+', '#']) && system.starts_with('$');
    if is_apart(one, other) || is_apart(other, one) {
        return false;
    }
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || a == "+" || b == "+" => {}
            _ => return false,
        }
    }
}

/// Whether every topic that matches `narrow` also matches `wide`.
#[must_use]
pub fn covers(wide: &str, narrow: &str) -> bool {
    if !overlap(wide, narrow) {
        return false;
    }
    let (mut wide, mut narrow) = (wide.split('/'), narrow.split('/'));
    loop {
        match (wide.next(), narrow.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some(a), Some(b)) if b != "#" && (a == b || a == "+") => {}
            _ => return false,
        }
    }
}

impl Side {
    fn new(prefix: &str, pattern: &str) -> Result<Self, String> {
        if prefix.contains(['+', '#']) {
            return Err(format!("the prefix `{prefix}` contains a wildcard: only the pattern may have one"));
        }
        let filter = format!("{prefix}{pattern}");
        if topic::is_shared(&filter) || topic::is_exclusive(&filter) || topic::is_delayed(&filter) {
            return Err(format!("`{filter}` is a special subscription, which bridges do not support"));
        }
        if !topic::valid_filter(&filter) {
            return Err(format!("`{filter}` is not a topic filter"));
        }
        Ok(Self { prefix: prefix.to_owned(), filter })
    }

    /// Appends the topic as the other side names it. Returns false if this line does not match the topic.
    pub fn translate(&self, to: &Self, topic: &str, into: &mut String) -> bool {
        let Some(rest) = topic.strip_prefix(&*self.prefix).filter(|_| topic::matches(&self.filter, topic)) else {
            return false;
        };
        into.push_str(&to.prefix);
        into.push_str(rest);
        !into.is_empty()
    }

    /// How many bytes a topic can grow on its way from this side to the other.
    #[must_use]
    pub const fn growth(&self, to: &Self) -> usize {
        to.prefix.len().saturating_sub(self.prefix.len())
    }
}

/// Splits a line at its spaces. Quotes keep spaces, and `""` is an empty word.
fn split_words(line: &str) -> Result<Vec<String>, String> {
    let (mut words, mut rest) = (Vec::new(), line.trim());
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').ok_or("a quotation mark has no end")?,
            None => rest.split_once(char::is_whitespace).unwrap_or((rest, "")),
        };
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    if let [first, second, ..] = &words[..]
        && first == "topic"
        && !["out", "in", "both"].contains(&&**second)
    {
        return Err("remove the word `topic` from the beginning of the line".into());
    }
    if words.is_empty() { Err("is empty".into()) } else { Ok(words) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn remote_topic(line: &str, topic: &str) -> Option<String> {
        let (line, mut name) = (BridgeTopic::parse(line).unwrap(), String::new());
        line.here.translate(&line.there, topic, &mut name).then_some(name)
    }

    #[test]
    fn parses_mosquitto_topic_syntax() {
        let line = BridgeTopic::parse("sensors/#").unwrap();
        assert_eq!((line.goes_out, line.comes_in, line.qos), (true, false, Qos::AtLeastOnce));
        assert_eq!(remote_topic("sensors/# out", "sensors/a").as_deref(), Some("sensors/a"));
        assert_eq!(remote_topic(r##"# out 1 plant/ "line 7/""##, "plant/a/b").as_deref(), Some("line 7/a/b"));
        assert_eq!(remote_topic(r##"# both 0 "" plant7/"##, "a").as_deref(), Some("plant7/a"));
        assert_eq!(
            remote_topic(r#""" out 1 temperature cloud/temperature"#, "temperature").as_deref(),
            Some("cloud/temperature")
        );
        assert_eq!(remote_topic("# out 1 plant/", "other/a"), None);
        assert_eq!(remote_topic("#", "$SYS/a"), None, "a wildcard leaves system topics out");
    }

    #[test]
    fn shared_group_is_only_in_the_remote_subscription() {
        for line in ["$share/g/cmd/# in 2", r#"cmd/# in 2 "" $share/g/"#] {
            let line = BridgeTopic::parse(line).unwrap();
            assert_eq!(line.remote_subscription(), "$share/g/cmd/#");
            assert_eq!((&*line.here.filter, &*line.there.filter, line.qos), ("cmd/#", "cmd/#", Qos::ExactlyOnce));
        }
    }

    #[test]
    fn filters_overlap_and_cover() {
        for (one, other, is_covered) in [("a/#", "a", true), ("a/+/c", "a/b/+", false), ("a/+", "a/#", false)] {
            assert!(overlap(one, other) && overlap(other, one), "{one} {other}");
            assert_eq!(covers(one, other), is_covered, "{one} {other}");
        }
        for (one, other) in [("a/#", "b/#"), ("a/+", "a"), ("a/b", "a/c"), ("#", "$SYS/#")] {
            assert!(!overlap(one, other) && !overlap(other, one) && !covers(one, other), "{one} {other}");
        }
    }

    #[test]
    fn invalid_lines_report_the_reason() {
        for (line, why) in [
            ("", "is empty"),
            ("a/# upward", "not a direction"),
            ("a/# out 2", "do not support QoS 2"),
            ("a/# out x", "not a QoS"),
            ("a/#/b", "not a topic filter"),
            ("a out 1 b/# c", "contains a wildcard"),
            ("a out 1 b c d", "at most five words"),
            ("$share/g/a", "special subscription"),
            ("$queue/a", "special subscription"),
            ("topic a/# out", "remove the word"),
            (r#"a out 1 "b"#, "has no end"),
        ] {
            let told = BridgeTopic::parse(line).unwrap_err();
            assert!(told.contains(why), "{line}: {told}");
        }
    }
}

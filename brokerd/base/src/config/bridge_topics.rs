//! The topics of a bridge, in the grammar of mosquitto: `PATTERN [DIRECTION [QOS [LOCAL-PREFIX [REMOTE-PREFIX]]]]`.

use mqtt::{Qos, topic};

pub(super) const TOPIC: &str =
    "a list of lines PATTERN [out|in|both [QOS [LOCAL-PREFIX REMOTE-PREFIX]]], as in [\"sensors/# out\"]";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BridgeTopic {
    /// Whether messages go to the other broker.
    pub goes_out: bool,
    /// Whether messages come from the other broker.
    pub comes_in: bool,
    pub qos: Qos,
    pub here: Side,
    pub there: Side,
}

/// The topics of a line as one of the two brokers knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Side {
    prefix: String,
    pub filter: String,
}

impl BridgeTopic {
    /// # Errors
    /// The reason, for the person who wrote the line.
    pub(super) fn parse(line: &str) -> Result<Self, String> {
        let words = words(line)?;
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
            "2" => return Err("bridges do not support QoS 2: write 1".into()),
            other => return Err(format!("`{other}` is not a QoS: write 0 or 1")),
        };
        if let Some(more) = word(5) {
            return Err(format!("`{more}` is too much: a line has at most five words"));
        }
        let pattern = word(0).unwrap_or_default();
        let [here, there] = [3, 4].map(|at| Side::new(word(at).unwrap_or_default(), pattern));
        if goes_out && topic::is_queue(&[word(3).unwrap_or_default(), pattern].concat()) {
            return Err("`$queue/` begins a special subscription, which bridges do not support".into());
        }
        Ok(Self { goes_out, comes_in, qos, here: here?, there: there? })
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

    /// Appends the topic as the other side knows it. Returns false if this line is not about the topic.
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
fn words(line: &str) -> Result<Vec<String>, String> {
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

    fn there(line: &str, topic: &str) -> Option<String> {
        let (line, mut name) = (BridgeTopic::parse(line).unwrap(), String::new());
        line.here.translate(&line.there, topic, &mut name).then_some(name)
    }

    #[test]
    fn a_line_is_that_of_mosquitto() {
        let line = BridgeTopic::parse("sensors/#").unwrap();
        assert_eq!((line.goes_out, line.comes_in, line.qos), (true, false, Qos::AtLeastOnce));
        assert_eq!(there("sensors/# out", "sensors/a").as_deref(), Some("sensors/a"));
        assert_eq!(there(r##"# out 1 plant/ "line 7/""##, "plant/a/b").as_deref(), Some("line 7/a/b"));
        assert_eq!(there(r##"# both 0 "" plant7/"##, "a").as_deref(), Some("plant7/a"));
        assert_eq!(
            there(r#""" out 1 temperature cloud/temperature"#, "temperature").as_deref(),
            Some("cloud/temperature")
        );
        assert_eq!(there("# out 1 plant/", "other/a"), None);
        assert_eq!(there("#", "$SYS/a"), None, "a wildcard leaves system topics out");
    }

    #[test]
    fn bad_lines_say_why() {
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

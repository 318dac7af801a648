//! The `topic` lines of a `connection` section. brokerd has the same grammar, but another default QoS and no comments.

use mqtt::bridge_topic::{BridgeTopic, covers};

use super::super::report::SettingEffect;
use super::super::toml_text::toml_string;

pub(super) struct Topic {
    /// The line for brokerd.
    text: String,
    parsed: BridgeTopic,
}

impl Topic {
    /// `None` if brokerd refuses the line.
    pub(super) fn translate(value: &str) -> Option<(Self, SettingEffect)> {
        let end = match value.strip_prefix('"') {
            Some(quoted) => quoted.find('"')? + 2,
            None => value.find(char::is_whitespace).unwrap_or(value.len()),
        };
        let (pattern, rest) = value.split_at(end);
        // Only after the pattern does `#` begin a comment.
        let mut words = rest.split_whitespace().take_while(|word| !word.starts_with('#'));
        let direction = words.next().unwrap_or("out").to_ascii_lowercase();
        let at_least_once =
            || SettingEffect::Lost("outgoing messages have QoS 1 instead of 2, so duplicates are possible".into());
        let (qos, effect) = match (words.next(), &*direction) {
            (None, _) => {
                let why = "the QoS is 0, mosquitto's default. QoS 1 keeps messages while the bridge is down";
                ("0", SettingEffect::Note(why.into()))
            }
            (Some("2"), "out") => ("1", at_least_once()),
            (Some("2"), "both") => ("2", at_least_once()),
            (Some(qos), _) => (qos, SettingEffect::Same),
        };
        let text = [pattern, &direction, qos].into_iter().chain(words).collect::<Vec<_>>().join(" ");
        let parsed = BridgeTopic::parse(&text).ok().filter(|_| !pattern.is_empty())?;
        Some((Self { text, parsed }, effect))
    }

    /// Whether `fetching` brings back the messages that this line sends. brokerd refuses such a pair of bridges.
    pub(super) fn loops_with(&self, fetching: &Self) -> bool {
        let (sent, fetched) = (&self.parsed, &fetching.parsed);
        let nest = |one: &str, other: &str| covers(one, other) || covers(other, one);
        let is_same = nest(&sent.there.filter, &fetched.there.filter) && nest(&sent.here.filter, &fetched.here.filter);
        sent.goes_out && fetched.comes_in && is_same
    }

    /// Prefers a literal string, in which the `""` of an empty prefix stays readable.
    pub(super) fn toml(&self) -> String {
        let needs_escapes = self.text.contains(|c: char| c == '\'' || c.is_control());
        if needs_escapes { toml_string(&self.text) } else { format!("'{}'", self.text) }
    }
}

#[test]
fn lines_keep_their_meaning() {
    let translated = |value| Topic::translate(value).map(|(topic, _)| topic.text);
    for (value, expected) in [
        ("#", "# out 0"),
        ("a/# IN # from the hub", "a/# in 0"),
        ("a/# out 2", "a/# out 1"),
        ("#  both 2 \"\" plant/", "# both 2 \"\" plant/"),
        ("\"\" in 1 here there", "\"\" in 1 here there"),
        ("\"a b/#\" out 1", "\"a b/#\" out 1"),
    ] {
        assert_eq!(translated(value).as_deref(), Some(expected));
    }
    for value in ["", "a/#/b", "a up", "a out 3", "$share/g/a out", "\"a"] {
        assert_eq!(translated(value), None, "{value}");
    }
}

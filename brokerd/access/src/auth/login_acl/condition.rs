//! What a rule of a login demands besides its topic: a QoS, a retain flag, or the group of a shared subscription.

use serde_json::Value;

use crate::auth::{Action, Check};

const ANY_QOS: u8 = 0b111;
const ANY_GROUP: &str = "+";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    /// One bit for each QoS.
    qos: u8,
    retain: Option<bool>,
    /// The rule is only about the shared subscriptions of this group.
    group: Option<Box<str>>,
}

impl Condition {
    pub(super) const ALWAYS: Self = Self { qos: ANY_QOS, retain: None, group: None };

    /// `None` for a value that EMQX does not have.
    pub(super) fn parse(qos: Option<&Value>, retain: Option<&Value>) -> Option<Self> {
        let qos = match qos {
            None | Some(Value::Null) => ANY_QOS,
            Some(Value::Array(all)) => all.iter().try_fold(0, |bits, one| Some(bits | qos_bits(one)?))?,
            Some(one) => qos_bits(one)?,
        };
        let retain = match retain.map(unquoted).as_deref() {
            None | Some("null" | "all") => None,
            Some("true" | "1") => Some(true),
            Some("false" | "0") => Some(false),
            Some(_) => return None,
        };
        Some(Self { qos, retain, group: None })
    }

    /// Moves `$share/GROUP/` or `$queue/` from a topic into the condition. `None` for a group with a placeholder.
    pub(super) fn with_group_of(self, topic: &str) -> Option<(Self, &str)> {
        let (group, filter) = match topic {
            "$share/#" => (ANY_GROUP, "#"),
            _ if let Some(rest) = topic.strip_prefix("$share/") => rest.split_once('/')?,
            _ if let Some(shared) = mqtt::topic::parse_share_or_queue(topic) => shared,
            _ => return Some((self, topic)),
        };
        let is_plain = !group.contains("${") && !matches!(group, "%c" | "%u");
        is_plain.then(|| (Self { group: Some(group.into()), ..self }, filter))
    }

    pub(super) fn holds(&self, check: &Check<'_>, action: Action<'_>) -> bool {
        let fits_action = match action {
            Action::Publish(_) => self.group.is_none() && self.retain.is_none_or(|retain| retain == check.retain),
            Action::Subscribe(filter) | Action::Receive(filter) => self.group.as_deref().is_none_or(|wanted| {
                mqtt::topic::parse_share_or_queue(filter).is_some_and(|(group, _)| [group, ANY_GROUP].contains(&wanted))
            }),
        };
        fits_action && self.qos >> check.qos & 1 == 1
    }
}

fn unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// A number, or a text such as `0,1`.
fn qos_bits(value: &Value) -> Option<u8> {
    let add = |bits: u8, text: &str| Some(bits | 1 << text.trim().parse().ok().filter(|qos: &u8| *qos <= 2)?);
    unquoted(value).split(',').try_fold(0, add)
}

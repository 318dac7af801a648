//! One level of the tree of retained topics. It skips what is below each branch, so its cost does not grow with the tree.

use std::sync::Arc;

use mqtt::Time;
use mqtt::message::SharedMessage;

use super::Retained;

/// Limit for the topics of a page, in bytes.
const MAX_BYTES: usize = 128 << 10;

#[derive(Debug, Default)]
pub struct Level {
    /// The messages whose topic has no `/` after the prefix, each with its time in microseconds since 1970.
    pub messages: Vec<(SharedMessage, u64)>,
    /// The other topics, each up to that `/`.
    pub branches: Vec<String>,
    /// Where the next page begins.
    pub next: Option<String>,
}

impl Retained {
    /// Visits up to `limit` topics and branches that begin with `prefix`, starting at `from`.
    #[must_use]
    pub fn level(&self, prefix: &str, from: &str, limit: usize, now: Time) -> Level {
        let (mut level, inner) = (Level::default(), self.inner.read());
        let first = if from.starts_with(prefix) { from } else { prefix };
        let (mut range, mut steps, mut bytes) = (inner.iter_from(first.as_bytes()), 0, 0);
        while let Some(kept) = range.next() {
            let topic = kept.message.topic();
            let Some(rest) = topic.strip_prefix(prefix) else { break };
            if steps == limit || bytes > MAX_BYTES {
                level.next = Some(topic.to_owned());
                break;
            }
            (steps, bytes) = (steps + 1, bytes + topic.len());
            match rest.split_once('/') {
                _ if !kept.is_live(now) => {}
                None => level.messages.push((Arc::clone(&kept.message), kept.stamp.hlc)),
                Some((name, _)) => {
                    level.branches.push(format!("{prefix}{name}"));
                    range = inner.iter_from(format!("{prefix}{name}\0").as_bytes()); // NUL follows `/` in this order
                }
            }
        }
        level
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;

    use mqtt::Message;
    use proptest::prelude::*;

    use super::super::Limits;
    use super::*;

    proptest! {
        #[test]
        fn pages_have_each_topic_and_branch_of_a_level_once(
            topics in prop::collection::btree_set("[a0/.é-]{1,5}", 0..60),
            prefix in "[a/]{0,2}",
            limit in 1_usize..5,
        ) {
            let retained = Retained::new(Limits { max_messages: 100, max_bytes: 1 << 20 });
            topics.iter().for_each(|topic| retained.set(Arc::new(Message::new(topic, &[], b"x"))).unwrap());
            let cut = |rest: &str| format!("{prefix}{}", rest.split_inclusive('/').next().unwrap_or_default());
            let expected: BTreeSet<String> = topics.iter().filter_map(|topic| topic.strip_prefix(&prefix)).map(cut).collect();
            let (mut found, mut from) = (Vec::new(), Some(String::new()));
            while let Some(start) = from {
                let level = retained.level(&prefix, &start, limit, Time(0));
                found.extend(level.messages.iter().map(|(message, _)| message.topic().to_owned()));
                found.extend(level.branches.iter().map(|branch| format!("{branch}/")));
                from = level.next;
            }
            found.sort();
            prop_assert_eq!(found, Vec::from_iter(expected));
        }
    }
}

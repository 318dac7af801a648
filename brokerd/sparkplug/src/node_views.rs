//! Joins the views that nodes have made to the messages of an earlier answer. Only a node has the whole payload of a sample,
//! and its birth.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::decoded::Decoded;

/// Every answer has this much of a payload.
const KEY_BYTES: usize = 2048;

/// The JSON of each [`Decoded`], by [`Self::key`].
#[derive(Debug, Default)]
pub struct NodeViews(BTreeMap<u64, String>);

impl NodeViews {
    /// Identifies a message in both answers. Nodes send it, so it must not change.
    #[must_use]
    pub fn key(topic: &str, payload: &[u8]) -> u64 {
        xxh3_64_with_seed(&payload[..payload.len().min(KEY_BYTES)], xxh3_64(topic.as_bytes()))
    }

    pub fn extend(&mut self, views: impl IntoIterator<Item = (u64, String)>) {
        self.0.extend(views);
    }

    /// The view of a node, or else [`Decoded::of_start`]: the node may be older, or the message may have been replaced.
    #[must_use]
    pub fn decode(&self, topic: &str, start: &[u8], size: u64) -> Option<Decoded> {
        let of_node = self.0.get(&Self::key(topic, start)).and_then(|json| serde_json::from_str(json).ok());
        of_node.or_else(|| Decoded::of_start(topic, start, size))
    }
}

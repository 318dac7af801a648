//! Decodes the messages on a page of a history.

use std::collections::BTreeMap;

use crate::{Birth, Decoded, Topic, View};

/// The births that a page refers to by their keys.
#[derive(Debug)]
pub struct RecordedBirths(BTreeMap<u64, Birth>);

impl RecordedBirths {
    /// Leaves out the damaged ones.
    pub fn parse<'a>(payloads: impl IntoIterator<Item = (&'a u64, &'a Vec<u8>)>) -> Self {
        Self(payloads.into_iter().filter_map(|(key, payload)| Some((*key, Birth::parse(payload).ok()?))).collect())
    }

    /// `None` if this is no [`Topic`] of Sparkplug. `payload` is the start of `size` bytes.
    #[must_use]
    pub fn decode(&self, topic: &str, payload: &[u8], size: u64, birth: u64) -> Option<Decoded> {
        if size > payload.len() as u64 {
            return Decoded::of_start(topic, payload, size);
        }
        // In proportion to the payload, because a thousand small messages could each repeat the long names of a birth.
        let max_size = (4096 + 32 * payload.len()).min(4 << 20);
        Topic::parse(topic).map(|_| View::new(payload, self.0.get(&birth), max_size).into())
    }
}

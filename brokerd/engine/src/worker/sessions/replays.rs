//! Retained messages that a session's subscriptions have yet to receive. Stores positions, not copies.

use std::collections::BTreeMap;

#[derive(Debug)]
pub(crate) struct RetainedReplay {
    /// The next page starts after this topic.
    pub(crate) after: Option<String>,
    /// How many messages to read next: as many as fitted last time.
    pub(crate) page_size: usize,
}

/// At most one replay per subscription, by serial. They belong to the session, so a client that reconnects gets the
/// rest.
#[derive(Debug, Default)]
#[expect(clippy::box_collection, reason = "one word of each idle session, not three")]
pub(crate) struct RetainedReplays(Option<Box<BTreeMap<u32, RetainedReplay>>>);

impl RetainedReplays {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |replays| replays.len())
    }

    pub(crate) fn get_or_init(&mut self) -> &mut BTreeMap<u32, RetainedReplay> {
        self.0.get_or_insert_default()
    }

    pub(crate) fn get_mut(&mut self, serial: u32) -> Option<&mut RetainedReplay> {
        self.0.as_mut()?.get_mut(&serial)
    }

    pub(crate) fn first(&self) -> Option<(u32, &RetainedReplay)> {
        self.0.as_ref()?.first_key_value().map(|(serial, replay)| (*serial, replay))
    }

    pub(crate) fn remove(&mut self, serial: u32) {
        if let Some(replays) = &mut self.0 {
            replays.remove(&serial);
            self.0.take_if(|replays| replays.is_empty());
        }
    }
}

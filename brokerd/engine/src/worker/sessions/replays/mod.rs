//! Retained messages that a session's subscriptions have yet to receive. Stores cursors, not copies. A cursor is a
//! topic, so it means the same on every node.

mod record;

use std::collections::{BTreeMap, BTreeSet};

use mqtt::session::Session;

pub(crate) const REPLAY_PAGE_SIZE: usize = 64;

#[derive(Debug)]
pub(crate) struct RetainedReplay {
    /// The next page starts after this topic.
    pub(crate) after: Option<String>,
    /// How many messages to read next: as many as fitted last time.
    pub(crate) page_size: usize,
}

impl RetainedReplay {
    const fn after(after: Option<String>) -> Self {
        Self { after, page_size: REPLAY_PAGE_SIZE }
    }
}

/// At most one replay per subscription, by serial. They are stored and moved with the session, so a client that
/// reconnects to any node gets the rest.
#[derive(Debug, Default)]
pub(crate) struct RetainedReplays(Option<Box<Unfinished>>);

#[derive(Debug, Default)]
struct Unfinished {
    /// Replays that wait for their SUBACK. Before it, a peer may not know the subscription.
    requested: BTreeSet<u32>,
    running: BTreeMap<u32, RetainedReplay>,
    /// How many messages were sent since the last checkpoint.
    unsaved: usize,
    /// Whether the next message waits for space in the store.
    is_paused: bool,
}

impl RetainedReplays {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.cursors().count()
    }

    /// Records a replay that must not start yet, so that it is stored together with its subscription.
    pub(crate) fn request(&mut self, serial: u32) {
        self.0.get_or_insert_default().requested.insert(serial);
    }

    pub(crate) fn is_requested(&self, serial: u32) -> bool {
        self.0.as_ref().is_some_and(|replays| replays.requested.contains(&serial))
    }

    /// Starts a replay. A running one starts over only with `restarts`. Returns whether the session must be saved.
    pub(crate) fn start(&mut self, serial: u32, restarts: bool) -> bool {
        let replays = self.0.get_or_insert_default();
        if restarts || !replays.running.contains_key(&serial) {
            replays.running.insert(serial, RetainedReplay::after(None));
        }
        !replays.requested.remove(&serial) || !restarts
    }

    /// Whether a replay is running, and the session would send its next message at once. A retained message must not
    /// wait in the queue, which drops messages when it is full.
    #[inline]
    pub(crate) fn can_continue(&self, session: &Session) -> bool {
        self.0.as_ref().is_some_and(|replays| !replays.running.is_empty() && !replays.is_paused)
            && !session.has_backlog()
            && !session.is_on_hold()
            && session.connection().is_some_and(|connection| session.depths().0 < usize::from(connection.window))
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        if let Some(replays) = &mut self.0 {
            replays.is_paused = is_paused;
        }
    }

    pub(crate) fn first(&self) -> Option<(u32, &RetainedReplay)> {
        self.0.as_ref()?.running.first_key_value().map(|(serial, replay)| (*serial, replay))
    }

    /// Moves the cursor of a running replay, or ends the replay if there is no `next` page.
    pub(crate) fn advance(&mut self, serial: u32, next: Option<RetainedReplay>) {
        let Some(replays) = &mut self.0 else { return };
        match (replays.running.get_mut(&serial), next) {
            (Some(replay), Some(next)) => *replay = next,
            _ => drop(replays.running.remove(&serial)),
        }
        self.0.take_if(|replays| replays.running.is_empty() && replays.requested.is_empty());
    }

    /// Counts sent messages, and returns whether the session must be saved. A save writes all `subscriptions`, so the
    /// interval grows with their number.
    pub(crate) fn reaches_checkpoint(&mut self, sent: usize, subscriptions: usize) -> bool {
        let Some(replays) = &mut self.0 else { return true };
        replays.unsaved += sent;
        let is_due = replays.unsaved >= subscriptions.max(REPLAY_PAGE_SIZE);
        if is_due {
            replays.unsaved = 0;
        }
        is_due
    }

    pub(crate) fn remove(&mut self, serial: u32) {
        if let Some(replays) = &mut self.0 {
            replays.requested.remove(&serial);
            self.advance(serial, None);
        }
    }

    /// Where each replay would continue on another node.
    fn cursors(&self) -> impl Iterator<Item = (u32, Option<&str>)> {
        self.0.iter().flat_map(|replays| {
            let requested = replays.requested.iter().map(|serial| (*serial, None));
            let running = replays.running.iter().filter(|(serial, _)| !replays.requested.contains(serial));
            requested.chain(running.map(|(serial, replay)| (*serial, replay.after.as_deref())))
        })
    }
}

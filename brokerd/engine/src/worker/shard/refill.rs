//! Sends queued and retained messages as fast as the client takes them.

use std::time::Duration;

use brokerd_base::time::wall_millis;
use mqtt::session::Delivery;
use mqtt::{Qos, Receipt, Tags};

use crate::worker::mailbox::command::Command;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::replays::{REPLAY_PAGE_SIZE, RetainedReplay};
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::{Shard, large_jobs};

/// Retained messages per client before other clients get their turn.
const REPLAY_BUDGET: usize = 8 * REPLAY_PAGE_SIZE;
const FULL_STORE_RETRY_DELAY: Duration = Duration::from_secs(1);

enum ReplayProgress {
    Done,
    /// Sent a full page, or as many messages as fitted.
    More,
    /// Looked up the only topic of a filter without wildcards.
    Single,
    /// Found less than a page, because few topics match. Other clients get their turn first.
    Sparse,
}

impl Shard {
    /// Pauses or resumes the deliveries to a connected client.
    pub(super) fn set_on_hold(&mut self, slot: Slot, is_on_hold: bool) {
        let changes = |entry: &&mut Entry| entry.conn.is_some() && entry.session.is_on_hold() != is_on_hold;
        let Some(entry) = self.sessions.at_mut(slot).filter(changes) else { return };
        entry.session.set_on_hold(is_on_hold);
        if !is_on_hold {
            self.set_member_online(slot);
            large_jobs::pass_on(self, slot);
            self.refill_output(slot);
        }
    }

    /// Sends queued messages, then retained messages, as far as the write buffer has capacity.
    pub(super) fn refill_output(&mut self, slot: Slot) {
        self.step_session(slot, |session, limits, now, out| session.pump(limits, now, out));
        let mut used = 0;
        while used < REPLAY_BUDGET {
            if !self.can_replay(slot) {
                return;
            }
            match self.replay_page(slot) {
                ReplayProgress::Done => return,
                ReplayProgress::More => used += REPLAY_PAGE_SIZE,
                ReplayProgress::Single => used += 1,
                ReplayProgress::Sparse => break,
            }
        }
        self.mark_dirty(slot);
    }

    /// Whether the session has a retained message to send, and the capacity to send it at once.
    fn can_replay(&self, slot: Slot) -> bool {
        let room = self.shared.settings.session.write_buffer;
        self.sessions.at(slot).is_some_and(|entry| {
            entry.conn.as_ref().is_some_and(|conn| conn.wire.len() < room && conn.large.is_none())
                && entry.replays.can_continue(&entry.session)
        })
    }

    /// Sends as much of a page of retained messages as fits. The rest stays in the store.
    fn replay_page(&mut self, slot: Slot) -> ReplayProgress {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return ReplayProgress::Done;
        };
        let Some((serial, replay)) = entry.replays.first() else {
            return ReplayProgress::Done;
        };
        // The subscription may have been replaced or revoked since the replay began.
        let Some(granted) = entry.session.subscription(serial).cloned() else {
            entry.replays.remove(serial);
            return ReplayProgress::More;
        };
        let (now, needs_receipts) = (self.turn.now, entry.is_bridge() && granted.id != 0);
        let filter = granted.plain();
        let page = self.shared.retained_for(filter).matching(filter, replay.after.as_deref(), replay.page_size, now);
        let (mut after, mut sent, count) = (page.next, 0, page.messages.len());
        let is_sparse = after.is_some() && count < replay.page_size;
        let flags = entry.wildcard_flags(filter);
        // A QoS 2 message is sent only after its commit. A full store would refuse the message, but move the cursor.
        if entry.sid().is_some()
            && page.messages.iter().any(|message| message.qos.min(granted.options.qos) == Qos::ExactlyOnce)
            && self.shared.store.as_ref().is_some_and(|store| store.is_out_of_room())
        {
            entry.replays.set_paused(true);
            let session = entry.handle(slot);
            self.schedule(FULL_STORE_RETRY_DELAY, Command::ResumeReplay(session));
            return ReplayProgress::Done;
        }
        let mut has_qos2 = false;
        for message in page.messages {
            let qos = message.qos.min(granted.options.qos);
            let tags = Tags::of_subscription(granted.id);
            // Messages for a new subscription have RETAIN 1 [MQTT-3.3.1-8].
            let mut delivery = Delivery { message: message.clone(), qos, retain: true, tags, shared: None };
            if needs_receipts {
                Receipt::sign(&mut delivery, wall_millis());
            }
            if self.sessions.at(slot).is_some_and(|entry| entry.hiding_flags(flags, &message, self.policy()) == 0) {
                self.step_session(slot, |session, limits, now, out| session.deliver(&delivery, limits, now, out));
                if qos == Qos::ExactlyOnce
                    && let Some(entry) = self.sessions.at(slot)
                    && let Some(sid) = entry.sid()
                {
                    self.journal.replayed.insert((sid, entry.session.last_seq()));
                    has_qos2 = true;
                }
            }
            sent += 1;
            if sent < count && !self.can_replay(slot) {
                after = Some(message.topic().to_owned());
                break;
            }
        }
        if let Some(entry) = self.sessions.at_mut(slot) {
            let page_size = if sent < count { sent } else { REPLAY_PAGE_SIZE };
            entry.replays.advance(serial, after.map(|after| RetainedReplay { after: Some(after), page_size }));
            // A crash repeats the messages since the last save. QoS 2 does not allow that.
            if entry.replays.reaches_checkpoint(sent, entry.session.subscribed()) || has_qos2 {
                self.save_session(slot);
            }
        }
        if is_sparse {
            ReplayProgress::Sparse
        } else if filter.contains(['+', '#']) {
            ReplayProgress::More
        } else {
            ReplayProgress::Single
        }
    }

    pub(super) fn resume_replay(&mut self, session: SessionHandle) {
        self.begin_turn();
        if let Some(entry) = self.sessions.get_mut(session) {
            entry.replays.set_paused(false);
            self.refill_output(session.slot);
        }
    }
}

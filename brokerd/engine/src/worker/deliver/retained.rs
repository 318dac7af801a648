//! Sends queued and retained messages to a client as fast as it takes them. A replay of retained messages keeps only a
//! position in the store, not copies.

use brokerd_base::time::wall_millis;
use mqtt::Receipt;
use mqtt::session::Delivery;

use crate::worker::shard::Shard;

pub(crate) const PAGE: usize = 64;
/// Pages per client before other clients get their turn.
const PAGES: usize = 8;

enum Replayed {
    All,
    /// Sent a full page, or as much as there was room for.
    Some,
    /// Found less than a page, because few topics match. Other clients get their turn first.
    Sought,
}

impl Shard {
    /// Sends queued messages, then retained ones, as far as there is room.
    pub(crate) fn refill(&mut self, slot: u32) {
        self.step(slot, |session, limits, now, out| session.pump(limits, now, out));
        for _ in 0..PAGES {
            if !self.has_room(slot) {
                return;
            }
            match self.replay_page(slot) {
                Replayed::All => return,
                Replayed::Some => {}
                Replayed::Sought => break,
            }
        }
        self.note_dirty(slot);
    }

    /// Whether the write buffer and the queue would let a message leave at once.
    pub(crate) fn has_room(&self, slot: u32) -> bool {
        let room = self.shared.settings.session.write_buffer;
        self.sessions.at(slot).is_some_and(|entry| {
            entry.conn.as_ref().is_some_and(|conn| conn.wire.len() < room && conn.large.is_none())
                && !entry.session.has_backlog()
        })
    }

    /// Sends a page of retained messages, as far as there is room. The rest stays in the store. One message is always
    /// sent, because the queue may be shorter than a page.
    fn replay_page(&mut self, slot: u32) -> Replayed {
        let Some(entry) = self.sessions.at(slot) else {
            return Replayed::All;
        };
        let Some((serial, replay)) = entry.replays.first() else {
            return Replayed::All;
        };
        // The subscription may have been replaced or revoked since the replay began.
        let Some(granted) = entry.session.subscription(serial).cloned() else {
            self.forget_replay(slot, serial);
            return Replayed::Some;
        };
        let (now, needs_receipts) = (self.turn.now, entry.is_bridge() && granted.id != 0);
        let page = self.shared.retained_for(granted.plain()).matching(
            granted.plain(),
            replay.after.as_deref(),
            replay.page,
            now,
        );
        let (mut after, mut sent, count) = (page.next, 0, page.messages.len());
        let is_sparse = after.is_some() && count < replay.page;
        for message in page.messages {
            let qos = message.qos.min(granted.options.qos);
            let subscription_ids = if granted.id == 0 { Box::default() } else { Box::from([granted.id]) };
            // Messages for a new subscription have RETAIN 1 [MQTT-3.3.1-8].
            let mut delivery = Delivery { message: message.clone(), qos, retain: true, subscription_ids, shared: None };
            if needs_receipts {
                Receipt::sign(&mut delivery, wall_millis());
            }
            self.step(slot, |session, limits, now, out| session.deliver(&delivery, limits, now, out));
            sent += 1;
            if sent < count && !self.has_room(slot) {
                after = Some(message.topic().to_owned());
                break;
            }
        }
        if let Some(entry) = self.sessions.at_mut(slot) {
            let is_cut = sent < count;
            match (after, entry.replays.get_mut(serial)) {
                (Some(after), Some(replay)) => {
                    (replay.after, replay.page) = (Some(after), if is_cut { sent } else { PAGE });
                }
                _ => self.forget_replay(slot, serial),
            }
        }
        if is_sparse { Replayed::Sought } else { Replayed::Some }
    }

    fn forget_replay(&mut self, slot: u32, serial: u32) {
        if let Some(entry) = self.sessions.at_mut(slot) {
            entry.replays.remove(serial);
        }
    }
}

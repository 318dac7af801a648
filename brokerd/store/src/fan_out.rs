//! Records how far a worker has come with an outbox message for many sessions. The worker's watermark covers that message
//! from the first slice on, so these notes name the sessions that still lack it.
//! docs/contributing/store-format.md#fan-outs

use mqtt::MessageId;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::note::{Note, Receipts, Receiver};

/// The receipts of groups have the ids of outboxes, which never have these workers.
const CURSOR_WORKER: u16 = 5;
const EARLY_WORKER: u16 = 6;
/// The cursor after the last session.
pub const FAN_OUT_END: u64 = u64::MAX;

/// Sessions get the message in this order, which is the same on every node.
#[must_use]
pub fn fan_out_position(client_id: &str) -> u64 {
    xxh3_64(client_id.as_bytes()) >> 1
}

/// The sessions before this position have the message. The highest cursor counts.
#[must_use]
pub fn cursor_note(receiver: Receiver, message: MessageId, cursor: u64) -> Note {
    Note::Receipt(note_id(receiver, message, CURSOR_WORKER), cursor)
}

/// The session at this position has the message, although the cursor has not reached it.
#[must_use]
pub fn early_note(receiver: Receiver, message: MessageId, position: u64) -> Note {
    Note::Receipt(note_id(receiver, message, EARLY_WORKER), position)
}

fn note_id(receiver: Receiver, message: MessageId, kind: u16) -> MessageId {
    let names = [&message.origin.to_be_bytes()[..], &message.worker.to_be_bytes(), &receiver.worker.to_be_bytes()];
    MessageId { origin: xxh3_64_with_seed(&names.concat(), receiver.tenure), worker: kind, sequence: message.sequence }
}

/// Like [`Receipts::has`], but also knows of interrupted fan-outs.
pub fn session_has(receipts: &Receipts, id: MessageId, client_id: &str, worker_of: impl Fn(u16) -> u16) -> bool {
    let is_reached = |receiver: Receiver| {
        let Some(cursor) = receipts.highest(note_id(receiver, id, CURSOR_WORKER)) else { return true };
        let position = fan_out_position(client_id);
        position < cursor || receipts.contains(note_id(receiver, id, EARLY_WORKER), position)
    };
    receipts.receivers(id).any(|receiver| worker_of(receiver.count) == receiver.worker && is_reached(receiver))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_fan_out_is_an_exception_to_its_watermark() {
        let receiver = Receiver { tenure: 7, count: 1, worker: 0 };
        let id = |sequence| MessageId { origin: 1, worker: 0x4000, sequence };
        let mut clients = ["pump", "fan", "valve", "door"];
        clients.sort_by_key(|client| fan_out_position(client));
        let having = |notes: &[Note], id| clients.map(|client| session_has(&Receipts::of(notes), id, client, |_| 0));
        let mut notes = vec![Note::Watermark(receiver, id(9)), cursor_note(receiver, id(8), 0)];
        assert_eq!(
            [7, 8, 9, 10].map(|number| having(&notes, id(number))),
            [[true; 4], [false; 4], [true; 4], [false; 4]]
        );
        notes.push(cursor_note(receiver, id(8), fan_out_position(clients[1])));
        notes.push(early_note(receiver, id(8), fan_out_position(clients[3])));
        assert_eq!(having(&notes, id(8)), [true, false, false, true]);
        notes.push(Note::Watermark(Receiver { tenure: 8, ..receiver }, id(8)));
        assert_eq!(having(&notes, id(8)), [true; 4], "the next owner has replayed it");
    }
}

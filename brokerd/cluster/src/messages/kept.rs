//! Messages that a peer cannot take now, and that no publisher would repeat. They stay beside its queue, where they hold
//! up nobody. Both kinds count towards `cluster.offline_queue`.

use brokerd_base::internal::TicketKind;
use brokerd_base::registry::is_delayed;
use brokerd_base::router::{Outbound, Outcome};
use mqtt::Qos;

use super::queue::{Queue, ReleaseOutcome, SentFrame, cost};

#[derive(Debug, Default)]
pub(super) struct Kept {
    /// Frames that the peer has only in memory, in the order of its answers.
    unstored: Vec<SentFrame>,
    unstored_bytes: usize,
    /// With a shared store: messages for the other side of a partition.
    pub(super) parked: ParkedMessages,
}

#[derive(Debug, Default)]
pub(super) struct ParkedMessages {
    pub(super) messages: Vec<Outbound>,
    bytes: usize,
}

/// Whether a message must arrive, although no publisher would repeat it.
pub(crate) fn is_unrepeatable(outbound: &Outbound) -> bool {
    matches!(TicketKind::of(outbound.ticket), TicketKind::Accepted | TicketKind::Backlog)
        && outbound.message.qos != Qos::AtMostOnce
}

impl Kept {
    fn add_unstored(&mut self, frame: SentFrame) {
        self.unstored_bytes += frame.bytes;
        self.unstored.push(frame);
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = &Outbound> {
        self.unstored.iter().flat_map(|frame| &frame.messages).chain(&self.parked.messages)
    }
}

impl Queue {
    /// Takes [`super::queue::AckOutcome::unstored`]. The peer has dropped a frame that it did not know as a backlog, so
    /// that frame is sent again as one.
    pub(crate) fn keep_unstored(&mut self, frames: Vec<SentFrame>) {
        for mut frame in frames {
            if frame.is_backlog {
                self.kept.add_unstored(frame);
            } else {
                self.push_backlog(&mut frame.messages);
            }
        }
    }

    /// Takes [`super::queue::AckOutcome::copies`]. Beyond `limit` bytes, only the peer has the messages. Returns their number.
    pub(crate) fn keep_copies(&mut self, frames: Vec<SentFrame>, limit: usize) -> u64 {
        let mut skipped = 0;
        for frame in frames {
            if self.kept.unstored_bytes + frame.bytes <= limit {
                self.kept.add_unstored(frame);
            } else {
                skipped += frame.messages.len() as u64;
            }
        }
        skipped
    }

    /// These messages were sent before all frames of this queue.
    pub(crate) fn adopt_unstored(&mut self, messages: Vec<Outbound>) {
        let bytes = messages.iter().map(cost).sum();
        self.kept.add_unstored(SentFrame { number: 0, from: 0, messages, bytes, is_done: false, is_backlog: true });
    }

    pub(crate) fn kept_messages(&self) -> Vec<Outbound> {
        self.kept.messages().cloned().collect()
    }

    pub(crate) fn has_kept(&self) -> bool {
        self.kept.messages().next().is_some()
    }

    pub(crate) fn unstored_count(&self) -> usize {
        self.kept.unstored.iter().map(|frame| frame.messages.len()).sum()
    }

    /// The number of the frame that the peer has refused last.
    pub(crate) fn last_unstored(&self) -> Option<u64> {
        self.kept.unstored.last().map(|frame| frame.number)
    }

    /// The peer no longer needs this frame, and those that it refused earlier.
    pub(crate) fn forget_unstored(&mut self, number: u64) {
        if let Some(place) = self.kept.unstored.iter().position(|frame| frame.number == number) {
            self.kept.unstored_bytes -= self.kept.unstored.drain(..=place).map(|frame| frame.bytes).sum::<usize>();
        }
    }

    /// The peer is down, so the frames count as unacknowledged again. Only a new process gets them once more.
    pub(super) fn requeue_unstored(&mut self) {
        self.sent.retain(|frame| !frame.is_done);
        self.bytes += std::mem::take(&mut self.kept.unstored_bytes);
        self.sent.extend(self.kept.unstored.drain(..));
        self.sent.make_contiguous().sort_by_key(|frame| frame.number);
    }

    /// Ends all waits for `earlier` and for the queued messages. Those that nobody would repeat stay, up to `limit` bytes.
    pub(crate) fn refuse_or_park(&mut self, earlier: Vec<Outbound>, limit: usize) -> ReleaseOutcome {
        let mut parked = std::mem::take(&mut self.kept.parked);
        let mut released = ReleaseOutcome::default();
        for mut outbound in earlier.into_iter().chain(self.take()) {
            let stays = is_unrepeatable(&outbound) && parked.bytes + cost(&outbound) <= limit;
            // A delayed message stays in the store while its ticket is open, so it outlives a crash.
            let ticket = outbound.ticket.take_if(|_| !(stays && is_delayed(outbound.message.id)));
            let outcome = if stays {
                parked.bytes += cost(&outbound);
                parked.messages.push(outbound);
                Outcome::Done
            } else {
                released.lost += 1;
                Outcome::Full
            };
            released.settled.extend(ticket.map(|ticket| (ticket, outcome)));
        }
        self.kept.parked = parked;
        released
    }

    /// The peer is back. It gets the parked messages first.
    pub(super) fn requeue_parked(&mut self) {
        let ParkedMessages { messages, bytes } = std::mem::take(&mut self.kept.parked);
        if !messages.is_empty() {
            self.bytes += bytes;
            messages.into_iter().rev().for_each(|outbound| self.waiting.push_front(outbound));
            self.backlog_to = self.position();
        }
    }
}

//! Messages that a peer cannot take now, and that no publisher would repeat. They stay beside its queue, where they hold
//! up nobody.

use brokerd_base::registry::is_delayed;
use brokerd_base::router::{Outbound, Outcome, TicketKind};
use mqtt::Qos;

use super::queue::{Queue, ReleaseOutcome, SentFrame, cost};

#[derive(Debug, Default)]
pub(super) struct Kept {
    /// Frames that the peer has only in memory, in the order of its answers.
    unstored: Vec<Unstored>,
    last_serial: u64,
    /// With a shared store: messages for the other side of a partition.
    pub(super) parked: ParkedMessages,
}

#[derive(Debug)]
struct Unstored {
    serial: u64,
    frame: SentFrame,
    /// For messages that this queue has never sent: the generation of the peer's process that has them.
    adopted_from: Option<u64>,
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
    fn add_unstored(&mut self, frame: SentFrame, adopted_from: Option<u64>) {
        self.last_serial += 1;
        self.unstored.push(Unstored { serial: self.last_serial, frame, adopted_from });
    }

    fn unstored_messages(&self) -> impl Iterator<Item = &Outbound> {
        self.unstored.iter().flat_map(|one| &one.frame.messages)
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = &Outbound> {
        self.unstored_messages().chain(&self.parked.messages)
    }
}

impl Queue {
    /// Takes [`super::queue::AckOutcome::unstored`]. The peer has dropped a frame that it did not know as a backlog, so
    /// that frame is sent again as one.
    pub(crate) fn keep_unstored(&mut self, frames: Vec<SentFrame>) {
        for mut frame in frames {
            if frame.is_backlog {
                self.kept.add_unstored(frame, None);
            } else {
                self.push_backlog(&mut frame.messages);
            }
        }
    }

    /// Takes [`super::queue::AckOutcome::copies`].
    pub(crate) fn keep_copies(&mut self, frames: Vec<SentFrame>) {
        frames.into_iter().for_each(|frame| self.kept.add_unstored(frame, None));
    }

    /// Keeps messages that this generation of the peer has got in another way.
    pub(crate) fn adopt_unstored(&mut self, messages: Vec<Outbound>, generation: u64) {
        let bytes = messages.iter().map(cost).sum();
        self.kept.add_unstored(SentFrame { messages, bytes, ..SentFrame::default() }, Some(generation));
    }

    /// Queues the adopted messages that have ended with their process.
    pub(crate) fn repeat_adopted_unless_from(&mut self, running: Option<u64>) {
        let has_ended = |one: &mut Unstored| one.adopted_from.is_some() && one.adopted_from != running;
        let messages = self.kept.unstored.extract_if(.., has_ended).flat_map(|one| one.frame.messages).collect();
        self.prepend_backlog(messages);
    }

    pub(crate) fn kept_messages(&self) -> Vec<Outbound> {
        self.kept.messages().cloned().collect()
    }

    pub(crate) fn has_kept(&self) -> bool {
        self.kept.messages().next().is_some()
    }

    pub(crate) fn unstored_count(&self) -> usize {
        self.kept.unstored.iter().map(|one| one.frame.messages.len()).sum()
    }

    /// Separates the present copies from later ones, for which an answer of the peer may be too old.
    pub(crate) fn last_unstored(&self) -> Option<u64> {
        self.kept.unstored.last().map(|one| one.serial)
    }

    /// Forgets the copies up to [`Self::last_unstored`].
    pub(crate) fn forget_unstored(&mut self, last: u64) {
        self.kept.unstored.retain(|one| one.serial > last);
    }

    /// The peer is down, so the frames count as unacknowledged again. Only a new process gets them once more.
    pub(super) fn requeue_unstored(&mut self) {
        self.sent.retain(|frame| !frame.is_done);
        for Unstored { frame, .. } in self.kept.unstored.extract_if(.., |one| one.adopted_from.is_none()) {
            self.bytes += frame.bytes;
            self.sent.push_back(SentFrame { is_copy: true, ..frame });
        }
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
        let parked = std::mem::take(&mut self.kept.parked);
        self.prepend_backlog(parked.messages);
    }

    fn prepend_backlog(&mut self, messages: Vec<Outbound>) {
        if !messages.is_empty() {
            self.bytes += messages.iter().map(cost).sum::<usize>();
            messages.into_iter().rev().for_each(|outbound| self.waiting.push_front(outbound));
            self.backlog_to = self.position();
        }
    }
}

//! Messages for one peer that wait to be sent or acknowledged. The queue is congested above its limit in bytes, and
//! workers stop reading publishers. Far above the limit it drops QoS 0. Performs no I/O.

use std::collections::VecDeque;

use brokerd_base::router::{Outbound, Outcome, Share, Ticket, TicketKind};
use mqtt::Qos;
use proto::peer::ForwardAck;

use super::batching::Batching;
use super::kept::Kept;
use super::settle::settle_frame;

const MAX_FRAME_MESSAGES: usize = 512;
/// A frame with this many bytes takes no further message.
const FRAME_BYTES: usize = 256 << 10;
/// QoS 0 is dropped above this multiple of the limit. Publishers send more before the workers stop reading them.
const QOS0_DROP_FACTOR: usize = 4;
/// Memory for an entry, without its message.
const ENTRY_BYTES: usize = 48;
/// Additional memory for an entry with shared groups. Their names are shared.
const SHARED_GROUP_OVERHEAD: usize = size_of::<Share>() + 48;

#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) number: u64,
    pub(crate) ack: bool,
    pub(crate) messages: Vec<Outbound>,
    pub(crate) is_last: bool,
    pub(crate) may_wait: bool,
    /// Whether it has messages that were queued while the peer was down.
    pub(crate) is_backlog: bool,
}

#[derive(Debug, Default)]
pub(crate) struct SentFrame {
    pub(super) number: u64,
    /// The number of messages in earlier frames. See [`Queue::position`].
    pub(super) from: u64,
    pub(crate) messages: Vec<Outbound>,
    pub(super) bytes: usize,
    pub(super) is_done: bool,
    /// See [`Batch::is_backlog`].
    pub(super) is_backlog: bool,
    /// Whether the peer has answered already, and may have the messages only in memory.
    pub(super) is_copy: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    limit: usize,
    pub(super) waiting: VecDeque<Outbound>,
    pub(super) sent: VecDeque<SentFrame>,
    pub(super) bytes: usize,
    pub(super) number: u64,
    /// The number of messages that were put into frames.
    pub(super) framed: u64,
    /// After a reconnect, frames above this number are sent again first.
    resend_after: Option<u64>,
    /// Up to this position, accepted messages may belong to sessions that have moved to other nodes.
    pub(super) in_doubt_to: u64,
    /// The limit in bytes while the peer is down and expected back.
    pub(super) away_limit: Option<usize>,
    /// In offline mode, how many of the first waiting messages are known to be for sessions.
    pub(super) examined: usize,
    /// In offline mode, the waiting messages that only a history wants.
    pub(super) for_histories: platform::hash::HashSet<mqtt::MessageId>,
    /// Up to this position, frames have to be acknowledged although no publisher waits.
    pub(super) backlog_to: u64,
    pub(crate) batching: Batching,
    /// Up to this position, messages must not wait for the commit delay of the peer.
    urgent_to: u64,
    pub(super) kept: Kept,
    /// Whether messages for shared groups stay if the peer goes down, because no worker would choose other members.
    pub(crate) keeps_jobs: bool,
}

#[derive(Debug, Default)]
pub(crate) struct AckOutcome {
    pub(crate) settled: Vec<(Ticket, Outcome)>,
    /// Accepted messages that other nodes may still need.
    pub(crate) in_doubt: Vec<Outbound>,
    /// Refused messages whose publishers have their acknowledgements already.
    pub(crate) unstored: Vec<SentFrame>,
    /// Copies of marked messages that the peer has kept, but perhaps only in memory.
    pub(crate) copies: Vec<SentFrame>,
    /// Copies of the refused messages that nobody would repeat, for plain subscribers.
    pub(crate) refused: Vec<Outbound>,
}

impl Queue {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, ..Self::default() }
    }

    /// Sets whether messages accepted from now on may belong to sessions that have moved.
    pub(crate) fn set_in_doubt(&mut self, is_doubted: bool) {
        self.in_doubt_to = if is_doubted { u64::MAX } else { self.position() };
    }

    /// Notes that the messages up to now may belong to sessions that have moved.
    pub(crate) fn doubt_queued(&mut self) {
        self.in_doubt_to = self.in_doubt_to.max(self.position());
    }

    /// Whether workers must stop reading publishers.
    pub(crate) const fn is_congested(&self) -> bool {
        self.away_limit.is_none() && self.bytes > self.limit
    }
    /// Whether workers may read publishers again.
    pub(crate) const fn is_below_half(&self) -> bool {
        self.away_limit.is_some() || self.bytes < self.limit / 2
    }

    /// Whether further messages would not fit into the next frame, or would hold up publishers.
    pub(crate) fn fills_a_frame(&self) -> bool {
        self.waiting.len() >= MAX_FRAME_MESSAGES || self.bytes >= FRAME_BYTES.min(self.limit / 2)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(crate) fn depth(&self) -> (u64, u64) {
        let sent = self.sent.iter().filter(|sent| !sent.is_done).map(|sent| sent.messages.len());
        ((self.waiting.len() + sent.sum::<usize>()) as u64, self.bytes as u64)
    }

    /// The number of messages queued so far. It separates them from later ones.
    pub(crate) fn position(&self) -> u64 {
        self.framed + self.waiting.len() as u64
    }
    pub(crate) fn is_acked_up_to(&self, mark: u64) -> bool {
        self.is_empty() || self.first_unacked() >= mark
    }
    pub(crate) fn first_unacked(&self) -> u64 {
        self.sent.iter().find(|sent| !sent.is_done).map_or(self.framed, |sent| sent.from)
    }

    #[cfg(test)]
    pub(crate) fn is_all_sent(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues the messages of a worker's turn. Returns how many QoS 0 messages were dropped because the queue is full.
    pub(crate) fn push(&mut self, batch: &mut Vec<Outbound>) -> u64 {
        let mut dropped = 0;
        for outbound in batch.drain(..) {
            if self.bytes / QOS0_DROP_FACTOR > self.limit && may_drop(&outbound) {
                dropped += 1;
                continue;
            }
            self.bytes += cost(&outbound);
            self.waiting.push_back(outbound);
        }
        dropped
    }

    /// Makes the peer commit the queued messages at once.
    pub(crate) fn set_urgent(&mut self) {
        self.urgent_to = self.position();
    }

    /// The next frame to write. A frame with a ticket is kept until its acknowledgement.
    pub(crate) fn next(&mut self) -> Option<Batch> {
        if let Some(after) = self.resend_after {
            let place = self.sent.partition_point(|sent| sent.number <= after);
            if let Some(place) = (place..self.sent.len()).find(|place| !self.sent[*place].is_done) {
                let sent = &self.sent[place];
                let frame = self.batch(sent.number, sent.from, &sent.messages);
                self.resend_after = Some(frame.number);
                self.sent[place].is_backlog = frame.is_backlog;
                self.sent[place].is_copy = false;
                return Some(frame);
            }
            self.resend_after = None;
        }
        let (mut messages, mut bytes, mut texts) = (Vec::new(), 0, 0);
        // A peer refuses a frame as a whole, but a full one must accept deletions.
        let has_deletions = self.waiting.front().is_some_and(is_deletion);
        // A full peer must also accept a backlog, but no new messages with it.
        let has_backlog = self.waiting.front().is_some_and(is_redirected_backlog);
        let is_alike =
            |next: &mut Outbound| is_deletion(next) == has_deletions && is_redirected_backlog(next) == has_backlog;
        let most = match self.backlog_to.saturating_sub(self.framed) {
            0 => MAX_FRAME_MESSAGES,
            backlog => backlog.min(MAX_FRAME_MESSAGES as u64) as usize,
        };
        while messages.len() < most && bytes + texts < FRAME_BYTES {
            let Some(outbound) = self.waiting.pop_front_if(is_alike) else {
                break;
            };
            bytes += cost(&outbound);
            texts += group_name_bytes(&outbound);
            messages.push(outbound);
        }
        if messages.is_empty() {
            return None;
        }
        self.number += 1;
        let from = self.framed;
        self.framed += messages.len() as u64;
        let frame = self.batch(self.number, from, &messages);
        if frame.ack {
            let Batch { number, is_backlog, .. } = frame;
            self.sent.push_back(SentFrame { number, from, messages, bytes, is_backlog, ..SentFrame::default() });
        } else {
            self.bytes -= bytes;
        }
        Some(frame)
    }

    /// Continues on a new link to the same generation, which has received all frames up to `received`.
    pub(crate) const fn resume(&mut self, received: u64) {
        self.resend_after = Some(received);
    }

    fn batch(&self, number: u64, from: u64, messages: &[Outbound]) -> Batch {
        let is_awaited = |one: &Outbound| {
            // The wills of a stopping node have no tickets, but the workers of the peer may have ended too.
            let has_no_publisher = || from < self.in_doubt_to.max(self.backlog_to) || one.message.is_unrepeatable();
            one.ticket.is_some() || one.message.qos > Qos::AtMostOnce && has_no_publisher()
        };
        let is_last = self.resend_after.is_none() && self.waiting.is_empty();
        let (ack, may_wait) = (messages.iter().any(is_awaited), from >= self.urgent_to);
        let is_backlog = from < self.backlog_to || messages.first().is_some_and(is_redirected_backlog);
        Batch { number, ack, messages: messages.to_vec(), is_last, may_wait, is_backlog }
    }

    /// Removes the acknowledged frames and reports accepted and refused messages.
    pub(crate) fn on_ack(&mut self, ack: &ForwardAck) -> AckOutcome {
        let (mut acked, doubted) = (AckOutcome::default(), self.in_doubt_to);
        let refused = ack.refused.iter().map(|one| ((one.number, one.index), one.why)).collect();
        let upper = self.sent.partition_point(|sent| sent.number <= ack.up_to);
        for sent in self.sent.range_mut(..upper) {
            self.bytes -= settle_frame(sent, &refused, doubted, &mut acked);
        }
        for number in &ack.also {
            if let Ok(place) = self.sent.binary_search_by_key(number, |sent| sent.number) {
                self.bytes -= settle_frame(&mut self.sent[place], &refused, doubted, &mut acked);
            }
        }
        while self.sent.pop_front_if(|sent| sent.is_done).is_some() {}
        acked
    }

    /// Empties the queue of a failed peer. Returns all unacknowledged messages in order, without QoS 0.
    pub(crate) fn take(&mut self) -> Vec<Outbound> {
        self.requeue_unstored();
        self.repeat_adopted_unless_from(None);
        let mark = self.position();
        let sent = self.sent.drain(..).filter(|sent| !sent.is_done).flat_map(|sent| sent.messages);
        let left = sent.chain(self.waiting.drain(..)).filter(|outbound| !may_drop(outbound));
        let left = std::mem::take(&mut self.kept.parked).messages.into_iter().chain(left).collect();
        self.framed = mark;
        self.away_limit = None;
        self.bytes = 0;
        self.resend_after = None;
        left
    }

    /// Releases all messages, because the peer is gone.
    pub(crate) fn release(&mut self) -> ReleaseOutcome {
        self.requeue_unstored();
        self.repeat_adopted_unless_from(None);
        self.framed = self.position();
        let sent = self.sent.drain(..).filter(|sent| !sent.is_done).flat_map(|sent| sent.messages);
        let mut released = ReleaseOutcome::default();
        // The peer may have delivered a sent message to a group member. QoS 2 allows no duplicate for another. But a
        // partitioned peer has rarely received the message, and its members may have moved to other nodes.
        let most = if self.away_limit.is_some() { Qos::ExactlyOnce } else { Qos::AtLeastOnce };
        sent.for_each(|outbound| released.add(outbound, most));
        self.waiting.drain(..).for_each(|outbound| released.add(outbound, Qos::ExactlyOnce));
        self.away_limit = None;
        self.bytes = 0;
        self.resend_after = None;
        released
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReleaseOutcome {
    pub(crate) settled: Vec<(Ticket, Outcome)>,
    /// Number of messages above QoS 0 that are lost.
    pub(crate) lost: u64,
    /// Messages of shared groups, for members on other nodes.
    pub(crate) for_groups: Vec<Outbound>,
}

impl ReleaseOutcome {
    /// Adds a message. One for a shared group goes to another member, unless its QoS is above `most`.
    pub(crate) fn add(&mut self, outbound: Outbound, most: Qos) {
        let share = outbound.share.as_ref().filter(|share| !share.serve.is_empty() && outbound.message.qos <= most);
        let is_whole = share.is_some_and(|share| share.only_groups);
        self.lost += u64::from(outbound.message.qos != Qos::AtMostOnce && !is_whole);
        if share.is_some() {
            self.for_groups.push(outbound);
        } else {
            self.settled.extend(outbound.ticket.map(|ticket| (ticket, Outcome::Done)));
        }
    }
}

fn is_deletion(outbound: &Outbound) -> bool {
    outbound.message.retain && outbound.message.payload().is_empty()
}

pub(super) fn is_redirected_backlog(outbound: &Outbound) -> bool {
    TicketKind::of(outbound.ticket) == TicketKind::Backlog
}

/// At QoS 0, only wills have a ticket.
fn may_drop(outbound: &Outbound) -> bool {
    outbound.message.qos == Qos::AtMostOnce && outbound.ticket.is_none()
}

pub(super) fn cost(outbound: &Outbound) -> usize {
    outbound.message.heap_size() + ENTRY_BYTES + outbound.share.as_ref().map_or(0, |_| SHARED_GROUP_OVERHEAD)
}

/// Bytes of the group names sent with a message. They count towards the frame, because clients choose their length.
pub(crate) fn group_name_bytes(outbound: &Outbound) -> usize {
    let groups = outbound.share.iter().flat_map(|share| share.serve.iter().chain(&share.served));
    groups.map(|group| group.len()).sum()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;

    use mqtt::Message;
    use proto::peer::ForwardRefused;
    use proto::peer::forward_refused::Why;

    use super::*;

    fn outbound(token: u64, qos: Qos) -> Outbound {
        let mut message = Message::new("t", &[], &[b'x'; 100]);
        message.qos = qos;
        let ticket = (qos != Qos::AtMostOnce).then_some(Ticket::new(0, token));
        Outbound { message: Arc::new(message), ticket, share: None, retained_at: 0 }
    }
    fn ack_up_to(number: u64) -> ForwardAck {
        ForwardAck { up_to: number, ..ForwardAck::default() }
    }
    fn done(token: u64) -> (Ticket, Outcome) {
        (Ticket::new(0, token), Outcome::Done)
    }
    fn three_frames() -> Queue {
        let mut queue = Queue::new(1 << 20);
        for token in 1..=3 {
            queue.push(&mut vec![outbound(token, Qos::AtLeastOnce)]);
            queue.next().unwrap();
        }
        queue
    }

    #[test]
    fn only_frames_without_urgent_messages_may_wait() {
        let mut queue = Queue::new(1 << 20);
        queue.push(&mut (0..=MAX_FRAME_MESSAGES as u64).map(|token| outbound(token, Qos::AtLeastOnce)).collect());
        queue.set_urgent();
        queue.push(&mut vec![outbound(1000, Qos::AtLeastOnce)]);
        assert_eq!([(); 2].map(|()| queue.next().unwrap().may_wait), [false, false]);
        queue.push(&mut vec![outbound(1001, Qos::AtLeastOnce)]);
        assert!(queue.next().unwrap().may_wait);
    }

    #[test]
    fn deletions_share_a_frame_only_with_each_other() {
        let deletion = |token| {
            let mut message = Message::new("t", &[], &[]);
            message.retain = true;
            Outbound { message: Arc::new(message), ..outbound(token, Qos::AtLeastOnce) }
        };
        let mut queue = Queue::new(1 << 20);
        queue.push(&mut vec![outbound(1, Qos::AtLeastOnce), deletion(2), deletion(3), outbound(4, Qos::AtLeastOnce)]);
        let sizes: Vec<usize> = std::iter::from_fn(|| Some(queue.next()?.messages.len())).collect();
        assert_eq!(sizes, [1, 2, 1]);
    }

    #[test]
    fn will_without_a_ticket_stays_until_its_acknowledgement() {
        let mut will = Outbound { ticket: None, ..outbound(1, Qos::AtLeastOnce) };
        Arc::make_mut(&mut will.message).id = brokerd_base::registry::will_id("c", Default::default());
        let mut queue = Queue::new(1 << 20);
        queue.push(&mut vec![will]);
        assert!(queue.next().unwrap().ack && !queue.is_empty());
        queue.on_ack(&ack_up_to(1));
        assert!(queue.is_empty());
    }

    #[test]
    fn overfull_peer_queue_drops_qos_0() {
        let mut queue = Queue::new(1_000);
        assert_eq!(queue.push(&mut (0..20).map(|token| outbound(token, Qos::AtLeastOnce)).collect()), 0);
        assert!(queue.is_congested());
        assert_eq!(queue.push(&mut vec![outbound(0, Qos::AtMostOnce), outbound(21, Qos::ExactlyOnce)]), 1);
        let mut less = Queue::new(1_000);
        assert_eq!(less.push(&mut (0..10).map(|token| outbound(token, Qos::AtMostOnce)).collect()), 0);
        assert!(less.is_congested());
        let frame = queue.next().unwrap();
        assert_eq!((frame.number, frame.ack, frame.messages.len()), (1, true, 21));
        assert!(queue.is_congested(), "what is not acknowledged counts");
        assert_eq!(queue.on_ack(&ack_up_to(1)).settled.len(), 21);
        assert!(queue.is_below_half());
        assert_eq!(queue.bytes, 0);
    }

    #[test]
    fn group_names_count_towards_frame_size() {
        let mut queue = Queue::new(1 << 20);
        let share = Arc::new(Share { serve: vec!["g".repeat(60_000).into(); 3], ..Share::default() });
        queue.push(
            &mut (0..5).map(|_| Outbound { share: Some(share.clone()), ..outbound(0, Qos::AtMostOnce) }).collect(),
        );
        let frames: Vec<usize> = std::iter::from_fn(|| queue.next()).map(|frame| frame.messages.len()).collect();
        assert_eq!(frames, [2, 2, 1]);
    }

    #[test]
    fn qos_0_frame_needs_no_ack() {
        let mut queue = Queue::new(1_000);
        queue.push(&mut vec![outbound(0, Qos::AtMostOnce)]);
        assert!(!queue.next().unwrap().ack);
        assert_eq!(queue.bytes, 0);
        queue.resume(0);
        assert!(queue.next().is_none());
    }

    #[test]
    fn unacked_frames_are_resent_first() {
        let mut queue = three_frames();
        queue.push(&mut vec![outbound(4, Qos::AtLeastOnce)]);
        queue.resume(1);
        let numbers: Vec<u64> = std::iter::from_fn(|| queue.next()).map(|frame| frame.number).collect();
        assert_eq!(numbers, [2, 3, 4]);
        assert_eq!(queue.on_ack(&ack_up_to(4)).settled, [done(1), done(2), done(3), done(4)]);
    }

    #[test]
    fn repeated_ack_settles_frame_once() {
        let mut queue = three_frames();
        let also = ForwardAck { also: vec![2, 2, 77], ..ForwardAck::default() };
        assert_eq!(queue.on_ack(&also).settled, [done(2)]);
        assert_eq!(queue.on_ack(&also).settled, []);
        queue.resume(0);
        let numbers: Vec<u64> = std::iter::from_fn(|| queue.next()).map(|frame| frame.number).collect();
        assert_eq!(numbers, [1, 3]);
        assert_eq!(queue.on_ack(&ack_up_to(3)).settled, [done(1), done(3)]);
        assert_eq!(queue.bytes, 0);
    }

    #[test]
    fn in_doubt_messages_are_settled_by_redelivery() {
        let mut queue = Queue::new(10_000);
        queue.set_in_doubt(true);
        let silent = Outbound { ticket: None, ..outbound(2, Qos::AtLeastOnce) };
        queue.push(&mut vec![outbound(1, Qos::AtLeastOnce), silent]);
        let frame = queue.next().unwrap();
        let refused = vec![ForwardRefused { number: frame.number, index: 0, ..ForwardRefused::default() }];
        let acked = queue.on_ack(&ForwardAck { up_to: frame.number, refused, ..ForwardAck::default() });
        assert_eq!(acked.settled, [(Ticket::new(0, 1), Outcome::Full)], "it could not be kept there");
        assert_eq!(acked.in_doubt.len(), 1);
        queue.push(&mut vec![outbound(3, Qos::ExactlyOnce)]);
        queue.set_in_doubt(false);
        queue.push(&mut vec![outbound(4, Qos::AtLeastOnce)]);
        let first = queue.next().unwrap().number;
        let acked = queue.on_ack(&ack_up_to(first));
        assert!(acked.settled.is_empty() && acked.in_doubt.len() == 2, "one frame: {acked:?}");
        queue.push(&mut vec![Outbound { ticket: None, ..outbound(5, Qos::AtLeastOnce) }]);
        assert!(!queue.next().unwrap().ack, "nobody waits for it any more");
        queue.push(&mut vec![outbound(6, Qos::AtLeastOnce)]);
        let last = queue.next().unwrap().number;
        assert_eq!(queue.on_ack(&ack_up_to(last)).settled, [done(6)]);
    }

    #[test]
    fn refused_message_is_reported_as_full() {
        let mut queue = three_frames();
        for (number, why, outcome) in [(1, Why::Full, Outcome::FullThere), (2, Why::StoreDown, Outcome::Down)] {
            let refused = vec![ForwardRefused { number, index: 0, why: why.into() }];
            let settled = queue.on_ack(&ForwardAck { up_to: number, refused, ..ForwardAck::default() }).settled;
            assert_eq!(settled, [(Ticket::new(0, number), outcome)]);
        }
    }

    #[test]
    fn group_messages_of_lost_peer_go_to_others() {
        let mut queue = Queue::new(1 << 20);
        let shared = |token, qos| {
            let share = brokerd_base::router::Share {
                serve: vec![Arc::from("$share/g/t")],
                only_groups: true,
                ..Default::default()
            };
            Outbound { share: Some(Arc::new(share)), ..outbound(token, qos) }
        };
        queue.push(&mut vec![shared(1, Qos::AtLeastOnce), shared(2, Qos::ExactlyOnce)]);
        queue.next().unwrap();
        queue.push(&mut vec![shared(3, Qos::AtLeastOnce), shared(4, Qos::ExactlyOnce), shared(5, Qos::AtMostOnce)]);
        let released = queue.release();
        let tokens: Vec<_> = released.for_groups.iter().map(|left| left.ticket.map(|ticket| ticket.token)).collect();
        assert_eq!(tokens, [Some(1), Some(3), Some(4), None]);
        assert_eq!((released.settled, released.lost), (vec![done(2)], 1));
    }

    #[test]
    fn release_settles_tickets_and_counts_losses() {
        let mut queue = three_frames();
        queue.push(&mut vec![outbound(4, Qos::AtLeastOnce), outbound(0, Qos::AtMostOnce)]);
        queue.on_ack(&ack_up_to(1));
        let released = queue.release();
        assert_eq!((released.settled, released.lost), (vec![done(2), done(3), done(4)], 3));
        assert!(released.for_groups.is_empty());
        assert_eq!(queue.bytes, 0);
        queue.push(&mut vec![outbound(5, Qos::AtLeastOnce)]);
        assert_eq!(queue.next().unwrap().number, 4, "numbers go on rising for the same peer");
    }
}

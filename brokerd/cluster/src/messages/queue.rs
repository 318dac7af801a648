//! Messages for one peer that wait to be sent or acknowledged. The queue is congested above its limit in bytes, and
//! workers stop reading publishers. Far above the limit it drops QoS 0. Performs no I/O.

use std::collections::{BTreeMap, VecDeque};

use brokerd_base::router::{Outbound, Outcome, Share, Ticket};
use mqtt::Qos;
use proto::peer::forward_refused::Why;
use proto::peer::{ForwardAck, ForwardRefused};

use super::batching::Batching;

const FRAME_MESSAGES: usize = 512;
/// A frame with this many bytes takes no further message.
const FRAME_BYTES: usize = 256 << 10;
/// QoS 0 is dropped above this multiple of the limit. Publishers send more before the workers stop reading them.
const ON_THE_WAY: usize = 4;
/// Memory for an entry, without its message.
const ENTRY: usize = 48;
/// Additional memory for an entry with shared groups. Their names are shared.
const SHARE: usize = size_of::<Share>() + 48;

#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) number: u64,
    pub(crate) ack: bool,
    pub(crate) messages: Vec<Outbound>,
    pub(crate) is_last: bool,
    pub(crate) may_wait: bool,
}

#[derive(Debug)]
pub(super) struct Sent {
    pub(super) number: u64,
    /// The number of messages in earlier frames. See [`Queue::position`].
    pub(super) from: u64,
    pub(super) messages: Vec<Outbound>,
    pub(super) bytes: usize,
    pub(super) is_done: bool,
}

#[derive(Debug)]
pub(crate) struct Queue {
    bound: usize,
    pub(super) waiting: VecDeque<Outbound>,
    pub(super) sent: VecDeque<Sent>,
    pub(super) bytes: usize,
    pub(super) number: u64,
    /// The number of messages that were put into frames.
    pub(super) framed: u64,
    /// After a reconnect, frames above this number are sent again first.
    resend_after: Option<u64>,
    /// Up to this position, accepted messages may belong to sessions that have moved to other nodes.
    pub(super) doubted: u64,
    /// The limit in bytes while the peer is down and expected back.
    pub(super) away: Option<usize>,
    /// Up to this position, frames have to be acknowledged although no publisher waits.
    pub(super) kept: u64,
    pub(crate) batching: Batching,
    /// Up to this position, messages must not wait for the commit delay of the peer.
    urgent: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Acked {
    pub(crate) settled: Vec<(Ticket, Outcome)>,
    /// Accepted messages that other nodes may still need.
    pub(crate) doubted: Vec<Outbound>,
}

impl Queue {
    pub(crate) const fn new(bound: usize) -> Self {
        Self {
            bound,
            waiting: VecDeque::new(),
            sent: VecDeque::new(),
            bytes: 0,
            number: 0,
            framed: 0,
            resend_after: None,
            doubted: 0,
            away: None,
            kept: 0,
            batching: Batching::OFF,
            urgent: 0,
        }
    }

    /// Sets whether messages accepted from now on may belong to sessions that have moved.
    pub(crate) fn doubt(&mut self, is_doubted: bool) {
        self.doubted = if is_doubted { u64::MAX } else { self.mark() };
    }

    /// Whether workers must stop reading publishers.
    pub(crate) const fn is_above(&self) -> bool {
        self.away.is_none() && self.bytes > self.bound
    }
    /// Whether workers may read publishers again.
    pub(crate) const fn is_below_half(&self) -> bool {
        self.away.is_some() || self.bytes < self.bound / 2
    }

    /// Whether further messages would not fit into the next frame, or would hold up publishers.
    pub(crate) fn fills_a_frame(&self) -> bool {
        self.waiting.len() >= FRAME_MESSAGES || self.bytes >= FRAME_BYTES.min(self.bound / 2)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(crate) fn depth(&self) -> (u64, u64) {
        let sent = self.sent.iter().filter(|sent| !sent.is_done).map(|sent| sent.messages.len());
        ((self.waiting.len() + sent.sum::<usize>()) as u64, self.bytes as u64)
    }

    /// The number of messages queued so far. It separates them from later ones.
    pub(crate) fn mark(&self) -> u64 {
        self.framed + self.waiting.len() as u64
    }
    pub(crate) fn is_past(&self, mark: u64) -> bool {
        let first = self.sent.iter().find(|sent| !sent.is_done).map_or(self.framed, |sent| sent.from);
        self.is_empty() || first >= mark
    }

    #[cfg(test)]
    pub(crate) fn is_all_sent(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues the messages of a worker's turn. Returns how many QoS 0 messages were dropped because the queue is full.
    pub(crate) fn push(&mut self, batch: &mut Vec<Outbound>) -> u64 {
        let mut dropped = 0;
        for outbound in batch.drain(..) {
            if self.bytes / ON_THE_WAY > self.bound && may_be_lost(&outbound) {
                dropped += 1;
                continue;
            }
            self.bytes += cost(&outbound);
            self.waiting.push_back(outbound);
        }
        dropped
    }

    /// Makes the peer commit the queued messages at once.
    pub(crate) fn hurry(&mut self) {
        self.urgent = self.mark();
    }

    /// The next frame to write. A frame with a ticket is kept until its acknowledgement.
    pub(crate) fn next(&mut self) -> Option<Batch> {
        if let Some(after) = self.resend_after {
            let place = self.sent.partition_point(|sent| sent.number <= after);
            if let Some(sent) = self.sent.range(place..).find(|sent| !sent.is_done) {
                self.resend_after = Some(sent.number);
                return Some(self.batch(sent.number, sent.from, &sent.messages));
            }
            self.resend_after = None;
        }
        let (mut messages, mut bytes, mut texts) = (Vec::new(), 0, 0);
        while messages.len() < FRAME_MESSAGES && bytes + texts < FRAME_BYTES {
            let Some(outbound) = self.waiting.pop_front() else {
                break;
            };
            bytes += cost(&outbound);
            texts += texts_of(&outbound);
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
            self.sent.push_back(Sent { number: self.number, from, messages, bytes, is_done: false });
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
            one.ticket.is_some() || (from < self.doubted.max(self.kept) && one.message.qos > Qos::AtMostOnce)
        };
        let is_last = self.resend_after.is_none() && self.waiting.is_empty();
        let (ack, may_wait) = (messages.iter().any(is_awaited), from >= self.urgent);
        Batch { number, ack, messages: messages.to_vec(), is_last, may_wait }
    }

    /// Removes the acknowledged frames and reports accepted and refused messages.
    pub(crate) fn acked(&mut self, ack: &ForwardAck) -> Acked {
        let (mut acked, doubted) = (Acked::default(), self.doubted);
        let outcome = |one: &ForwardRefused| if one.why() == Why::Full { Outcome::FullThere } else { Outcome::Full };
        let refused = ack.refused.iter().map(|one| ((one.number, one.index), outcome(one))).collect();
        let upper = self.sent.partition_point(|sent| sent.number <= ack.up_to);
        for sent in self.sent.range_mut(..upper) {
            self.bytes -= finish(sent, &refused, doubted, &mut acked);
        }
        for number in &ack.also {
            if let Ok(place) = self.sent.binary_search_by_key(number, |sent| sent.number) {
                self.bytes -= finish(&mut self.sent[place], &refused, doubted, &mut acked);
            }
        }
        while self.sent.pop_front_if(|sent| sent.is_done).is_some() {}
        acked
    }

    /// Empties the queue of a failed peer. Returns all unacknowledged messages in order, without QoS 0.
    pub(crate) fn take(&mut self) -> Vec<Outbound> {
        let mark = self.mark();
        let sent = self.sent.drain(..).filter(|sent| !sent.is_done).flat_map(|sent| sent.messages);
        let left = sent.chain(self.waiting.drain(..)).filter(|outbound| !may_be_lost(outbound));
        let left = left.collect();
        self.framed = mark;
        self.away = None;
        self.bytes = 0;
        self.resend_after = None;
        left
    }

    /// Releases all messages, because the peer is gone.
    pub(crate) fn release(&mut self) -> Released {
        self.framed = self.mark();
        let sent = self.sent.drain(..).filter(|sent| !sent.is_done).flat_map(|sent| sent.messages);
        let mut released = Released::default();
        // The peer may have delivered a sent message to a group member. QoS 2 allows no duplicate for another. But a
        // partitioned peer has rarely received the message, and its members may have moved to other nodes.
        let most = if self.away.is_some() { Qos::ExactlyOnce } else { Qos::AtLeastOnce };
        sent.for_each(|outbound| released.add(outbound, most));
        self.waiting.drain(..).for_each(|outbound| released.add(outbound, Qos::ExactlyOnce));
        self.away = None;
        self.bytes = 0;
        self.resend_after = None;
        released
    }
}

#[derive(Debug, Default)]
pub(crate) struct Released {
    pub(crate) settled: Vec<(Ticket, Outcome)>,
    /// Number of messages above QoS 0 that are lost.
    pub(crate) lost: u64,
    /// Messages of shared groups, for members on other nodes.
    pub(crate) for_groups: Vec<Outbound>,
}

impl Released {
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

/// At QoS 0, only wills have a ticket.
fn may_be_lost(outbound: &Outbound) -> bool {
    outbound.message.qos == Qos::AtMostOnce && outbound.ticket.is_none()
}

pub(super) fn cost(outbound: &Outbound) -> usize {
    outbound.message.heap_size() + ENTRY + outbound.share.as_ref().map_or(0, |_| SHARE)
}

/// Bytes of the group names sent with a message. They count towards the frame, because clients choose their length.
fn texts_of(outbound: &Outbound) -> usize {
    let groups = outbound.share.iter().flat_map(|share| share.serve.iter().chain(&share.served));
    groups.map(|group| group.len()).sum()
}

/// Settles a frame once and returns the bytes freed. `refused` has frame numbers and positions in the frame.
fn finish(sent: &mut Sent, refused: &BTreeMap<(u64, u32), Outcome>, doubted: u64, acked: &mut Acked) -> usize {
    if std::mem::replace(&mut sent.is_done, true) {
        return 0;
    }
    for (index, mut outbound) in (0..).zip(std::mem::take(&mut sent.messages)) {
        let outcome = refused.get(&(sent.number, index)).copied().unwrap_or(Outcome::Done);
        let is_whole = outbound.share.take().is_some_and(|share| share.only_groups);
        if sent.from < doubted && outbound.message.qos > Qos::AtMostOnce && outcome == Outcome::Done && !is_whole {
            acked.doubted.push(outbound); // the shared groups are already served
        } else if let Some(ticket) = outbound.ticket {
            acked.settled.push((ticket, outcome));
        }
    }
    sent.bytes
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;

    use mqtt::Message;

    use super::*;

    fn outbound(token: u64, qos: Qos) -> Outbound {
        let mut message = Message::new("t", &[], &[b'x'; 100]);
        message.qos = qos;
        let ticket = (qos != Qos::AtMostOnce).then_some(Ticket { worker: 0, token });
        Outbound { message: Arc::new(message), ticket, share: None, retained_at: 0 }
    }
    fn up_to(number: u64) -> ForwardAck {
        ForwardAck { up_to: number, ..ForwardAck::default() }
    }
    fn done(token: u64) -> (Ticket, Outcome) {
        (Ticket { worker: 0, token }, Outcome::Done)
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
        queue.push(&mut (0..=FRAME_MESSAGES as u64).map(|token| outbound(token, Qos::AtLeastOnce)).collect());
        queue.hurry();
        queue.push(&mut vec![outbound(1000, Qos::AtLeastOnce)]);
        assert_eq!([(); 2].map(|()| queue.next().unwrap().may_wait), [false, false]);
        queue.push(&mut vec![outbound(1001, Qos::AtLeastOnce)]);
        assert!(queue.next().unwrap().may_wait);
    }

    #[test]
    fn overfull_peer_queue_drops_qos_0() {
        let mut queue = Queue::new(1_000);
        assert_eq!(queue.push(&mut (0..20).map(|token| outbound(token, Qos::AtLeastOnce)).collect()), 0);
        assert!(queue.is_above());
        assert_eq!(queue.push(&mut vec![outbound(0, Qos::AtMostOnce), outbound(21, Qos::ExactlyOnce)]), 1);
        let mut less = Queue::new(1_000);
        assert_eq!(less.push(&mut (0..10).map(|token| outbound(token, Qos::AtMostOnce)).collect()), 0);
        assert!(less.is_above());
        let frame = queue.next().unwrap();
        assert_eq!((frame.number, frame.ack, frame.messages.len()), (1, true, 21));
        assert!(queue.is_above(), "what is not acknowledged counts");
        assert_eq!(queue.acked(&up_to(1)).settled.len(), 21);
        assert!(queue.is_below_half());
        assert_eq!(queue.bytes, 0);
    }

    #[test]
    fn the_names_of_shared_groups_count_for_the_length_of_a_frame() {
        let mut queue = Queue::new(1 << 20);
        let share = Arc::new(Share { serve: vec!["g".repeat(60_000).into(); 3], ..Share::default() });
        queue.push(
            &mut (0..5).map(|_| Outbound { share: Some(share.clone()), ..outbound(0, Qos::AtMostOnce) }).collect(),
        );
        let frames: Vec<usize> = std::iter::from_fn(|| queue.next()).map(|frame| frame.messages.len()).collect();
        assert_eq!(frames, [2, 2, 1]);
    }

    #[test]
    fn a_frame_of_qos_0_asks_for_no_acknowledgement_and_is_not_kept() {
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
        assert_eq!(queue.acked(&up_to(4)).settled, [done(1), done(2), done(3), done(4)]);
    }

    #[test]
    fn a_frame_is_settled_once_however_often_it_is_acknowledged() {
        let mut queue = three_frames();
        let also = ForwardAck { also: vec![2, 2, 77], ..ForwardAck::default() };
        assert_eq!(queue.acked(&also).settled, [done(2)]);
        assert_eq!(queue.acked(&also).settled, []);
        queue.resume(0);
        let numbers: Vec<u64> = std::iter::from_fn(|| queue.next()).map(|frame| frame.number).collect();
        assert_eq!(numbers, [1, 3]);
        assert_eq!(queue.acked(&up_to(3)).settled, [done(1), done(3)]);
        assert_eq!(queue.bytes, 0);
    }

    #[test]
    fn doubted_messages_are_settled_by_redelivery() {
        let mut queue = Queue::new(10_000);
        queue.doubt(true);
        let silent = Outbound { ticket: None, ..outbound(2, Qos::AtLeastOnce) };
        queue.push(&mut vec![outbound(1, Qos::AtLeastOnce), silent]);
        let frame = queue.next().unwrap();
        let refused = vec![ForwardRefused { number: frame.number, index: 0, ..ForwardRefused::default() }];
        let acked = queue.acked(&ForwardAck { up_to: frame.number, refused, ..ForwardAck::default() });
        assert_eq!(acked.settled, [(Ticket { worker: 0, token: 1 }, Outcome::Full)], "it could not be kept there");
        assert_eq!(acked.doubted.len(), 1);
        queue.push(&mut vec![outbound(3, Qos::ExactlyOnce)]);
        queue.doubt(false);
        queue.push(&mut vec![outbound(4, Qos::AtLeastOnce)]);
        let first = queue.next().unwrap().number;
        let acked = queue.acked(&up_to(first));
        assert!(acked.settled.is_empty() && acked.doubted.len() == 2, "one frame: {acked:?}");
        queue.push(&mut vec![Outbound { ticket: None, ..outbound(5, Qos::AtLeastOnce) }]);
        assert!(!queue.next().unwrap().ack, "nobody waits for it any more");
        queue.push(&mut vec![outbound(6, Qos::AtLeastOnce)]);
        let last = queue.next().unwrap().number;
        assert_eq!(queue.acked(&up_to(last)).settled, [done(6)]);
    }

    #[test]
    fn a_refused_message_is_told_as_full() {
        let mut queue = three_frames();
        for (number, why, outcome) in [(1, Why::Full, Outcome::FullThere), (2, Why::StoreDown, Outcome::Full)] {
            let refused = vec![ForwardRefused { number, index: 0, why: why.into() }];
            let settled = queue.acked(&ForwardAck { up_to: number, refused, ..ForwardAck::default() }).settled;
            assert_eq!(settled, [(Ticket { worker: 0, token: number }, outcome)]);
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
    fn release_tells_everyone_and_counts_what_was_lost() {
        let mut queue = three_frames();
        queue.push(&mut vec![outbound(4, Qos::AtLeastOnce), outbound(0, Qos::AtMostOnce)]);
        queue.acked(&up_to(1));
        let released = queue.release();
        assert_eq!((released.settled, released.lost), (vec![done(2), done(3), done(4)], 3));
        assert!(released.for_groups.is_empty());
        assert_eq!(queue.bytes, 0);
        queue.push(&mut vec![outbound(5, Qos::AtLeastOnce)]);
        assert_eq!(queue.next().unwrap().number, 4, "numbers go on rising for the same peer");
    }
}

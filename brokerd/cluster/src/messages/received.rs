//! Tracks the frames received from one peer. Each frame is accepted once, however often it is sent, and acknowledged
//! when its deliveries are complete.

use std::collections::{BTreeSet, VecDeque};

use proto::peer::{ForwardAck, ForwardRefused};

/// Limit for messages whose refusal was reported, kept to repeat the report on a new link.
const MAX_REFUSED: usize = 65_536;
/// An acknowledgement ends after this many refused messages. Each takes a dozen bytes, and control frames are limited.
const MAX_REFUSED_PER_ACK: usize = 4_096;

/// The frames of one generation of a peer. The peer's unacknowledged frames limit its size.
#[derive(Debug, Default)]
pub(crate) struct ReceivedFrames {
    generation: u64,
    highest: u64,
    pending: BTreeSet<u64>,
    /// Completed frames above the lowest pending one.
    done: BTreeSet<u64>,
    /// The frames in `done` that are not yet acknowledged.
    unacked: Vec<u64>,
    acked_up_to: u64,
    /// Refused frames, with their number of messages and the reason: the latest reported frames, then all unreported
    /// ones.
    refused: VecDeque<(u64, usize, i32)>,
    unacked_refused: usize,
    refused_messages: usize,
}

impl ReceivedFrames {
    /// The highest frame number accepted from this generation. Another generation resets the state.
    pub(crate) fn resume_point(&mut self, generation: u64) -> u64 {
        if generation != self.generation {
            *self = Self { generation, ..Self::default() };
        }
        self.highest
    }

    /// Accepts a frame and returns whether it is new. With `ack`, the frame stays pending until it is done.
    pub(crate) fn accept(&mut self, generation: u64, number: u64, ack: bool) -> bool {
        if generation != self.generation || number <= self.highest {
            return false;
        }
        self.highest = number;
        if ack {
            self.pending.insert(number);
        }
        true
    }

    pub(crate) fn refuse(&mut self, generation: u64, number: u64, count: usize, why: impl Into<i32>) {
        if generation != self.generation {
            return;
        }
        self.refused.push_back((number, count, why.into()));
        self.unacked_refused += 1;
        self.refused_messages += count;
        while self.refused_messages > MAX_REFUSED && self.refused.len() > self.unacked_refused {
            self.refused_messages -= self.refused.pop_front().map_or(0, |(_, count, _)| count);
        }
    }

    /// Marks a frame as processed. Ignores late reports about an earlier generation.
    pub(crate) fn mark_done(&mut self, generation: u64, number: u64) {
        if generation != self.generation || !self.pending.remove(&number) {
            return;
        }
        let up_to = self.done_up_to();
        if number > up_to {
            self.done.insert(number);
            self.unacked.push(number);
        }
        self.done = self.done.split_off(&up_to.saturating_add(1));
    }

    /// The next acknowledgement, limited to one frame. Call this until it returns `None`.
    pub(crate) fn next_ack(&mut self) -> Option<ForwardAck> {
        let (frames, refused) = self.next_refused();
        if self.unacked_refused > 0 {
            // `up_to` must not advance yet. The sender treats every covered frame as stored, unless the same
            // acknowledgement refuses it.
            return Some(ForwardAck { up_to: self.acked_up_to, also: frames, refused });
        }
        let up_to = self.done_up_to();
        let also: Vec<u64> = self.unacked.drain(..).filter(|number| *number > up_to).collect();
        let is_news = up_to > self.acked_up_to || !also.is_empty();
        self.acked_up_to = up_to;
        is_news.then_some(ForwardAck { up_to, also, refused })
    }

    fn next_refused(&mut self) -> (Vec<u64>, Vec<ForwardRefused>) {
        let (mut frames, mut refused) = (Vec::new(), Vec::new());
        let told = self.refused.len() - self.unacked_refused;
        for &(number, count, why) in self.refused.range(told..) {
            if refused.len() >= MAX_REFUSED_PER_ACK {
                break;
            }
            let one = |index| ForwardRefused { number, index, why };
            refused.extend((0..u32::try_from(count).unwrap_or(u32::MAX)).map(one));
            frames.push(number);
        }
        self.unacked_refused -= frames.len();
        (frames, refused)
    }

    /// Repeats all reports on a new link, because acknowledgements on the old one may be lost.
    pub(crate) fn resend_acks(&mut self) {
        self.acked_up_to = 0;
        self.unacked = self.done.iter().copied().collect();
        self.unacked_refused = self.refused.len();
    }

    fn done_up_to(&self) -> u64 {
        self.pending.first().map_or(self.highest, |lowest| lowest - 1)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use prost::Message;
    use proto::peer::forward_refused::Why;

    use super::*;
    use crate::links::frames::MAX_CONTROL_FRAME;

    fn received() -> ReceivedFrames {
        let mut received = ReceivedFrames::default();
        assert_eq!(received.resume_point(7), 0);
        for number in 1..=3 {
            assert!(received.accept(7, number, true));
        }
        received
    }

    #[test]
    fn frame_is_accepted_once_and_in_order() {
        let mut received = received();
        assert!(!received.accept(7, 2, true));
        assert!(!received.accept(6, 9, true), "an older generation");
        assert!(received.accept(7, 5, false), "frames of QoS 0 may be lost between streams");
        assert_eq!(received.resume_point(7), 5);
        assert_eq!(received.resume_point(8), 0, "a new generation starts anew");
    }

    #[test]
    fn acknowledgements_follow_the_deliveries_in_any_order() {
        let mut received = received();
        assert_eq!(received.next_ack(), None);
        received.mark_done(7, 2);
        assert_eq!(received.next_ack(), Some(ForwardAck { also: vec![2], ..ForwardAck::default() }));
        assert_eq!(received.next_ack(), None);
        received.resend_acks();
        assert_eq!(received.next_ack(), Some(ForwardAck { also: vec![2], ..ForwardAck::default() }), "on a new stream");
        received.mark_done(7, 1);
        assert_eq!(received.next_ack(), Some(ForwardAck { up_to: 2, ..ForwardAck::default() }));
        received.mark_done(6, 3);
        assert_eq!(received.next_ack(), None, "an older generation's delivery acknowledges nothing");
        received.mark_done(7, 3);
        assert_eq!(received.next_ack(), Some(ForwardAck { up_to: 3, ..ForwardAck::default() }));
        assert!(received.done.is_empty() && received.pending.is_empty());
    }

    #[test]
    fn refused_messages_are_reported_with_frame() {
        let mut received = received();
        received.refuse(7, 1, 2, Why::Full);
        received.mark_done(7, 1);
        let places = |ack: &ForwardAck| ack.refused.iter().map(|one| (one.number, one.index)).collect::<Vec<_>>();
        assert_eq!(received.next_ack().map(|ack| (ack.up_to, places(&ack))), Some((1, vec![(1, 0), (1, 1)])));
        received.mark_done(7, 2);
        assert_eq!(received.next_ack().map(|ack| (ack.up_to, places(&ack))), Some((2, vec![])));
        received.resend_acks();
        assert_eq!(received.next_ack().map(|ack| (ack.up_to, places(&ack))), Some((2, vec![(1, 0), (1, 1)])));
    }

    /// The messages that the sender considers stored, and the number of acknowledgements.
    fn acked_as_stored(received: &mut ReceivedFrames, size: u32) -> (BTreeSet<(u64, u32)>, usize) {
        let (mut settled, mut kept, mut acks) = (BTreeSet::new(), BTreeSet::new(), 0);
        while let Some(ack) = received.next_ack() {
            assert!(ack.encoded_len() < MAX_CONTROL_FRAME / 8);
            let refused: BTreeSet<_> = ack.refused.iter().map(|one| (one.number, one.index)).collect();
            for number in (1..=ack.up_to).chain(ack.also).filter(|number| settled.insert(*number)) {
                kept.extend((0..size).map(|index| (number, index)).filter(|place| !refused.contains(place)));
            }
            acks += 1;
        }
        (kept, acks)
    }

    #[test]
    fn refused_messages_are_never_acked_as_stored() {
        for (frames, size, acks) in [(20, 512, 3), (10_000, 1, 3), (120, 512, 15)] {
            let mut received = ReceivedFrames::default();
            received.resume_point(7);
            for number in 1..=frames + 1 {
                assert!(received.accept(7, number, true));
            }
            for number in (1..=frames).rev() {
                received.refuse(7, number, size, Why::StoreDown);
                received.mark_done(7, number);
            }
            received.mark_done(7, frames + 1);
            let good: BTreeSet<_> = (0..u32::try_from(size).unwrap()).map(|index| (frames + 1, index)).collect();
            let size = u32::try_from(size).unwrap();
            assert_eq!(acked_as_stored(&mut received, size), (good.clone(), acks));
            received.resend_acks();
            assert_eq!(acked_as_stored(&mut received, size), (good, acks), "on a new stream");
        }
    }

    #[test]
    fn sent_refusals_are_bounded() {
        let mut received = ReceivedFrames::default();
        received.resume_point(7);
        let refuse = |received: &mut ReceivedFrames, numbers: std::ops::RangeInclusive<u64>| {
            for number in numbers {
                assert!(received.accept(7, number, true));
                received.refuse(7, number, 512, Why::StoreDown);
                received.mark_done(7, number);
            }
        };
        refuse(&mut received, 1..=500);
        assert_eq!(received.refused.len(), 500);
        assert!(acked_as_stored(&mut received, 512).0.is_empty());
        refuse(&mut received, 501..=501);
        assert_eq!(received.refused.len(), MAX_REFUSED / 512);
    }
}

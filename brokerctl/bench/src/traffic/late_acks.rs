//! Acknowledgements that subscribers hold back, like devices on a slow network.

use std::collections::VecDeque;

use crate::wire;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ack {
    pub(super) subscriber: usize,
    /// The first byte of the packet.
    pub(super) kind: u8,
    pub(super) id: u16,
}

/// The broker's in-flight limit bounds the queue. Times are nanoseconds of the monotonic clock.
#[derive(Debug)]
pub(super) struct LateAcks {
    delay: u64,
    waiting: VecDeque<(u64, Ack)>,
}

impl LateAcks {
    pub(super) const fn new(delay: u64) -> Self {
        Self { delay, waiting: VecDeque::new() }
    }

    /// Without a delay, appends the packet to the subscriber's output at once.
    pub(super) fn send(&mut self, ack: Ack, now: u64, out: &mut Vec<u8>) {
        if self.delay == 0 {
            wire::ack(out, ack.kind, ack.id);
        } else {
            self.waiting.push_back((now.saturating_add(self.delay), ack));
        }
    }

    pub(super) fn pop_due(&mut self, now: u64) -> Option<Ack> {
        self.waiting.pop_front_if(|(due, _)| *due <= now).map(|(_, ack)| ack)
    }

    pub(super) fn next_due(&self) -> Option<u64> {
        self.waiting.front().map(|(due, _)| *due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn puback(id: u16) -> Ack {
        Ack { subscriber: 0, kind: 0x40, id }
    }

    #[test]
    fn acks_leave_in_order_after_the_delay() {
        let (mut acks, mut out) = (LateAcks::new(50), Vec::new());
        acks.send(puback(1), 100, &mut out);
        acks.send(puback(2), 110, &mut out);
        assert_eq!((out.len(), acks.next_due(), acks.pop_due(149)), (0, Some(150), None));
        assert_eq!([(); 3].map(|()| acks.pop_due(160)), [Some(puback(1)), Some(puback(2)), None]);
    }

    #[test]
    fn without_a_delay_nothing_waits() {
        let (mut acks, mut out) = (LateAcks::new(0), Vec::new());
        acks.send(puback(1), 100, &mut out);
        assert_eq!((out, acks.next_due()), (vec![0x40, 2, 0, 1], None));
    }
}

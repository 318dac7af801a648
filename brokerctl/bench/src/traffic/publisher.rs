//! The sent and the unacknowledged messages of one publisher.

use std::collections::VecDeque;

/// Packet identifiers start at 1.
const MAX_ID: u64 = 65_535;

#[derive(Clone, Debug, Default)]
pub(crate) struct Publisher {
    /// Messages sent so far. Also the next sequence number.
    pub(crate) sent: u64,
    /// Messages due so far (open loop).
    pub(crate) due: u64,
    pub(crate) acknowledged: u64,
    pub(crate) delivered: u64,
    /// Intended send times of unacknowledged messages. 0 marks an acknowledged message after an unacknowledged one.
    unacked: VecDeque<u64>,
    /// The sequence number of the first entry in `unacked`.
    oldest: u64,
    receive_max: u64,
    pub(crate) is_open: bool,
    /// Whether it is in the list of publishers that may send.
    pub(crate) is_scheduled: bool,
}

impl Publisher {
    /// `limit` is the broker's Receive Maximum.
    pub(crate) fn new(limit: u16) -> Self {
        Self { receive_max: limit.into(), is_open: true, ..Self::default() }
    }

    pub(crate) const fn id(number: u64) -> u16 {
        (number % MAX_ID) as u16 + 1
    }

    pub(crate) fn send(&mut self, intended: u64, is_answered: bool) {
        self.sent += 1;
        if is_answered {
            self.unacked.push_back(intended.max(1));
        }
    }

    pub(crate) fn has_quota(&self) -> bool {
        (self.unacked.len() as u64) < self.receive_max
    }

    /// Returns the intended send time of the acknowledged message, if it was outstanding.
    pub(crate) fn acknowledge(&mut self, id: u16) -> Option<u64> {
        let offset = (u64::from(id) + MAX_ID - 1 - self.oldest % MAX_ID) % MAX_ID;
        let slot = self.unacked.get_mut(offset as usize)?;
        let intended = std::mem::take(slot);
        if intended == 0 {
            return None;
        }
        self.acknowledged += 1;
        while self.unacked.front() == Some(&0) {
            self.unacked.pop_front();
            self.oldest += 1;
        }
        Some(intended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acks_match_in_any_order() {
        let mut publisher = Publisher::new(u16::MAX);
        for number in 0..200_000_u64 {
            publisher.send(number + 1, true);
            if number % 2 == 1 {
                assert_eq!(publisher.acknowledge(Publisher::id(number)), Some(number + 1));
                assert_eq!(publisher.acknowledge(Publisher::id(number)), None, "twice");
                assert_eq!(publisher.acknowledge(Publisher::id(number - 1)), Some(number));
            }
        }
        assert_eq!(publisher.acknowledged, 200_000);
        assert!(publisher.unacked.is_empty());
    }

    #[test]
    fn receive_maximum_is_respected() {
        let mut publisher = Publisher::new(2);
        publisher.send(1, true);
        assert!(publisher.has_quota());
        publisher.send(2, true);
        assert!(!publisher.has_quota());
        publisher.acknowledge(2);
        assert!(!publisher.has_quota(), "the window is counted from the oldest");
        publisher.acknowledge(1);
        assert!(publisher.has_quota());
    }
}

//! Schedules the next lease request to a peer. A lease response and an acknowledgement of rows can share the datagram
//! of that request. Reads no clock.

use std::time::Duration;

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct LeasePoll {
    /// `None` without a link.
    pub(crate) due: Option<Instant>,
    /// The peer's request whose response is sent at `due`.
    pub(crate) unanswered: Option<u64>,
    /// Whether an acknowledgement of rows is sent at `due`.
    pub(crate) owes_ack: bool,
    /// Whether the peer accepts acknowledgements in datagrams.
    pub(crate) accepts_acks: bool,
    last_rows_at: Option<Instant>,
}

impl LeasePoll {
    /// Defers the response to a request if this node sends a datagram `within` that time anyway. Returns true if so.
    pub(crate) fn defer_response(&mut self, id: u64, within: Duration, now: Instant) -> bool {
        let is_soon = self.is_due(within, now);
        if is_soon {
            self.unanswered = Some(id);
        }
        is_soon
    }

    /// Defers the acknowledgement of rows if the peer batches them for `gap`, because its subscribers are waiting
    /// anyway. Isolated rows are acknowledged at once.
    pub(crate) fn defer_ack(&mut self, gap: Duration, now: Instant) -> bool {
        let is_stream =
            self.last_rows_at.replace(now).is_some_and(|last| now.saturating_duration_since(last) < 2 * gap);
        self.owes_ack = self.accepts_acks && is_stream && self.is_due(gap, now);
        self.owes_ack
    }

    fn is_due(&self, within: Duration, now: Instant) -> bool {
        !within.is_zero() && self.due.is_some_and(|due| due.saturating_duration_since(now) <= within)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_waits_only_as_long_as_the_peer_allows() {
        let (now, pause) = (Instant::now(), Duration::from_millis(500));
        assert!(!LeasePoll::default().defer_response(1, pause, now), "nothing leaves without a link");
        let mut asking = LeasePoll { due: Some(now + pause), ..LeasePoll::default() };
        assert!(!asking.defer_response(2, pause / 2, now));
        assert!(!asking.defer_response(3, Duration::ZERO, now + pause), "the peer allows no wait");
        assert_eq!(asking.unanswered, None);
        assert!(asking.defer_response(4, pause, now));
        assert_eq!(asking.unanswered, Some(4));
    }

    #[test]
    fn only_a_stream_of_rows_is_acknowledged_late() {
        let (start, gap) = (Instant::now(), Duration::from_millis(400));
        let waits = |accepts_acks, gap, gaps_until_due, times: [u32; 3]| {
            let mut asking = LeasePoll { accepts_acks, ..LeasePoll::default() };
            times.map(|gaps| {
                asking.due = Some(start + gap * (gaps + gaps_until_due));
                asking.defer_ack(gap, start + gap * gaps)
            })
        };
        assert_eq!(waits(true, gap, 1, [0, 1, 5]), [false, true, false]);
        assert_eq!(waits(true, gap, 2, [0, 1, 2]), [false; 3], "the next datagram leaves too late");
        assert_eq!(waits(false, gap, 1, [0, 1, 2]), [false; 3], "a peer that takes no datagrams");
        assert_eq!(waits(true, Duration::ZERO, 0, [0; 3]), [false; 3], "a small cluster");
    }
}

//! Whether a publisher has stopped to wait for acknowledgements. The link delay and the commit delay would then limit its
//! rate. Clients do not announce how many messages they keep in flight, so the node observes that.
//! docs/contributing/decisions/0044-delay-commits-on-a-busy-store.md

/// A publisher with this many messages in flight always counts as having a full window.
const MAX_SIZE: u8 = 127;
const IS_WAITING: u8 = 128;
/// A client may take a millisecond for each message to refill its window, but at most this many.
const MAX_REFILL_MILLIS: u8 = 8;

/// Takes two bytes, because every connection has one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PublishWindow {
    /// The most messages in flight in the last burst. A burst ends when all its messages are acknowledged.
    size: u8,
    /// The most in this burst, and the bit [`IS_WAITING`].
    peak: u8,
}

impl PublishWindow {
    /// `in_flight` includes the new message. `since_ack` is the milliseconds since the last acknowledgement.
    pub(crate) fn record_publish(&mut self, in_flight: usize, since_ack: u8) {
        let (in_flight, mut peak) = (in_flight.min(MAX_SIZE.into()) as u8, self.peak & !IS_WAITING);
        if in_flight <= 1 {
            self.size = std::mem::take(&mut peak);
        }
        let is_waiting = in_flight >= self.size.max(peak) && since_ack <= in_flight.clamp(1, MAX_REFILL_MILLIS);
        self.peak = peak.max(in_flight) | if is_waiting { IS_WAITING } else { 0 };
    }

    /// Whether the last message has filled the window, right after an acknowledgement.
    pub(crate) const fn is_waiting(self) -> bool {
        self.peak & IS_WAITING != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers in flight at which the publisher counts as waiting.
    fn waits(window: &mut PublishWindow, in_flight: impl IntoIterator<Item = usize>, since_ack: u8) -> Vec<usize> {
        let is_waiting = |count: &usize| {
            window.record_publish(*count, since_ack);
            window.is_waiting()
        };
        in_flight.into_iter().filter(is_waiting).collect()
    }

    #[test]
    fn only_a_prompt_publisher_waits() {
        let mut window = PublishWindow::default();
        assert_eq!(waits(&mut window, [1, 1, 1], 1), [1, 1, 1]);
        assert_eq!(waits(&mut window, [1, 1], 2), [0; 0]);
    }

    #[test]
    fn last_message_of_a_window_ends_the_delay() {
        let mut window = PublishWindow::default();
        waits(&mut window, 1..=20, 100);
        assert_eq!(waits(&mut window, (1..=20).chain(15..=20), 3), [20, 20]);
        assert_eq!(waits(&mut window, (1..=5).chain(1..=5), 0), [5], "a smaller window is known after one burst");
    }

    #[test]
    fn steady_publisher_does_not_wait() {
        let mut window = PublishWindow::default();
        waits(&mut window, 1..=30, 0);
        assert_eq!(waits(&mut window, (5..=25).cycle().take(1000), 0), [0; 0]);
    }
}

//! Estimates the age of the oldest message in a large queue, because stored messages have no time.

use std::collections::VecDeque;

use mqtt::Time;

/// A new mark needs this fraction of the age as its distance, which bounds the error and the number of marks.
const MARKS_PER_AGE: u64 = 128;

/// A queue at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueEnds {
    pub(crate) first_seq: u64,
    pub(crate) last_seq: u64,
    /// The first message is at least this old.
    pub(crate) waiting_since: Time,
}

/// Each mark says that the messages up to a sequence number had arrived by a time.
#[derive(Debug, Default)]
pub(crate) struct QueueAge(VecDeque<(u64, Time)>);

impl QueueAge {
    /// Returns the milliseconds for which the first message has waited at least.
    pub(crate) fn update(&mut self, QueueEnds { first_seq, last_seq, waiting_since }: QueueEnds, now: Time) -> u64 {
        let marks = &mut self.0;
        // A new session of the client starts with low numbers again.
        if marks.back().is_none_or(|(seq, _)| *seq > last_seq) {
            *marks = [(first_seq, waiting_since), (last_seq, now)].into();
        }
        while marks.pop_front_if(|(seq, _)| *seq < first_seq).is_some() {}
        let age = marks.front().map_or(0, |(_, at)| now.since(*at));
        if marks.back().is_none_or(|(seq, at)| *seq < last_seq && now.since(*at) >= age / MARKS_PER_AGE) {
            marks.push_back((last_seq, now));
        }
        age
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_follows_a_consumer_that_is_a_day_behind() {
        let (mut age, day) = (QueueAge::default(), 86_400_u64);
        // One message arrives each second.
        for second in 1..3 * day {
            let ends =
                QueueEnds { first_seq: second.saturating_sub(day).max(1), last_seq: second, waiting_since: Time(1000) };
            let (estimate, real) = (age.update(ends, Time(second * 1000)) / 1000, second - ends.first_seq);
            assert!((real - real / 100..=real).contains(&estimate), "{estimate} s instead of {real} s");
            assert!(age.0.len() < 1500);
        }
        let new_session = QueueEnds { first_seq: 1, last_seq: 9, waiting_since: Time(3 * day * 1000 - 5) };
        assert_eq!(age.update(new_session, Time(3 * day * 1000)), 5);
    }
}

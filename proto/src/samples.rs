//! Adds up the samples of topics from several workers or nodes.

use std::collections::BTreeMap;

use crate::admin::{TopicSample, TopicSamples};

/// Limits for a sum, in rows and in bytes of their topics and payloads. The busiest topics stay.
const MAX_ROWS: usize = 1000;
const MAX_BYTES: usize = 1 << 20;

impl std::iter::Sum for TopicSamples {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        let (mut sum, mut by_topic) = (Self::default(), BTreeMap::<String, TopicSample>::new());
        for part in parts {
            sum.omitted = sum.omitted.saturating_add(part.omitted);
            sum.is_estimate |= part.is_estimate;
            for row in part.rows {
                by_topic.entry(row.topic().to_owned()).or_default().add(row);
            }
        }
        let mut rows: Vec<TopicSample> = by_topic.into_values().collect();
        rows.sort_by_key(|row| std::cmp::Reverse(row.messages));
        let mut bytes = 0;
        for row in rows {
            bytes += row.last.as_ref().map_or(0, |last| last.topic.len() + last.payload.len());
            if sum.rows.len() < MAX_ROWS && bytes <= MAX_BYTES {
                sum.rows.push(row);
            } else {
                sum.omitted = sum.omitted.saturating_add(row.messages);
            }
        }
        sum.rows.sort_by(|a, b| a.topic().cmp(b.topic()));
        sum
    }
}

impl TopicSample {
    #[must_use]
    pub fn topic(&self) -> &str {
        self.last.as_ref().map_or("", |last| &last.topic)
    }

    /// Adds the counts of another sample of this topic, and keeps the later message.
    pub fn add(&mut self, other: Self) {
        self.messages = self.messages.saturating_add(other.messages);
        self.rate += other.rate;
        let at = |sample: &Self| sample.last.as_ref().map(|last| last.at);
        if at(&other) >= at(self) {
            self.last = other.last;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::LastMessage;

    fn row(topic: &str, messages: u64, at: u64) -> TopicSample {
        let last = LastMessage { topic: topic.into(), at, ..LastMessage::default() };
        TopicSample { last: Some(last), messages, rate: messages as f64 }
    }

    fn sum(parts: Vec<Vec<TopicSample>>) -> TopicSamples {
        parts.into_iter().map(|rows| TopicSamples { rows, ..TopicSamples::default() }).sum()
    }

    #[test]
    fn sum_adds_counts_and_keeps_latest_message() {
        let parts = vec![vec![row("b", 2, 9)], vec![row("a", 1, 5), row("b", 3, 7)]];
        assert_eq!(sum(parts).rows, [row("a", 1, 5), row("b", 5, 9)]);
    }

    #[test]
    fn quiet_topics_are_omitted_and_counted() {
        let sum = sum(vec![(1..=MAX_ROWS as u64 + 2).map(|number| row(&number.to_string(), number, 0)).collect()]);
        assert_eq!((sum.rows.len(), sum.omitted), (MAX_ROWS, 1 + 2));
    }
}

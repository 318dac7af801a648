//! The traffic pattern between publishers and subscribers. The scenarios differ in this plan only.

use std::ops::Range;

use clap::ValueEnum;
use mqtt::{Qos, Version};

use crate::dial::{Dialer, SessionMode};
use crate::template::topic;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FilterLayout {
    /// The topics of the publisher with the same number, by this kind of filter.
    Paired(Filter),
    /// All topics, each by its own filter.
    Each,
    /// All topics, by one filter with `+`.
    All,
    /// Like [`Self::All`], but as a shared subscription.
    Shared,
}

/// How a subscriber asks for one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Filter {
    /// By its name
    #[default]
    Exact,
    /// With `+` instead of its first level
    #[value(name = "+")]
    Plus,
    /// With `#` after its last level
    #[value(name = "#")]
    Hash,
    /// By its name, as the only member of a shared group
    Shared,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// Messages per second over all publishers, however slow the broker is: an open loop.
    Rate(u64),
    /// Messages in flight per publisher: a closed loop.
    Window(u32),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum StopCondition {
    /// Nanoseconds of warm-up, and of the measurement that follows.
    Time { warm_up: u64, measured: u64 },
    /// Messages over all publishers, all of them measured.
    Count(u64),
}

#[derive(Clone, Debug)]
pub(crate) struct TrafficPlan {
    pub(crate) scenario: &'static str,
    pub(crate) publishers: usize,
    pub(crate) subscribers: usize,
    pub(crate) filters: FilterLayout,
    /// Number of topics. The messages of all publishers go to them in turn.
    pub(crate) topics: u32,
    pub(crate) prefix: String,
    pub(crate) qos: Qos,
    pub(crate) size: usize,
    pub(crate) retain: bool,
    pub(crate) pace: Pace,
    /// Whether an acknowledgement frees a place in the window even before the delivery.
    pub(crate) acks_only: bool,
    /// Nanoseconds that a subscriber waits before each acknowledgement.
    pub(crate) ack_delay: u64,
    pub(crate) until: StopCondition,
    /// Whether the subscribers' sessions outlive their connections.
    pub(crate) keep: SessionMode,
    pub(crate) publish_to: Dialer,
    pub(crate) subscribe_at: Dialer,
    pub(crate) version: Version,
}

/// The part of a plan that one thread runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ThreadPartition {
    pub(crate) first_publisher: usize,
    pub(crate) publishers: usize,
    pub(crate) first_subscriber: usize,
    pub(crate) subscribers: usize,
}

impl Filter {
    fn for_topic(self, topic: &str) -> String {
        match self {
            Self::Exact => topic.to_owned(),
            Self::Plus => format!("+{}", topic.find('/').map_or("", |first| &topic[first..])),
            Self::Hash => format!("{topic}/#"),
            Self::Shared => format!("$share/bench/{topic}"),
        }
    }
}

impl TrafficPlan {
    /// Expected deliveries of one message.
    pub(crate) const fn fan_out(&self) -> u64 {
        match (self.subscribers, self.filters) {
            (0, _) => 0,
            (_, FilterLayout::Paired(_) | FilterLayout::Shared) => 1,
            (subscribers, FilterLayout::Each | FilterLayout::All) => subscribers as u64,
        }
    }

    /// Whether threads can run independent sets of publishers and subscribers.
    pub(crate) fn can_split_across_threads(&self) -> bool {
        self.subscribers == 0
            || (matches!(self.filters, FilterLayout::Paired(_)) && self.subscribers == self.publishers)
    }

    /// The send times that are measured, for a run that begins at `start`.
    pub(crate) const fn measured_range(&self, start: u64) -> Range<u64> {
        match self.until {
            StopCondition::Count(_) => start..u64::MAX,
            StopCondition::Time { warm_up, measured } => start + warm_up..start + warm_up + measured,
        }
    }

    pub(crate) fn partition(&self, index: usize, threads: usize) -> ThreadPartition {
        let part = |all: usize| (all * index / threads, all * (index + 1) / threads - all * index / threads);
        let ((first_publisher, publishers), (first_subscriber, subscribers)) =
            (part(self.publishers), part(self.subscribers));
        ThreadPartition { first_publisher, publishers, first_subscriber, subscribers }
    }

    /// Messages of one publisher. If the count does not divide evenly, the first publishers send one more.
    pub(crate) const fn message_count_of(&self, publisher: usize) -> u64 {
        let (all, publisher) = (self.publishers as u64, publisher as u64);
        match self.until {
            StopCondition::Time { .. } => u64::MAX,
            StopCondition::Count(count) => (count + all - 1 - publisher) / all,
        }
    }

    pub(crate) const fn topic(&self, publisher: usize, number: u64) -> u32 {
        ((number * self.publishers as u64 + publisher as u64) % self.topics as u64) as u32
    }

    pub(crate) fn filters_of(&self, subscriber: usize, round: usize) -> Option<Vec<String>> {
        const BATCH_SIZE: usize = 100;
        let all = format!("{}/+", self.prefix);
        match self.filters {
            FilterLayout::Paired(filter) => {
                let own = (subscriber..self.topics as usize).step_by(self.publishers);
                let own = own.skip(round * BATCH_SIZE).take(BATCH_SIZE);
                Some(own.map(|number| filter.for_topic(&topic(&self.prefix, number as u32))).collect())
            }
            FilterLayout::All => (round == 0).then(|| vec![all]),
            FilterLayout::Shared => (round == 0).then(|| vec![format!("$share/bench/{all}")]),
            FilterLayout::Each => {
                let topics = self.topics as usize;
                let from = (round * BATCH_SIZE).min(topics);
                let to = (from + BATCH_SIZE).min(topics);
                Some((from..to).map(|number| topic(&self.prefix, number as u32)).collect())
            }
        }
    }
}

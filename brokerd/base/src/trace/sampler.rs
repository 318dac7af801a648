//! Samples the topics that one worker routes, while somebody watches them. Performs no I/O, and takes no lock.
//! docs/contributing/decisions/0041-sample-topics-only-while-watched.md

use mqtt::{Message, Qos, Time, topic};
use platform::hash::HashMap;

use super::sparkplug_samples::{SparkplugSample, SparkplugSamples};

pub(crate) const MAX_WATCHES: usize = 8;
/// Longer payloads are cut.
pub const MAX_PAYLOAD: usize = 2048;
/// Limits for the topics between two reads, and for the bytes of each.
const MAX_TOPICS: usize = 1000;
const MAX_TOPIC_LEN: usize = 1024;
/// After this many samples, the sampling rate is halved. The work thus grows with the logarithm of the load.
const SAMPLES_PER_RATE_HALVING: u32 = 4096;
/// A watch ends after this time without a read.
const IDLE_TIMEOUT_MS: u64 = 6000;

#[derive(Default)]
pub struct Sampler {
    watches: Vec<Watch>,
}

struct Watch {
    id: u64,
    filter: Box<str>,
    /// The start of every matching topic. Other messages must not use up the samples.
    prefix: Box<str>,
    /// How many messages a sample stands for.
    stride: u32,
    /// Messages until the next sample, and samples until the next stride.
    skip: u32,
    left: u32,
    random: u64,
    since: Time,
    samples: Samples,
    sparkplug: SparkplugSamples,
    /// Belongs to the samples of the last read.
    sparkplug_of_read: Vec<SparkplugSample>,
}

/// What was published between two reads.
#[derive(Debug, Default)]
pub struct Samples {
    pub topics: HashMap<Box<str>, Sample>,
    /// Messages of further topics.
    pub omitted: u64,
    pub is_estimate: bool,
    /// The time between the reads.
    pub millis: u64,
}

/// The number of a topic's messages, and the last sampled message.
#[derive(Debug)]
pub struct Sample {
    pub messages: u64,
    pub payload: Vec<u8>,
    pub size: usize,
    pub qos: Qos,
    pub retain: bool,
    /// Milliseconds after the earlier read.
    pub after: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{MAX_WATCHES} others are watching topics already: close a topic tree, or end a `brokerctl topics watch`")]
pub struct TooManyWatches;

impl Sampler {
    #[inline]
    #[must_use]
    pub const fn is_on(&self) -> bool {
        !self.watches.is_empty()
    }

    pub fn note(&mut self, topic: &str, message: &Message, now: Time) {
        self.note_with(topic, message, now, || None);
    }

    /// Like [`Self::note`]. Calls `sparkplug` only for a sampled message, and returns how many of its results did not fit.
    #[inline]
    pub fn note_with(
        &mut self,
        topic: &str,
        message: &Message,
        now: Time,
        mut sparkplug: impl FnMut() -> Option<SparkplugSample>,
    ) -> u64 {
        let mut dropped = 0;
        for watch in self.watches.iter_mut().filter(|watch| topic.starts_with(&*watch.prefix)) {
            match watch.skip.checked_sub(1) {
                Some(skip) => watch.skip = skip,
                None => {
                    if watch.sample(topic, message, now)
                        && let Some(sample) = sparkplug()
                    {
                        dropped += u64::from(!watch.sparkplug.replace(topic, sample));
                    }
                }
            }
        }
        dropped
    }

    /// Takes the samples since the last read. The first read starts the watch, and so does one with another filter.
    pub fn read(&mut self, id: u64, filter: &str, now: Time) -> Result<Samples, TooManyWatches> {
        self.expire(now);
        let earlier = self.watches.extract_if(.., |watch| watch.id == id).next();
        if self.watches.len() == MAX_WATCHES {
            return Err(TooManyWatches);
        }
        let mut earlier = earlier.filter(|watch| *watch.filter == *filter);
        let sparkplug_of_read = earlier.as_mut().map(|watch| watch.sparkplug.take()).unwrap_or_default();
        self.watches.push(Watch { sparkplug_of_read, ..Watch::new(id, filter, now) });
        Ok(earlier.map_or_else(Samples::default, |watch| Samples { millis: now.since(watch.since), ..watch.samples }))
    }

    /// Takes the Sparkplug messages among the samples of the last read.
    pub fn take_sparkplug(&mut self, id: u64) -> Vec<SparkplugSample> {
        let watch = self.watches.iter_mut().find(|watch| watch.id == id);
        watch.map(|watch| std::mem::take(&mut watch.sparkplug_of_read)).unwrap_or_default()
    }

    pub fn end(&mut self, id: u64) {
        self.watches.retain(|watch| watch.id != id);
    }

    /// Ends the watches that nobody reads.
    pub fn expire(&mut self, now: Time) {
        self.watches.retain(|watch| now.since(watch.since) < IDLE_TIMEOUT_MS);
    }
}

impl Watch {
    fn new(id: u64, filter: &str, now: Time) -> Self {
        // `a/#` also matches `a`.
        let literal = filter.split(['+', '#']).next().unwrap_or_default();
        Self {
            id,
            filter: filter.into(),
            prefix: literal.strip_suffix('/').unwrap_or(literal).into(),
            stride: 1,
            skip: 0,
            left: SAMPLES_PER_RATE_HALVING,
            random: id ^ now.0,
            since: now,
            samples: Samples::default(),
            sparkplug: SparkplugSamples::default(),
            sparkplug_of_read: Vec::new(),
        }
    }

    /// Returns whether the message is now the sample of its topic.
    #[cold]
    fn sample(&mut self, name: &str, message: &Message, now: Time) -> bool {
        let weight = u64::from(self.stride);
        self.choose_next();
        if !topic::matches(&self.filter, name) {
            return false;
        }
        let (whole, topics) = (message.payload(), &mut self.samples.topics);
        let (qos, retain, after) = (message.qos, message.retain, now.since(self.since));
        let mut new = Sample { messages: weight, payload: Vec::new(), size: whole.len(), qos, retain, after };
        let shown = &whole[..whole.len().min(MAX_PAYLOAD)];
        if let Some(known) = topics.get_mut(name) {
            (new.messages, new.payload) = (known.messages + weight, std::mem::take(&mut known.payload));
            shown.clone_into(&mut new.payload);
            *known = new;
        } else if topics.len() < MAX_TOPICS && name.len() <= MAX_TOPIC_LEN {
            topics.insert(name.into(), Sample { payload: shown.to_vec(), ..new });
        } else {
            self.samples.omitted += weight;
            return false;
        }
        true
    }

    /// The gaps are random, because equal gaps would always hit the same of several alternating publishers.
    fn choose_next(&mut self) {
        self.left -= 1;
        if self.left == 0 {
            (self.stride, self.left, self.samples.is_estimate) =
                (self.stride.saturating_mul(2), SAMPLES_PER_RATE_HALVING, true);
        }
        // Knuth's linear congruential generator.
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.skip = (self.random >> 32) as u32 % (self.stride.saturating_mul(2) - 1);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn sample(filter: &str, messages: impl IntoIterator<Item = (String, Vec<u8>)>) -> Samples {
        let mut sampler = Sampler::default();
        sampler.read(1, filter, Time(0)).unwrap();
        for (topic, payload) in messages {
            sampler.note(&topic, &Message::new(&topic, &[], &payload), Time(5));
        }
        sampler.read(1, filter, Time(1000)).unwrap()
    }

    fn empty(topic: impl ToString) -> (String, Vec<u8>) {
        (topic.to_string(), Vec::new())
    }

    #[test]
    fn few_messages_are_counted_exactly() {
        let messages = [("a", "1"), ("a/b", "2"), ("ab", "3"), ("a/b", "4")];
        let samples = sample("a/#", messages.map(|(topic, payload)| (topic.into(), payload.into())));
        let of = |topic: &str| (samples.topics[topic].messages, &*samples.topics[topic].payload);
        assert_eq!((of("a"), of("a/b")), ((1, &b"1"[..]), (2, &b"4"[..])));
        assert_eq!((samples.topics.len(), samples.is_estimate, samples.millis), (2, false, 1000));
    }

    #[test]
    fn alternating_publishers_get_fair_estimates() {
        let samples = sample("#", (0..400_000).map(|number| empty(number % 4)));
        assert!(samples.is_estimate && samples.topics.len() == 4);
        assert!(samples.topics.values().all(|sample| sample.messages.abs_diff(100_000) < 10_000), "{samples:?}");
    }

    #[test]
    fn flood_of_other_topics_does_not_hide_a_rare_one() {
        let samples = sample("rare/+", (0..100_000).map(|_| empty("flood")).chain([empty("rare/1")]));
        assert_eq!((samples.topics["rare/1"].messages, samples.is_estimate), (1, false));
    }

    #[test]
    fn topics_and_payloads_are_bounded() {
        let large = [empty("t".repeat(MAX_TOPIC_LEN + 1)), ("large".into(), vec![7; 5000])];
        let samples = sample("#", large.into_iter().chain((0..MAX_TOPICS + 4).map(empty)));
        assert_eq!((samples.topics.len(), samples.omitted), (MAX_TOPICS, 1 + 5));
        assert_eq!((samples.topics["large"].payload.len(), samples.topics["large"].size), (MAX_PAYLOAD, 5000));
    }

    #[test]
    fn whole_sparkplug_messages_are_bounded() {
        let (mut sampler, message) =
            (Sampler::default(), std::sync::Arc::new(Message::new("", &[], &vec![0; 3 << 20])));
        sampler.read(1, "#", Time(0)).unwrap();
        let whole = || Some(SparkplugSample::new(message.clone(), None));
        assert_eq!(["a", "b", "a", "c"].map(|topic| sampler.note_with(topic, &message, Time(1), whole)), [0, 0, 0, 1]);
        assert_eq!((sampler.read(1, "#", Time(2)).unwrap().topics.len(), sampler.take_sparkplug(1).len()), (3, 2));
    }

    #[test]
    fn watches_are_limited_and_end_without_a_reader() {
        let mut sampler = Sampler::default();
        (0..MAX_WATCHES as u64).for_each(|id| drop(sampler.read(id, "#", Time(0)).unwrap()));
        assert_eq!(sampler.read(99, "#", Time(1)).err(), Some(TooManyWatches));
        assert!(sampler.read(0, "#", Time(1)).is_ok(), "a known watch goes on");
        sampler.expire(Time(IDLE_TIMEOUT_MS));
        assert!(sampler.is_on());
        sampler.end(0);
        assert!(!sampler.is_on());
    }
}

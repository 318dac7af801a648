//! Finds Sparkplug messages with their births, for operators.

use std::sync::Arc;

use brokerd_base::trace::SparkplugSample;
use sparkplug::{Birth, Topic};

use crate::worker::shard::{Shard, observe};
use crate::worker::workers::Workers;

impl Workers {
    /// Takes the Sparkplug messages among the samples that [`Self::watch_topics`] has last returned.
    pub async fn watched_sparkplug(&self, watch: u64) -> Vec<SparkplugSample> {
        let take = move |shard: &mut Shard| shard.tracer_mut().topic_sampler().take_sparkplug(watch);
        self.call_each(take).await.into_iter().flatten().collect()
    }

    /// The retained Sparkplug messages of these topics. A certificate is the birth of a message only if it is older.
    pub async fn retained_sparkplug(&self, topics: Vec<String>) -> Vec<SparkplugSample> {
        let read = |shard: &mut Shard| (shard.shared().clone(), observe::births(shard).certificates());
        let Some((shared, certificates)) = self.call(0, read).await else { return Vec::new() }; // the node is stopping
        let (retained, now) = (shared.retained.clone(), shared.now());
        let sample = move |name: String| {
            let (topic, (message, stamp)) = (Topic::parse(&name)?, retained.message(&name, now)?);
            let certificate = certificates.as_ref().filter(|_| topic.needs_birth()).and_then(|it| it.get(&topic, now));
            let birth =
                certificate.filter(|(_, at)| *at < stamp.hlc).and_then(|(it, _)| Birth::parse(it.payload()).ok());
            Some(SparkplugSample::new(message, birth.map(Arc::new)))
        };
        brokerd_base::blocking(move || topics.into_iter().filter_map(sample).collect()).await.unwrap_or_default()
    }

    /// How often a birth, a certificate or a whole sample did not fit.
    pub async fn sparkplug_overflows(&self) -> u64 {
        self.call_each(|shard| observe::births(shard).overflows()).await.into_iter().sum()
    }

    /// Call this before `sparkplug.aware` takes effect. `since` is a time of the hybrid clock.
    pub fn trust_certificates_since(&self, since: u64) {
        self.certificates_since.store(since, std::sync::atomic::Ordering::Relaxed);
    }
}

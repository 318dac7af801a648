//! Reads the samples of topics from all workers.

use std::sync::Arc;

use brokerd_base::trace::sampler::{Samples, TooManyWatches};

use crate::worker::shard::Shard;
use crate::worker::workers::Workers;

impl Workers {
    /// The samples of each worker since the last call with this `watch`. The first call starts the watch.
    pub async fn watch_topics(&self, watch: u64, filter: &str) -> Result<Vec<Samples>, TooManyWatches> {
        let (filter, mut all) = (Arc::<str>::from(filter), Vec::new());
        for worker in self.worker_ids() {
            let filter = filter.clone();
            let read = move |shard: &mut Shard| shard.read_samples(watch, &filter);
            all.extend(self.call(worker, read).await.transpose()?);
        }
        Ok(all)
    }

    pub async fn end_topic_watch(&self, watch: u64) {
        self.call_each(move |shard| shard.tracer_mut().topic_sampler().end(watch)).await;
    }
}

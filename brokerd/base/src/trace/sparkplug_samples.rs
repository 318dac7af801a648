//! The whole messages behind the samples of Sparkplug topics. They are decoded later, and not by a worker.

use std::sync::Arc;

use mqtt::message::SharedMessage;
use platform::hash::HashMap;
use sparkplug::Birth;

/// For one watch on one worker, between two reads. Further samples have only the start of their payload, and no birth.
const MAX_BYTES: usize = 8 << 20;

/// A message with the birth that was valid when it was published.
#[derive(Clone, Debug)]
pub struct SparkplugSample {
    pub message: SharedMessage,
    pub birth: Option<Arc<Birth>>,
}

impl SparkplugSample {
    #[must_use]
    pub const fn new(message: SharedMessage, birth: Option<Arc<Birth>>) -> Self {
        Self { message, birth }
    }

    fn size(&self) -> usize {
        self.message.heap_size() + self.birth.as_ref().map_or(0, |birth| birth.heap_size())
    }
}

#[derive(Default)]
pub(super) struct SparkplugSamples {
    by_topic: HashMap<Box<str>, SparkplugSample>,
    bytes: usize,
}

impl SparkplugSamples {
    /// Returns whether the sample fits.
    pub(super) fn replace(&mut self, topic: &str, sample: SparkplugSample) -> bool {
        self.bytes -= self.by_topic.remove(topic).map_or(0, |former| former.size());
        let fits = self.bytes + sample.size() <= MAX_BYTES;
        if fits {
            self.bytes += sample.size();
            self.by_topic.insert(topic.into(), sample);
        }
        fits
    }

    pub(super) fn take(&mut self) -> Vec<SparkplugSample> {
        std::mem::take(self).by_topic.into_values().collect()
    }
}

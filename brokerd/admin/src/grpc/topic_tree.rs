//! Answers for the topic tree: samples of live topics, and levels of retained ones.

use brokerd_base::time::wall_millis;
use brokerd_base::trace::sampler::{MAX_PAYLOAD, Sample, Samples};
use proto::admin as wire;
use proto::admin::NodeAnswer;
use proto::admin::node_answer::Answer;

use super::answer::{refusal, single_page};
use super::stored_data::StoredData;

/// Topics and branches on a page of a level.
pub(super) const PAGE_SIZE: usize = 100;

impl StoredData {
    pub(super) async fn watch_topics(&self, question: wire::WatchQuestion) -> NodeAnswer {
        if question.is_end {
            self.workers.end_topic_watch(question.watch).await;
            return single_page(Answer::TopicSamples(wire::TopicSamples::default()));
        }
        if !mqtt::topic::valid_filter(&question.filter) {
            return refusal("not a valid topic filter");
        }
        match self.workers.watch_topics(question.watch, &question.filter).await {
            Ok(of_workers) => single_page(Answer::TopicSamples(of_workers.into_iter().map(samples).sum())),
            Err(error) => refusal(&error.to_string()),
        }
    }

    pub(super) fn retained_level(&self, question: &wire::LevelQuestion) -> NodeAnswer {
        let level = self.retained.level(&question.prefix, &question.from, PAGE_SIZE, self.time.now());
        let messages = level.messages.iter().map(|(message, micros)| wire::LastMessage {
            topic: message.topic().to_owned(),
            payload: message.payload().iter().take(MAX_PAYLOAD).copied().collect(),
            size: message.payload().len() as u64,
            qos: message.qos as u32,
            retain: true,
            at: micros / 1000,
        });
        let (messages, next) = (messages.collect(), level.next.unwrap_or_default());
        single_page(Answer::RetainedLevel(wire::RetainedLevel { messages, branches: level.branches, next }))
    }
}

fn samples(Samples { topics, omitted, is_estimate, millis }: Samples) -> wire::TopicSamples {
    let since = wall_millis().saturating_sub(millis);
    let row = |(topic, Sample { messages, payload, size, qos, retain, after }): (Box<str>, Sample)| {
        let (topic, size, qos, at) = (topic.into(), size as u64, qos as u32, since + after);
        let last = Some(wire::LastMessage { topic, payload, size, qos, retain, at });
        wire::TopicSample { last, messages, rate: messages as f64 * 1000.0 / millis.max(1) as f64 }
    };
    wire::TopicSamples { rows: topics.into_iter().map(row).collect(), omitted, is_estimate }
}

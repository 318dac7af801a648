//! Decodes sampled and retained Sparkplug messages, with their births.

use std::time::Duration;

use brokerd_base::trace::SparkplugSample;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QuerySparkplug, QuerySparkplugViews};
use sparkplug::{Decoded, NodeViews, View};

use super::answer::ThisNode;
use super::query::ask_member;
use super::topic_tree::PAGE_SIZE;

/// For an answer. A gRPC client accepts 4 MiB.
const MAX_BYTES: usize = 3 << 20;
/// For one view. A watcher keeps the views of thousands of topics.
const MAX_SAMPLE_BYTES: usize = 64 << 10;
const MAX_RETAINED_BYTES: usize = 1 << 20;
/// An unresponsive node must not let a watch expire on the others.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn of_this_node(this: &ThisNode, query: &QuerySparkplug) -> Result<QuerySparkplugViews, String> {
    let workers = &this.stored_data.as_ref().ok_or("this node has no messages")?.workers;
    let (samples, max_size) = match query.watch {
        Some(watch) => (workers.watched_sparkplug(watch).await, MAX_SAMPLE_BYTES),
        None if query.retained.len() > PAGE_SIZE => return Err(format!("at most {PAGE_SIZE} topics are allowed")),
        None => (workers.retained_sparkplug(query.retained.clone()).await, MAX_RETAINED_BYTES),
    };
    brokerd_base::blocking(move || decode(samples, max_size)).await.map_err(|error| error.to_string())
}

pub(super) async fn of_node(this: &ThisNode, node: &str, query: QuerySparkplug) -> Option<QuerySparkplugViews> {
    let answer = ask_member(this, node, Question::Sparkplug(query), TIMEOUT).await.ok()?;
    if let Answer::Sparkplug(views) = answer { Some(views) } else { None }
}

/// Small messages come first, so that the large ones share what they leave.
fn decode(mut samples: Vec<SparkplugSample>, max_size: usize) -> QuerySparkplugViews {
    samples.sort_unstable_by_key(|sample| sample.message.payload().len());
    let (mut answer, mut bytes_left) = (QuerySparkplugViews::default(), MAX_BYTES);
    for (done, SparkplugSample { message, birth, .. }) in samples.iter().enumerate() {
        // The size of a view is an estimate, so one share stays in reserve.
        let share = max_size.min(bytes_left / (samples.len() - done + 1));
        let decoded = Decoded::from(View::new(message.payload(), birth.as_deref(), share));
        if let Some(json) = serde_json::to_string(&decoded).ok().filter(|json| json.len() <= bytes_left) {
            bytes_left -= json.len();
            answer.views.insert(NodeViews::key(message.topic(), message.payload()), json);
        }
    }
    answer
}

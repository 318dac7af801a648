//! Asks nodes to decode the Sparkplug messages of an answer. Other topics cause no request.

use proto::admin::node_answer::Answer as Reply;
use proto::admin::{QuerySparkplug, TopicSample};
use sparkplug::{NodeViews, Topic};
use tokio::task::JoinSet;

use crate::node::Node;

pub(super) async fn of_samples(node: &Node, watch: u64, answers: &[(String, Reply)]) -> NodeViews {
    let (mut views, mut query, mut requests) = (NodeViews::default(), QuerySparkplug::default(), JoinSet::new());
    query.watch = Some(watch);
    let is_sparkplug = |row: &TopicSample| Topic::parse(row.topic()).is_some();
    for (name, answer) in answers {
        if matches!(answer, Reply::TopicSamples(samples) if samples.rows.iter().any(is_sparkplug)) {
            let (asker, name, query) = (node.asker.clone(), name.clone(), query.clone());
            requests.spawn(async move { asker.sparkplug(&name, query).await.views });
        }
    }
    views.extend(requests.join_all().await.into_iter().flatten());
    views
}

pub(super) async fn of_retained(node: &Node, topics: Vec<&str>) -> NodeViews {
    let (mut views, mut query) = (NodeViews::default(), QuerySparkplug::default());
    query.retained = topics.into_iter().filter(|topic| Topic::parse(topic).is_some()).map(Into::into).collect();
    if !query.retained.is_empty() {
        views.extend(node.asker.sparkplug(node.asker.name(), query).await.views);
    }
    views
}

//! Asks nodes to decode Sparkplug messages, and prints their metrics. Other topics cause no request.

use std::io::Write;

use proto::admin::node_answer::Answer;
use proto::admin::{QuerySparkplug, TopicSample, query_reply, query_request};
use sparkplug::{Decoded, NodeViews, Topic, View};
use tokio::task::JoinSet;

use crate::api::Api;
use crate::failure::Failure;
use crate::table::{self, Layout};

/// Without an answer, brokerctl decodes the bytes that it has, without a birth.
async fn ask(mut api: Api, node: Option<String>, query: QuerySparkplug) -> Vec<(u64, String)> {
    match api.query(node, query_request::Question::Sparkplug(query)).await {
        Ok(query_reply::Answer::Sparkplug(answer)) => answer.views.into_iter().collect(),
        _ => Vec::new(),
    }
}

pub(crate) async fn of_samples(api: &Api, watch: u64, answers: &[(String, Answer)]) -> NodeViews {
    let (mut views, mut query, mut requests) = (NodeViews::default(), QuerySparkplug::default(), JoinSet::new());
    query.watch = Some(watch);
    let is_sparkplug = |row: &TopicSample| Topic::parse(row.topic()).is_some();
    for (node, answer) in answers {
        if matches!(answer, Answer::TopicSamples(samples) if samples.rows.iter().any(is_sparkplug)) {
            requests.spawn(ask(api.clone(), Some(node.clone()), query.clone()));
        }
    }
    views.extend(requests.join_all().await.into_iter().flatten());
    views
}

pub(crate) async fn of_retained(api: Api, topic: &str, payload: &[u8]) -> Option<Decoded> {
    Topic::parse(topic)?;
    let (mut views, mut query) = (NodeViews::default(), QuerySparkplug::default());
    query.retained = vec![topic.to_owned()];
    views.extend(ask(api, None, query).await);
    views.decode(topic, payload, payload.len() as u64)
}

pub(crate) fn print_metrics(view: &View, layout: Layout, out: &mut dyn Write) -> Result<(), Failure> {
    let mut table = table::Writer::new(out, &["METRIC", "ALIAS", "TYPE", "VALUE"], layout);
    for metric in &view.metrics {
        let alias = metric.alias.map(|alias| alias.to_string());
        let cells = [metric.name.clone(), alias, metric.datatype.clone(), Some(metric.marked_value())];
        table.push(cells.map(|cell| cell.unwrap_or_else(|| "-".into())).into())?;
    }
    table.flush()?;
    if view.truncated {
        writeln!(out, "Further metrics are left out: --raw has the whole payload.")?;
    }
    Ok(())
}

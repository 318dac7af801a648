//! The topic tree: samples of live topics, and retained messages level by level. Both show payloads.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{LastMessage, LevelQuestion, TopicSample, TopicSamples, WatchQuestion};
use serde_json::{Value, json};
use sparkplug::NodeViews;

use super::time::Timestamp;
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::{Node, poll_nodes};
use crate::sparkplug_views;

/// The timeout for each node. An unresponsive node must not let the watch expire on the others.
const TIMEOUT_MS: u32 = 2000;

fn message(LastMessage { topic, payload, size, qos, retain, at }: LastMessage, views: &NodeViews) -> Value {
    let mut object = json!({
        "topic": topic, "payload": STANDARD.encode(&payload),
        "size": size, "qos": qos, "retain": retain, "publish_at": Timestamp(at),
    });
    if let Some(decoded) = views.decode(&topic, &payload, size) {
        decoded.add_to(&mut object);
    }
    object
}

pub(super) async fn samples(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let missing = || ApiError::bad_param("`watch` is missing: choose a random number, and repeat it in each request");
    let watch = call.parse_param("watch", "a number")?.ok_or_else(missing)?;
    let filter = call.param("topic")?.unwrap_or("#").to_owned();
    if !mqtt::topic::valid_filter(&filter) {
        return Err(ApiError::bad_param(format!("`topic` must be a topic filter, not `{}`", excerpt(&filter))));
    }
    let question = WatchQuestion { watch, filter, is_end: call.flag("end")?.unwrap_or(false) };
    let (said, silent) = poll_nodes(node, Question::WatchTopics(question), TIMEOUT_MS).await;
    if let (true, Some((_, why))) = (said.is_empty(), silent.first()) {
        return Err(ApiError::unavailable("BUSY", why));
    }
    let views = sparkplug_views::of_samples(node, watch, &said).await;
    let of_node = |(_, said)| if let Reply::TopicSamples(samples) = said { Some(samples) } else { None };
    let TopicSamples { rows, omitted, is_estimate } = said.into_iter().filter_map(of_node).sum();
    let row = |TopicSample { last, messages, rate }| {
        let mut row = message(last.unwrap_or_default(), &views);
        (row["messages"], row["rate"]) = (messages.into(), rate.into());
        row
    };
    Ok(answer::ok(&json!({
        "data": Vec::from_iter(rows.into_iter().map(row)),
        "omitted": omitted,
        "estimated": is_estimate,
        "silent": Vec::from_iter(silent.iter().map(|(node, reason)| json!({ "node": node, "reason": reason }))),
    })))
}

/// Asks only this node, because all nodes of a cluster have the same retained messages.
pub(super) async fn retained(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let text = |name| call.param(name).map(|text| text.unwrap_or_default().to_owned());
    let question = Question::RetainedLevel(LevelQuestion { prefix: text("prefix")?, from: text("from")? });
    let Some((_, Reply::RetainedLevel(level))) = node.ask(question, node.local_target()).await?.pop() else {
        return Err(ApiError::unsupported_answer());
    };
    let views = sparkplug_views::of_retained(node, level.messages.iter().map(|it| &*it.topic).collect()).await;
    let (data, next) = (Vec::from_iter(level.messages.into_iter().map(|it| message(it, &views))), Some(level.next));
    Ok(answer::ok(&json!({ "data": data, "branches": level.branches, "next": next.filter(|next| !next.is_empty()) })))
}

//! Retained messages. Every viewer may list topics, but payloads need a further permission.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, NodeAnswer};
use proto::lists::Rows;
use serde_json::json;

use super::time::nonzero;
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::list::JsonRows;
use crate::listings::PageRequest;
use crate::node::Node;
use crate::sparkplug_views;

pub(super) const FILTERS: &[&str] = &["page", "limit", "_page", "_limit", "topic"];

/// Asks only this node, because all nodes of a cluster have the same retained messages.
pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (asked, mut gathering) = (PageRequest::parse("retained", call)?, JsonRows::default());
    if let Some(page) = node.listings.cached_page(&asked) {
        return Ok(page);
    }
    let question = ListQuestion { only: call.param("topic")?.map(str::to_owned), ..ListQuestion::default() };
    let mut pages = node.pages(Question::Retained(question), node.local_target(), 0)?;
    while let Some((_, NodeAnswer { answer, .. })) = pages.next().await? {
        for topic in answer.map(String::of).unwrap_or_default() {
            gathering.push(json!({ "topic": topic }))?;
        }
    }
    Ok(node.listings.new_page(&asked, gathering))
}

/// The message in EMQX's format, without its publisher, who is not stored.
pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let topic = call.path_arg();
    let said = node.ask(Question::RetainedMessage(topic.to_owned()), node.local_target()).await?.pop();
    let found = match said {
        Some((_, Reply::RetainedMessage(found))) if !found.is_missing => found,
        _ => return Err(retained_not_found(topic)),
    };
    let mut object = json!({
        "topic": topic,
        "qos": found.qos,
        "publish_at": nonzero(found.at),
        "payload": STANDARD.encode(&found.payload),
    });
    let views = sparkplug_views::of_retained(node, vec![topic]).await;
    if let Some(decoded) = views.decode(topic, &found.payload, found.payload.len() as u64) {
        decoded.add_to(&mut object);
    }
    Ok(answer::ok(&object))
}

fn retained_not_found(topic: &str) -> ApiError {
    ApiError::not_found("NOT_FOUND", format!("no message is retained for `{}`", excerpt(topic)))
}

pub(super) async fn remove_all(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    // An empty filter must not stand for all messages.
    if let Some(wrong) = call.params("topic").find(|filter| !mqtt::topic::valid_filter(filter)) {
        return Err(ApiError::bad_param(format!("`topic` must be a topic filter, not `{}`", excerpt(wrong))));
    }
    let question = ListQuestion { only: call.param("topic")?.map(str::to_owned), ..ListQuestion::default() };
    let reply = node.command_here(Question::RetainerClean(question)).await?;
    reply.iter().try_for_each(check_stored)?;
    Ok(answer::no_content())
}

/// Accepts topics but no filters. A wildcard would delete more than the path names.
pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let topic = call.path_arg();
    if !mqtt::topic::valid_name(topic) {
        let why = format!("`{}` is not a topic: for filters, use `brokerctl retainer clean`", excerpt(topic));
        return Err(ApiError::bad_request(why));
    }
    let question = ListQuestion { only: Some(topic.to_owned()), ..ListQuestion::default() };
    let answers = node.command(Question::RetainerClean(question), node.local_target())?.all().await?;
    answers.iter().try_for_each(|(_, reply)| check_stored(reply))?;
    let removed = answers.iter().any(|(_, reply)| matches!(reply, Reply::Cleaned(cleaned) if cleaned.messages > 0));
    if removed { Ok(answer::no_content()) } else { Err(retained_not_found(topic)) }
}

/// A message returns at the next start if the store has not recorded its deletion.
fn check_stored(reply: &Reply) -> Result<(), ApiError> {
    match reply {
        Reply::Cleaned(cleaned) if !cleaned.error.is_empty() => Err(ApiError::internal(&cleaned.error)),
        _ => Ok(()),
    }
}

//! Retained messages. Every viewer may list topics, but payloads need a further permission.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proto::admin::node_answer::Answer as Said;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, NodeAnswer};
use proto::lists::Rows;
use serde_json::json;

use super::time::known;
use crate::answer::{self, Answer, Refusal};
use crate::call::{Call, shown};
use crate::list::Gathering;
use crate::listings::Asked;
use crate::node::{Node, Whom};

pub(super) const FILTERS: &[&str] = &["page", "limit", "_page", "_limit", "topic"];

/// Asks only this node, because all nodes of a cluster have the same retained messages.
pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let (asked, mut gathering) = (Asked::of("retained", call)?, Gathering::default());
    if let Some(page) = node.listings.again(&asked) {
        return Ok(page);
    }
    let question = ListQuestion { only: call.one("topic")?.map(str::to_owned), ..ListQuestion::default() };
    let mut pages = node.pages(Question::Retained(question), Whom::One(node.asker.name()), 0)?;
    while let Some((_, NodeAnswer { answer, .. })) = pages.next().await? {
        for topic in answer.map(String::of).unwrap_or_default() {
            gathering.push(json!({ "topic": topic }))?;
        }
    }
    Ok(node.listings.first(&asked, gathering))
}

/// The message in EMQX's format, without its publisher, who is not stored.
pub(super) async fn one(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let topic = call.part();
    let said = node.ask(Question::RetainedMessage(topic.to_owned()), Whom::One(node.asker.name())).await?.pop();
    match said {
        Some((_, Said::RetainedMessage(found))) if !found.is_missing => Ok(answer::ok(&json!({
            "topic": topic,
            "qos": found.qos,
            "publish_at": known(found.at),
            "payload": STANDARD.encode(found.payload),
        }))),
        _ => Err(missing(topic)),
    }
}

fn missing(topic: &str) -> Refusal {
    Refusal::missing("NOT_FOUND", format!("no message is retained for `{}`", shown(topic)))
}

pub(super) async fn remove_all(node: &Node, _: &Call) -> Result<Answer, Refusal> {
    let question = Question::RetainerClean(ListQuestion::default());
    node.order(question, Whom::One(node.asker.name()))?.all().await?;
    Ok(answer::done())
}

/// Accepts topics but no filters. A wildcard would delete more than the path names.
pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let topic = call.part();
    if !mqtt::topic::valid_name(topic) {
        return Err(Refusal::bad(format!(
            "`{}` is not a topic: for filters, use `brokerctl retainer clean`",
            shown(topic)
        )));
    }
    let question = ListQuestion { only: Some(topic.to_owned()), ..ListQuestion::default() };
    let answers = node.order(Question::RetainerClean(question), Whom::One(node.asker.name()))?.all().await?;
    let removed = answers.iter().any(|(_, said)| matches!(said, Said::Cleaned(cleaned) if cleaned.messages > 0));
    if removed {
        return Ok(answer::done());
    }
    Err(missing(topic))
}

//! The dead-letter queues of bridges.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;
use proto::admin::node_answer::Answer as Said;
use proto::admin::node_question::Question;
use proto::admin::rejected_order::What;
use proto::admin::{RejectedMessage, RejectedMessages, RejectedOrder};
use serde::Deserialize;
use serde_json::{Value, json};

use super::time::At;
use crate::answer::{self, Answer, Refusal};
use crate::call::{Call, shown};
use crate::list::Gathering;
use crate::listings::Asked;
use crate::node::{Node, Whom};

pub(super) const FILTERS: &[&str] = &["page", "limit", "topic"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    #[serde(default)]
    ids: Vec<String>,
    #[serde(default)]
    topic: String,
    #[serde(default)]
    all: bool,
}

fn row(message: &RejectedMessage) -> Value {
    json!({
        "id": message.id,
        "direction": message.direction,
        "topic": message.topic,
        "qos": message.qos,
        "retain": message.retain,
        "size": message.size,
        "queued_at": At(message.at),
        "rejected_at": At(message.rejected_at),
        "retrying": message.is_retrying,
        "reason": message.reason,
    })
}

/// The path names the bridge as NAME, or as TYPE:NAME like EMQX.
fn order(call: &Call, what: What) -> RejectedOrder {
    let name = call.part().split_once(':').map_or(call.part(), |(_, name)| name);
    RejectedOrder { name: name.to_owned(), what: what.into(), ..RejectedOrder::default() }
}

/// The answer of each node that runs the bridge. During a failover, there may be two.
async fn ask(node: &Node, order: &RejectedOrder, whom: Whom<'_>) -> Result<Vec<(String, RejectedMessages)>, Refusal> {
    if !order.topic.is_empty() && !mqtt::topic::valid_filter(&order.topic) {
        return Err(Refusal::parameter(format!("`topic` must be a topic filter, not `{}`", shown(&order.topic))));
    }
    let mut found = Vec::new();
    for (of, said) in node.order(Question::BridgeRejected(order.clone()), whom)?.all().await? {
        match said {
            Said::BridgeRejected(page) if page.is_found && page.why.is_empty() => found.push((of, page)),
            Said::BridgeRejected(page) if page.is_found => {
                return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "SERVICE_UNAVAILABLE", page.why));
            }
            _ => {}
        }
    }
    if found.is_empty() {
        return Err(Refusal::missing("NOT_FOUND", format!("no node runs the bridge `{}`", shown(&order.name))));
    }
    Ok(found)
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let (asked, mut gathering) = (Asked::of("dead letters", call)?, Gathering::default());
    if let Some(page) = node.listings.again(&asked) {
        return Ok(page);
    }
    let order = RejectedOrder { topic: call.one("topic")?.unwrap_or_default().to_owned(), ..order(call, What::List) };
    let mut pages = ask(node, &order, Whom::All).await?;
    while let Some((of, page)) = pages.pop() {
        page.rows.iter().try_for_each(|message| gathering.push(row(message)))?;
        if page.next > 0 {
            pages.extend(ask(node, &RejectedOrder { after: page.next, ..order.clone() }, Whom::One(&of)).await?);
        }
    }
    Ok(node.listings.first(&asked, gathering))
}

pub(super) async fn one(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let id = call.parts.get(1).cloned().unwrap_or_default();
    let missing =
        Refusal::missing("NOT_FOUND", format!("the message `{}` is not in the dead-letter queue", shown(&id)));
    let pages = ask(node, &RejectedOrder { ids: vec![id], ..order(call, What::Show) }, Whom::All).await?;
    let message = pages.iter().find_map(|(_, page)| page.rows.first()).ok_or(missing)?;
    let mut row = row(message);
    row["payload"] = STANDARD.encode(&message.payload).into();
    Ok(answer::ok(&row))
}

pub(super) async fn retry(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    change(node, call, What::Retry).await
}

pub(super) async fn drop(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    change(node, call, What::Drop).await
}

async fn change(node: &Node, call: &Call, what: What) -> Result<Answer, Refusal> {
    let Selection { ids, topic, all } = call.json()?;
    if [!ids.is_empty(), !topic.is_empty(), all].into_iter().filter(|is_given| *is_given).count() != 1 {
        return Err(Refusal::bad("nothing was done: the body needs exactly one of `ids`, `topic` and `all`"));
    }
    let pages = ask(node, &RejectedOrder { ids, topic, is_all: all, ..order(call, what) }, Whom::All).await?;
    Ok(answer::ok(&json!({ "count": pages.iter().map(|(_, page)| page.count).sum::<u64>() })))
}

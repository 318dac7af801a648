//! The dead-letter queues of bridges.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::rejected_order::What;
use proto::admin::{RejectedMessage, RejectedMessages, RejectedOrder};
use serde::Deserialize;
use serde_json::{Value, json};

use super::time::Timestamp;
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::list::JsonRows;
use crate::listings::PageRequest;
use crate::node::{Node, Target};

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
        "queued_at": Timestamp(message.at),
        "rejected_at": Timestamp(message.rejected_at),
        "retrying": message.is_retrying,
        "reason": message.reason,
    })
}

/// The path names the bridge as NAME, or as TYPE:NAME like EMQX.
fn command(call: &Call, what: What) -> RejectedOrder {
    let name = call.path_arg().split_once(':').map_or(call.path_arg(), |(_, name)| name);
    RejectedOrder { name: name.to_owned(), what: what.into(), ..RejectedOrder::default() }
}

/// The answer of each node that runs the bridge. During a failover, there may be two.
async fn ask_bridge_nodes(
    node: &Node,
    order: &RejectedOrder,
    whom: Target<'_>,
) -> Result<Vec<(String, RejectedMessages)>, ApiError> {
    if !order.topic.is_empty() && !mqtt::topic::valid_filter(&order.topic) {
        return Err(ApiError::bad_param(format!("`topic` must be a topic filter, not `{}`", excerpt(&order.topic))));
    }
    let mut found = Vec::new();
    for (of, said) in node.command(Question::BridgeRejected(order.clone()), whom)?.all().await? {
        match said {
            Reply::BridgeRejected(page) if page.is_found && page.why.is_empty() => found.push((of, page)),
            Reply::BridgeRejected(page) if page.is_found => {
                return Err(ApiError::unavailable("SERVICE_UNAVAILABLE", page.why));
            }
            _ => {}
        }
    }
    if found.is_empty() {
        return Err(ApiError::not_found("NOT_FOUND", format!("no node runs the bridge `{}`", excerpt(&order.name))));
    }
    Ok(found)
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (asked, mut gathering) = (PageRequest::parse("dead letters", call)?, JsonRows::default());
    if let Some(page) = node.listings.cached_page(&asked) {
        return Ok(page);
    }
    let order =
        RejectedOrder { topic: call.param("topic")?.unwrap_or_default().to_owned(), ..command(call, What::List) };
    let mut pages = ask_bridge_nodes(node, &order, Target::All).await?;
    while let Some((of, page)) = pages.pop() {
        page.rows.iter().try_for_each(|message| gathering.push(row(message)))?;
        if page.next > 0 {
            let rest = RejectedOrder { after: page.next, ..order.clone() };
            pages.extend(ask_bridge_nodes(node, &rest, Target::One(&of)).await?);
        }
    }
    Ok(node.listings.new_page(&asked, gathering))
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let id = call.parts.get(1).cloned().unwrap_or_default();
    let missing =
        ApiError::not_found("NOT_FOUND", format!("the message `{}` is not in the dead-letter queue", excerpt(&id)));
    let pages =
        ask_bridge_nodes(node, &RejectedOrder { ids: vec![id], ..command(call, What::Show) }, Target::All).await?;
    let message = pages.iter().find_map(|(_, page)| page.rows.first()).ok_or(missing)?;
    let mut row = row(message);
    row["payload"] = STANDARD.encode(&message.payload).into();
    Ok(answer::ok(&row))
}

pub(super) async fn retry(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    apply_to_selection(node, call, What::Retry).await
}

pub(super) async fn drop(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    apply_to_selection(node, call, What::Drop).await
}

async fn apply_to_selection(node: &Node, call: &Call, what: What) -> Result<Answer, ApiError> {
    let Selection { ids, topic, all } = call.json()?;
    if [!ids.is_empty(), !topic.is_empty(), all].into_iter().filter(|is_given| *is_given).count() != 1 {
        return Err(ApiError::bad_request("nothing was done: the body needs exactly one of `ids`, `topic` and `all`"));
    }
    let pages =
        ask_bridge_nodes(node, &RejectedOrder { ids, topic, is_all: all, ..command(call, what) }, Target::All).await?;
    Ok(answer::ok(&json!({ "count": pages.iter().map(|(_, page)| page.count).sum::<u64>() })))
}

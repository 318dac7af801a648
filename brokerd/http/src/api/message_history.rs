//! The message histories, and searches in them. EMQX has no such endpoints.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use brokerd_admin::history::SearchError;
use proto::admin::{QueryHistory, QueryHistoryGap, QueryHistorySearch, QueryRecorded, QueryReplay};
use serde_json::{Value, json};
use sparkplug::RecordedBirths;

use super::time::{Timestamp, nonzero, restore_plus};
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::Node;

pub(super) const PARAMETERS: &[&str] = &["topic", "since", "until", "clientid", "history", "order", "limit", "cursor"];
pub(super) const REPLAY_PARAMETERS: &[&str] = &["topic", "since", "until", "history", "to", "dry_run", "cursor"];
const LIMIT_HINT: &str = "a number from 1 to 1000";

fn history(history: &QueryHistory) -> Value {
    json!({
        "name": history.name,
        "node": Some(&history.node).filter(|node| !node.is_empty()),
        "topics": Vec::from_iter(history.filters.iter().map(|it| &it.filter)),
        "keep_seconds": history.keep_ms / 1000,
        "max_bytes": history.max_bytes,
        "messages": history.messages,
        "bytes": history.bytes,
        "complete_since": nonzero(history.complete_since),
        "resumed_at": nonzero(history.resumed_at),
    })
}

fn message(row: &QueryRecorded, births: &RecordedBirths) -> Value {
    let mut message = json!({
        "topic": row.topic,
        "payload": STANDARD.encode(&row.payload),
        "size": row.size,
        "qos": row.qos,
        "retain": row.retain,
        "publish_at": Timestamp(row.at),
        "clientid": row.client_id,
        "username": row.username,
    });
    births.decode(&row.topic, &row.payload, row.size, row.birth).inspect(|decoded| decoded.add_to(&mut message));
    message
}

pub(super) async fn list(node: &Node, _: &Call) -> Result<Answer, ApiError> {
    let all = node.asker.histories().ok_or_else(ApiError::unsupported_answer)?.list().await;
    Ok(answer::ok(&json!({ "data": Vec::from_iter(all.rows.iter().map(history)) })))
}

pub(super) async fn search(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let histories = node.asker.histories().ok_or_else(ApiError::unsupported_answer)?;
    let page = histories.search(&parse_search(call)?).await.map_err(to_api_error)?;
    let births = RecordedBirths::parse(&page.births);
    Ok(answer::ok(&json!({
        "data": Vec::from_iter(page.rows.iter().map(|row| message(row, &births))),
        "next": Some(&page.next).filter(|next| !next.is_empty()),
        "remaining": page.remaining,
        "unreadable": page.unreadable,
        "histories": Vec::from_iter(page.histories.iter().map(history)),
    })))
}

pub(super) async fn replay(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let histories = node.asker.histories().ok_or_else(ApiError::unsupported_answer)?;
    let QueryHistorySearch { filter, since, until, history, cursor, .. } = parse_search(call)?;
    let to =
        call.param("to")?.ok_or_else(|| ApiError::bad_param("`to` is missing: name a client, a group or a bridge"))?;
    let dry_run = match call.param("dry_run")? {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return Err(ApiError::bad_param("`dry_run` must be `true` or `false`")),
    };
    let replay = QueryReplay { filter, since, until, history, to: to.to_owned(), dry_run, cursor };
    let done = histories.replay(&replay).await.map_err(to_api_error)?;
    let gap = |it: &QueryHistoryGap| json!({ "history": it.history, "since": Timestamp(it.since), "until": Timestamp(it.until), "only_qos0": it.only_qos0 });
    Ok(answer::ok(&json!({
        "to": done.to,
        "sent": done.sent,
        "skipped": done.skipped,
        "unreadable": done.unreadable,
        "remaining": done.remaining,
        "next": Some(&done.next).filter(|next| !next.is_empty()),
        "gaps": Vec::from_iter(done.gaps.iter().map(gap)),
    })))
}

fn to_api_error(error: SearchError) -> ApiError {
    match error {
        SearchError::Invalid(why) => ApiError::bad_param(why),
        SearchError::NoHistory(why) => ApiError::not_found("NO_HISTORY", why),
        SearchError::NoReceiver(why) => ApiError::not_found("NO_RECEIVER", why),
        SearchError::ReceiverUnavailable(..) => ApiError::unavailable("RECEIVER_UNAVAILABLE", error.to_string()),
        SearchError::Unavailable(..) => ApiError::unavailable("HISTORY_UNAVAILABLE", error.to_string()),
    }
}

fn parse_search(call: &Call) -> Result<QueryHistorySearch, ApiError> {
    let text = |name| call.param(name).map(Option::unwrap_or_default);
    let search = QueryHistorySearch {
        filter: call.param("topic")?.unwrap_or("#").to_owned(),
        since: restore_plus(text("since")?),
        until: restore_plus(text("until")?),
        history: text("history")?.to_owned(),
        cursor: text("cursor")?.to_owned(),
        client_id: Some(text("clientid")?.to_owned()).filter(|id| !id.is_empty()),
        newest_first: match text("order")? {
            "" | "newest" => true,
            "oldest" => false,
            other => {
                return Err(ApiError::bad_param(format!("`order` must be newest or oldest, not `{}`", excerpt(other))));
            }
        },
        limit: call.parse_param("limit", LIMIT_HINT)?.unwrap_or(100),
    };
    if !(1..=1000).contains(&search.limit) {
        return Err(ApiError::bad_param(format!("`limit` must be {LIMIT_HINT}, not `{}`", search.limit)));
    }
    Ok(search)
}

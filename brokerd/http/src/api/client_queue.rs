//! The queued and in-flight messages of a client, with the parameters and pages of EMQX.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use brokerd_admin::grpc::Need;
use hyper::StatusCode;
use proto::admin::query_reply::Answer as Reply;
use proto::admin::query_request::Question;
use proto::admin::{QueryQueuePage, QueryQueued};
use serde_json::{Value, json};

use super::clients::find;
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::Node;

pub(super) const IN_FLIGHT: bool = true;
pub(super) const QUEUED: bool = false;
pub(super) const PARAMS: &[&str] = &["payload", "max_payload_bytes", "position", "limit"];
const DEFAULT_LIMIT: u32 = 100;
const DEFAULT_BYTES: u64 = 1 << 20;
/// The position after the last page.
const END: &str = "end_of_data";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    None,
    Base64,
    Plain,
}

fn encoding(call: &Call) -> Result<Encoding, ApiError> {
    let encoding = match call.param("payload")? {
        Some("none") => return Ok(Encoding::None),
        None | Some("base64") => Encoding::Base64,
        Some("plain") => Encoding::Plain,
        Some(other) => {
            return Err(ApiError::bad_param(format!(
                "`payload` must be none, base64 or plain, not `{}`",
                excerpt(other)
            )));
        }
    };
    if call.caller.as_ref().is_some_and(|caller| caller.role.may(Need::Operate)) {
        return Ok(encoding);
    }
    Err(ApiError::new(StatusCode::FORBIDDEN, "UNAUTHORIZED_ROLE", "payloads need the role operator: add payload=none"))
}

fn page_request(call: &Call) -> Result<QueryQueuePage, ApiError> {
    let mut page = QueryQueuePage { client_id: call.path_arg().to_owned(), ..QueryQueuePage::default() };
    page.after = match call.param("position")? {
        None | Some("none") => 0,
        Some(END) => u64::MAX,
        Some(_) => call.parse_param("position", "the `position` of the previous page")?.unwrap_or_default(),
    };
    let limit: Option<std::num::NonZeroU32> = call.parse_param("limit", "a number from 1")?;
    page.limit = limit.map_or(DEFAULT_LIMIT, Into::into);
    let size = call.param("max_payload_bytes")?.map(files::sizes::size).transpose();
    page.max_bytes =
        size.map_err(|why| ApiError::bad_param(format!("`max_payload_bytes`: {why}")))?.unwrap_or(DEFAULT_BYTES);
    Ok(page)
}

fn row(message: &QueryQueued, encoding: Encoding) -> Result<Value, ApiError> {
    let mut row = json!({
        "msgid": message.id,
        "topic": message.topic,
        "qos": message.qos,
        "retain": message.retain,
        "state": message.state,
        "size": message.size,
        "from_clientid": message.client_id,
        "from_username": message.username,
    });
    let binary = |_| ApiError::bad_request("a payload is not UTF-8: use payload=base64");
    match encoding {
        Encoding::None => {}
        Encoding::Base64 => row["payload"] = STANDARD.encode(&message.payload).into(),
        Encoding::Plain => row["payload"] = std::str::from_utf8(&message.payload).map_err(binary)?.into(),
    }
    Ok(row)
}

async fn ask_owner(node: &Node, client_id: &str, question: Question) -> Result<Reply, ApiError> {
    let (owner, _) = find(node, client_id).await?;
    let unavailable = |why| ApiError::unavailable("SERVICE_UNAVAILABLE", format!("`{owner}`: {why}"));
    node.asker.query(&owner, question).await.map_err(unavailable)
}

pub(super) async fn list<const IS_IN_FLIGHT: bool>(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (encoding, mut page) = (encoding(call)?, page_request(call)?);
    (page.in_flight, page.with_payloads) = (IS_IN_FLIGHT, encoding != Encoding::None);
    let Reply::ClientQueue(queue) = ask_owner(node, call.path_arg(), Question::ClientQueue(page)).await? else {
        return Err(ApiError::unsupported_answer());
    };
    let data = queue.rows.iter().map(|message| row(message, encoding)).collect::<Result<Vec<_>, _>>()?;
    let position =
        queue.rows.last().filter(|_| queue.has_more).map_or(END.to_owned(), |last| last.position.to_string());
    Ok(answer::ok(&json!({ "data": data, "meta": { "position": position, "count": queue.count } })))
}

pub(super) async fn purge(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let question = Question::ClientPurge(call.path_arg().to_owned());
    let Reply::ClientPurge(purged) = ask_owner(node, call.path_arg(), question).await? else {
        return Err(ApiError::unsupported_answer());
    };
    Ok(answer::ok(&json!({ "queued": purged.queued, "inflight": purged.in_flight, "kept_inflight": purged.kept })))
}

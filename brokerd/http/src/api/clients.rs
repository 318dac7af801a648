//! Lists, shows and disconnects clients.

use std::net::SocketAddr;

use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{Client, Disconnected, ListQuestion, Select};
use serde::Serialize;
use serde_json::Value;

use super::time::{Timestamp, nonzero};
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::list::{ListQuery, Predicate};
use crate::listings::PageRequest;
use crate::node::{Node, Target};

mod filter;

pub(super) use filter::FILTERS;
use filter::Filter;

/// The known data of a client. Further fields of EMQX are omitted, not 0.
#[derive(Serialize)]
struct Row<'a> {
    clientid: &'a str,
    username: Option<&'a str>,
    node: &'a str,
    ip_address: String,
    port: Option<u16>,
    listener: &'a str,
    connected: bool,
    proto_name: &'static str,
    proto_ver: u32,
    keepalive: u32,
    clean_start: bool,
    expiry_interval: u32,
    is_expired: bool,
    durable: bool,
    /// `None` if the record of the session lacks it.
    created_at: Option<Timestamp>,
    connected_at: Option<Timestamp>,
    disconnected_at: Option<Timestamp>,
    subscriptions_cnt: u64,
    inflight_cnt: u64,
    awaiting_rel_cnt: u64,
    mqueue_len: u64,
    mqueue_dropped: u64,
    recv_msg: u64,
    send_msg: u64,
}

/// The address and the port of a client. For a Unix socket, its path or name.
fn address(peername: &str) -> (String, Option<u16>) {
    match peername.parse::<SocketAddr>() {
        Ok(address) => (address.ip().to_canonical().to_string(), Some(address.port())),
        Err(_) => (peername.to_owned(), None),
    }
}

fn row<'a>(client: &'a Client, node: &'a str) -> Row<'a> {
    let (ip_address, port) = address(&client.peername);
    Row {
        clientid: &client.client_id,
        username: client.username.as_deref(),
        node,
        ip_address,
        port,
        listener: &client.listener,
        connected: client.connected,
        proto_name: if client.proto_ver == 3 { "MQIsdp" } else { "MQTT" },
        proto_ver: client.proto_ver,
        keepalive: client.keepalive,
        clean_start: client.clean_start,
        expiry_interval: client.session_expiry_interval,
        is_expired: false,
        durable: client.kept != "memory",
        created_at: nonzero(client.created_at),
        connected_at: nonzero(client.connected_at),
        disconnected_at: nonzero(client.disconnected_at),
        subscriptions_cnt: client.subscriptions,
        inflight_cnt: client.inflight,
        awaiting_rel_cnt: client.awaiting_rel,
        mqueue_len: client.enqueued_msgs,
        mqueue_dropped: client.dropped_msgs,
        recv_msg: client.received_msgs,
        send_msg: client.delivered_msgs,
    }
}

fn fields(call: &Call) -> Result<Option<Vec<&str>>, ApiError> {
    let Some(given) = call.param("fields")?.filter(|given| *given != "all") else { return Ok(None) };
    let wanted: Vec<&str> = given.split(',').map(str::trim).collect();
    let all = serde_json::to_value(row(&Client::default(), "")).unwrap_or_default();
    match wanted.iter().find(|field| all.get(field).is_none()) {
        Some(unknown) => Err(ApiError::bad_param(format!("`fields`: clients have no field `{}`", excerpt(unknown)))),
        None => Ok(Some(wanted)),
    }
}

fn to_json(client: &Client, node: &str, fields: Option<&[&str]>) -> Value {
    let mut value = serde_json::to_value(row(client, node)).unwrap_or_default();
    if let (Value::Object(all), Some(fields)) = (&mut value, fields) {
        all.retain(|name, _| fields.contains(&name.as_str()));
    }
    value
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (asked, fields, filter) = (PageRequest::parse("clients", call)?, fields(call)?, Filter::parse(call)?);
    let select = filter.node_conditions();
    let wanted = ListQuery {
        target: call.param("node")?.map_or(Target::All, Target::One),
        only: filter.single_id(),
        select: (!select.is_empty()).then(|| Select { list: "clients".into(), filters: select, ..Select::default() }),
        predicate: (!filter.is_empty()).then(|| {
            let is_wanted = move |client: &Client, _: &str| filter.matches(client, &address(&client.peername).0);
            Box::new(is_wanted) as Predicate<'_, Client>
        }),
    };
    node.list(&asked, Question::Clients, wanted, |client: &Client, of| to_json(client, of, fields.as_deref())).await
}

/// The error for a client that no node has reported.
pub(super) async fn client_not_found(node: &Node, client_id: &str) -> ApiError {
    if node.workers.may_lack_sessions().await {
        let why = format!("the session of `{}` may be in a store that no node has loaded", excerpt(client_id));
        return ApiError::unavailable("SERVICE_UNAVAILABLE", format!("{why}: try again, and see the alarms"));
    }
    ApiError::not_found("CLIENTID_NOT_FOUND", format!("no node has a client `{}`", excerpt(client_id)))
}

/// A client and its node. Two nodes may list a client that is moving. The connected session then wins, or else the
/// higher epoch.
pub(super) async fn find(node: &Node, client_id: &str) -> Result<(String, Client), ApiError> {
    let question = Question::Clients(ListQuestion { only: Some(client_id.to_owned()), ..ListQuestion::default() });
    let found = node.rows::<Client>(question, Target::All).await?;
    match found.into_iter().max_by_key(|(_, client)| (client.connected, client.epoch)) {
        Some(owner) => Ok(owner),
        None => Err(client_not_found(node, client_id).await),
    }
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let fields = fields(call)?;
    let (of, client) = find(node, call.path_arg()).await?;
    Ok(answer::ok(&to_json(&client, &of, fields.as_deref())))
}

/// Sends a command for one client to all nodes. Returns whether any node had it. An unresponsive node is an error only if
/// no other node had the client.
async fn command_client(node: &Node, question: Question) -> Result<bool, ApiError> {
    let (mut pages, mut had) = (node.command(question, Target::All)?, false);
    loop {
        match pages.next().await {
            Ok(Some((_, answer))) => {
                had |= matches!(
                    answer.answer,
                    Some(Reply::Kicked(true) | Reply::Disconnected(Disconnected { is_found: true, .. }))
                );
            }
            Ok(None) => return Ok(had),
            Err(_) if had => return Ok(true),
            Err(why) => return Err(why),
        }
    }
}

pub(super) async fn disconnect(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let is_found = command_client(node, Question::Disconnect(call.path_arg().to_owned())).await?;
    if is_found { Ok(answer::no_content()) } else { Err(client_not_found(node, call.path_arg()).await) }
}

/// As in EMQX, a `DELETE` of the client needs no further confirmation.
pub(super) async fn kick(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let is_found = command_client(node, Question::Kick(call.path_arg().to_owned())).await?;
    if is_found { Ok(answer::no_content()) } else { Err(client_not_found(node, call.path_arg()).await) }
}

pub(super) async fn kick_many(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    /// Each client requires a request to every node.
    const MAX_CLIENTS: usize = 1000;
    let ids: Vec<String> = call.json()?;
    if ids.len() > MAX_CLIENTS {
        let why = format!("the request has {} clients; at most {MAX_CLIENTS} are allowed", ids.len());
        return Err(ApiError::bad_request(why));
    }
    for id in ids {
        command_client(node, Question::Kick(id)).await?; // like EMQX, ignores unknown clients
    }
    Ok(answer::no_content())
}

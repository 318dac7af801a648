//! Bans in EMQX's format: the rows of `brokerctl banned`, which apply to every node. Bans of a single tenant exist only
//! here, and are listed only on request. Scripts would take them for general bans.

use brokerd_admin::grpc::etag_of_ban;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::query_conditional_change::Resource;
use proto::admin::{Ban, BanOrder, Bans, IdentityChanged, ListQuestion};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::precondition::{self, Precondition, Tagged, wants_etags};
use super::time::{Timestamp, parse};
use super::users::single_changed_identity;
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::listings::{PageRequest, StringArena};
use crate::node::Node;

mod filter;

pub(super) use filter::FILTERS;
use filter::Filter;

/// Selects general bans and those of all tenants.
const ANY_TENANT: &str = "*";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BanRequest {
    #[serde(rename = "as")]
    kind: String,
    who: String,
    #[serde(default)]
    reason: String,
    /// The tenant of the user or client id. Empty means all.
    #[serde(default)]
    tenant: String,
    /// A time, or seconds since 1970. Missing or `infinity` means forever.
    until: Option<Value>,
    /// EMQX's scripts send the start and the author. Ignored: bans start now, and the audit log has the author.
    #[serde(rename = "at")]
    _at: Option<IgnoredAny>,
    #[serde(rename = "by")]
    _by: Option<IgnoredAny>,
}

#[derive(Debug, PartialEq, Serialize)]
struct Row<'a> {
    #[serde(rename = "as")]
    kind: &'static str,
    who: &'a str,
    reason: &'a str,
    at: Timestamp,
    until: BanExpiry,
    #[serde(skip_serializing_if = "str::is_empty")]
    tenant: &'a str,
}

#[derive(Debug, PartialEq, Serialize)]
#[serde(untagged)]
enum BanExpiry {
    Then(Timestamp),
    Never(&'static str),
}

fn row<'a>(ban: &'a Ban, tenant: &'a str) -> Row<'a> {
    let kind = match &*ban.kind {
        "client" => "clientid",
        "user" => "username",
        _ if ban.who.contains('/') => "peerhost_net",
        _ => "peerhost",
    };
    let until = if ban.until == 0 { BanExpiry::Never("infinity") } else { BanExpiry::Then(Timestamp(ban.until)) };
    Row { kind, who: &ban.who, reason: &ban.reason, at: Timestamp(ban.at), until, tenant }
}

fn parse_until(until: Option<Value>) -> Result<u64, ApiError> {
    let at = match &until {
        None | Some(Value::Null) => Some(0),
        Some(Value::String(text)) if text == "infinity" => Some(0),
        Some(Value::String(text)) => parse(text),
        Some(Value::Number(seconds)) => seconds.as_u64().and_then(|seconds| seconds.checked_mul(1000)),
        Some(_) => None,
    };
    at.ok_or_else(|| {
        let given = until.map(|until| until.to_string()).unwrap_or_default();
        let why = "`until` must be a time as in 2027-03-01T00:00:00+00:00, seconds since 1970, or `infinity`, not";
        ApiError::bad_request(format!("{why} `{}`", excerpt(&given)))
    })
}

async fn fetch_bans(node: &Node) -> Result<Vec<Bans>, ApiError> {
    let said = node.ask(Question::Bans(ListQuestion::default()), node.local_target()).await?;
    Ok(said.into_iter().filter_map(|(_, said)| if let Reply::Bans(bans) = said { Some(bans) } else { None }).collect())
}

/// The general bans, or those of a tenant, or all.
fn select<'a>(bans: &'a Bans, tenant: &'a str) -> impl Iterator<Item = (&'a Ban, &'a str)> {
    let general = bans.rows.iter().filter(move |_| matches!(tenant, "" | ANY_TENANT)).map(|ban| (ban, ""));
    let of_tenants = bans.of_tenants.iter().filter(move |it| tenant == ANY_TENANT || it.tenant == tenant);
    general.chain(of_tenants.filter_map(|it| Some((it.ban.as_ref()?, it.tenant.as_str()))))
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (asked, tenant, filter) =
        (PageRequest::parse("bans", call)?, call.param("tenant")?.unwrap_or_default(), Filter::parse(call)?);
    let has_etags = wants_etags(call)?;
    let mut page = match node.listings.resume(&asked) {
        Some(page) => page,
        None => {
            let bans = if node.has_identities { fetch_bans(node).await? } else { Vec::new() };
            let mut keys = StringArena::default();
            for (ban, tenant) in bans.iter().flat_map(|bans| select(bans, tenant)) {
                if filter.is_none_or(|filter| filter.matches(&row(ban, tenant))) {
                    keys.push(&format!("{tenant}\0{}\0{}", ban.kind, ban.who));
                }
            }
            node.listings.start(&asked, keys)
        }
    };
    while let Some(key) = page.next_key() {
        let mut parts = key.splitn(3, '\0').map(str::to_owned);
        let [tenant, kind, who] = std::array::from_fn(|_| parts.next().unwrap_or_default());
        let order = BanOrder { tenant, kind, who, ..BanOrder::default() };
        if let Some(ban) = node.asker.ban(&order) {
            page.push(Tagged { row: row(&ban, &order.tenant), etag: has_etags.then(|| etag_of_ban(&ban)) })?;
        }
    }
    Ok(page.finish())
}

pub(super) async fn add(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let BanRequest { kind, who, reason, tenant, until, .. } = call.json()?;
    let until = parse_until(until)?;
    // Skip the confirmation that `brokerctl banned` requires for the caller's own address.
    let order = BanOrder { kind, who, reason, tenant, until, is_sure: true, ..BanOrder::default() };
    let changed = execute(node, Precondition::parse(call, Resource::Ban(order.clone()))?, order.clone()).await?;
    if !changed.why.is_empty() {
        return Err(ApiError::bad_request(changed.why));
    }
    let (kind, who) = changed.name.split_once(' ').unwrap_or(("", &order.who));
    let at = brokerd_base::time::wall_millis();
    let ban = Ban { kind: kind.to_owned(), who: who.to_owned(), reason: order.reason, at, until };
    Ok(answer::ok(&row(&ban, &order.tenant)))
}

pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let [kind, who] = &*call.parts else { return Err(ApiError::bad_request("a ban needs a kind and a name")) };
    let (kind, who, tenant) = (kind.clone(), who.clone(), call.param("tenant")?.unwrap_or_default().to_owned());
    let order = BanOrder { kind, who: who.clone(), tenant, is_lifted: true, ..BanOrder::default() };
    let changed = execute(node, Precondition::parse(call, Resource::Ban(order.clone()))?, order).await?;
    match (&*changed.why, changed.is_unknown) {
        ("", _) => Ok(answer::no_content()),
        (why, true) => Err(ApiError::not_found("NOT_FOUND", format!("`{}` {why}", excerpt(&who)))),
        (why, false) => Err(ApiError::bad_request(why)),
    }
}

/// Ends the bans that `list` shows for the same `tenant`.
pub(super) async fn remove_all(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let tenant = call.param("tenant")?.unwrap_or_default();
    let bans = if node.has_identities { fetch_bans(node).await? } else { Vec::new() };
    for (ban, tenant) in bans.iter().flat_map(|bans| select(bans, tenant)) {
        let Row { kind, who, .. } = row(ban, tenant);
        let (kind, who, tenant) = (kind.to_owned(), who.to_owned(), tenant.to_owned());
        let changed =
            execute(node, None, BanOrder { kind, who, tenant, is_lifted: true, ..BanOrder::default() }).await?;
        if !changed.why.is_empty() && !changed.is_unknown {
            return Err(ApiError::bad_request(changed.why));
        }
    }
    Ok(answer::no_content())
}

async fn execute(
    node: &Node,
    precondition: Option<Precondition>,
    order: BanOrder,
) -> Result<IdentityChanged, ApiError> {
    if !node.has_identities {
        return Err(ApiError::bad_request("nothing was done: bans need `auth.identities = true` on every node"));
    }
    let question = if order.tenant.is_empty() { Question::Ban } else { Question::BanOfTenant };
    // This node is running, so an error means that the command is invalid.
    let wrong = |refusal: ApiError| {
        if refusal.code == "INTERNAL_ERROR" { ApiError::bad_request(refusal.message) } else { refusal }
    };
    single_changed_identity(precondition::send(node, precondition, question(order)).await.map_err(wrong)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    #[test]
    fn bans_have_emqx_format() {
        let ban = |kind: &str, who: &str, until| Ban { kind: kind.into(), who: who.into(), until, ..Ban::default() };
        let shown = |ban: &Ban| serde_json::to_value(row(ban, "")).unwrap();
        let good = shown(&ban("ip", "203.0.113.0/24", 0));
        assert_eq!((&good["as"], &good["until"]), (&json!("peerhost_net"), &json!("infinity")));
        let until = shown(&ban("client", "pump-7", 1_684_736_435_155));
        assert_eq!((&until["as"], &until["until"]), (&json!("clientid"), &json!("2023-05-22T06:20:35.155+00:00")));
    }

    #[test]
    fn until_accepts_time_seconds_or_infinity() {
        let wanted = [
            (None, Some(0)),
            (Some(json!("infinity")), Some(0)),
            (Some(json!(1_700_000_000)), Some(1_700_000_000_000)),
            (Some(json!("2023-11-14T22:13:20+00:00")), Some(1_700_000_000_000)),
            (Some(json!("tomorrow")), None),
            (Some(json!(-1)), None),
            (Some(json!([1])), None),
        ];
        for (given, wanted) in wanted {
            assert_eq!(parse_until(given.clone()).ok(), wanted, "{given:?}");
        }
    }
}

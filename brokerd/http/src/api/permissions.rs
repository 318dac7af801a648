//! Access rules in the format of EMQX's built-in database: those of users, of client ids, and for everybody. Rules of
//! groups, which EMQX lacks, have the same format. Does not cover rules in files.

use std::collections::BTreeSet;

use hyper::StatusCode;
use proto::admin::IdentityQuestion;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::acl_owner::{EVERYBODY, Owner, OwnerKind, Rules, USER_NAME};
use super::authenticator::yes;
use super::precondition::{Tagged, wants_etags, with_etag};
use super::stubs::unsupported;
use super::users::{of_tenant, query_users, tenant};
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::listings::{PageRequest, StringArena};
use crate::node::Node;

const SOURCE: &str = "built_in_database";

pub(super) const FILTERS: &[&str] =
    &["page", "limit", "_page", "_limit", "like_username", "like_clientid", "like_group", "tenant", "etags"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SourceRequest {
    r#type: String,
    #[serde(default = "yes")]
    enable: bool,
    /// EMQX's limit for each client. Ignored, because there is none here.
    #[serde(rename = "max_rules")]
    _max_rules: Option<IgnoredAny>,
}

fn require_user_db(node: &Node) -> Result<(), ApiError> {
    if node.has_identities {
        return Ok(());
    }
    let why = "to change rules here, set `auth.identities = true` on every node. Without it, each node uses its \
               `auth.acl_file`";
    Err(unsupported(why))
}

pub(super) async fn sources(node: &Node, _: &Call) -> Result<Answer, ApiError> {
    let own = node.has_identities.then(|| json!({ "type": SOURCE, "enable": true }));
    Ok(answer::ok(&json!({ "sources": own.as_slice() })))
}

pub(super) fn check_source(node: &Node, call: &Call) -> Result<(), ApiError> {
    if node.has_identities && call.path_arg() == SOURCE {
        return Ok(());
    }
    Err(ApiError::not_found("NOT_FOUND", format!("there is no source `{}`", excerpt(call.path_arg()))))
}

pub(super) async fn get_source(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_source(node, call)?;
    Ok(answer::ok(&json!({ "type": SOURCE, "enable": true })))
}

/// Succeeds although the source exists, so that scripts can create it at each start.
pub(super) async fn add_source(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    require_user_db(node)?;
    let SourceRequest { r#type, enable, .. } = call.json()?;
    if r#type == SOURCE && enable {
        return Ok(answer::no_content());
    }
    Err(unsupported("only `built_in_database` is supported, and it is always enabled"))
}

fn owner_kind(node: &Node, call: &Call) -> Result<OwnerKind, ApiError> {
    require_user_db(node)?;
    let (source, of) = (call.path_arg(), call.parts.get(1).map_or("", String::as_str));
    let whose = OwnerKind::parse(of)
        .filter(|whose| source == SOURCE && (*whose != OwnerKind::Everybody || call.parts.len() == 2));
    let none = || format!("`{}` has no rules in `{}`", excerpt(of), excerpt(source));
    let whose = whose.ok_or_else(|| ApiError::not_found("NOT_FOUND", none()))?;
    if matches!(whose, OwnerKind::Clients | OwnerKind::Everybody) && !tenant(call)?.is_empty() {
        return Err(ApiError::bad_param("rules for client ids and for all clients have no tenant: remove `tenant`"));
    }
    Ok(whose)
}

/// The user, group or client id in the path.
async fn find_owner(node: &Node, call: &Call) -> Result<Owner, ApiError> {
    let (whose, name) = (owner_kind(node, call)?, call.parts.get(2).map_or("", String::as_str));
    Owner::find(node, whose, tenant(call)?, name).await
}

fn require_listed(owner: &Owner) -> Result<(), ApiError> {
    if owner.is_listed() {
        return Ok(());
    }
    Err(ApiError::not_found("NOT_FOUND", format!("`{}` has no rules of its own", excerpt(&owner.name))))
}

fn answer_with_rules(owner: &Owner) -> Answer {
    with_etag(answer::ok(&owner.to_rules()), &owner.etag())
}

/// The sorted names of the owners of a kind that contain `like`.
async fn owner_names(node: &Node, tenant: &str, whose: OwnerKind, like: &str) -> Result<StringArena, ApiError> {
    let mut found = BTreeSet::new();
    for kind in std::iter::once(whose.kind()).chain((whose == OwnerKind::Users).then_some(USER_NAME)) {
        let mut after = String::new();
        loop {
            let (rows, next) =
                query_users(node, IdentityQuestion { kind: kind.into(), after, ..of_tenant(tenant) }).await?;
            let wanted = rows.into_iter().filter(|row| whose.includes(row) && row.name.contains(like));
            found.extend(wanted.map(|row| row.name));
            if next.is_empty() {
                break;
            }
            after = next;
        }
    }
    let mut names = StringArena::default();
    found.iter().for_each(|name| names.push(name));
    Ok(names)
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let whose = owner_kind(node, call)?;
    if whose == OwnerKind::Everybody {
        return Ok(answer_with_rules(&Owner::find(node, whose, "", EVERYBODY).await?));
    }
    let like = match whose {
        OwnerKind::Clients => "like_clientid",
        OwnerKind::Groups => "like_group",
        OwnerKind::Users | OwnerKind::Everybody => "like_username",
    };
    for other in FILTERS.iter().filter(|name| name.starts_with("like_") && **name != like) {
        if call.param(other)?.is_some() {
            return Err(ApiError::bad_param(format!("`{other}` does not apply to these rules: use `{like}`")));
        }
    }
    let like = call.param(like)?.unwrap_or_default();
    let (asked, tenant, has_etags) = (PageRequest::parse("rules", call)?, tenant(call)?, wants_etags(call)?);
    let mut page = match node.listings.resume(&asked) {
        Some(page) => page,
        None => node.listings.start(&asked, owner_names(node, tenant, whose, like).await?),
    };
    while let Some(name) = page.next_key() {
        let owner = Owner::read(node, whose, tenant, &name).await?;
        if owner.is_listed() {
            page.push(Tagged { row: owner.to_rules(), etag: has_etags.then(|| owner.etag()) })?;
        }
    }
    Ok(page.finish())
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let owner = find_owner(node, call).await?;
    require_listed(&owner)?;
    Ok(answer_with_rules(&owner))
}

/// Checks all rules before it stores any. Rules for everybody are replaced.
pub(super) async fn add(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let whose = owner_kind(node, call)?;
    if whose == OwnerKind::Everybody {
        let given: Rules = call.json()?;
        whose.owner_name(&given)?;
        return replace(node, call, Owner::find(node, whose, "", EVERYBODY).await?, &given).await;
    }
    let mut wanted: Vec<(Owner, Vec<String>)> = Vec::new();
    for given in call.json::<Vec<Rules>>()? {
        let name = whose.owner_name(&given)?.unwrap_or_default();
        let owner = Owner::find(node, whose, tenant(call)?, &name).await?;
        let lines = owner.to_lines(&given.rules)?;
        if owner.has_rules() || wanted.iter().any(|(other, _)| other.name == name) {
            let why = format!("nothing was done: `{}` already has rules: replace them with PUT", excerpt(&name));
            return Err(ApiError::new(StatusCode::CONFLICT, "ALREADY_EXISTS", why));
        }
        wanted.push((owner, lines));
    }
    for (owner, lines) in wanted {
        owner.set_rules(node, None, lines).await?;
    }
    Ok(answer::no_content())
}

pub(super) async fn update(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let owner = find_owner(node, call).await?;
    let given: Rules = call.json()?;
    if owner.kind.owner_name(&given)?.is_some_and(|given| !given.is_empty() && given != owner.name) {
        return Err(ApiError::bad_request("nothing was done: the names in the body and in the path differ"));
    }
    replace(node, call, owner, &given).await
}

async fn replace(node: &Node, call: &Call, owner: Owner, given: &Rules) -> Result<Answer, ApiError> {
    let (precondition, lines) = (owner.precondition(call)?, owner.to_lines(&given.rules)?);
    owner.set_rules(node, precondition, lines).await?;
    Ok(answer::no_content())
}

pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let owner = find_owner(node, call).await?;
    let precondition = owner.precondition(call)?;
    require_listed(&owner)?;
    owner.remove(node, precondition).await?;
    Ok(answer::no_content())
}

pub(super) async fn remove_all(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    if owner_kind(node, call)? != OwnerKind::Everybody {
        return Err(ApiError::not_found("NOT_FOUND", "name the client or user whose rules are to be deleted"));
    }
    replace(node, call, Owner::find(node, OwnerKind::Everybody, "", EVERYBODY).await?, &Rules::default()).await
}

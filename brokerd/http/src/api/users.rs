//! MQTT users in the format of EMQX's built-in database: identities with one password each. They are valid on all
//! nodes.

use std::collections::BTreeSet;

use argon2::PasswordHasher;
use argon2::password_hash::phc::PasswordHash;
use brokerd_admin::grpc::{check_user_name, etag_of_rows};
use brokerd_base::time::wall_millis;
use hyper::StatusCode;
use proto::admin::identity_order::What;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::query_conditional_change::Resource;
use proto::admin::{Identity, IdentityAbout, IdentityChanged, IdentityOrder, IdentityQuestion};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::authenticator::check_path_id;
use super::precondition::{self, Precondition, Tagged, wants_etags, with_etag};
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::listings::{PageRequest, StringArena};
use crate::node::Node;

pub(super) const FILTERS: &[&str] =
    &["page", "limit", "_page", "_limit", "like_user_id", "is_superuser", "tenant", "etags"];
/// Limit for an MQTT password, in bytes.
const MAX_PASSWORD_LEN: usize = 65_535;
/// One at a time: a hash takes 19 MiB and about 25 ms.
static HASH_PERMIT: Semaphore = Semaphore::const_new(1);

const READ_ONLY_FIELDS: &str =
    "nothing was done: this request cannot set `rules` or `unrestricted`: use `brokerctl users rules`";

/// Unknown fields are refused, because they might restrict a user.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserRequest {
    /// Taken from the path, if it has the name.
    user_id: Option<String>,
    /// If missing, a secret is generated.
    password: Option<String>,
    /// It may repeat the present value, but cannot change it.
    is_superuser: Option<bool>,
    enable: Option<bool>,
    /// Groups in the user database. EMQX has none.
    groups: Option<Vec<String>>,
    /// A PUT may repeat these two from a GET, but cannot change them.
    rules: Option<Vec<String>>,
    unrestricted: Option<bool>,
}

#[derive(Serialize)]
struct User<'a> {
    user_id: &'a str,
    is_superuser: bool,
    enable: bool,
    groups: &'a [String],
    /// The user's own rules, as lines of an ACL file.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    rules: &'a [String],
    /// Whether the user may do everything, because neither it nor its groups have rules.
    unrestricted: bool,
    /// A generated secret, shown only once.
    #[serde(skip_serializing_if = "str::is_empty")]
    password: &'a str,
}

fn user<'a>(row: &'a Identity, superusers: &BTreeSet<String>) -> User<'a> {
    let groups = row.about.as_ref().map_or(&[][..], |about| &about.groups);
    let rules = row.about.as_ref().map_or(&[][..], |about| &about.rules);
    let (user_id, enable, unrestricted) = (row.name.as_str(), !row.is_disabled, row.is_unrestricted);
    User { user_id, is_superuser: superusers.contains(user_id), enable, groups, rules, unrestricted, password: "" }
}

/// `authz.superusers` of this node. A tenant has none.
pub(super) async fn superusers(node: &Node, tenant: &str) -> BTreeSet<String> {
    if tenant.is_empty() { node.workers.superusers().await } else { BTreeSet::new() }
}

fn check_superuser(wanted: Option<bool>, is_superuser: bool) -> Result<(), ApiError> {
    if wanted.is_none_or(|wanted| wanted == is_superuser) {
        return Ok(());
    }
    let why = "nothing was done: only `authz.superusers` in the configuration decides who is a superuser. To grant all \
               topics, use a group with the rule `allow all all #`";
    Err(ApiError::bad_request(why))
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    let (tenant, like) = (tenant(call)?, call.param("like_user_id")?.unwrap_or_default());
    let (wanted, superusers) = (call.flag("is_superuser")?, superusers(node, tenant).await);
    let is_wanted = |name: &str| name.contains(like) && wanted.is_none_or(|wanted| wanted == superusers.contains(name));
    let (asked, has_etags) = (PageRequest::parse("users", call)?, wants_etags(call)?);
    let mut page = match node.listings.resume(&asked) {
        Some(page) => page,
        None => node.listings.start(&asked, user_names(node, tenant, is_wanted).await?),
    };
    while let Some(name) = page.next_key() {
        if let Some(row) = read(node, tenant, &name).await? {
            page.push(Tagged { row: user(&row, &superusers), etag: has_etags.then(|| etag_of_rows([&row])) })?;
        }
    }
    Ok(page.finish())
}

async fn user_names(node: &Node, tenant: &str, is_wanted: impl Fn(&str) -> bool) -> Result<StringArena, ApiError> {
    let (mut names, mut after) = (StringArena::default(), String::new());
    loop {
        let (rows, next) = query_users(node, IdentityQuestion { after, ..of_tenant(tenant) }).await?;
        rows.iter().filter(|row| is_wanted(&row.name)).for_each(|row| names.push(&row.name));
        if next.is_empty() {
            return Ok(names);
        }
        after = next;
    }
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    let tenant = tenant(call)?;
    let found = find(node, tenant, name(call)).await?;
    Ok(with_etag(answer::ok(&user(&found, &superusers(node, tenant).await)), &etag_of_rows([&found])))
}

pub(super) async fn add(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    let tenant = tenant(call)?;
    let UserRequest { user_id, password, is_superuser, enable, groups, rules, unrestricted } = call.json()?;
    if rules.is_some_and(|rules| !rules.is_empty()) || unrestricted == Some(true) {
        return Err(ApiError::bad_request(READ_ONLY_FIELDS));
    }
    let user_id = user_id.ok_or_else(|| ApiError::bad_request("the body has no `user_id`"))?;
    check_user_name(&user_id).map_err(|why| ApiError::bad_request(format!("`user_id`: {why}")))?;
    if enable == Some(false) {
        let why = "nothing was done: new users are enabled: create it, then set `enable` to false with PUT";
        return Err(ApiError::bad_request(why));
    }
    let superusers = superusers(node, tenant).await;
    check_superuser(is_superuser, superusers.contains(&user_id))?;
    let hash = hash_password(password).await?;
    let about = groups.map(|groups| IdentityAbout { groups, ..IdentityAbout::default() });
    let changed = execute(node, tenant, What::Add, &user_id, |order| (order.hash, order.about) = (hash, about)).await?;
    if changed.why.is_empty() {
        let made = find(node, tenant, &user_id).await?;
        return Ok(answer::json(StatusCode::CREATED, &User { password: &changed.secret, ..user(&made, &superusers) }));
    }
    if find(node, tenant, &user_id).await.is_ok() {
        return Err(ApiError::new(StatusCode::CONFLICT, "ALREADY_EXISTS", changed.why));
    }
    Err(ApiError::bad_request(changed.why))
}

/// Changes the given fields: whether the user may connect, its groups, its password.
pub(super) async fn update(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    let UserRequest { password, is_superuser, enable, groups, rules, unrestricted, .. } = call.json()?;
    let tenant = tenant(call)?;
    let (former, mut precondition) = find_to_change(node, call).await?;
    let superusers = superusers(node, tenant).await;
    let shown = user(&former, &superusers);
    check_superuser(is_superuser, shown.is_superuser)?;
    if rules.is_some_and(|rules| rules != shown.rules) || unrestricted.is_some_and(|it| it != shown.unrestricted) {
        return Err(ApiError::bad_request(READ_ONLY_FIELDS));
    }
    if password.is_none() && enable.is_none() && groups.is_none() {
        return Err(ApiError::bad_request("nothing was done: the body needs `password`, `enable` or `groups`"));
    }
    // This refuses a wrong request before anything has changed.
    let hash = hash_password(password).await?;
    if let Some(groups) = groups.filter(|groups| groups != shown.groups) {
        let about = IdentityAbout { groups, ..former.about.clone().unwrap_or_default() };
        let edit = |order: &mut IdentityOrder| (order.about, order.seen) = (Some(about), former.edited.clone());
        check_result(execute_if(node, precondition.take(), tenant, What::Edit, &former.name, edit).await?)?;
    }
    if let Some(enable) = enable.filter(|enable| *enable == former.is_disabled) {
        let what = if enable { What::Enable } else { What::Disable };
        check_result(execute_if(node, precondition.take(), tenant, what, &former.name, |_| {}).await?)?;
    }
    if !hash.is_empty() {
        set_password(node, precondition, &former, hash).await?;
    }
    let changed = find(node, tenant, &former.name).await?;
    Ok(with_etag(answer::ok(&user(&changed, &superusers)), &etag_of_rows([&changed])))
}

pub(super) fn check_result(changed: IdentityChanged) -> Result<(), ApiError> {
    if changed.why.is_empty() { Ok(()) } else { Err(ApiError::bad_request(changed.why)) }
}

/// Adds the new password before it revokes the old ones, so that the user is never locked out. Certificates stay.
async fn set_password(
    node: &Node,
    precondition: Option<Precondition>,
    to: &Identity,
    hash: String,
) -> Result<(), ApiError> {
    let end_old = |order: &mut IdentityOrder| (order.hash, order.old_until) = (hash, wall_millis());
    check_result(execute_if(node, precondition, &to.tenant, What::Rotate, &to.name, end_old).await?)?;
    let secrets = to.credentials.iter().filter(|old| !matches!(&*old.kind, "certificate" | "public_key"));
    for old in secrets.filter(|old| old.state != "revoked") {
        execute(node, &to.tenant, What::Revoke, &to.name, |order| order.credential.clone_from(&old.id)).await?;
    }
    Ok(())
}

pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    check_user_name(name(call)).map_err(|_| user_not_found(name(call)))?;
    let (user, precondition) = find_to_change(node, call).await?;
    let changed = execute_if(node, precondition, &user.tenant, What::Delete, &user.name, |_| {}).await?;
    if changed.why.is_empty() { Ok(answer::no_content()) } else { Err(user_not_found(name(call))) }
}

pub(super) fn name(call: &Call) -> &str {
    call.parts.get(1).map_or("", String::as_str)
}

/// The tenant of the users or groups in a request. Empty for those without one.
pub(super) fn tenant(call: &Call) -> Result<&str, ApiError> {
    let Some(tenant) = call.param("tenant")? else { return Ok("") };
    check_user_name(tenant).map(|()| tenant).map_err(|why| ApiError::bad_param(format!("`tenant`: {why}")))
}

pub(super) fn of_tenant(tenant: &str) -> IdentityQuestion {
    IdentityQuestion { tenant: tenant.to_owned(), ..IdentityQuestion::default() }
}

fn user_not_found(name: &str) -> ApiError {
    ApiError::not_found("NOT_FOUND", format!("there is no user `{}`", excerpt(name)))
}

async fn read(node: &Node, tenant: &str, name: &str) -> Result<Option<Identity>, ApiError> {
    let question = IdentityQuestion { name: name.to_owned(), ..of_tenant(tenant) };
    Ok(query_users(node, question).await?.0.pop().filter(|found| !name.is_empty() && found.name == name))
}

pub(super) async fn find(node: &Node, tenant: &str, name: &str) -> Result<Identity, ApiError> {
    read(node, tenant, name).await?.ok_or_else(|| user_not_found(name))
}

/// The user in the path, unless it has changed since the version in `If-Match`.
pub(super) async fn find_to_change(node: &Node, call: &Call) -> Result<(Identity, Option<Precondition>), ApiError> {
    let (tenant, name) = (tenant(call)?, name(call));
    let found = read(node, tenant, name).await?;
    let resource = Resource::Row(IdentityQuestion { name: name.to_owned(), ..of_tenant(tenant) });
    let precondition = Precondition::parse_and_check(call, resource, &etag_of_rows(&found))?;
    Ok((found.ok_or_else(|| user_not_found(name))?, precondition))
}

pub(super) async fn query_users(node: &Node, question: IdentityQuestion) -> Result<(Vec<Identity>, String), ApiError> {
    match node.ask(Question::Identities(question), node.local_target()).await?.pop() {
        Some((_, Reply::Identities(found))) => Ok((found.rows, found.next)),
        _ => Err(ApiError::unsupported_answer()),
    }
}

/// Sends the command to this node only. It informs the others, and offline nodes once they return.
pub(super) async fn execute(
    node: &Node,
    tenant: &str,
    what: What,
    name: &str,
    fill: impl FnOnce(&mut IdentityOrder),
) -> Result<IdentityChanged, ApiError> {
    execute_if(node, None, tenant, what, name, fill).await
}

pub(super) async fn execute_if(
    node: &Node,
    precondition: Option<Precondition>,
    tenant: &str,
    what: What,
    name: &str,
    fill: impl FnOnce(&mut IdentityOrder),
) -> Result<IdentityChanged, ApiError> {
    let mut order = IdentityOrder { what: what.into(), names: vec![name.to_owned()], ..IdentityOrder::default() };
    order.tenant = tenant.to_owned();
    fill(&mut order);
    for group in order.about.iter().flat_map(|about| &about.groups).filter(|group| !group.is_empty()) {
        let question = IdentityQuestion { kind: "group".into(), name: group.clone(), ..of_tenant(tenant) };
        if query_users(node, question).await?.0.is_empty() {
            return Err(ApiError::not_found("NOT_FOUND", format!("there is no group `{}`", excerpt(group))));
        }
    }
    single_changed_identity(precondition::send(node, precondition, Question::Identity(order)).await?)
}

/// The result of a command with one name.
pub(super) fn single_changed_identity(reply: Option<Reply>) -> Result<IdentityChanged, ApiError> {
    match reply {
        Some(Reply::IdentitiesChanged(mut changed)) if !changed.rows.is_empty() => Ok(changed.rows.remove(0)),
        _ => Err(ApiError::unsupported_answer()),
    }
}

/// Returns an empty string if there is no password.
pub(super) async fn hash_password(password: Option<String>) -> Result<String, ApiError> {
    let Some(password) = password else { return Ok(String::new()) };
    if password.is_empty() || password.len() > MAX_PASSWORD_LEN {
        return Err(ApiError::bad_request(format!("a password must have 1 to {MAX_PASSWORD_LEN} bytes")));
    }
    let _turn = HASH_PERMIT.acquire().await;
    let hash = brokerd_base::blocking(move || {
        let hash: Result<PasswordHash, _> = argon2::Argon2::default().hash_password(password.as_bytes());
        hash.map(|hash| hash.to_string())
    });
    hash.await.ok().and_then(Result::ok).ok_or_else(|| ApiError::bad_request("cannot hash the password"))
}

//! The secrets, passwords and certificates of a user. EMQX has one password per user, and no such endpoints.

use brokerd_admin::grpc::etag_of_rows;
use hyper::StatusCode;
use proto::admin::identity_order::What;
use proto::admin::{IdentityCredential, IdentityOrder};
use serde::Serialize;
use serde_json::json;

use super::authenticator::check_path_id;
use super::precondition::with_etag;
use super::time::{Timestamp, nonzero};
use super::users::{check_result, execute_if, find, find_to_change, name, tenant};
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::Node;

/// How long old credentials stay valid after the first use of the new secret, as with `brokerctl users rotate`.
const KEEP_OLD_MS: u64 = 24 * 60 * 60 * 1000;
/// An unused secret with this label is revoked by the next rotation, because it may be lost.
const LABEL: &str = "HTTP API";

#[derive(Serialize)]
struct Credential<'a> {
    id: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
    label: &'a str,
    state: &'a str,
    created_at: Option<Timestamp>,
    first_used_at: Option<Timestamp>,
    expires_at: Option<Timestamp>,
}

fn credential(row: &IdentityCredential) -> Credential<'_> {
    Credential {
        id: &row.id,
        kind: &row.kind,
        label: &row.label,
        state: &row.state,
        created_at: nonzero(row.made),
        first_used_at: nonzero(row.adopted),
        expires_at: nonzero(row.ends),
    }
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    let user = find(node, tenant(call)?, name(call)).await?;
    Ok(with_etag(answer::ok(&user.credentials.iter().map(credential).collect::<Vec<_>>()), &etag_of_rows([&user])))
}

/// Creates a secret that replaces the other secrets and passwords after its first use.
pub(super) async fn rotate(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    if !call.body.is_empty() {
        return Err(ApiError::bad_request("nothing was done: this path takes no body, and generates the secret"));
    }
    let (user, precondition) = find_to_change(node, call).await?;
    let changed = execute_if(node, precondition, &user.tenant, What::Rotate, &user.name, |order| {
        (order.keep_old_ms, order.label) = (KEEP_OLD_MS, LABEL.to_owned());
    });
    let changed = changed.await?;
    if !changed.why.is_empty() {
        return Err(ApiError::bad_request(changed.why));
    }
    Ok(answer::json(StatusCode::CREATED, &json!({ "id": changed.credential, "password": changed.secret })))
}

pub(super) async fn revoke(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    let (user, precondition) = find_to_change(node, call).await?;
    let id = call.parts.get(2).map_or("", String::as_str);
    let is_there = |one: &IdentityCredential| one.id == id && one.state != "revoked";
    if !user.credentials.iter().any(is_there) {
        let why = format!("`{}` has no active credential `{}`", excerpt(&user.name), excerpt(id));
        return Err(ApiError::not_found("NOT_FOUND", why));
    }
    let fill = |order: &mut IdentityOrder| id.clone_into(&mut order.credential);
    let changed = execute_if(node, precondition, &user.tenant, What::Revoke, &user.name, fill).await?;
    check_result(changed).map(|()| answer::no_content())
}

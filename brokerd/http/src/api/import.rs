//! Imports users in EMQX's formats. Checks all users before it writes any. Errors give the position of invalid input,
//! but never its text, which may be a password.

use std::collections::HashSet;

use files::users::{Credential, CredentialError, User};
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{IdentitiesImported, IdentityImport, ImportedIdentity};
use serde_json::json;

use super::authenticator::check_path_id;
use super::users::{find, hash_password, superusers, tenant};
use crate::answer::{self, Answer, ApiError, ChangedNames};
use crate::call::{Call, excerpt};
use crate::node::Node;

mod file;

/// Limit for the users in a request. A plain password takes about 25 ms.
const MAX_USERS: usize = 1000;

/// What the caller says about the passwords.
struct PasswordType<'a> {
    is_plain: bool,
    algorithm: Option<&'a str>,
}

impl<'a> PasswordType<'a> {
    fn parse(call: &'a Call) -> Result<Self, ApiError> {
        match (call.param("type")?, call.param("hash")?) {
            (Some("plain"), algorithm @ (None | Some("plain"))) => Ok(Self { is_plain: true, algorithm }),
            (Some("plain"), Some(_)) => Err(ApiError::bad_param("`hash` does not apply to plain passwords")),
            (None | Some("hash"), algorithm) => Ok(Self { is_plain: false, algorithm }),
            (Some(other), _) => {
                Err(ApiError::bad_param(format!("`type` must be plain or hash, not `{}`", excerpt(other))))
            }
        }
    }

    fn credential(&self, at: usize, user: &User) -> Result<Credential, ApiError> {
        if self.is_plain && !user.password_hash.is_empty() {
            return Err(user_error(at, "has a `password_hash`: use type=hash"));
        }
        if !self.is_plain && !user.password.is_empty() {
            return Err(user_error(at, "has a `password`: use type=plain"));
        }
        user.credential(self.algorithm).map_err(|error| match (error, error.describe("hash=")) {
            (CredentialError::NoAlgorithm, why) => ApiError::bad_param(format!("nothing was done: {why}")),
            (_, why) => user_error(at, &why),
        })
    }
}

/// `at` counts from 1.
fn user_error(at: usize, why: &str) -> ApiError {
    ApiError::bad_request(format!("nothing was done: user {at}: {why}"))
}

/// Existing users get the new password, and keep their groups and rules.
pub(super) async fn import(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    let (secret, tenant) = (PasswordType::parse(call)?, tenant(call)?);
    let file = file::read(call, &superusers(node, tenant).await).await?;
    let users: Vec<User> = file.users.into_iter().map(|(_, user)| user).collect();
    if users.len() > MAX_USERS {
        let why = "at most 1,000 are allowed: send several requests, or run `brokerctl users import`";
        return Err(ApiError::bad_request(format!("nothing was done: the request has {} users; {why}", users.len())));
    }
    let (mut rows, mut passwords, mut names) = (Vec::new(), Vec::new(), HashSet::new());
    for (at, user) in (1..).zip(&users) {
        let mut row = ImportedIdentity { name: user.user_id.clone(), ..ImportedIdentity::default() };
        match secret.credential(at, user)? {
            Credential::Hash(hash) => row.hash = hash,
            // Hashing takes a while, so it comes after the checks.
            Credential::Password(password) => passwords.push((rows.len(), password)),
        }
        rows.push(row);
        if !names.insert(&user.user_id) {
            return Err(user_error(at, "has the same name as an earlier one"));
        }
    }
    let order = IdentityImport { tenant: tenant.to_owned(), ..Default::default() };
    let there = execute(node, IdentityImport { rows: rows.clone(), is_trial: true, ..order.clone() }).await?.kept;
    for place in &there {
        if let Some(row) = rows.get_mut(*place as usize) {
            row.about = find(node, tenant, &row.name).await?.about;
        }
    }
    for (at, password) in passwords {
        rows[at].hash = hash_password(Some(password)).await?;
    }
    execute(node, IdentityImport { rows, replaces: true, ..order }).await?;
    let (total, replaced) = (users.len(), there.len());
    let mut said =
        json!({ "total": total, "success": total - replaced, "override": replaced, "skipped": 0, "failed": 0 });
    if !file.notes.is_empty() {
        said["notes"] = file.notes.into();
    }
    let mut answer = answer::ok(&said);
    answer.extensions_mut().insert(ChangedNames(users.into_iter().map(|user| user.user_id).collect()));
    Ok(answer)
}

/// Sends the rows to this node only, which informs the others.
async fn execute(node: &Node, import: IdentityImport) -> Result<IdentitiesImported, ApiError> {
    let Some(Reply::IdentitiesImported(imported)) = node.command_here(Question::IdentityImport(import)).await? else {
        return Err(ApiError::unsupported_answer());
    };
    match imported.mistakes.first() {
        Some(first) => Err(user_error(first.row as usize + 1, &format!("is invalid: {}", first.why))),
        None => Ok(imported),
    }
}

//! Imports users in EMQX's formats. Checks all users before it writes any. Errors give the position of invalid input,
//! but never its text, which may be a password.

use std::collections::HashSet;

use files::users::User;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{IdentitiesImported, IdentityImport, ImportedIdentity};
use proto::passwords::looks_like_hash;
use serde_json::json;

use super::authenticator::check_path_id;
use super::users::{find, hash_password, superusers, tenant};
use crate::answer::{self, Answer, ApiError, ChangedNames};
use crate::call::{Call, excerpt};
use crate::node::Node;

mod file;

/// Limit for the users in a request. A plain password takes about 25 ms.
const MAX_USERS: usize = 1000;
const NO_ALGORITHM: &str =
    "nothing was done: name the hash algorithm with `hash`, as in hash=sha256:prefix, which is EMQX's default";
const HASHED: &str = "has a `password` that looks like a hash: name its column password_hash and use type=hash, or add \
                      hash=plain if it is not one";

/// The form of the imported passwords.
enum PasswordType {
    /// With `hash=plain`, the caller confirms that no password is a hash.
    Plain { is_confirmed: bool },
    /// Hashes by this algorithm, if it is known. Hashes that name their algorithm need none.
    Hash(Option<String>),
}

impl PasswordType {
    fn parse(call: &Call) -> Result<Self, ApiError> {
        match (call.param("type")?, call.param("hash")?) {
            (Some("plain"), None) => Ok(Self::Plain { is_confirmed: false }),
            (Some("plain"), Some("plain")) => Ok(Self::Plain { is_confirmed: true }),
            (Some("plain"), Some(_)) => Err(ApiError::bad_param("`hash` does not apply to plain passwords")),
            (None | Some("hash"), algorithm) => Ok(Self::Hash(algorithm.map(str::to_owned))),
            (Some(other), _) => {
                Err(ApiError::bad_param(format!("`type` must be plain or hash, not `{}`", excerpt(other))))
            }
        }
    }

    /// The row of a user. Plain passwords are hashed later, because this takes a while.
    fn row(&self, at: usize, user: &User) -> Result<ImportedIdentity, ApiError> {
        let User { user_id: name, password, password_hash: hash, salt, .. } = user;
        let hash = match self {
            _ if name.is_empty() => return Err(user_error(at, "has no `user_id`")),
            Self::Plain { .. } if password.is_empty() => return Err(user_error(at, "has no `password`")),
            Self::Plain { .. } if !hash.is_empty() => {
                return Err(user_error(at, "has a `password_hash`: use type=hash"));
            }
            Self::Plain { is_confirmed: false } if looks_like_hash(password) => return Err(user_error(at, HASHED)),
            Self::Plain { .. } => String::new(),
            Self::Hash(_) if hash.is_empty() => return Err(user_error(at, "has no `password_hash`")),
            Self::Hash(_) if !password.is_empty() => return Err(user_error(at, "has a `password`: use type=plain")),
            Self::Hash(_) if hash.starts_with("$2") || looks_like_hash(hash) => hash.clone(),
            Self::Hash(Some(algorithm)) if algorithm == "bcrypt" => return Err(user_error(at, "has no bcrypt hash")),
            Self::Hash(Some(algorithm)) => format!("${algorithm}${salt}${hash}"),
            Self::Hash(None) => return Err(ApiError::bad_param(NO_ALGORITHM)),
        };
        Ok(ImportedIdentity { name: name.clone(), hash, ..ImportedIdentity::default() })
    }
}

/// `at` counts from 1.
fn user_error(at: usize, why: &str) -> ApiError {
    ApiError::bad_request(format!("nothing was done: user {at} {why}"))
}

/// Existing users get the new password, and keep their groups and rules.
pub(super) async fn import(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    let (secret, tenant) = (PasswordType::parse(call)?, tenant(call)?);
    let file = file::read(call, &superusers(node, tenant).await)?;
    let users: Vec<User> = file.users.into_iter().map(|(_, user)| user).collect();
    if users.len() > MAX_USERS {
        let why = "at most 1,000 are allowed: send several requests, or run `brokerctl users import`";
        return Err(ApiError::bad_request(format!("nothing was done: the request has {} users; {why}", users.len())));
    }
    let (mut rows, mut names) = (Vec::new(), HashSet::new());
    for (at, user) in (1..).zip(&users) {
        rows.push(secret.row(at, user)?);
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
    if matches!(secret, PasswordType::Plain { .. }) {
        for (row, user) in rows.iter_mut().zip(&users) {
            row.hash = hash_password(Some(user.password.clone())).await?;
        }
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

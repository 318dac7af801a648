//! The cluster's user database as an EMQX authenticator, with user names and passwords. The authenticator always
//! exists. `auth_metrics` has its counters.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::Node;

pub(crate) const ID: &str = "password_based:built_in_database";

/// Unknown fields are refused, because they might restrict access.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Authenticator {
    mechanism: String,
    backend: String,
    #[serde(default = "username")]
    user_id_type: String,
    #[serde(default = "yes")]
    enable: bool,
    /// The clients to which EMQX applies the authenticator.
    #[serde(default)]
    precondition: String,
    #[serde(rename = "id")]
    _id: Option<IgnoredAny>,
    /// How EMQX hashes passwords. Ignored, because this broker always uses the same method.
    #[serde(rename = "password_hash_algorithm")]
    _password_hash_algorithm: Option<IgnoredAny>,
    /// The file from which EMQX imports users. Ignored: use `brokerctl users import`.
    #[serde(rename = "bootstrap_file")]
    _bootstrap_file: Option<IgnoredAny>,
    #[serde(rename = "bootstrap_type")]
    _bootstrap_type: Option<IgnoredAny>,
}

pub(super) const fn yes() -> bool {
    true
}

fn username() -> String {
    "username".into()
}

fn authenticator() -> Value {
    json!({ "id": ID, "mechanism": "password_based", "backend": "built_in_database", "user_id_type": "username", "enable": true })
}

fn require_user_db(node: &Node) -> Result<(), ApiError> {
    if node.has_identities {
        return Ok(());
    }
    Err(ApiError::bad_request("nothing was done: to create users here, set `auth.identities = true` on every node"))
}

/// Checks a path that names the authenticator.
pub(super) fn check_path_id(node: &Node, call: &Call) -> Result<(), ApiError> {
    require_user_db(node)?;
    if call.path_arg() == ID {
        return Ok(());
    }
    let why = format!("there is no authenticator `{}`, only `{ID}`", excerpt(call.path_arg()));
    Err(ApiError::not_found("NOT_FOUND", why))
}

pub(super) async fn list(node: &Node, _: &Call) -> Result<Answer, ApiError> {
    Ok(answer::ok(&if node.has_identities { vec![authenticator()] } else { Vec::new() }))
}

/// Succeeds although the authenticator exists, so that scripts can create it at each start.
pub(super) async fn create(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let Authenticator { mechanism, backend, user_id_type, enable, precondition, .. } = call.json()?;
    require_user_db(node)?;
    if !precondition.is_empty() {
        let why = "nothing was done: `precondition` is not supported: the authenticator applies to all clients";
        return Err(ApiError::bad_request(why));
    }
    if !enable {
        let why = "nothing was done: it is always enabled: block a single user with `brokerctl users disable`";
        return Err(ApiError::bad_request(why));
    }
    if (&*mechanism, &*backend, &*user_id_type) == ("password_based", "built_in_database", "username") {
        return Ok(answer::ok(&authenticator()));
    }
    let why = "nothing was done: only `password_based`, `built_in_database` and `username` are supported";
    Err(ApiError::bad_request(why))
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    Ok(answer::ok(&authenticator()))
}

/// Like `create`, accepts only the settings that already apply.
pub(super) async fn update(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    check_path_id(node, call)?;
    create(node, call).await.map(|_| answer::no_content())
}

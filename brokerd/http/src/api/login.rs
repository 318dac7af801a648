//! Login and logout.

use brokerd_admin::grpc::Role;
use brokerd_base::time::wall_millis;
use hyper::header::{HeaderValue, SET_COOKIE};
use serde::Deserialize;
use serde_json::json;

use crate::answer::{self, Answer, ApiError, ChangedNames};
use crate::call::Call;
use crate::gate::{AuthMethod, is_same_origin};
use crate::logins;
use crate::node::Node;
use crate::token::{SEPARATOR, TTL_MS};

#[derive(Deserialize)]
#[serde(untagged, expecting = "an object with `username` and `password`")]
enum Login {
    Person {
        username: String,
        password: String,
    },
    /// From `brokerctl dashboard`.
    Link {
        link: String,
    },
}

pub(super) async fn log_in(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    match call.json()? {
        Login::Person { username, password } => {
            let (people, table) = (&node.gate.dashboard_users, node.gate.asker.get());
            let (who, role) = people.log_in(&username, &password, call.from, wall_millis(), table).await?;
            start_login(node, call, &who, role)
        }
        Login::Link { link } if let Some(who) = node.links.redeem(&link, wall_millis()) => {
            start_login(node, call, &who, Role::Administrator)
        }
        Login::Link { .. } => {
            let why = "this link has expired or was already used: create a new one with `brokerctl dashboard`";
            Err(ApiError::unauthorized("BAD_LINK", why))
        }
    }
}

pub(super) async fn current_user(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let caller = call.caller.as_ref().map(|caller| (caller.name.as_str(), caller.role.name()));
    let (username, role) = caller.unwrap_or_default();
    Ok(answer::ok(&json!({ "username": username, "role": role, "node": node.asker.name() })))
}

fn start_login(node: &Node, call: &Call, who: &str, role: Role) -> Result<Answer, ApiError> {
    let no_token = || ApiError::internal("the system provides no random numbers");
    let token = node.gate.tokens.log_in(who, role, wall_millis()).ok_or_else(no_token)?;
    let mut answer = answer::ok(&json!({
        "token": token,
        "role": role.name(),
        "version": env!("CARGO_PKG_VERSION"),
        "license": { "edition": "opensource" },
    }));
    // The audit log must not take the name from the body, which can have further fields.
    answer.extensions_mut().insert(ChangedNames(who.split(SEPARATOR).take(1).map(str::to_owned).collect()));
    // Set no cookie for scripts. A script with a cookie jar would be authenticated unintentionally.
    if is_same_origin(&call.headers) {
        node.gate.check_host(&call.headers)?;
        set_cookie(node, call, &mut answer, &token, TTL_MS / 1000);
    }
    Ok(answer)
}

/// Renews the cookie of a page that stays open, so that its user is not logged out.
pub(crate) fn renew(node: &Node, call: &Call, answer: &mut Answer) {
    let now = wall_millis();
    let with_cookie = call.caller.as_ref().filter(|it| it.auth_method == AuthMethod::Cookie);
    let old = with_cookie.filter(|it| now.saturating_sub(it.since) > TTL_MS / 4);
    if let Some(caller) = old {
        let token = node.gate.tokens.renew(&caller.login, caller.role, now.max(caller.since));
        set_cookie(node, call, answer, &token, TTL_MS / 1000);
    }
}

fn set_cookie(node: &Node, call: &Call, answer: &mut Answer, token: &str, seconds: u64) {
    let config = &node.gate.config;
    let is_by_proxy = config.behind_proxy
        && call.headers.get("x-forwarded-proto").is_some_and(|scheme| scheme.as_bytes() == b"https");
    let secure = if config.tls.is_some() || is_by_proxy { "; Secure" } else { "" };
    let name = node.gate.tokens.cookie_name();
    let cookie = format!("{name}={token}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    if let Ok(value) = HeaderValue::from_str(&cookie) {
        answer.headers_mut().append(SET_COOKIE, value);
    }
}

/// Ends only this login. Others with the same name, by link or in another browser, continue.
pub(super) async fn log_out(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let Some(caller) = call.caller.as_ref().filter(|caller| caller.auth_method != AuthMethod::Key) else {
        return Err(ApiError::bad_request("an API key cannot log in or out"));
    };
    // Use the time of the token if its issuer's clock is ahead.
    logins::revoke(node, &[(caller.login.clone(), wall_millis().max(caller.since))]).await;
    let mut answer = answer::no_content();
    set_cookie(node, call, &mut answer, "", 0);
    Ok(answer)
}

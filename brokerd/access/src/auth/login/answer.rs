//! Interprets a backend's reply to a login request. An error means that the backend failed to answer the request.

use brokerd_config::{AuthLogin, PasswordHash};
use hyper::StatusCode;
use store::lookup::Rows;

use super::stored::Stored;
use crate::auth::Denied;
use crate::auth::backend::{Reply, column, result_of};
use crate::auth::claimed::{self, Claimed};
use crate::auth::external_auth::Statement;
use crate::auth::identify::Answer;
use crate::auth::jwt::token::groups_of;
use crate::auth::permissions::has_result;

/// The year 5138. A later `expire_at` is in milliseconds, and would never take effect.
const MAX_EXPIRY: u64 = 100_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Allow(Statement),
    Deny,
    /// The backend accepts the client with a restriction that the node cannot enforce.
    Unenforceable(&'static str),
    /// The backend does not know the client.
    Ignore,
}

impl Verdict {
    pub(super) const fn refusal(&self) -> Answer {
        match self {
            Self::Ignore => Ok(None),
            Self::Unenforceable(why) => Err(Denied::BadWord(why)),
            Self::Allow(_) | Self::Deny => Err(Denied::BadUserNameOrPassword),
        }
    }
}

pub(super) enum Said {
    Verdict(Verdict),
    /// The login is valid if the password matches.
    Password(Stored, Statement),
    /// The reply is unreadable. It may be a denial, so a cached reply must not replace it.
    Unclear(String),
}

pub(super) fn read(reply: &Reply, settings: &AuthLogin, username: Option<&str>) -> Result<Said, String> {
    let is_about_client = |status: &StatusCode| status.is_client_error() && !matches!(status.as_u16(), 408 | 429);
    match reply {
        Reply::Http(status, _) if settings.ignore_4xx && is_about_client(status) => Ok(Said::Verdict(Verdict::Ignore)),
        Reply::Http(status, body) => match of_service(*status, body) {
            Err(why) if *status == StatusCode::OK && has_result(body) => Ok(Said::Unclear(why)),
            verdict => verdict.map(Said::Verdict),
        },
        Reply::TooLarge(why) => Ok(Said::Unclear(why.clone())),
        Reply::WrongType => Ok(Said::Verdict(Verdict::Ignore)),
        Reply::Rows(rows) => Ok(of_rows(rows, settings.password_hash, username).unwrap_or_else(Said::Unclear)),
    }
}

fn of_service(status: StatusCode, body: &[u8]) -> Result<Verdict, String> {
    let answer = match status {
        StatusCode::OK => match result_of(body)? {
            (Some(true), answer) => answer,
            (Some(false), _) => return Ok(Verdict::Deny),
            (None, _) => return Ok(Verdict::Ignore),
        },
        StatusCode::NO_CONTENT => return Ok(Verdict::Allow(Statement::default())),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => return Ok(Verdict::Deny),
        StatusCode::NOT_FOUND => return Ok(Verdict::Ignore),
        other => return Err(format!("it answered {other}")),
    };
    let given = |name: &str| Some(&answer[name]).filter(|value| !value.is_null());
    let groups =
        given("groups").map_or(Some(Vec::new()), groups_of).ok_or("`groups` in its answer must be a list of texts")?;
    let until = given("expire_at")
        .map(|at| at.as_u64().ok_or("`expire_at` in its answer must be a time in seconds"))
        .transpose()?;
    if until.is_some_and(|until| until > MAX_EXPIRY) {
        return Ok(Verdict::Unenforceable(
            "`expire_at` of its login must be in seconds since 1970, not in milliseconds",
        ));
    }
    let rules = match given("acl").map(Claimed::read).transpose() {
        Ok(rules) => rules,
        Err(why @ (claimed::FORM | claimed::RULE)) => return Err(why.into()), // a fault of the service, which needs an alarm
        Err(why) => return Ok(Verdict::Unenforceable(why)),
    };
    let is_superuser = given("is_superuser").is_some_and(|it| is_true(it.to_string().trim_matches('"').as_bytes()));
    Ok(Verdict::Allow(Statement { groups, until, rules, is_superuser, ..Statement::default() }))
}

fn of_rows(rows: &Rows, format: PasswordHash, username: Option<&str>) -> Result<Said, String> {
    let Some(row) = rows.rows.first() else { return Ok(Said::Verdict(Verdict::Ignore)) };
    let get = |name: &str| column(rows, row, name);
    let has = |name: &&str| rows.columns.iter().any(|column| column.eq_ignore_ascii_case(name));
    let name = ["password_hash", "password"].into_iter().find(has);
    let name = name.ok_or("its answer has no column `password_hash`: name one so, with AS")?;
    // MySQL finds `ann` for `ANN ` too, which would then escape the rules and bans for `ann`.
    if get("username")?.zip(username).is_some_and(|(stored, given)| stored != given.as_bytes()) {
        return Ok(Said::Verdict(Verdict::Deny));
    }
    let stored = Stored::new(format, get(name)?.unwrap_or_default(), get("salt")?.unwrap_or_default())?;
    let is_superuser = get("is_superuser")?.is_some_and(is_true);
    Ok(Said::Password(stored, Statement { is_superuser, ..Statement::default() }))
}

/// The last form is MySQL's BIT(1).
fn is_true(text: &[u8]) -> bool {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse::<u64>().ok());
    number.is_some_and(|number| number > 0) || matches!(text, b"true" | [1])
}

//! Interprets a backend's reply to a login request. An error means that the backend failed to answer the request.

use brokerd_config::{AuthLogin, BackendKind, PasswordHash};
use hyper::StatusCode;
use hyper::header::HeaderValue;
use serde_json::Value;
use store::lookup::Rows;

use super::stored::StoredPassword;
use crate::auth::backend::{Reply, check_content_type, column, parse_result};
use crate::auth::external_auth::{CLIENTID_OVERRIDE, ExternalLogin};
use crate::auth::identify::LoginResult;
use crate::auth::jwt::token::parse_groups;
use crate::auth::login_acl::{self, LoginAcl};
use crate::auth::permissions::has_result;
use crate::auth::scope::{Attributes, scalar_text};
use crate::auth::{Credentials, Denied, Policy};

/// The year 5138. A later `expire_at` is in milliseconds, and would never take effect.
const MAX_EXPIRY: u64 = 100_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Allow(ExternalLogin),
    Deny,
    /// The backend accepts the client with a restriction that the node cannot enforce.
    Unenforceable(&'static str),
    /// The backend does not know the client.
    Ignore,
}

impl Verdict {
    pub(super) const fn refusal(&self) -> LoginResult {
        match self {
            Self::Ignore => Ok(None),
            Self::Unenforceable(why) => Err(Denied::BadWord(why)),
            Self::Allow(_) | Self::Deny => Err(Denied::BadUserNameOrPassword),
        }
    }
}

pub(super) enum LoginReply {
    Verdict(Verdict),
    /// The login is valid if the password matches.
    Password(StoredPassword, ExternalLogin),
    /// The reply is unreadable. It may be a denial, so a cached reply must not replace it.
    Unclear(String),
}

/// The settings that turn off tolerances which EMQX lacks.
#[derive(Clone, Copy)]
pub(in crate::auth) struct Strictness {
    /// `auth.strict`
    is_strict: bool,
    /// `auth.lower_case_hashes`
    needs_lower_case: bool,
}

impl Strictness {
    pub(in crate::auth) fn of(rules: &Policy) -> Self {
        let auth = rules.auth();
        Self { is_strict: auth.strict, needs_lower_case: auth.lower_case_hashes }
    }
}

pub(super) fn parse_reply(
    reply: &Reply,
    settings: &AuthLogin,
    client: &Credentials,
    strictness: Strictness,
) -> Result<LoginReply, String> {
    let is_strict = strictness.is_strict;
    let is_about_client = |status: &StatusCode| status.is_client_error() && !matches!(status.as_u16(), 408 | 429);
    match reply {
        Reply::Http(status, ..) if settings.ignore_4xx && is_about_client(status) => {
            Ok(LoginReply::Verdict(Verdict::Ignore))
        }
        Reply::Http(status, body, content_type) => match parse_http(*status, body, is_strict) {
            Ok(verdict @ Verdict::Allow(_)) if is_strict && *status == StatusCode::OK => {
                let checked = check_strictly(body, content_type.as_ref());
                Ok(checked.map_or_else(LoginReply::Unclear, |()| LoginReply::Verdict(verdict)))
            }
            Err(why) if *status == StatusCode::OK && has_result(body) => Ok(LoginReply::Unclear(why)),
            verdict => verdict.map(LoginReply::Verdict),
        },
        Reply::TooLarge(why) => Ok(LoginReply::Unclear(why.clone())),
        Reply::WrongType => Ok(LoginReply::Verdict(Verdict::Ignore)),
        Reply::Rows(rows) => {
            let parsed = parse_rows(rows, settings, client, strictness);
            Ok(parsed.unwrap_or_else(LoginReply::Unclear))
        }
    }
}

/// Refuses the forms of `allow` that brokerd understands, but with which EMQX accepts no client.
fn check_strictly(body: &[u8], content_type: Option<&HeaderValue>) -> Result<(), String> {
    check_content_type(body, content_type)?;
    let (_, answer) = parse_result(body)?;
    if answer.get("acl").is_some_and(|acl| !acl.is_array()) {
        return Err("`acl` in its answer must be a list, or absent (`auth.strict`)".into());
    }
    if answer.get("expire_at").is_some_and(Value::is_null) {
        return Err("`expire_at` in its answer must be a time in seconds, or absent (`auth.strict`)".into());
    }
    Ok(())
}

fn parse_http(status: StatusCode, body: &[u8], is_strict: bool) -> Result<Verdict, String> {
    let answer = match status {
        StatusCode::OK => match parse_result(body)? {
            (Some(true), answer) => answer,
            (Some(false), _) => return Ok(Verdict::Deny),
            (None, _) => return Ok(Verdict::Ignore),
        },
        StatusCode::NO_CONTENT => return Ok(Verdict::Allow(ExternalLogin::default())),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => return Ok(Verdict::Deny),
        StatusCode::NOT_FOUND => return Ok(Verdict::Ignore),
        other => return Err(format!("it answered {other}")),
    };
    let given = |name: &str| Some(&answer[name]).filter(|value| !value.is_null());
    let groups = given("groups")
        .map_or(Some(Vec::new()), parse_groups)
        .ok_or("`groups` in its answer must be a list of texts")?;
    let expires_at = given("expire_at")
        .map(|at| at.as_u64().ok_or("`expire_at` in its answer must be a time in seconds"))
        .transpose()?;
    if expires_at.is_some_and(|until| until > MAX_EXPIRY) {
        return Ok(Verdict::Unenforceable(
            "`expire_at` of its login must be in seconds since 1970, not in milliseconds",
        ));
    }
    let acl = match given("acl").map(|acl| LoginAcl::parse(acl, is_strict)).transpose() {
        Ok(rules) => rules,
        Err(why @ (login_acl::BAD_FORMAT | login_acl::BAD_RULE)) => return Err(why.into()), // a fault of the service, which needs an alarm
        Err(why) => return Ok(Verdict::Unenforceable(why)),
    };
    let is_superuser = given("is_superuser").is_some_and(|it| is_true(it.to_string().trim_matches('"').as_bytes()));
    let client_id = given(CLIENTID_OVERRIDE).and_then(scalar_text).filter(|id| !id.is_empty()).map(Into::into);
    let attributes = Attributes::from_json(given("client_attrs"));
    Ok(Verdict::Allow(ExternalLogin {
        groups,
        expires_at,
        acl,
        is_superuser,
        client_id,
        attributes,
        ..ExternalLogin::default()
    }))
}

fn parse_rows(
    rows: &Rows,
    settings: &AuthLogin,
    client: &Credentials,
    Strictness { is_strict, needs_lower_case }: Strictness,
) -> Result<LoginReply, String> {
    let Some(row) = rows.rows.first() else { return Ok(LoginReply::Verdict(Verdict::Ignore)) };
    let get = |name: &str| column(rows, row, name);
    let has = |name: &&str| rows.columns.iter().any(|column| column.eq_ignore_ascii_case(name));
    let name = ["password_hash", "password"].into_iter().find(has);
    let name = name.ok_or("its answer has no column `password_hash`: name one so, with AS")?;
    // MySQL finds `ann` for `ANN ` too, which would then escape the rules and bans for `ann`.
    let backend = &settings.backend;
    let key = ["username", "clientid"].into_iter().find(|name| backend.uses(name));
    if let Some(key) = key.filter(|_| backend.kind == BackendKind::Mysql)
        && get(key)?.is_none()
    {
        return Err(format!(
            "its answer has no column `{key}`, and MySQL also finds a name in other letter case: add the column that the \
             query compares with ${{{key}}} to its SELECT, as `{key}`"
        ));
    }
    let client_id = (key == Some("clientid")).then_some(&*client.client_id);
    for (column, given) in [("username", client.username.as_deref()), ("clientid", client_id)] {
        if let Some(given) = given
            && get(column)?.is_some_and(|stored| stored != given.as_bytes())
        {
            return Ok(LoginReply::Verdict(Verdict::Deny));
        }
    }
    let (format, hash) = (settings.password_hash, get(name)?.unwrap_or_default());
    let is_hexadecimal = !matches!(format, PasswordHash::Auto | PasswordHash::Plain);
    if needs_lower_case && is_hexadecimal && hash.iter().any(u8::is_ascii_uppercase) {
        return Err(
            "a stored hash has capital letters: write it in lower case, or turn off `auth.lower_case_hashes`".into()
        );
    }
    let stored = StoredPassword::new(format, hash, get("salt")?.unwrap_or_default())?;
    let is_superuser = get("is_superuser")?.is_some_and(is_true);
    let client_id = get(CLIENTID_OVERRIDE)?.filter(|id| !id.is_empty()).map(|id| String::from_utf8_lossy(id).into());
    let mut attributes = Attributes::default();
    let columns = if is_strict { &[][..] } else { &rows.columns[..] };
    for (column, name) in columns.iter().filter_map(|column| Some((column, column.strip_prefix("attr_")?))) {
        // Such a column may have a type that the broker cannot read, and another purpose.
        get(column)
            .unwrap_or_default()
            .and_then(|value| std::str::from_utf8(value).ok())
            .into_iter()
            .for_each(|it| attributes.add(name, it));
    }
    Ok(LoginReply::Password(stored, ExternalLogin { is_superuser, client_id, attributes, ..ExternalLogin::default() }))
}

/// The last form is MySQL's BIT(1).
fn is_true(text: &[u8]) -> bool {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse::<u64>().ok());
    number.is_some_and(|number| number > 0) || matches!(text, b"true" | [1])
}

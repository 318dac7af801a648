//! Exports of EMQX 4 by `emqx_ctl data export`: its MQTT users (`auth_mnesia`; before 4.3 also `auth_username` and
//! `auth_clientid`) and their rules (`acl_mnesia`). Ignores all other data.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use proto::admin::{IdentityAbout, ImportedIdentity};
use serde::Deserialize;
use serde_json::Value;

use super::emqx;
use super::parsed::{ImportEntry, ParsedImport};
use crate::payload::hex;
use files::words::quoted;

/// Every such file contains one of these.
pub(super) const USER_KEYS: [&str; 3] = ["\"auth_mnesia\"", "\"auth_username\"", "\"auth_clientid\""];
const SALT_LEN: usize = 4;

#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    auth_mnesia: Vec<User>,
    auth_username: Vec<User>,
    auth_clientid: Vec<User>,
    acl_mnesia: Vec<Acl>,
}

#[derive(Deserialize)]
struct User {
    #[serde(alias = "username", alias = "clientid")]
    login: String,
    /// How clients identify themselves. Absent before 4.3, where `--by` decides.
    r#type: Option<String>,
    /// Salt and hash, in base64.
    password: String,
    #[serde(default)]
    is_superuser: Value,
}

#[derive(Deserialize)]
struct Acl {
    /// `username`, `clientid` or `all`. Absent before 4.3.
    r#type: Option<String>,
    #[serde(alias = "login")]
    type_value: Option<String>,
    topic: String,
    action: String,
    access: Option<String>,
    /// Used before 4.3 instead of `access`.
    allow: Option<bool>,
    #[serde(default)]
    created_at: u64,
}

pub(super) fn read(text: &str, superusers: Option<&str>) -> ParsedImport {
    let mut found = ParsedImport::default();
    let file: File = match serde_json::from_str(text) {
        Ok(file) => file,
        Err(error) => {
            found.errors.push(format!("line {}: is not valid JSON, or not in the format of EMQX 4", error.line()));
            return found;
        }
    };
    let File { auth_mnesia, auth_username, auth_clientid, acl_mnesia } = file;
    let lists = [("auth_mnesia", auth_mnesia, None), ("auth_username", auth_username, None)];
    for (list, users, kind) in lists.into_iter().chain([("auth_clientid", auth_clientid, Some("clientid"))]) {
        for (at, user) in (1..).zip(users) {
            let place = format!("user {at} of `{list}`");
            if !user.is_superuser.is_null() && files::users::is_superuser(&user.is_superuser) == Ok(false) {
                found.ordinary_users.push((place.clone(), user.login.clone()));
            }
            match identity(user, kind, superusers) {
                Ok((row, password)) => found.users.push(ImportEntry { place, row, password }),
                Err(why) => found.errors.push(format!("{place}: {why}")),
            }
        }
    }
    if !acl_mnesia.is_empty() {
        import_rules(acl_mnesia, &mut found);
    }
    found
}

fn identity(
    user: User,
    kind: Option<&str>,
    superusers: Option<&str>,
) -> Result<(ImportedIdentity, Option<String>), String> {
    let User { login: name, r#type, password, is_superuser } = user;
    let client_ids = match r#type.as_deref().or(kind) {
        Some("clientid") => vec![name.clone()],
        Some("username") | None => Vec::new(),
        Some(_) => return Err("its type is neither username nor clientid".into()),
    };
    let (hash, password) = decode_password(&password)?;
    let groups = emqx::groups(files::users::is_superuser(&is_superuser)?, superusers)?;
    let about = IdentityAbout { groups, client_ids, ..IdentityAbout::default() };
    Ok((ImportedIdentity { name, hash, about: Some(about), ..ImportedIdentity::default() }, password))
}

/// The hash, or the password if EMQX stored it in plain text.
fn decode_password(text: &str) -> Result<(String, Option<String>), String> {
    let bytes = BASE64_STANDARD.decode(text).map_err(|_| "its password is not valid base64")?;
    let (salt, rest) = bytes.split_at_checked(SALT_LEN).ok_or("its password is cut short")?;
    let rest = std::str::from_utf8(rest).map_err(|_| "its password has an unknown format")?;
    let algorithm = match rest.len() {
        _ if !rest.bytes().all(|byte| byte.is_ascii_hexdigit()) => None,
        64 => Some("sha256"),
        128 => Some("sha512"),
        _ => None,
    };
    if let Some(algorithm) = algorithm {
        let salt = hex(salt, "");
        return Ok((format!("${algorithm}:prefix:hex${salt}${rest}"), None));
    }
    let in_the_clear = rest.as_bytes().strip_prefix(salt).and_then(|rest| std::str::from_utf8(rest).ok());
    match in_the_clear.filter(|password| !password.is_empty()) {
        Some(password) => Ok((String::new(), Some(password.to_owned()))),
        None => Err("its hash is not a salted sha256 or sha512: give it a new password".into()),
    }
}

/// The newest rule comes first. Rules of client ids, and those for all clients, stay separate here too.
fn import_rules(mut acls: Vec<Acl>, found: &mut ParsedImport) {
    let mut of_users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let (mut of_clients, mut of_all) = (BTreeMap::<String, Vec<String>>::new(), Vec::new());
    acls.sort_by_key(|acl| Reverse(acl.created_at));
    for Acl { r#type, type_value, topic, action, access, allow, .. } in acls {
        let allows = match (access.as_deref(), allow) {
            (Some("allow"), _) | (None, Some(true)) => true,
            (Some("deny"), _) | (None, Some(false)) => false,
            _ => return found.errors.push("`acl_mnesia`: a rule neither allows nor denies".into()),
        };
        let topic = quoted(&topic);
        let subscribe = if allows { "subscribe" } else { "subscribe-within" };
        let actions = match &*action {
            "pub" => vec!["publish"],
            "sub" => vec![subscribe],
            "pubsub" => vec!["publish", subscribe],
            _ => return found.errors.push("`acl_mnesia`: the action of a rule is not pub, sub or pubsub".into()),
        };
        let verdict = if allows { "allow" } else { "deny" };
        let lines = actions.into_iter().map(|action| format!("{verdict} all {action} {topic}"));
        match (r#type.as_deref(), type_value) {
            (Some("username") | None, Some(name)) => of_users.entry(name).or_default().extend(lines),
            (Some("clientid"), Some(name)) => of_clients.entry(name).or_default().extend(lines),
            (Some("all") | None, None) => of_all.extend(lines),
            _ => {
                return found.errors.push("`acl_mnesia`: a rule applies to neither a user, a client id nor all".into());
            }
        }
    }
    for one in &mut found.users {
        if let Some(rules) = of_users.remove(&one.row.name) {
            one.row.about.get_or_insert_default().rules = rules;
        }
    }
    let row = |name: &str, rules| ImportEntry::with_rules("`acl_mnesia`".into(), name, rules);
    found.clients = of_clients.into_iter().map(|(name, rules)| row(&name, rules)).collect();
    found.all_clients = (!of_all.is_empty()).then(|| row("all", of_all)).into_iter().collect();
    if !of_users.is_empty() {
        let count = of_users.len();
        found.notes.push(format!("rules of {count} users were left out: the file does not have these users"));
    }
    let note = "if no rule of `acl_mnesia` matches, EMQX checks its `acl.conf`, and then `acl_nomatch`. Here access is \
                denied to clients that have rules";
    found.notes.push(note.into());
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    fn secret_of(salt: &[u8], rest: &str) -> String {
        BASE64_STANDARD.encode([salt, rest.as_bytes()].concat())
    }

    #[test]
    fn reads_emqx_4_3_export() {
        let sha = "ab".repeat(32);
        let user = |login, kind, password: String| json!({ "login": login, "type": kind, "password": password, "created_at": 1 });
        let acl = |kind, value: Value, topic, action, access, at| {
            let mut acl = json!({ "type": kind, "topic": topic, "action": action, "access": access, "created_at": at });
            if !value.is_null() {
                acl["type_value"] = value;
            }
            acl
        };
        let text = json!({
            "version": "4.4", "rules": [], "users": [{ "username": "admin", "password": "x", "tags": "" }],
            "auth_mnesia": [
                user("ann", "username", secret_of(&[0xff, 0, 1, 2], &sha)),
                user("pump", "clientid", secret_of(b"salt", "saltsecret")),
            ],
            "acl_mnesia": [
                acl("username", "ann".into(), "a/#", "pubsub", "allow", 1),
                acl("username", "ann".into(), "a/x", "pubsub", "deny", 2),
                acl("username", "eve".into(), "#", "sub", "allow", 2),
                acl("clientid", "pump".into(), "p/%c", "pub", "allow", 2),
                acl("all", Value::Null, "news", "sub", "allow", 2),
            ],
        });
        let found = read(&text.to_string(), None);
        assert_eq!(found.errors, [""; 0]);
        let about = |one: &ImportEntry| one.row.about.clone().unwrap();
        let [ann, pump] = &found.users[..] else { panic!("{:?}", found.users) };
        assert_eq!(ann.row.hash, format!("$sha256:prefix:hex$ff000102${sha}"));
        let wanted = [
            "deny all publish \"a/x\"",
            "deny all subscribe-within \"a/x\"",
            "allow all publish \"a/#\"",
            "allow all subscribe \"a/#\"",
        ];
        assert_eq!(about(ann).rules, wanted);
        assert_eq!((pump.password.as_deref(), about(pump).client_ids), (Some("secret"), vec!["pump".to_owned()]));
        assert_eq!(about(&found.clients[0]).rules, ["allow all publish \"p/%c\""]);
        assert_eq!(about(&found.all_clients[0]).rules, ["allow all subscribe \"news\""]);
        assert!(found.notes[0].starts_with("rules of 1 users"), "{:?}", found.notes);
    }

    #[test]
    fn errors_contain_no_secrets() {
        for (password, superuser, wanted) in [
            (secret_of(b"salt", &"ab".repeat(16)), false, "its hash is not a salted sha256"),
            (secret_of(b"salt", &"ab".repeat(32)), true, "is a superuser"),
            ("hunter2!".to_owned(), false, "not valid base64"),
        ] {
            let user = json!({ "login": "ann", "password": password, "is_superuser": superuser });
            let told = read(&json!({ "auth_mnesia": [user] }).to_string(), None).errors.concat();
            assert!(told.starts_with("user 1 of `auth_mnesia`: ") && told.contains(wanted), "{told}");
        }
    }
}

//! The file format of mosquitto's dynamic security: `dynamic-security.json` of mosquitto 2.0 and 2.1. An unknown field
//! is an error, because it may restrict a client.

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

#[derive(Debug, Default)]
pub(super) struct File {
    pub(super) access: DefaultAclAccess,
    pub(super) clients: Vec<Client>,
    pub(super) groups: Vec<Group>,
    pub(super) roles: Vec<Role>,
    /// The group whose roles apply to clients without a user name.
    pub(super) anonymous: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RawFile {
    defaultaclaccess: Value,
    clients: Vec<Value>,
    groups: Vec<Value>,
    roles: Vec<Value>,
    anonymousgroup: Option<String>,
    #[serde(rename = "changeindex")]
    _index: IgnoredAny,
}

/// Defaults for requests that no rule matches.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DefaultAclAccess {
    #[serde(rename = "publishclientsend")]
    pub(super) publish: bool,
    #[serde(rename = "publishclientreceive")]
    pub(super) receive: bool,
    pub(super) subscribe: bool,
    pub(super) unsubscribe: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Client {
    pub(super) username: String,
    pub(super) clientid: Option<String>,
    #[serde(rename = "textname")]
    pub(super) label: String,
    pub(super) disabled: bool,
    pub(super) roles: Vec<PrioritizedName>,
    /// Since 2.1, in the format of a password file.
    pub(super) encoded_password: String,
    /// In 2.0, the hash is separate from its salt and iterations.
    pub(super) password: String,
    pub(super) salt: String,
    pub(super) iterations: u32,
    #[serde(rename = "textdescription")]
    _description: IgnoredAny,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Group {
    #[serde(rename = "groupname")]
    pub(super) name: String,
    pub(super) roles: Vec<PrioritizedName>,
    pub(super) clients: Vec<PrioritizedName>,
    #[serde(rename = "textname")]
    _label: IgnoredAny,
    #[serde(rename = "textdescription")]
    _description: IgnoredAny,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PrioritizedName {
    #[serde(alias = "rolename", alias = "username")]
    pub(super) name: String,
    #[serde(default = "lowest_priority")]
    pub(super) priority: i64,
}

const fn lowest_priority() -> i64 {
    -1
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Role {
    #[serde(rename = "rolename")]
    pub(super) name: String,
    pub(super) acls: Vec<Acl>,
    /// Since 2.1: whether wildcard subscriptions are allowed.
    pub(super) allowwildcardsubs: Option<bool>,
    #[serde(rename = "textname")]
    _label: IgnoredAny,
    #[serde(rename = "textdescription")]
    _description: IgnoredAny,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Acl {
    #[serde(rename = "acltype")]
    pub(super) kind: String,
    pub(super) topic: String,
    pub(super) priority: i64,
    pub(super) allow: bool,
}

impl File {
    /// # Errors
    /// Gives the location of each error, but never a value, which may be a password.
    pub(super) fn parse(text: &str) -> Result<Self, Vec<String>> {
        let file: Value = serde_json::from_str(text).map_err(|error| {
            vec![format!("line {}: is not valid JSON, or not in the format of dynamic security", error.line())]
        })?;
        let mut mistakes = Vec::new();
        let parts: RawFile = parse_part(&mut mistakes, "the file", normalize(file));
        let access =
            if parts.defaultaclaccess.is_null() { Value::Object(Default::default()) } else { parts.defaultaclaccess };
        let file = Self {
            access: parse_part(&mut mistakes, "`defaultACLAccess`", access),
            clients: parse_list(&mut mistakes, "client", parts.clients),
            groups: parse_list(&mut mistakes, "group", parts.groups),
            roles: parse_list(&mut mistakes, "role", parts.roles),
            anonymous: parts.anonymousgroup,
        };
        if mistakes.is_empty() { Ok(file) } else { Err(mistakes) }
    }
}

fn parse_list<T: Default + DeserializeOwned>(mistakes: &mut Vec<String>, what: &str, values: Vec<Value>) -> Vec<T> {
    (1..).zip(values).map(|(at, value)| parse_part(mistakes, &format!("{what} {at} of the list"), value)).collect()
}

fn parse_part<T: Default + DeserializeOwned>(mistakes: &mut Vec<String>, place: &str, value: Value) -> T {
    serde_json::from_value(value).unwrap_or_else(|error| {
        let error = error.to_string();
        let unknown = error.strip_prefix("unknown field `").and_then(|rest| rest.split_once('`'));
        mistakes.push(match unknown {
            Some((name, _)) => format!("{place}: the field `{name}` is unknown, and may limit clients"),
            None => format!("{place}: is not in the format of mosquitto's dynamic security plugin"),
        });
        T::default()
    })
}

/// Mosquitto ignores the case of field names, and treats null as absent.
fn normalize(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let there = fields.into_iter().filter(|(_, value)| !value.is_null());
            Value::Object(there.map(|(name, value)| (name.to_ascii_lowercase(), normalize(value))).collect())
        }
        Value::Array(all) => Value::Array(all.into_iter().map(normalize).collect()),
        other => other,
    }
}

//! `[[client_attrs]]`: attributes that the node takes from a client's names, certificate or token.

use super::mountpoint::{Mountpoint, Variable};
use super::reader::Reader;
use super::rows::InlineTableReader;
use super::{Config, Listener};

/// The maximum number of attributes of one client.
pub const MAX_CLIENT_ATTRIBUTES: usize = 32;
const TABLES_HINT: &str = "a list of at most 32 tables of name, from or claim, and regex";
const SOURCES: [(&str, AttributeSource); 6] = [
    ("username", AttributeSource::Username),
    ("clientid", AttributeSource::ClientId),
    ("cert_common_name", AttributeSource::Certificate("CN")),
    ("cert_organization", AttributeSource::Certificate("O")),
    ("cert_organizational_unit", AttributeSource::Certificate("OU")),
    ("cert_subject", AttributeSource::CertificateSubject),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientAttribute {
    pub name: String,
    pub source: AttributeSource,
    /// Its first group is the value. Without a match, the client lacks the attribute.
    pub regex: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttributeSource {
    Username,
    ClientId,
    /// A field of the subject, such as `CN`.
    Certificate(&'static str),
    CertificateSubject,
    /// A claim of the client's token.
    Claim(String),
}

#[must_use]
pub fn is_attribute_name(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    (1..=64).contains(&name.len()) && name.bytes().all(fits)
}

/// The name in a placeholder such as `client_attrs.site`.
#[must_use]
pub fn attribute_name(placeholder: &str) -> Option<&str> {
    placeholder.strip_prefix("client_attrs.").filter(|name| is_attribute_name(name))
}

pub(super) fn read(r: &mut Reader) -> Vec<ClientAttribute> {
    let all = r.tables("client_attrs", TABLES_HINT, read_one);
    if all.len() > MAX_CLIENT_ATTRIBUTES {
        r.refuse("client_attrs", format!("has {} entries: expected {TABLES_HINT}", all.len()));
    }
    all
}

fn read_one(row: &mut InlineTableReader<'_>) -> Result<ClientAttribute, String> {
    let name = row.required("name")?;
    if !is_attribute_name(name) {
        return Err(format!("name = \"{name}\": expected 1 to 64 characters of A-Z a-z 0-9 _ -"));
    }
    let known = || SOURCES.map(|(word, _)| word).join(", ");
    let source = match (row.text("from")?, row.text("claim")?) {
        (None, Some(claim)) => AttributeSource::Claim(claim.to_owned()),
        (Some(from), None) => {
            let found = SOURCES.into_iter().find(|(word, _)| *word == from);
            found.ok_or_else(|| format!("from = \"{from}\": expected one of {}", known()))?.1
        }
        _ => return Err(format!("set either claim, or from with one of {}", known())),
    };
    let regex = row.text("regex")?;
    if let Some(text) = regex {
        let why = match regex::Regex::new(text) {
            Ok(regex) if regex.captures_len() > 1 => None,
            Ok(_) => Some("put the value into a group, as in ^([^-]+)-".to_owned()),
            Err(error) => Some(error.to_string().lines().last().unwrap_or_default().to_owned()),
        };
        why.map_or(Ok(()), |why| Err(format!("regex = \"{text}\": {why}")))?;
    }
    Ok(ClientAttribute { name: name.to_owned(), source, regex: regex.map(str::to_owned) })
}

/// Refuses settings with which no client could ever connect.
pub(super) fn check(r: &mut Reader, config: &Config) {
    let declared = &config.client_attributes;
    if config.auth.jwt.is_none() && declared.iter().any(|it| matches!(it.source, AttributeSource::Claim(_))) {
        r.refuse("client_attrs", "an entry reads a claim, but tokens are not accepted: configure [auth.jwt]");
    }
    let has_external_logins = config.auth.jwt.is_some() || config.auth.logins().next().is_some();
    let is_missing = |name: &&str| !has_external_logins && declared.iter().all(|it| it.name != *name);
    for (section, Listener { scope, .. }) in config.listeners.iter() {
        let key = |key: &str| format!("{section}.{key}");
        let variables = || scope.mountpoint.iter().flat_map(Mountpoint::variables);
        let of_mountpoint = variables().filter_map(Variable::attribute).find(is_missing);
        let of_tenant = scope.tenant.attribute().filter(is_missing);
        for (setting, attribute) in [("mountpoint", of_mountpoint), ("tenant", of_tenant)] {
            if let Some(attribute) = attribute {
                let why = format!(
                    "no client has the attribute `{attribute}`: add it to [[client_attrs]], and restart the node"
                );
                r.refuse(&key(setting), why);
            }
        }
        if !r.is_set(&key("tenant")) && variables().any(|it| *it == Variable::Tenant) {
            r.refuse(&key("mountpoint"), format!("its clients have no tenant: set {}", key("tenant")));
        }
    }
}

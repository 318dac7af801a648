//! The metadata of a message as its first user property, which no client got. The value has one of these forms:
//!
//! | value | fields |
//! |---|---|
//! | `LENGTH:CLIENT_ID[@TENANT][:USER]` | publisher and tenant. A client id `@TENANT:ID` implies its tenant |
//! | `@TENANT[:rule]` | tenant, and the mark of a rule's output |
//! | `[LENGTH:CLIENT_ID]#KEY` | the key of a job, in 16 hexadecimal digits |
//! | `0::BASE64` | login |
//! | `{...}` | the scope of a presence event |

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use mqtt::codec::{Property, filter_properties, put_user_property};
use mqtt::{Message, Metadata, Publisher};

const NAME: &str = "\u{1}by";
/// The identifier of a user property, and its name.
const PREFIX: &[u8] = b"\x26\x00\x03\x01by";
const RULE_MARK: &str = ":rule";
const LOGIN_PREFIX: &str = "0::";
const KEY_DIGITS: usize = 16;
/// The publisher of the outputs that must cause no events.
const RULE_CLIENT_ID: &str = "$rule/";

pub(super) fn properties_with_metadata(message: &Message) -> Cow<'_, [u8]> {
    let mut own = Cow::Borrowed(message.properties());
    if message.has_control_character() {
        // A client's property of this name would be read as metadata.
        own = filter_properties(message.properties(), |property| !matches!(property, Property::User(NAME, _)));
    }
    if !message.has_metadata() {
        return own;
    }
    let mut properties = Vec::with_capacity(own.len() + 64);
    put_user_property(&mut properties, NAME, &to_value(message.metadata()));
    properties.extend_from_slice(&own);
    properties.into()
}

fn to_value(metadata: Metadata<'_>) -> String {
    let with_length = |client_id: &str| format!("{}:{client_id}", client_id.len());
    match metadata {
        Metadata { job_key: Some(key), publisher, .. } => {
            let rule = publisher.filter(|it| it.client_id == RULE_CLIENT_ID);
            format!("{}#{key:0KEY_DIGITS$x}", rule.map(|it| with_length(it.client_id)).unwrap_or_default())
        }
        Metadata { login: Some(login), .. } => format!("{LOGIN_PREFIX}{}", BASE64_STANDARD_NO_PAD.encode(login)),
        Metadata { client_scope: Some(json), .. } => json.to_owned(),
        Metadata { publisher: Some(Publisher { client_id, username }), tenant, .. } => {
            let is_implied = tenant.is_empty() || tenant_in_client_id(client_id) == tenant;
            let (at, tenant) = if is_implied { ("", "") } else { ("@", tenant) };
            let (colon, username) = username.map_or(("", ""), |name| (":", name));
            [&with_length(client_id), at, tenant, colon, username].concat()
        }
        Metadata { tenant, is_rule_output, .. } => ["@", tenant, if is_rule_output { RULE_MARK } else { "" }].concat(),
    }
}

pub(super) fn with_metadata_of_properties(topic: &str, properties: &[u8], payload: &[u8]) -> Message {
    let Some((value, others)) = split_value(properties) else { return Message::new(topic, properties, payload) };
    let login = value.strip_prefix(LOGIN_PREFIX).and_then(|text| BASE64_STANDARD_NO_PAD.decode(text).ok());
    let metadata = match &login {
        Some(login) => Metadata { login: Some(login), ..Metadata::default() },
        None => parse(value),
    };
    Message::from_parts(topic, metadata, others, payload)
}

/// The value of the first property if it has the metadata, and the other properties.
pub(super) fn split_value(properties: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = properties.strip_prefix(PREFIX)?.split_first_chunk()?;
    let (value, others) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    Some((std::str::from_utf8(value).ok()?, others))
}

/// Reads all forms but the login.
pub(super) fn parse(value: &str) -> Metadata<'_> {
    if value.starts_with('{') {
        return Metadata { client_scope: Some(value), ..Metadata::default() };
    }
    let named = value.split_once(':').and_then(|(length, names)| names.split_at_checked(length.parse().ok()?));
    let (client_id, rest) = named.map_or((None, value), |(client_id, rest)| (Some(client_id), rest));
    let (tenant, rest) = match rest.strip_prefix('@') {
        Some(rest) => rest.split_at(rest.find(':').unwrap_or(rest.len())),
        None => (client_id.map_or("", tenant_in_client_id), rest),
    };
    let publisher = client_id
        .filter(|it| !it.is_empty())
        .map(|client_id| Publisher { client_id, username: rest.strip_prefix(':') });
    let digits = rest.strip_prefix('#').filter(|digits| digits.len() == KEY_DIGITS);
    Metadata {
        is_rule_output: client_id.is_none() && rest == RULE_MARK,
        job_key: digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()),
        ..Metadata::of(publisher, tenant)
    }
}

fn tenant_in_client_id(client_id: &str) -> &str {
    client_id.strip_prefix('@').and_then(|rest| rest.split_once(':')).map_or("", |(tenant, _)| tenant)
}

//! The client id and user name of a message's publisher, for bridges that write them into JSON. They travel as the
//! first user property, so stores and other nodes need no new format. Only the sessions of bridges get this property.
//! Its name has a control character, so that nodes of earlier versions omit it for their clients too.
//!
//! The value is `LENGTH:CLIENT_ID@TENANT:USER`. It may lack the user, the tenant, or all but `@TENANT`.

use crate::Message;

/// The identifier of a user property, and its name.
const PROPERTY_PREFIX: &[u8] = b"\x26\x00\x03\x01by";

/// The client that has published a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publisher<'a> {
    /// The Client Identifier.
    pub client_id: &'a str,
    /// The user name, if the client has one.
    pub username: Option<&'a str>,
}

impl<'a> Publisher<'a> {
    /// Splits encoded properties into the publisher and all others.
    #[must_use]
    pub fn split(properties: &'a [u8]) -> (Option<Self>, &'a [u8]) {
        split_value(properties).map_or((None, properties), |(value, rest)| (Self::parse(value), rest))
    }

    fn parse(value: &'a [u8]) -> Option<Self> {
        let (client_id, rest) = split_client_id(std::str::from_utf8(value).ok()?)?;
        Some(Self { client_id, username: split_tenant(rest).1.strip_prefix(':') })
    }

    /// Appends the property, unless the names are too long for one.
    pub fn encode(self, out: &mut Vec<u8>) {
        self.encode_with_tenant("", out);
    }

    fn encode_with_tenant(self, tenant: &str, out: &mut Vec<u8>) {
        let digits = self.client_id.len().to_string();
        // Earlier versions miss a user name after a tenant, so the tenant is left out where the client id has it.
        let is_implied = tenant.is_empty() || tenant_in_client_id(self.client_id) == tenant;
        let (at, tenant) = if is_implied { ("", "") } else { ("@", tenant) };
        let (colon, username) = self.username.map_or(("", ""), |name| (":", name));
        put_property(&[&digits, ":", self.client_id, at, tenant, colon, username], out);
    }

    pub(crate) fn is_first_property(properties: &[u8]) -> bool {
        Publisher::split(properties).1.len() < properties.len()
    }
}

fn put_property(parts: &[&str], out: &mut Vec<u8>) {
    let Ok(length) = u16::try_from(parts.iter().map(|part| part.len()).sum::<usize>()) else { return };
    out.extend_from_slice(PROPERTY_PREFIX);
    out.extend(length.to_be_bytes());
    parts.iter().for_each(|part| out.extend_from_slice(part.as_bytes()));
}

/// The value of the property, and the other properties.
fn split_value(properties: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = properties.strip_prefix(PROPERTY_PREFIX)?.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}

fn split_client_id(value: &str) -> Option<(&str, &str)> {
    let (length, names) = value.split_once(':')?;
    names.split_at_checked(length.parse().ok()?)
}

fn split_tenant(text: &str) -> (&str, &str) {
    let Some(rest) = text.strip_prefix('@') else { return ("", text) };
    rest.split_at(rest.find(':').unwrap_or(rest.len()))
}

/// With `tenants.separate_client_ids`, an id is `@TENANT:ID`.
fn tenant_in_client_id(client_id: &str) -> &str {
    client_id.strip_prefix('@').and_then(|rest| rest.split_once(':')).map_or("", |(tenant, _)| tenant)
}

/// The tenant that a message names, or an empty text.
#[must_use]
#[inline]
pub fn tenant_of(message: &Message) -> &str {
    if message.has_publisher() { tenant_in(message.properties()).unwrap_or_default() } else { "" }
}

fn tenant_in(properties: &[u8]) -> Option<&str> {
    let value = std::str::from_utf8(split_value(properties)?.0).ok()?;
    let (client_id, rest) = split_client_id(value).unwrap_or(("", value));
    Some(match split_tenant(rest).0 {
        "" => tenant_in_client_id(client_id),
        tenant => tenant,
    })
}

/// A copy that names this publisher and this tenant, which may be empty. Any earlier publisher property is removed.
#[must_use]
pub fn with_owner(message: &Message, publisher: Option<Publisher<'_>>, tenant: &str) -> Message {
    let mut others = message.properties();
    while Publisher::is_first_property(others) {
        others = Publisher::split(others).1;
    }
    let mut properties = Vec::with_capacity(others.len() + 64);
    publisher.into_iter().for_each(|publisher| publisher.encode_with_tenant(tenant, &mut properties));
    if properties.is_empty() && !tenant.is_empty() {
        put_property(&["@", tenant], &mut properties);
    }
    properties.extend_from_slice(others);
    message.with_properties(&properties)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_cannot_forge_publisher() {
        let other = b"\x26\x00\x01a\x00\x01b";
        let mut forged = Vec::new();
        for _ in 0..2 {
            Publisher { client_id: "boss", username: Some("root") }.encode(&mut forged);
        }
        forged.extend(other);
        let message = Message::new("t", &forged, b"x");
        for username in [None, Some(""), Some("a:b")] {
            let real = Publisher { client_id: "4:pump", username };
            let named = message.with_publisher(Some(real));
            assert_eq!(Publisher::split(named.properties()), (Some(real), &other[..]));
        }
        assert_eq!(message.with_publisher(None).properties(), other);
    }

    #[test]
    fn stored_forms_of_a_tenant_do_not_change() {
        let named = |client_id, username| Some(Publisher { client_id, username });
        for (publisher, value) in [
            (None, "@acme.com"),
            (named("gw", None), "2:gw@acme.com"),
            (named("a@b", Some("c@d:e")), "3:a@b@acme.com:c@d:e"),
            (named("@bolt:gw", None), "8:@bolt:gw@acme.com"),
            (named("@acme.com:gw", Some("ann")), "12:@acme.com:gw:ann"),
        ] {
            let message = with_owner(&Message::new("t", &[1, 1], b"x"), publisher, "acme.com");
            assert_eq!(split_value(message.properties()), Some((value.as_bytes(), &[1, 1][..])));
            assert_eq!((Publisher::split(message.properties()).0, tenant_of(&message)), (publisher, "acme.com"));
            assert_eq!(tenant_of(&message.with_publisher(named("gw", Some("@bolt")))), "");
        }
    }
}

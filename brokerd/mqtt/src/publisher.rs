//! The client id and user name of a message's publisher, for bridges that write them into JSON. They travel as the
//! first user property, so stores and other nodes need no new format. Only the sessions of bridges get this property.
//! Its name has a control character, so that nodes of earlier versions omit it for their clients too.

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
        let parts = properties.strip_prefix(PROPERTY_PREFIX).and_then(|rest| {
            let (length, rest) = rest.split_first_chunk()?;
            rest.split_at_checked(u16::from_be_bytes(*length).into())
        });
        parts.map_or((None, properties), |(value, rest)| (Self::parse(value), rest))
    }

    fn parse(value: &'a [u8]) -> Option<Self> {
        let (length, names) = std::str::from_utf8(value).ok()?.split_once(':')?;
        let (client_id, rest) = names.split_at_checked(length.parse().ok()?)?;
        Some(Self { client_id, username: rest.strip_prefix(':') })
    }

    /// Appends the property, unless the names are too long for one.
    pub fn encode(self, out: &mut Vec<u8>) {
        let digits = self.client_id.len().to_string();
        let (colon, username) = self.username.map_or(("", ""), |name| (":", name));
        let parts = [&*digits, ":", self.client_id, colon, username];
        let Ok(length) = u16::try_from(parts.iter().map(|part| part.len()).sum::<usize>()) else { return };
        out.extend_from_slice(PROPERTY_PREFIX);
        out.extend(length.to_be_bytes());
        parts.iter().for_each(|part| out.extend_from_slice(part.as_bytes()));
    }

    pub(crate) fn is_first_property(properties: &[u8]) -> bool {
        Publisher::split(properties).1.len() < properties.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Message;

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
}

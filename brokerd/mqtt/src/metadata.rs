//! What the broker knows about a message beside its content. Stores and other nodes get it, but no client does, and no
//! client can set it.

/// The client that has published a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publisher<'a> {
    /// The Client Identifier.
    pub client_id: &'a str,
    /// The user name, if the client has one.
    pub username: Option<&'a str>,
}

/// Most messages have none, because a field is set only if something will read it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Metadata<'a> {
    /// For bridges, histories and events.
    pub publisher: Option<Publisher<'a>>,
    /// The tenant for whose limits the message counts, or an empty text.
    pub tenant: &'a str,
    /// Marks the retained output of a rule for a tenant. It may lie outside the tenant's mountpoint, and a start must not
    /// take it for the message of a client without a mountpoint.
    pub is_rule_output: bool,
    /// The key of `hash_clientid` in a member's copy of a job, so that the job follows the hash if it has to move.
    pub job_key: Option<u64>,
    /// The encoded login with which a will or a delayed message is authorized when it is due.
    pub login: Option<&'a [u8]>,
    /// Of a presence event: the client's tenant, mountpoint and attributes, as the JSON that rules select from.
    pub client_scope: Option<&'a str>,
}

// Stores and peers have these numbers, so only append.
const CLIENT_ID: u8 = 1;
const USERNAME: u8 = 2;
const TENANT: u8 = 3;
const RULE_OUTPUT: u8 = 4;
const JOB_KEY: u8 = 5;
const LOGIN: u8 = 6;
const CLIENT_SCOPE: u8 = 7;

impl<'a> Metadata<'a> {
    /// Only a publisher and a tenant, which may be empty.
    #[must_use]
    pub fn of(publisher: Option<Publisher<'a>>, tenant: &'a str) -> Self {
        Self { publisher, tenant, ..Self::default() }
    }

    /// Appends each field that is set: its number, its length in two bytes, and its value. Leaves out longer values.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let job_key = self.job_key.map(u64::to_be_bytes);
        let fields: [(u8, Option<&[u8]>); 7] = [
            (CLIENT_ID, self.publisher.map(|it| it.client_id.as_bytes())),
            (USERNAME, self.publisher.and_then(|it| it.username).map(str::as_bytes)),
            (TENANT, Some(self.tenant.as_bytes()).filter(|it| !it.is_empty())),
            (RULE_OUTPUT, self.is_rule_output.then_some(&[])),
            (JOB_KEY, job_key.as_ref().map(|it| &it[..])),
            (LOGIN, self.login),
            (CLIENT_SCOPE, self.client_scope.map(str::as_bytes)),
        ];
        for (number, value) in fields {
            if let Some(value) = value
                && let Ok(length) = u16::try_from(value.len())
            {
                out.push(number);
                out.extend_from_slice(&length.to_be_bytes());
                out.extend_from_slice(value);
            }
        }
    }

    /// `None` if the bytes are malformed. Skips unknown fields, which a later release may add.
    #[must_use]
    pub fn decode(mut bytes: &'a [u8]) -> Option<Self> {
        let mut metadata = Self::default();
        while let Some((&number, rest)) = bytes.split_first() {
            let (length, rest) = rest.split_first_chunk()?;
            let value;
            (value, bytes) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
            let text = || std::str::from_utf8(value).ok();
            match number {
                CLIENT_ID => metadata.publisher = Some(Publisher { client_id: text()?, username: None }),
                USERNAME if let Some(publisher) = &mut metadata.publisher => publisher.username = Some(text()?),
                TENANT => metadata.tenant = text()?,
                RULE_OUTPUT => metadata.is_rule_output = true,
                JOB_KEY => metadata.job_key = Some(u64::from_be_bytes(value.try_into().ok()?)),
                LOGIN => metadata.login = Some(value),
                CLIENT_SCOPE => metadata.client_scope = Some(text()?),
                _ => {}
            }
        }
        Some(metadata)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Message;

    const FULL: Metadata<'static> = Metadata {
        publisher: Some(Publisher { client_id: "gw", username: Some("") }),
        tenant: "acme",
        is_rule_output: true,
        job_key: Some(7),
        login: Some(&[0xff]),
        client_scope: Some("{}"),
    };
    const ENCODED: &[u8] =
        b"\x01\0\x02gw\x02\0\0\x03\0\x04acme\x04\0\0\x05\0\x08\0\0\0\0\0\0\0\x07\x06\0\x01\xff\x07\0\x02{}";

    #[test]
    fn encoding_does_not_change() {
        let mut bytes = Vec::new();
        FULL.encode(&mut bytes);
        assert_eq!((&bytes[..], Metadata::decode(ENCODED)), (ENCODED, Some(FULL)));
        assert_eq!(Metadata::decode(&[ENCODED, b"\x63\0\x01x"].concat()), Some(FULL));
        for malformed in [&ENCODED[..4], b"\x03\0\x01\xff", b"\x05\0\x01x"] {
            assert_eq!(Metadata::decode(malformed), None);
        }
    }

    #[test]
    fn metadata_is_apart_from_the_content() {
        let plain = Message::new("t", &[1, 1], b"x");
        let message = plain.with_metadata(FULL);
        assert_eq!((message.topic(), message.properties(), message.payload()), ("t", &[1, 1][..], &b"x"[..]));
        assert_eq!((message.metadata(), message.tenant(), message.publisher()), (FULL, "acme", FULL.publisher));
        assert_eq!(message.with_metadata(Metadata::default()), plain);
        assert!(!plain.has_metadata() && !message.has_control_character());
    }
}

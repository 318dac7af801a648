//! A bridge reads its queue through an MQTT connection inside the process. Each PUBLISH on it begins with user properties
//! that tell what no client gets. They always end with the receipt, so the publisher's own properties cannot pass for them.

use std::fmt::Write;

use crate::codec::{Property, properties, put_user_property};
use crate::session::Delivery;
use crate::{Metadata, Publisher, Qos, Receipt};

const CLIENT_ID: &str = "clientid";
const USERNAME: &str = "username";
const TENANT: &str = "tenant";
const CLIENT_SCOPE: &str = "scope";
/// The id in hexadecimal, the time and the QoS. Empty for a dead letter.
const RECEIPT: &str = "receipt";
/// The identifier and the two lengths of a user property.
const PROPERTY_OVERHEAD: usize = 5;

/// The header and the message's own properties.
pub(crate) fn prepend(delivery: &Delivery) -> Vec<u8> {
    let (Metadata { publisher, tenant, client_scope, .. }, own) =
        (delivery.message.metadata(), delivery.message.properties());
    let (mut out, mut receipt) = (Vec::with_capacity(128 + own.len()), String::with_capacity(56));
    if let Some(Receipt { id, at, qos }) = delivery.tags.receipt() {
        let _ = write!(receipt, "{id:x} {at} {}", qos as u8); // writing to a string cannot fail
    }
    let fields = [
        (CLIENT_ID, publisher.map(|it| it.client_id)),
        (USERNAME, publisher.and_then(|it| it.username)),
        (TENANT, Some(tenant).filter(|it| !it.is_empty())),
        (CLIENT_SCOPE, client_scope),
        (RECEIPT, Some(&receipt)),
    ];
    for (name, value) in fields {
        value.into_iter().for_each(|value| put_user_property(&mut out, name, value));
    }
    out.extend_from_slice(own);
    out
}

/// Splits the forwardable properties of a PUBLISH into the header's content and the message's own properties.
#[must_use]
pub fn split(encoded: &[u8]) -> (Metadata<'_>, Option<Receipt>, &[u8]) {
    let (mut metadata, mut length) = (Metadata::default(), 0);
    for property in properties(encoded) {
        let Property::User(name, value) = property else { break };
        length += PROPERTY_OVERHEAD + name.len() + value.len();
        match name {
            CLIENT_ID => metadata.publisher = Some(Publisher { client_id: value, username: None }),
            USERNAME if let Some(publisher) = &mut metadata.publisher => publisher.username = Some(value),
            TENANT => metadata.tenant = value,
            CLIENT_SCOPE => metadata.client_scope = Some(value),
            RECEIPT => return (metadata, parse_receipt(value), &encoded[length..]),
            _ => break,
        }
    }
    (Metadata::default(), None, encoded)
}

fn parse_receipt(text: &str) -> Option<Receipt> {
    let mut words = text.split(' ');
    let (id, at) = (u128::from_str_radix(words.next()?, 16).ok()?, words.next()?.parse().ok()?);
    Some(Receipt { id, at, qos: Qos::from_bits(words.next()?.parse().ok()?)? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Message;

    #[test]
    fn publisher_cannot_forge_the_header() {
        let mut forged = Vec::new();
        [(CLIENT_ID, "boss"), (RECEIPT, "1 1 1")]
            .into_iter()
            .for_each(|(name, value)| put_user_property(&mut forged, name, value));
        let receipt = Receipt { id: u128::MAX / 3, at: 4_102_444_800_000, qos: Qos::ExactlyOnce };
        let named = Metadata::of(Some(Publisher { client_id: "pump", username: Some("") }), "acme");
        let event = Metadata { client_scope: Some(r#"{"tenant":"acme"}"#), ..Metadata::default() };
        for (metadata, tags) in [
            (Metadata::default(), crate::Tags::default()),
            (event, crate::Tags::default()),
            (named, crate::Tags::Receipt(receipt.into())),
        ] {
            let message = Message::from_parts("t", metadata, &forged, b"x").into();
            let delivery = Delivery { message, qos: Qos::AtLeastOnce, retain: false, tags, shared: None };
            assert_eq!(split(&prepend(&delivery)), (metadata, delivery.tags.receipt(), &forged[..]));
        }
    }
}

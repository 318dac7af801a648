//! Carries a client's tenant, mountpoint and attributes from its event to the rules, which may run on another node.
//!
//! The payload of an event is public, so they are JSON in the property of the [`mqtt::publisher::Publisher`]. No client gets
//! that property, and bridges ignore it because JSON names no publisher. Both hold for earlier versions too.

use brokerd_access::auth::Identity;
use mqtt::Message;
use mqtt::codec::{Property, properties, put_user_property};
use serde_json::{Map, Value};

const PROPERTY_NAME: &str = "\u{1}by";

/// The fields for rules as JSON. `None` if the client has none.
pub(super) fn to_json(identity: &Identity) -> Option<String> {
    let attributes = identity.attributes().next().map(|_| identity.attributes().collect::<Value>());
    let tenant = Some(identity.tenant()).filter(|tenant| !tenant.is_empty()).map(Value::from);
    let mountpoint = identity.mountpoint().map(|it| Value::from(&**it));
    let all = [("client_attrs", attributes), ("tenant", tenant), ("mountpoint", mountpoint)];
    let fields: Map<_, _> = all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    (!fields.is_empty()).then(|| Value::Object(fields).to_string())
}

/// Adds the result of [`to_json`], unless other nodes would refuse the event as too large.
pub(super) fn attach(event: Message, json: &str, max_packet_size: u32) -> Message {
    let mut properties = Vec::new();
    put_user_property(&mut properties, PROPERTY_NAME, json);
    properties.extend_from_slice(event.properties());
    if properties.len() + event.payload().len() > max_packet_size as usize {
        return event;
    }
    let mut message = Message::new(event.topic(), &properties, event.payload());
    (message.id, message.qos) = (event.id, event.qos);
    message
}

/// Undoes [`attach`].
pub(crate) fn json_of(event: &Message) -> Option<&str> {
    match properties(event.properties()).next()? {
        Property::User(PROPERTY_NAME, json) => Some(json),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use mqtt::publisher::Publisher;

    use super::*;
    use crate::worker::parts::testing;

    #[test]
    fn scope_is_hidden_from_clients_and_bridges() {
        let (event, json) = (Message::new("$presence/a", &[1, 1], b"{}"), r#"{"tenant":"acme"}"#);
        let message = attach(event.clone(), json, 100);
        assert_eq!(json_of(&message), Some(json));
        assert!(message.has_publisher());
        assert_eq!(Publisher::split(message.properties()), (None, event.properties()));
        assert_eq!(attach(event.clone(), json, 20), event);
        assert_eq!((json_of(&event), to_json(&testing::anonymous())), (None, None));
    }
}

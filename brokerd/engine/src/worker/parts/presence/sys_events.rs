//! EMQX's events `$SYS/brokers/NODE/clients/CLIENTID/connected` and `disconnected`, for `sys.client_events`.

use brokerd_base::time::wall_millis;
use mqtt::Message;
use serde_json::json;

use crate::worker::sessions::entry::Entry;
use mqtt::session::EndCause;

/// `end` is `None` for `connected`. The client must still have its connection.
pub(crate) fn message(node: &str, entry: &Entry, end: Option<EndCause>) -> Option<Message> {
    let connected = &entry.conn.as_ref().filter(|_| !entry.is_bridge())?.connected;
    let (client_id, now) = (&**entry.session.client_id(), wall_millis());
    let mut event = json!({
        "clientid": client_id,
        "username": entry.username().unwrap_or("undefined"),
        "ipaddress": entry.identity.ip().to_string(),
        "sockport": connected.through().address().map_or(0, |address| address.port()),
        "protocol": "mqtt",
        "proto_name": if entry.protocol_level() == 3 { "MQIsdp" } else { "MQTT" },
        "proto_ver": entry.protocol_level(),
        "connected_at": entry.history.last_change_at(),
        "ts": now,
    });
    if let Some(cause) = end {
        event["reason"] = cause.name().into();
        event["disconnected_at"] = now.into();
    } else {
        event["connack"] = 0.into();
        event["keepalive"] = entry.session.connection().map_or(0, |connection| connection.keep_alive).into();
        event["clean_start"] = entry.clean_start.into();
        event["expiry_interval"] = entry.session.expiry().into();
    }
    // A client must not reach the topic of another one.
    let level = client_id.replace('/', "%2F").replace('+', "%2B").replace('#', "%23");
    let topic =
        format!("$SYS/brokers/{node}/clients/{level}/{}", if end.is_some() { "disconnected" } else { "connected" });
    mqtt::topic::valid_name(&topic).then(|| Message::new(&topic, &[], event.to_string().as_bytes()))
}

//! Warns about size limits that contradict each other: one key accepts packets that exceed another limit. The broker
//! still starts.

use super::Config;
use super::reader::Reader;

pub(super) fn check(r: &mut Reader, config: &Config) {
    const PACKET_SIZE_KEY: &str = "mqtt.max_packet_size";
    let (mqtt, persistence) = (&config.mqtt, &config.persistence);
    let packet = mqtt.max_packet_size as usize;
    let rooms = [
        (
            "persistence.queue_bytes",
            persistence.queue_bytes.unwrap_or(0),
            "an offline client keeps one such message at a time",
        ),
        ("persistence.max_retained_bytes", persistence.max_retained_bytes, "such messages are not retained"),
        ("mqtt.max_delayed_bytes", mqtt.max_delayed_bytes, "such messages cannot be delayed"),
        (
            "mqtt.max_partial_bytes",
            mqtt.max_partial_bytes,
            "if two clients send such a packet at once, one is disconnected",
        ),
    ];
    for (key, room, what) in rooms {
        if room >= packet || room == 0 {
            continue; // 0 is no limit, or deliberately accepts nothing at all
        }
        // Name a key that the operator has set rather than a default.
        let (given, why) = if r.is_set(key) {
            (key, format!("is smaller than {PACKET_SIZE_KEY} = {packet}: {what}; raise it"))
        } else {
            (PACKET_SIZE_KEY, format!("is larger than {key} = {room}: {what}; raise {key} too"))
        };
        r.warn(given, &why);
    }
    if r.is_set("mqtt.max_connect_size") && mqtt.max_connect_size as usize > packet {
        r.warn(
            "mqtt.max_connect_size",
            &format!("is larger than {PACKET_SIZE_KEY} = {packet}, which also limits CONNECT"),
        );
    }
}

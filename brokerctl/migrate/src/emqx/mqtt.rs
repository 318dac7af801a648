//! `mqtt` of EMQX: the limits of the protocol, and the queues.

use std::collections::BTreeSet;

use super::super::global::{FOREVER, GlobalSettings, MAX_COUNT};
use super::super::report::Report;
use super::super::toml_text::toml_string;
use super::node::Node;
use super::values::{boolean, bytes, duration, limit, milliseconds, number};

/// Whole numbers: the keys in EMQX and in brokerd, and the allowed range.
const INTEGER_SETTINGS: [(&str, &str, u64, u64); 5] = [
    ("mqtt.max_clientid_len", "max_client_id_len", 23, 65_535),
    ("mqtt.max_inflight", "max_inflight", 1, 65_535),
    ("mqtt.max_qos_allowed", "max_qos", 0, 2),
    ("mqtt.max_topic_alias", "topic_alias_maximum", 0, 65_535),
    ("mqtt.max_topic_levels", "max_topic_levels", 1, 65_535),
];

/// These have the same names in brokerd.
const BOOLEAN_SETTINGS: [&str; 4] =
    ["exclusive_subscription", "retain_available", "shared_subscription", "wildcard_subscription"];

const RETAINED_PAYLOAD: &str = "retainer.max_payload_size";
const DEFAULT_RETAINED_PAYLOAD: u64 = 1 << 20;
const DEFAULT_SESSION_EXPIRY: u64 = 7200;

const STRATEGIES: [&str; 7] =
    ["hash_clientid", "hash_topic", "local", "random", "round_robin", "round_robin_per_group", "sticky"];

pub(super) fn read(config: &Node, global: &mut GlobalSettings, report: &mut Report) {
    for key in BOOLEAN_SETTINGS {
        global.set_if_some("mqtt", key, config.read(&format!("mqtt.{key}"), boolean));
    }
    for (from, to, min, max) in INTEGER_SETTINGS {
        global.set_if_some("mqtt", to, config.read(from, number(min..=max)));
    }
    // brokerd always checks packets. Only the strict mode of EMQX refuses control characters.
    if config.read("mqtt.strict_mode", boolean) != Some(true) {
        global.set("mqtt", "forward_control_characters", true);
    }
    let subscriptions = config.read("mqtt.max_subscriptions", |text| limit(MAX_COUNT)(text).filter(|_| text != "0"));
    global.set_if_some("mqtt", "max_subscriptions", subscriptions.filter(|count| *count < MAX_COUNT));
    // EMQX 5.0 has this key in another section.
    let older = config.read_one_of("broker.shared_subscription_strategy", &STRATEGIES);
    let strategy = config.read_one_of("mqtt.shared_subscription_strategy", &STRATEGIES).or(older);
    global.set_if_some("mqtt", "shared_strategy", strategy.map(|it| toml_string(it.trim_end_matches("_per_group"))));
    let information = config.read("mqtt.response_information", |text| (text.len() <= 1024).then_some(text));
    global.set_if_some("mqtt", "response_information", information.filter(|it| !it.is_empty()).map(toml_string));
    let timeout = config
        .read("mqtt.idle_timeout", |text| duration(100..=3_600_000)(if text == "infinity" { "1h" } else { text }));
    global.set_if_some("mqtt", "connect_timeout", timeout);
    read_packet_limits(config, global, report);
    read_expiry(config, global, report);
    read_queues(config, global, report);
}

fn read_packet_limits(config: &Node, global: &mut GlobalSettings, report: &mut Report) {
    let size = |text| bytes(text).filter(|size| (256..=1 << 28).contains(size));
    let packet = config.read("mqtt.max_packet_size", size);
    global.set_if_some("mqtt", "max_packet_size", packet);
    let packet = packet.unwrap_or(1 << 20);
    let max_connect_size = config.read("mqtt.max_connect_packet_size", size).map(|it| it.min(packet));
    global.set_if_some("mqtt", "max_connect_size", max_connect_size);
    // No payload is larger than its packet.
    let size = config.read(RETAINED_PAYLOAD, bytes).unwrap_or(DEFAULT_RETAINED_PAYLOAD);
    if (1..packet).contains(&size) {
        global.set("persistence", "max_retained_payload", size);
        let why = "neither broker retains a larger message. EMQX still delivers it, but brokerd refuses it with 0x83 if it \
                   comes from an MQTT 5 client at QoS 1 or 2";
        report.note(config.place_of(RETAINED_PAYLOAD), format!("`{RETAINED_PAYLOAD}`: {why}"));
    }
}

fn read_expiry(config: &Node, global: &mut GlobalSettings, report: &mut Report) {
    let mut seconds = |key: &str| {
        config.read(key, |text| {
            if text.parse().is_ok_and(|number: u64| number > 0) {
                report
                    .note(config.place_of(key), format!("`{key}`: EMQX reads a number without a unit as milliseconds"));
            }
            if text == "infinity" { Some(FOREVER) } else { Some(milliseconds(text)?.div_ceil(1000).min(FOREVER)) }
        })
    };
    let (usual, max) = (seconds("mqtt.session_expiry_interval"), seconds("mqtt.max_session_expiry_interval"));
    global.set_if_some("mqtt", "max_session_expiry", max);
    let usual = usual.unwrap_or(DEFAULT_SESSION_EXPIRY);
    global.set("mqtt", "session_expiry", usual.min(max.unwrap_or(FOREVER)));
    // EMQX applies the maximum only to MQTT 5 clients.
    if max.is_some_and(|max| max < usual) {
        let why = "`mqtt.max_session_expiry_interval`: in brokerd, this also shortens the sessions of MQTT 3 clients";
        report.warn(config.place_of("mqtt.max_session_expiry_interval"), why);
    }
}

fn read_queues(config: &Node, global: &mut GlobalSettings, report: &mut Report) {
    global.set_if_some("persistence", "queue_depth", config.read("mqtt.max_mqueue_len", limit(MAX_COUNT)));
    global.set("persistence", "queue_qos0", config.read("mqtt.mqueue_store_qos0", boolean).unwrap_or(true));
    let default = config.read_one_of("mqtt.mqueue_default_priority", &["lowest", "highest"]);
    global.set_if_some("persistence", "default_priority", default.map(toml_string));
    let Some(priorities) = config.get("mqtt.mqueue_priorities").filter(|it| it.is_object()) else { return };
    // EMQX matches exact topics here, but brokerd matches topic filters.
    let table = |(topic, node): &(String, &Node)| {
        let is_topic = mqtt::topic::valid_filter(topic) && !topic.contains(['+', '#']);
        let priority = node.text().and_then(number(1..=255)).filter(|_| is_topic)?;
        Some(format!("topic = {}\npriority = {priority}\n", toml_string(topic)))
    };
    if global.add_toml_tables("queue_priority", priorities.children().iter().map(table).collect()) {
        priorities.consume();
        // EMQX applies the limit to each priority (`emqx_mqueue:in`). Topics that the table lacks have a further one.
        let listed: BTreeSet<_> =
            priorities.children().iter().filter_map(|(_, it)| it.text()?.parse::<u8>().ok()).collect();
        let (count, each) = (listed.len() as u64 + 1, global.get("persistence", "queue_depth").unwrap_or(1000));
        if count > 1 && each < MAX_COUNT {
            global.set("persistence", "queue_depth", (each * count).min(MAX_COUNT));
            let why = format!(
                "`mqtt.mqueue_priorities`: EMQX limits each of the {count} priorities separately, so \
                 `persistence.queue_depth` is their sum. In a full queue, higher priorities displace lower ones"
            );
            report.note(&priorities.place, why);
        }
    }
}

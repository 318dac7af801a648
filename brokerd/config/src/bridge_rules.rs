//! Cross-key checks for bridges: within one bridge, and against other sections.

use mqtt::Qos;
use mqtt::bridge_topic::covers;
use rules::Format;

use super::bridges::login_keys;
use super::reader::Reader;
use super::{Bridge, Config, Target};

/// Sets the default client ids, and refuses conflicting keys.
pub(super) fn check(r: &mut Reader, config: &mut Config) {
    for bridge in config.bridges.iter_mut().filter(|bridge| bridge.addresses.iter().all(|it| it.is_valid())) {
        check_kind(r, bridge);
        let key = |key: &str| format!("bridges.{}.{key}", bridge.name);
        if bridge.target != Target::Mqtt {
            check_sink(r, bridge);
            continue;
        }
        if !r.is_set(&key("remote_clientid")) {
            if config.cluster.secret.is_some() {
                let why = "is missing: in a cluster, all nodes need the same client id for the other broker, and no \
                           other client may have it";
                r.refuse(&key("remote_clientid"), why);
            }
            bridge.client_id = format!("{}.{}", config.node.name, bridge.name);
        }
        require_user(r, bridge);
        check_certificates(r, bridge, "write mqtts://");
    }
    for (sending, fetching) in
        config.bridges.iter().flat_map(|one| config.bridges.iter().map(move |other| (one, other)))
    {
        if let Some(filter) = looping_filter(sending, fetching) {
            let why = format!(
                "sends `{filter}` to the broker from which the bridge {} fetches it, so each message would go round: \
                 write one bridge with a `both` line",
                fetching.name
            );
            r.refuse(&format!("bridges.{}.topic", sending.name), why);
        }
    }
}

/// Finds a filter whose messages would loop through two bridges to one broker. MQTT 3.1.1 cannot mark such messages.
fn looping_filter<'b>(sending: &'b Bridge, fetching: &Bridge) -> Option<&'b str> {
    let is_same = (&sending.addresses, &sending.username) == (&fetching.addresses, &fetching.username);
    if sending.name == fetching.name || !is_same || sending.is_v5 && fetching.is_v5 {
        return None;
    }
    let nest = |one: &str, other: &str| covers(one, other) || covers(other, one);
    let mut lines = sending.topics.iter().filter(|line| line.goes_out);
    let line = lines.find(|out| {
        let mut lines = fetching.topics.iter().filter(|line| line.comes_in);
        lines.any(|line| nest(&line.there.filter, &out.there.filter) && nest(&line.here.filter, &out.here.filter))
    });
    line.map(|line| &*line.here.filter)
}

/// Refuses the keys that this kind of target would ignore.
fn check_kind(r: &mut Reader, bridge: &Bridge) {
    const MQTT_ONLY_KEYS: [&str; 9] = [
        "remote_clientid",
        "protocol",
        "clean_session",
        "outgoing_retain",
        "try_private",
        "keepalive",
        "max_inflight",
        "max_packet_size",
        "state_topic",
    ];
    let (is_mqtt, is_http) = (bridge.target == Target::Mqtt, matches!(bridge.target, Target::Http { .. }));
    let has_headers = is_http || bridge.addresses.iter().any(|address| address.websocket.is_some());
    for (names, is_used, whom) in [
        (&MQTT_ONLY_KEYS[..], is_mqtt, "other MQTT brokers"),
        (&["headers", "headers_file"], has_headers, "webhooks and WebSocket addresses"),
        (&["method"], is_http, "webhooks"),
        (&["requests"], is_http && bridge.sink.shape.format == Format::Single, "webhooks with format = \"single\""),
        (&["proxy", "tls_server_name", "tls_alpn"], is_mqtt || is_http, "other MQTT brokers and webhooks"),
    ] {
        for key in names.iter().map(|name| format!("bridges.{}.{name}", bridge.name)) {
            if !is_used && r.is_set(&key) {
                r.refuse(&key, format!("is only for {whom}: remove it"));
            }
        }
    }
}

fn require_user(r: &mut Reader, bridge: &Bridge) {
    let [user, password_file] = login_keys(r, &format!("bridges.{}", bridge.name));
    if bridge.password_file.is_some() && !r.is_set(&user) {
        r.refuse(&password_file, format!("has no user: set {user}"));
    }
}

fn check_certificates(r: &mut Reader, bridge: &Bridge, remedy: &str) {
    let key = |key: &str| format!("bridges.{}.{key}", bridge.name);
    let has_certificate = ["tls_ca", "tls_server_name", "tls_alpn"].iter().any(|name| r.is_set(&key(name)));
    let has_tls = bridge.addresses.iter().any(|address| address.has_tls);
    if (has_certificate || bridge.tls_own.is_some()) && !has_tls {
        r.refuse(&key("address"), format!("has no TLS, but certificates are set: {remedy}"));
    }
}

/// Checks a bridge to a server that does not speak MQTT.
fn check_sink(r: &mut Reader, bridge: &Bridge) {
    let key = |key: &str| format!("bridges.{}.{key}", bridge.name);
    for (line, number) in bridge.topics.iter().zip(1..) {
        if line.comes_in {
            let why = format!("line {number}: this system sends no messages: write `out`, or remove the word");
            r.refuse(&key("topic"), why);
        } else if line.qos == Qos::AtMostOnce {
            let why = format!("line {number}: this system acknowledges every message: write the QoS 1, or remove it");
            r.refuse(&key("topic"), why);
        }
    }
    if matches!(bridge.target, Target::Kafka { .. }) {
        require_user(r, bridge);
    }
    let has_colon = bridge.username.as_ref().is_some_and(|name| name.contains(':'));
    if has_colon && matches!(bridge.target, Target::Http { .. }) {
        let [user, _] = login_keys(r, &format!("bridges.{}", bridge.name));
        r.refuse(&user, "contains a colon, which HTTP does not allow in a user name");
    }
    if bridge.method == "GET" && (bridge.sink.shape.format != Format::Single || r.is_set(&key("body"))) {
        r.refuse(
            &key("method"),
            format!("sends no body: put the values into {}, and remove body and format", key("path")),
        );
    }
    let remedy = match bridge.target {
        Target::Postgres { .. } => "remove them, or add ?sslmode=verify-full",
        Target::Kafka { .. } => "write kafkas://",
        _ => "write https://",
    };
    check_certificates(r, bridge, remedy);
}

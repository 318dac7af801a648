//! EMQX's smaller sections that have a counterpart in brokerd.

use super::super::filter::allow_filter;
use super::super::global::{GlobalSettings, MAX_COUNT};
use super::super::report::Report;
use super::super::toml_text::toml_string;
use super::node::Node;
use super::values::{boolean, duration, limit, number};

/// `has_users` tells whether brokerd has its built-in user database, which also stores bans.
pub(super) fn read(config: &Node, has_users: bool, global: &mut GlobalSettings, report: &mut Report) {
    const DENY_ACTION_KEY: &str = "authorization.deny_action";
    if config.read_one_of(DENY_ACTION_KEY, &["ignore", "disconnect"]) == Some("disconnect") {
        global.set("mqtt", "deny_action", "\"disconnect\"");
        let why = "brokerd disconnects only MQTT 3 publishers. Other clients get an error code";
        report.note(config.place_of(DENY_ACTION_KEY), format!("`{DENY_ACTION_KEY}`: {why}"));
    } else {
        global.set("mqtt", "deny_action", "\"ignore\"");
    }
    translate_retainer(config, global, report);
    let delayed = config.read("delayed.max_delayed_messages", limit(MAX_COUNT));
    global.set_if_some("mqtt", "max_delayed", config.read_one_of("delayed.enable", &["false"]).map(|_| 0).or(delayed));
    let interval = |text| if text == "disabled" { Some("\"0s\"".into()) } else { duration(100..=86_400_000)(text) };
    global.set_if_some("sys", "interval", config.read("sys_topics.sys_msg_interval", interval));
    translate_client_events(config, global, report);
    translate_storage(config, global, report);
    translate_flapping(config, has_users, global, report);
    translate_auto_subscribe(config, global, report);
}

/// EMQX publishes both events by default. brokerd has one switch for them.
fn translate_client_events(config: &Node, global: &mut GlobalSettings, report: &mut Report) {
    const SECTION: &str = "sys_topics.sys_event_messages";
    let is_on = |event: &str| config.read(&format!("{SECTION}.{event}"), boolean) != Some(false);
    match (is_on("client_connected"), is_on("client_disconnected")) {
        (true, true) => global.set("sys", "client_events", true),
        (false, false) => {}
        _ => {
            global.set("sys", "client_events", true);
            let why = "brokerd publishes both `connected` and `disconnected`, or neither. `sys.client_events` is on";
            report.note(config.place_of(SECTION), format!("`{SECTION}`: {why}"));
        }
    }
}

fn translate_retainer(config: &Node, global: &mut GlobalSettings, report: &mut Report) {
    const LIMIT: &str = "retainer.backend.max_retained_messages";
    let retained = config.read(LIMIT, limit(MAX_COUNT));
    global.set_if_some("persistence", "max_retained", retained);
    if retained.is_some_and(|count| count < MAX_COUNT) {
        let why = "at this limit, EMQX still delivers a new retained message. brokerd refuses it with 0x97 if it comes from \
                   an MQTT 5 client at QoS 1 or 2";
        report.note(config.place_of(LIMIT), format!("`{LIMIT}`: {why}"));
    }
    let Some(key) =
        ["retainer.enable", "retainer.backend.enable"].into_iter().find(|key| config.has_text_at(key, "false"))
    else {
        return;
    };
    config.ignore("retainer");
    global.set("persistence", "max_retained", 0);
    // With this switch off, both brokers refuse messages with the retain flag anyway.
    if !config.has_text_at("mqtt.retain_available", "false") {
        let why = "brokerd retains nothing, but refuses MQTT 5 messages with the retain flag and QoS 1 or 2. If clients \
                   send them, remove `persistence.max_retained = 0`";
        report.warn(config.place_of(key), format!("`{key}`: {why}"));
    }
}

fn translate_storage(config: &Node, global: &mut GlobalSettings, report: &mut Report) {
    if config.read_one_of("retainer.backend.storage_type", &["ram", "disc"]) == Some("disc") {
        global.set("persistence", "backend", "\"disk\"");
    }
    if let Some(sessions) = config.get("durable_sessions").filter(|it| it.is_object()) {
        let is_on = sessions.read("enable", boolean);
        if is_on == Some(true) {
            global.set("persistence", "backend", "\"disk\"");
            global.set("persistence", "queue_depth", MAX_COUNT);
            let why =
                "`durable_sessions`: brokerd stores sessions on disk, and keeps messages until their session ends";
            report.note(&sessions.place, why);
        }
        // The other settings tune EMQX's storage.
        sessions.children().iter().filter(|(key, _)| key != "enable").for_each(|(_, node)| node.consume());
    }
    let Some(offline) = config.get("persistence.shared_sub_offline_msg") else { return };
    let backend = offline.read("backend", |name| match name {
        "memory" | "in_memory" | "ram" => Some("memory"),
        "postgresql" | "pgsql" => Some("postgres"),
        "disk" | "mysql" | "postgres" | "redis" => Some(name),
        _ => None,
    });
    if let Some(backend) = backend.filter(|it| *it != "memory") {
        global.set("persistence", "backend", toml_string(backend));
        if backend != "disk" {
            let why = format!("brokerd expects the server on this machine. Set another one in [persistence.{backend}]");
            report.note(offline.place_of("backend"), format!("`backend`: {why}"));
        }
    }
    if let Some(depth) = offline.read("queue_depth", limit(MAX_COUNT)) {
        global.set("persistence", "queue_depth", depth.max(global.get("persistence", "queue_depth").unwrap_or(1000)));
    }
    let why = "`persistence.shared_sub_offline_msg`: in brokerd, the backend and the largest queue depth apply to all \
               persistent sessions, not only to shared subscriptions";
    report.note(&offline.place, why);
}

fn translate_flapping(config: &Node, has_users: bool, global: &mut GlobalSettings, report: &mut Report) {
    const SECTION: &str = "auth.flapping_detect";
    let Some(section) = config.get("flapping_detect") else { return };
    // Since EMQX 6.3, `by_clientid` replaces the other keys.
    let newer = section.get("by_clientid");
    let has_switch = section.has_text_at("enable", "true") && !section.has_text_at("window_time", "disable");
    let active = newer.map_or(has_switch.then_some(section), |newer| newer.is_object().then_some(newer));
    if newer.is_some() || active.is_none() {
        section.read("enable", boolean);
        ["window_time", "max_count", "ban_time"].iter().for_each(|key| section.ignore(key));
    }
    let Some(active) = active else { return };
    if !has_users {
        let why = "`flapping_detect`: bans need `auth.identities`. With it, brokerd refuses clients that send an unknown \
                   user name. If clients send one, add these users, or remove both settings";
        report.warn(&active.place, why);
    }
    active.read("enable", boolean);
    if active.children().is_empty() {
        active.consume();
    }
    global.needs_user_database = true;
    global.set(SECTION, "enable", true);
    global.set_if_some(SECTION, "window_time", active.read("window_time", duration(1000..=3_600_000)));
    global.set_if_some(SECTION, "max_count", active.read("max_count", number(1..=1_000_000)));
    global.set_if_some(SECTION, "ban_time", active.read("ban_time", duration(1000..=365 * 86_400_000)));
}

fn translate_auto_subscribe(config: &Node, global: &mut GlobalSettings, report: &mut Report) {
    let Some(list) = config.get("auto_subscribe.topics") else { return };
    let table = |node: &Node| {
        let topic =
            node.get("topic")?.text().filter(|topic| !topic.contains('%') && !topic.starts_with("$exclusive"))?;
        let topic =
            allow_filter(&topic.replace("${clientid}", "%c"), true).filter(|it| mqtt::topic::valid_filter(it))?;
        let option = |key, max| node.get(key).map_or(Some(0), |it| it.text().and_then(number(0..=max)));
        let is_known = node.children().iter().all(|(key, _)| ["topic", "qos", "rh", "rap", "nl"].contains(&&**key));
        is_known.then_some(format!(
            "topic = {}\nqos = {}\nno_local = {}\nretain_as_published = {}\nretain_handling = {}\n",
            toml_string(&topic),
            option("qos", 2)?,
            option("nl", 1)? == 1,
            option("rap", 1)? == 1,
            option("rh", 2)?
        ))
    };
    let tables = list.items().filter(|it| !it.is_empty()).and_then(|items| items.into_iter().map(table).collect());
    if global.add_toml_tables("auto_subscribe", tables) {
        list.consume();
        report.note(&list.place, "`auto_subscribe`: brokerd applies the access rules to these subscriptions");
    }
}

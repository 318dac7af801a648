#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value as Json, json};

use super::*;
use crate::{Running, Sources};

fn local(set: &[&str]) -> Arc<Running> {
    let set = set.iter().chain(&["node.data_dir=/nowhere"]).map(|it| (*it).to_owned()).collect();
    Arc::new(Running::load(&Sources { set, node_name: Some("n".into()), ..Sources::default() }).unwrap())
}

fn resolve(set: &[&str], units: &[(&str, Json)]) -> Layer {
    let units = units.iter().map(|(unit, value)| ((*unit).to_owned(), value.clone())).collect();
    Layer::resolve(local(set), units, &BTreeMap::new())
}

fn why_failed(set: &[&str], bridge: Json) -> String {
    match resolve(set, &[("bridges.b", bridge.clone())]).skipped.remove("bridges.b") {
        Some(Skipped::Failed(why)) => why,
        other => panic!("{bridge} has not failed: {other:?}"),
    }
}

const CRM: [&str; 2] =
    ["stored.destinations.crm.address=https://crm.test", "stored.destinations.crm.headers_file=/secrets/crm"];

#[test]
fn local_key_hides_its_whole_unit() {
    let units = [
        ("bridges.b", json!({ "address": "http://stored.test", "timeout": "9s" })),
        ("bridges.bb", json!({ "address": "http://stored.test" })),
        ("mqtt.max_inflight", json!(7)),
        ("mqtt.receive_maximum", json!(8)),
    ];
    let layer = resolve(&["bridges.b.address=http://local.test", "mqtt.max_inflight=3"], &units);
    let config = layer.effective.config();
    let bridges: Vec<_> = config.bridges.iter().map(|it| (&*it.host, it.timeout.as_secs())).collect();
    assert_eq!(bridges, [("local.test", 30), ("stored.test", 30)]);
    assert_eq!((config.mqtt.max_inflight, config.mqtt.receive_maximum), (3, 8));
    assert_eq!(layer.skipped["bridges.b"], Skipped::Hidden("--set".into()));
    let settings = layer.effective.settings();
    assert_eq!(settings.iter().find(|it| it.key == "mqtt.receive_maximum").unwrap().source, "stored");
}

#[test]
fn units_leave_the_rest_of_the_configuration_alone() {
    let set =
        ["mqtt.max_session_expiry=60", "bridges.a.address=mqtt://a.test", "bridges.a.topic=a", "history.h.topic=h"];
    let layer = resolve(&set, &[("mqtt.max_inflight", json!(100))]);
    assert_eq!(layer.effective.config(), layer.local.config());
    assert_eq!(layer.effective.config().tenants, layer.local.config().tenants);
}

#[test]
fn tenant_is_not_hidden_by_a_longer_name() {
    let local = local(&["tenants.limits.a.b.max_connections=1"]);
    assert_eq!(why_skipped(&local, "tenants.limits.a"), None);
    assert!(why_skipped(&local, "tenants.limits.a.b").is_some());
    assert_eq!(split_key("tenants.limits.a.b.messages_rate"), ("tenants.limits.a.b", Some("messages_rate")));
    assert_eq!(split_key("tenants.limits.a.b"), ("tenants.limits.a.b", None));
}

#[test]
fn stored_bridge_reads_no_file() {
    for key in ["password_file", "remote_password_file", "headers_file", "tls_ca", "tls_certificate", "tls_key"] {
        let why = why_failed(&[], json!({ "address": "https://a.test", key: "/etc/shadow" }));
        assert!(why.contains("cannot name a file"), "{key}: {why}");
    }
    let socket = json!({ "address": "postgres:///db?host=/run/postgresql", "statement": "SELECT $1" });
    assert!(why_failed(&[], socket).contains("cannot name a socket"));
}

/// A new key of bridges that names a file must be refused too.
#[test]
fn every_path_of_a_bridge_is_known_as_a_file() {
    let sources = Sources { set: vec!["bridges.b.address=https://a.test".into()], ..Sources::default() };
    let reader = crate::resolve(&sources).1;
    let paths = reader.known_keys().iter().filter(|(key, allowed)| key.starts_with("bridges.") && *allowed == "a path");
    let fields: Vec<&str> = paths.filter_map(|(key, _)| split_key(key).1).collect();
    assert_eq!(fields.len(), super::FILE_KEYS.len() + 1, "{fields:?}");
}

#[test]
fn destination_gives_its_secrets_only_to_its_servers() {
    let layer = resolve(&CRM, &[("bridges.b", json!({ "address": "https://CRM.test:443/in", "destination": "crm" }))]);
    assert_eq!(layer.effective.config().bridges[0].headers_file, Some("/secrets/crm".into()));
    for address in [json!("https://other.test"), json!("http://crm.test:443"), json!(["https://crm.test", "https://x"])]
    {
        assert!(why_failed(&CRM, json!({ "address": address, "destination": "crm" })).contains("does not list"));
    }
    for (key, value) in [("proxy", "http://other.test:80"), ("tls_server_name", "other.test")] {
        let bridge = json!({ "address": "https://crm.test", "destination": "crm", key: value });
        assert!(why_failed(&CRM, bridge).contains("would redirect"));
    }
}

#[test]
fn invalid_unit_keeps_its_running_value_and_spares_the_others() {
    let former = BTreeMap::from([("mqtt.max_inflight".to_owned(), json!(5))]);
    let units =
        [("mqtt.max_inflight", json!(0)), ("mqtt.of_a_later_version", json!(1)), ("mqtt.topic_alias_out", json!(2))];
    let layer = Layer::resolve(local(&[]), units.map(|(unit, value)| (unit.to_owned(), value)).into(), &former);
    let mqtt = &layer.effective.config().mqtt;
    assert_eq!((mqtt.max_inflight, mqtt.topic_alias_out, layer.skipped.len()), (5, 2, 2));
}

#[test]
fn only_the_excess_fails_after_a_merge() {
    let names: Vec<String> = (0..17).rev().map(|number| format!("history.h{number:02}")).collect();
    let units: Vec<_> = names.iter().map(|name| (name.as_str(), json!({ "topic": ["a"] }))).collect();
    let layer = resolve(&[], &units);
    assert_eq!(layer.effective.config().histories.len(), 16);
    assert_eq!(layer.skipped.keys().collect::<Vec<_>>(), ["history.h00"]);
}

#[test]
fn ignored_units_are_not_parsed() {
    let layer = resolve(&["stored.ignore=bridges"], &[("bridges.b", json!(1)), ("mqtt.max_inflight", json!(7))]);
    assert_eq!((&layer.skipped["bridges.b"], layer.values.len()), (&Skipped::Ignored, 1));
}

#[test]
fn placeholder_keeps_a_secret_only_for_the_same_server() {
    let old = json!({ "address": "https://a.test/hunter2", "headers": ["Authorization: hunter2"], "timeout": "5s" });
    let read = shown("bridges.b", &old);
    assert_eq!(read, json!({ "address": "https://a.test/...", "headers": "(not shown)", "timeout": "5s" }));
    assert_eq!(with_old_secrets("bridges.b", read.clone(), Some(&old)), Ok(old.clone()));
    for (key, value) in [("address", "https://b.test/x"), ("address", "https://b.test/..."), ("proxy", "http://b.test")]
    {
        let mut new = read.clone();
        new[key] = value.into();
        assert!(with_old_secrets("bridges.b", new, Some(&old)).is_err(), "{key} = {value}");
    }
    assert!(with_old_secrets("bridges.b", read, None).is_err());
}

#[test]
fn notation_and_paths_are_no_difference() {
    let one =
        local(&["mqtt.session_expiry=1h", "mqtt.max_inflight=5", "bridges.b.address=https://b", "bridges.b.tls_ca=/1"]);
    let other =
        local(&["mqtt.session_expiry=3600", "bridges.b.address=https://b", "bridges.b.tls_ca=/2", "node.workers=9"]);
    assert_eq!(differing_keys(&one.settings(), &other.settings()), ["mqtt.max_inflight"]);
    assert_eq!(local(&["mqtt.max_packet_size=1048576"]).shared_values(), local(&[]).shared_values());
}

//! The access rules of EMQX's built-in database.

use serde_json::{Value, json};
use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;

use super::{DENIED, directory, lost_settings, may_publish, one_listener, shell, start};

const SETTINGS: &str = "authentication = [{mechanism = password_based, backend = built_in_database}]
authorization {no_match = allow, sources = [{type = built_in_database, max_rules = 100}, {type = file}]}";
pub(super) const MIGRATE: &str = "brokerctl -o json migrate emqx emqx.conf --complete --to new";

/// A response of EMQX's API with a whole list.
pub(super) fn page(owners: &[Value]) -> Value {
    json!({"data": owners, "meta": {"page": 1, "limit": 100, "count": owners.len(), "hasnext": false}})
}

fn rule(permission: &str, topic: &str) -> Value {
    json!({"permission": permission, "action": "all", "topic": topic, "qos": [0, 1, 2], "retain": "all"})
}

#[tokio::test]
async fn exported_rules_keep_their_order() {
    let mut limited = rule("allow", "limited");
    limited["listener"] = "tcp:other".into();
    let users = page(&[
        json!({"username": "ann", "rules": [rule("allow", "a/#"), rule("deny", "b"), limited]}),
        json!({"username": "eve", "rules": [rule("deny", "#")]}),
    ]);
    let clients = page(&[json!({"clientid": "c1", "rules": [rule("deny", "a/x"), rule("allow", "b")]})]);
    let all = json!({"rules": [rule("deny", "a/#"), rule("deny", "limited"), rule("deny", "eq c/#")]});
    let address = ports::free();
    let dir = directory(&[
        ("emqx.conf", &format!("{}{SETTINGS}", one_listener(address))),
        ("acl.conf", r#"{deny, all, all, ["b", "d"]}. {allow, all, all, ["$aws/#"]}."#),
        ("rules.json", &format!("{all}{users}\n{clients}")),
        ("u", "user_id,password\nann,word\neve,word\nbob,word\n"),
    ]);
    let lost = lost_settings(&shell(dir.path(), &format!("{MIGRATE} --database-rules rules.json")).await);
    assert!(lost.len() == 2 && lost[1].starts_with("rules.json, rule 3 of user ann:"), "{lost:?}");
    let _brokerd = start(dir.path()).await;
    shell(dir.path(), "brokerctl -o json users import u").await.ok();
    for (id, name, allowed) in [
        ("c1", "ann", &["a/y", "b", "e", "$aws/a"][..]),
        ("c2", "ann", &["a/x", "a/y", "e", "$aws/a"]),
        ("c2", "bob", &["e", "$aws/a"]),
        ("c2", "eve", &[]),
    ] {
        let mut client = Raw::connect(address, &Connect::v5(id).login(name, "word")).await;
        for topic in ["a/x", "a/y", "b", "d", "e", "limited", "$aws/a"] {
            assert_eq!(may_publish(&mut client, topic).await, allowed.contains(&topic), "{id} {name} {topic}");
        }
        assert_eq!(client.subscribe("c/#", 0).await, DENIED);
    }
}

#[tokio::test]
async fn missing_or_partial_export_denies_everything() {
    for flag in ["", "--database-rules gone", "--database-rules part"] {
        let part = format!("{}{}", page(&[]), json!({"rules": [rule("allow", "#")]}));
        let dir = directory(&[("emqx.conf", SETTINGS), ("acl.conf", "{allow, all}."), ("part", &part)]);
        let migrated = shell(dir.path(), &format!("{MIGRATE} {flag}")).await;
        assert!(lost_settings(&migrated).concat().contains("with --database-rules"), "{migrated:?}");
        assert!(!std::fs::read_to_string(dir.path().join("new/acl.conf")).unwrap().contains("allow"), "{flag}");
    }
}

#[tokio::test]
async fn archive_and_api_error_are_named() {
    let error = json!({"code": "BAD_API_KEY_OR_SECRET", "message": "hunter2"}).to_string().repeat(3);
    for (content, reason) in
        [(&b"\x1f\x8b\x08\0"[..], "`emqx ctl data export`"), (error.as_bytes(), "`BAD_API_KEY_OR_SECRET`")]
    {
        let dir = directory(&[("emqx.conf", SETTINGS), ("acl.conf", "{allow, all}.")]);
        std::fs::write(dir.path().join("export"), content).unwrap();
        let lost = lost_settings(&shell(dir.path(), &format!("{MIGRATE} --database-rules export")).await).concat();
        assert!(lost.contains(reason) && !lost.contains("UTF-8") && !lost.contains("hunter2"), "{lost}");
        assert!(!std::fs::read_to_string(dir.path().join("new/acl.conf")).unwrap().contains("allow"), "{reason}");
    }
}

#[tokio::test]
async fn possible_rules_of_namespaces_deny_everything() {
    let attribute = "mqtt.client_attrs_init = [{expression = username, set_as_attr = tns}]";
    let service = r#"authentication.1 {backend = http, url = "http://127.0.0.1:1/${username}"}"#;
    let export = format!("{0}{0}{1}", page(&[]), json!({"rules": [rule("allow", "a")]}));
    for (settings, flag, is_denied) in [
        (attribute, "", true),
        (attribute, "--emqx-version 6", true),
        (service, "", true),
        (attribute, "--emqx-version 5", false),
        (attribute, "--no-namespace-rules", false),
        (&attribute.replace("tns", "site"), "", false),
    ] {
        let config = format!("{SETTINGS}\n{settings}");
        let dir = directory(&[("emqx.conf", &config), ("acl.conf", "{allow, all}."), ("export", &export)]);
        let migrated = shell(dir.path(), &format!("{MIGRATE} --database-rules export {flag}")).await;
        assert_eq!(lost_settings(&migrated).concat().contains("--no-namespace-rules"), is_denied, "{migrated:?}");
        let rules = std::fs::read_to_string(dir.path().join("new/acl.conf")).unwrap();
        assert_eq!(!rules.contains("allow"), is_denied, "{settings} {flag}\n{rules}");
    }
}

#![allow(clippy::unwrap_used)]

use serde_json::{Value, json};

use super::*;

fn about(one: &ImportEntry) -> IdentityAbout {
    one.row.about.clone().unwrap()
}

/// Imports a file in which the client `ann` has this one role. Returns the rules of the role, the default rules and the
/// notes.
fn import_role(access: &Value, role: Value) -> (Vec<String>, Vec<String>, Vec<String>) {
    let ann = json!({ "username": "ann", "encoded_password": "$argon2id$x", "roles": [{ "rolename": "r" }] });
    let found = read(&json!({ "defaultACLAccess": access, "clients": [ann], "roles": [role] }).to_string());
    assert_eq!(found.errors, [""; 0]);
    (about(&found.groups[0]).rules, about(&found.groups[1]).rules, found.notes)
}

fn acl(kind: &str, topic: &str, priority: i64, allow: bool) -> Value {
    json!({ "acltype": kind, "topic": topic, "priority": priority, "allow": allow })
}

const DEFAULT_ACCESS: &str =
    r#"{ "publishClientSend": false, "publishClientReceive": true, "subscribe": false, "unsubscribe": true }"#;

#[test]
fn roles_in_order_of_plugin() {
    let named = |names: &[(&str, i64)]| -> Value {
        names.iter().map(|(name, priority)| json!({ "rolename": name, "priority": priority })).collect()
    };
    let roles = ["a", "b", "high", "of late", "of early"].map(|name| json!({ "rolename": name }));
    let file = json!({
        "clients": [
            { "username": "ann", "textName": "Ann", "password": "cHc=", "salt": "c2E=", "iterations": 101,
              "roles": [{ "rolename": "b" }, { "rolename": "a" }, { "rolename": "high", "priority": 5 }, { "rolename": "gone" }] },
            { "username": "bob", "clientid": "b1", "disabled": true, "encoded_password": "$argon2id$x", "textdescription": "?" },
            { "username": "eve", "password": "cHc=" } ],
        "groups": [
            { "groupname": "late", "roles": named(&[("of late", 9)]), "clients": [{ "username": "ann" }] },
            { "groupname": "early", "roles": named(&[("a", 0), ("of early", -5)]), "clients": [{ "username": "ann", "priority": 1 }] } ],
        "roles": roles,
        "changeIndex": 7,
    });
    let found = read(&file.to_string());
    assert_eq!(found.errors, [""; 0]);
    let [ann, bob, eve] = &found.users[..] else { panic!("{:?}", found.users) };
    assert_eq!(about(ann).groups, ["high", "a", "b", "of early", "of late", DEFAULT_GROUP]);
    assert_eq!((&*ann.row.hash, &*about(ann).label), ("$7$101$c2E=$cHc=", "Ann"));
    assert_eq!((&*bob.row.hash, bob.row.is_disabled), ("$argon2id$x", true));
    assert_eq!((about(bob).groups, about(bob).client_ids), (vec![DEFAULT_GROUP.to_owned()], vec!["b1".to_owned()]));
    assert_eq!(eve.row.hash, "", "nobody comes in by a password without salt there either");
}

#[test]
fn rules_with_default_access() {
    let stock = serde_json::from_str(DEFAULT_ACCESS).unwrap();
    let acls = [
        acl("subscribePattern", "a/%u/#", 0, true),
        acl("subscribePattern", "a b", 9, false),
        acl("subscribeLiteral", "#", 0, false),
        acl("subscribeLiteral", "lit", 0, true),
        acl("publishClientReceive", "#", 0, true),
        acl("unsubscribePattern", "#", 0, true),
        acl("publishClientSend", "p\"", 0, true),
    ];
    let (rules, otherwise, notes) = import_role(&stock, json!({ "rolename": "r", "acls": acls }));
    let wanted = [
        "deny all subscribe-exactly \"#\"",
        "allow all subscribe \"lit\"",
        "deny all subscribe-within \"a b\"",
        "allow all subscribe \"a/%u/#\"",
        "allow all publish \"p\\\"\"",
    ];
    assert_eq!(rules, wanted);
    let all = "# \"$CONTROL/#\" \"$SYS/#\"";
    assert_eq!(otherwise, [format!("deny all publish {all}"), format!("deny all subscribe {all}")]);
    assert_eq!(notes, [""; 0]);
}

#[test]
fn differences_are_noted() {
    let acls = [acl("publishClientReceive", "a/public", 0, true), acl("unsubscribePattern", "a", 0, false)];
    let role = json!({ "rolename": "r", "allowWildcardSubs": false, "acls": acls });
    let (rules, otherwise, notes) = import_role(&json!({ "subscribe": true, "unsubscribe": true }), role);
    let all = "# \"$CONTROL/#\" \"$SYS/#\"";
    assert_eq!(rules, [format!("deny all subscribe-wildcards {all}"), "allow all receive \"a/public\"".to_owned()]);
    assert_eq!(otherwise[1], "allow all subscribe # \"$SYS/#\"");
    assert_eq!(otherwise[2], format!("deny all receive {all}"));
    assert!(
        notes[0].starts_with("publishClientReceive (`r`)") && notes[1].starts_with("unsubscribe (`r`)"),
        "{notes:?}"
    );
}

#[test]
fn old_placeholders_allow_nothing() {
    let acls = [acl("publishClientSend", "a/%u", 0, true), acl("publishClientSend", "b/%u", 0, false)];
    let ann = json!({ "username": "ann", "password": "cHc=", "salt": "c2E=", "iterations": 101 });
    let file = json!({ "clients": [ann], "roles": [{ "rolename": "r", "acls": acls }], "anonymousGroup": "g" });
    let found = read(&file.to_string());
    assert_eq!(about(&found.groups[0]).rules, ["deny all publish \"b/%u\""]);
    assert!(found.notes.iter().any(|note| note.starts_with("1 rules with `%u`")), "{:?}", found.notes);
    assert!(found.notes.iter().any(|note| note.starts_with("anonymousGroup `g`")), "{:?}", found.notes);
}

#[test]
fn invalid_file_is_refused_without_leaking_text() {
    let client = |more: &str| format!(r#"{{ "clients": [{{ "username": "ann", "password": "hunter2"{more} }}] }}"#);
    let role = |acl: &str| {
        format!(r#"{{ "clients": [{{ "username": "a" }}], "roles": [{{ "rolename": "r", "acls": [{acl}] }}] }}"#)
    };
    for (text, wanted) in [
        ("{\n\"clients\": hunter2 }".to_owned(), "line 2: is not valid JSON"),
        ("{}".to_owned(), "has no `clients`"),
        (client(r#", "onlyFrom": "10.0.0.0/8""#), "client 1 of the list: the field `onlyfrom` is unknown"),
        (client(r#", "disabled": "hunter2""#), "client 1 of the list: is not in the format"),
        (
            role(r#"{ "acltype": "publishClientSend", "topic": "a", "qos": 1 }"#),
            "role 1 of the list: the field `qos` is unknown",
        ),
        (role(r#"{ "acltype": "retain", "topic": "a" }"#), "role `r`: `retain` is an unknown `acltype`"),
    ] {
        let told = read(&text).errors.concat();
        assert!(told.contains(wanted) && !told.contains("hunter2"), "{told}");
    }
}

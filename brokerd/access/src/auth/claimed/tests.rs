#![allow(clippy::unwrap_used)]

use serde_json::json;

use super::*;
use crate::auth::external_auth::Statement;
use crate::auth::table::{By, Proof};
use crate::auth::{Principal, Rules as Broker};

/// Whether client `c` of user `ann` is allowed, given the login's `acl` and the `broker` rules.
fn may(acl: &Value, broker: &str, action: Action<'_>) -> bool {
    let rules = Some(Claimed::read(acl).unwrap_or_else(|why| panic!("{acl}: {why}")));
    let proof = Proof { statement: Some(Statement { rules, ..Statement::default() }), ..Proof::by(By::OTHERS) };
    let ann = Identity::new(Principal::User("ann".into()), [127, 0, 0, 1].into());
    let own = (!broker.is_empty()).then(|| Acl::parse(broker).unwrap());
    let broker = Broker { acl: own.map(Into::into), has_outsiders: true, ..Broker::default() };
    broker.authorize("c", &Identity { proof: Some(Arc::new(proof)), ..ann }, action)
}

#[test]
fn lists_allow_nothing_else() {
    let acl = json!({ "pub": ["a/${clientid}", "%u"], "sub": ["b/#", "eq x/#"], "all": ["${username}/+"] });
    for (topic, publishes, subscribes) in [
        ("a/c", true, false),
        ("ann", true, false),
        ("a/d", false, false),
        ("b/x", false, true),
        ("b/#", false, true),
        ("x/#", false, true),
        ("x/y", false, false),
        ("ann/x", true, true),
        ("bob/x", false, false),
        ("#", false, false),
    ] {
        assert_eq!(may(&acl, "", Action::Subscribe(topic)), subscribes, "{topic}");
        let is_name = mqtt::topic::valid_name(topic);
        assert_eq!(may(&acl, "", Action::Publish(topic)), publishes && is_name, "{topic}");
    }
    assert!(!may(&json!({}), "", Action::Publish("a")));
    assert!(may(&acl, "", Action::Publish("$delayed/5/a/c")) && !may(&acl, "", Action::Publish("$delayed/5/a")));
}

#[test]
fn first_matching_rule_decides() {
    let acl = json!([
        { "permission": "deny", "action": "publish", "topic": "a/secret", "qos": [0, 1, 2], "retain": "all" },
        { "permission": "allow", "action": "all", "topics": ["a/#", "b"], "qos": "0,1,2" },
        { "permission": "deny", "action": "subscribe", "topic": "eq #", "retain": true },
        { "permission": "deny", "action": "pub", "topic": "#" },
    ]);
    for (topic, allowed) in [("a/secret", false), ("a/x", true), ("b", true), ("c", false)] {
        assert_eq!(may(&acl, "", Action::Publish(topic)), allowed, "{topic}");
    }
    for (filter, allowed) in [("a/#", true), ("#", false), ("c/#", true)] {
        assert_eq!(may(&acl, "", Action::Subscribe(filter)), allowed, "{filter}");
    }
}

#[test]
fn broker_rules_hold_too() {
    let (acl, broker) = (json!({ "all": ["a/#"] }), "deny all publish a/x\nallow all all a/+ b");
    for (topic, allowed) in [("a/y", true), ("a/x", false), ("a/y/z", false), ("b", false)] {
        assert_eq!(may(&acl, broker, Action::Publish(topic)), allowed, "{topic}");
    }
}

#[test]
fn doubtful_rules_refused() {
    let rule = |name: &str, value: Value| {
        let mut rule = json!({ "permission": "allow", "action": "all", "topic": "a" });
        rule[name] = value;
        json!([rule])
    };
    for (acl, why) in [
        (json!("a"), FORM),
        (Value::Null, FORM),
        (json!({ "pub": "a" }), FORM),
        (json!({ "publish": ["a"] }), FORM),
        (json!(["a"]), RULE),
        (rule("permission", "yes".into()), RULE),
        (rule("action", Value::Null), RULE),
        (rule("topics", json!(["b"])), RULE),
        (rule("ipaddr", "10.0.0.1".into()), FIELD),
        (rule("qos", 1.into()), SOME_MESSAGES),
        (rule("qos", json!([0, 1])), SOME_MESSAGES),
        (rule("retain", false.into()), SOME_MESSAGES),
        (rule("topic", "a/#/b".into()), TOPIC),
        (rule("topic", "dev-${clientid}".into()), TOPIC),
        (rule("topic", "${client_attrs.site}/#".into()), TOPIC),
        (rule("topic", "eq ${clientid}/#".into()), TOPIC),
        (rule("topic", "a\nallow all all #".into()), TOPIC),
    ] {
        assert_eq!(Claimed::read(&acl).err(), Some(why), "{acl}");
    }
}

#![allow(clippy::unwrap_used)]

use serde_json::json;

use super::*;
use crate::auth::external_auth::ExternalLogin;
use crate::auth::user_db::{LoginOrigin, LoginRecord};
use crate::auth::{Policy as Broker, Principal};

/// Whether client `c` of user `ann` is allowed, given the login's `acl` and the `broker` rules.
fn is_allowed(acl: &Value, broker: &str, action: Action<'_>) -> bool {
    let rules = Some(LoginAcl::parse(acl).unwrap_or_else(|why| panic!("{acl}: {why}")));
    let proof = LoginRecord {
        external: Some(Box::new(ExternalLogin { acl: rules, ..ExternalLogin::default() })),
        ..LoginRecord::new(LoginOrigin::EXTERNAL)
    };
    let ann = Identity::new(Principal::User("ann".into()), [127, 0, 0, 1].into());
    let own = (!broker.is_empty()).then(|| Acl::parse(broker).unwrap());
    let broker = Broker { acl: own.map(Into::into), has_external_logins: true, ..Broker::default() };
    broker.authorize("c", &Identity { login: Some(Arc::new(proof)), ..ann }, action)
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
        assert_eq!(is_allowed(&acl, "", Action::Subscribe(topic)), subscribes, "{topic}");
        let is_name = mqtt::topic::valid_name(topic);
        assert_eq!(is_allowed(&acl, "", Action::Publish(topic)), publishes && is_name, "{topic}");
    }
    assert!(!is_allowed(&json!({}), "", Action::Publish("a")));
    assert!(
        is_allowed(&acl, "", Action::Publish("$delayed/5/a/c"))
            && !is_allowed(&acl, "", Action::Publish("$delayed/5/a"))
    );
}

#[test]
fn denied_wildcard_covers_dollar_topics() {
    let rule = |permission, topic| json!({ "permission": permission, "action": "all", "topic": topic });
    let acl = json!([rule("allow", "$aws/mine"), rule("deny", "#"), rule("allow", "$aws/late")]);
    for (topic, allowed) in [("$aws/mine", true), ("$aws/other", false), ("$aws/late", false)] {
        assert_eq!(is_allowed(&acl, "", Action::Publish(topic)), allowed, "{topic}");
        assert_eq!(is_allowed(&acl, "", Action::Subscribe(&format!("$share/g/{topic}"))), allowed, "{topic}");
    }
    assert!(!is_allowed(&json!({ "all": ["#"] }), "", Action::Subscribe("$SYS/#")));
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
        assert_eq!(is_allowed(&acl, "", Action::Publish(topic)), allowed, "{topic}");
    }
    for (filter, allowed) in [("a/#", true), ("#", false), ("c/#", true)] {
        assert_eq!(is_allowed(&acl, "", Action::Subscribe(filter)), allowed, "{filter}");
    }
}

#[test]
fn broker_rules_also_apply() {
    let (acl, broker) = (json!({ "all": ["a/#"] }), "deny all publish a/x\nallow all all a/+ b");
    for (topic, allowed) in [("a/y", true), ("a/x", false), ("a/y/z", false), ("b", false)] {
        assert_eq!(is_allowed(&acl, broker, Action::Publish(topic)), allowed, "{topic}");
    }
}

#[test]
fn unenforceable_rules_are_refused() {
    let rule = |name: &str, value: Value| {
        let mut rule = json!({ "permission": "allow", "action": "all", "topic": "a" });
        rule[name] = value;
        json!([rule])
    };
    for (acl, why) in [
        (json!("a"), BAD_FORMAT),
        (Value::Null, BAD_FORMAT),
        (json!({ "pub": "a" }), BAD_FORMAT),
        (json!({ "publish": ["a"] }), BAD_FORMAT),
        (json!(["a"]), BAD_RULE),
        (rule("permission", "yes".into()), BAD_RULE),
        (rule("action", Value::Null), BAD_RULE),
        (rule("topics", json!(["b"])), BAD_RULE),
        (rule("ipaddr", "10.0.0.1".into()), UNKNOWN_FIELD),
        (rule("qos", 1.into()), UNSUPPORTED_CONDITION),
        (rule("qos", json!([0, 1])), UNSUPPORTED_CONDITION),
        (rule("retain", false.into()), UNSUPPORTED_CONDITION),
        (rule("topic", "a/#/b".into()), BAD_TOPIC),
        (rule("topic", "dev-${clientid}".into()), BAD_TOPIC),
        (rule("topic", "${peersni}/#".into()), BAD_TOPIC),
        (rule("topic", "eq ${clientid}/#".into()), BAD_TOPIC),
        (rule("topic", "a\nallow all all #".into()), BAD_TOPIC),
    ] {
        assert_eq!(LoginAcl::parse(&acl).err(), Some(why), "{acl}");
    }
}

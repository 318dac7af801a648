#![allow(clippy::unwrap_used)]

use serde_json::json;

use super::*;
use crate::auth::external_auth::ExternalLogin;
use crate::auth::user_db::{LoginOrigin, LoginRecord};
use crate::auth::{CacheView, Policy as Broker, Principal, Verdict};

/// Whether client `c` of user `ann` is allowed, given the login's `acl` and the `broker` rules.
fn is_allowed(acl: &Value, broker: &str, action: Action<'_>) -> bool {
    is_allowed_for("c", acl, broker, (action, 0, false))
}

fn is_allowed_for(client_id: &str, acl: &Value, broker: &str, (action, qos, retain): (Action<'_>, u8, bool)) -> bool {
    let rules = Some(LoginAcl::parse(acl, false).unwrap_or_else(|why| panic!("{acl}: {why}")));
    let proof = LoginRecord {
        external: Some(Box::new(ExternalLogin { acl: rules, ..ExternalLogin::default() })),
        ..LoginRecord::new(LoginOrigin::EXTERNAL)
    };
    let ann = Identity::new(Principal::User("ann".into()), [127, 0, 0, 1].into());
    let own = (!broker.is_empty()).then(|| Acl::parse(broker).unwrap());
    let broker = Broker { acl: own.map(Into::into), has_external_logins: true, ..Broker::default() };
    let identity = &Identity { login: Some(Arc::new(proof)), ..ann };
    broker.check(&Check { client_id, identity, action, qos, retain }, CacheView::default()) == Verdict::Allow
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
        assert_eq!(is_allowed(&acl, "allow all all #", Action::Subscribe(filter)), allowed, "{filter}");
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
        (rule("qos", 3.into()), BAD_CONDITION),
        (rule("qos", json!([0, "x"])), BAD_CONDITION),
        (rule("retain", "maybe".into()), BAD_CONDITION),
        (rule("topic", "a/#/b".into()), BAD_TOPIC),
        (rule("topic", "dev-${peerhost}".into()), BAD_TOPIC),
        (rule("topic", "+${clientid}".into()), BAD_TOPIC),
        (rule("topic", "$share/${username}/a".into()), BAD_TOPIC),
        (rule("topic", "${peersni}/#".into()), BAD_TOPIC),
        (rule("topic", "eq ${clientid}/#".into()), BAD_TOPIC),
        (rule("topic", "a\nallow all all #".into()), BAD_TOPIC),
    ] {
        assert_eq!(LoginAcl::parse(&acl, false).err(), Some(why), "{acl}");
    }
}

#[test]
fn rule_applies_only_with_its_qos_and_retain_flag() {
    let acl = json!([
        { "permission": "deny", "action": "publish", "topic": "up/#", "retain": true },
        { "permission": "allow", "action": "all", "topic": "up/#", "qos": [0, 1], "retain": false },
        { "permission": "deny", "action": "all", "topic": "#" },
    ]);
    for (qos, retain, allowed) in [(0, false, true), (1, false, true), (2, false, false), (1, true, false)] {
        assert_eq!(is_allowed_for("c", &acl, "", (Action::Publish("up/1"), qos, retain)), allowed, "{qos} {retain}");
    }
    let subscribes = |qos| is_allowed_for("c", &acl, "", (Action::Subscribe("up/+"), qos, false));
    assert!(subscribes(1) && !subscribes(2));
}

#[test]
fn shared_rule_applies_only_to_its_group() {
    let acl = json!({ "all": ["$share/workers/jobs/#", "$queue/mail", "$share/+/news"] });
    for (filter, allowed) in [
        ("$share/workers/jobs/1", true),
        ("$share/others/jobs/1", false),
        ("jobs/1", false),
        ("$queue/mail", true),
        ("$share/any/news", true),
        ("news", false),
    ] {
        assert_eq!(is_allowed(&acl, "", Action::Subscribe(filter)), allowed, "{filter}");
    }
    assert!(!is_allowed(&acl, "", Action::Publish("jobs/1")));
}

#[test]
fn placeholder_within_a_level_is_never_a_wildcard() {
    let acl = json!({ "all": ["up/dev-${clientid}/#", "${clientid}.${username}"] });
    let denial = json!([{ "permission": "deny", "action": "all", "topic": "up/dev-${clientid}" }]);
    for (client_id, acl, topic, allowed) in [
        ("c", &acl, "up/dev-c/1", true),
        ("c", &acl, "c.ann", true),
        ("c", &acl, "up/dev-cc/1", false),
        ("c", &acl, "up/+/1", false),
        ("c/1", &acl, "up/dev-c/1", false),
        ("$c", &acl, "$c.ann", false),
        ("c", &denial, "up/dev-d", true),
        ("c", &denial, "up/+", false),
        ("c/1", &denial, "up/dev-c/1", false),
    ] {
        assert_eq!(
            is_allowed_for(client_id, acl, "allow all all #", (Action::Subscribe(topic), 0, false)),
            allowed,
            "{client_id} {topic}"
        );
    }
}

//! Denials that need a value which the client lacks.

use serde_json::json;
use tests::http_service::Service;
use tests::packet::Will;
use tests::tokens::Tokens;

use super::*;

fn login(tokens: &Tokens, claims: &Value) -> Connect {
    Connect::v5("pump").login("ann", &tokens.issue_with("ann", claims))
}

#[tokio::test]
async fn denial_applies_without_a_usable_value() {
    let tokens = Tokens::default();
    let rules = secret_file("deny all all file/${client_attrs.site}/set\n");
    let options = tokens.configure(NodeOptions::single("n1")).set("auth.acl_file", rules.path().to_str().unwrap());
    let it = ConfiguredNode::start_with(options, "").await;
    let group = secret_file("deny all all group/${client_attrs.site}/set\nallow all all #\n");
    it.node.ctl().run(&["groups", "set", "pumps", group.path().to_str().unwrap()]).await.ok();
    it.reload("auth.jwt.groups = 'groups'").await;
    let acl = json!([{ "permission": "deny", "action": "all", "topic": "token/${client_attrs.site}/set" }]);
    for site in [json!(null), json!(""), json!("eu/oslo"), json!("+"), json!("x".repeat(1025))] {
        let claims = json!({ "acl": acl, "groups": ["pumps"], "client_attrs": { "site": site } });
        for source in ["token", "file", "group"] {
            let topic = format!("{source}/eu/oslo/set");
            let mut client = Raw::connect(it.node.mqtt(), &login(&tokens, &claims)).await;
            assert_eq!([client.try_publish(&topic, b"").await, client.subscribe(&topic, 0).await], [NOT_AUTHORIZED; 2]);
            assert_eq!(client.subscribe(&format!("{source}/eu/oslo/state"), 0).await, 0);
            let with_will = login(&tokens, &claims).will(Will::new(&topic, "gone"));
            assert_eq!(Raw::try_connect(it.node.mqtt(), &with_will).await.1.code, NOT_AUTHORIZED);
        }
    }
    it.wait_for_log("dropped a client attribute").await;
    assert!(!it.node.log().contains("xxxx"), "the value may be a secret");
}

#[tokio::test]
async fn dropped_attribute_is_neither_replaced_nor_missing() {
    let tokens = Tokens::default();
    let service = Service::start(|_| (204, String::new())).await;
    let rules = secret_file("deny attribute role=guest all door\nallow all all door\n");
    let options = tokens.configure(NodeOptions::single("n1")).set("auth.acl_file", rules.path().to_str().unwrap());
    let options = options
        .set("authz.http.url", &format!("{}?c=${{clientid}}&t=${{topic}}&r=${{client_attrs.role}}", service.url()));
    let it = ConfiguredNode::start_with(options, "[[client_attrs]]\nname = 'role'\nfrom = 'clientid'\n").await;
    let many: Value = (0..40).map(|at| format!("a{at}")).chain(["role".into()]).map(|name| (name, "guest")).collect();
    for (attributes, code) in
        [(json!({}), 0), (many, NOT_AUTHORIZED), (json!({ "role": "x".repeat(1025) }), NOT_AUTHORIZED)]
    {
        let mut client = Raw::connect(it.node.mqtt(), &login(&tokens, &json!({ "client_attrs": attributes }))).await;
        assert_eq!([client.subscribe("door", 0).await, client.subscribe("service", 0).await], [code; 2]);
    }
}

#[tokio::test]
async fn restored_session_loses_nothing_for_values_that_it_lacks() {
    let config = "persistence.backend = 'disk'\nauth.identities = true\n\
                  [listeners.tcp.default]\ntenant = 'acme'\nallow_anonymous = true\n";
    let mut it = ConfiguredNode::start(config).await;
    let rules = secret_file("deny all subscribe ${tenant}/set\nallow all all #\n");
    it.node.ctl().run(&["authz", "rules", "all", rules.path().to_str().unwrap()]).await.ok();
    let connect = Connect::v5("reader").persistent();
    let mut reader = Raw::connect(it.node.mqtt(), &connect).await;
    assert_eq!([reader.subscribe("acme/set", 1).await, reader.subscribe("other/set", 1).await], [NOT_AUTHORIZED, 1]);
    reader.disconnect().await;
    it.node.restart().await;
    it.reload(config).await;
    it.client("writer").await.publish("other/set", b"queued", 1).await;
    assert_eq!(Raw::connect(it.node.mqtt(), &connect).await.receive().await.text(), "queued");
}

//! A tenant is isolated without further keys, and a credential works only for its own tenant.

use brokerd_config::{FileText, Running, Sources};
use serde_json::json;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::tokens::Tokens;

const BAD_LOGIN: u8 = 0x86;
const NOT_AUTHORIZED: u8 = 0x87;
/// Each attribute is named after its source. `answer` has none, so only a login can give it.
const ATTRIBUTES: &str = "client_attrs = [{ name = 'id', from = 'clientid' }, { name = 'user', from = 'username' }, \
                          { name = 'cert', from = 'cert_organization' }]\n";

/// `@NAME` stands for a client attribute, and an empty text for no tenant.
fn listener(name: &str, tenant: &str, keys: &str) -> String {
    let tenant = match tenant.strip_prefix('@') {
        Some(attribute) => format!("tenant = '${{client_attrs.{attribute}}}'"),
        None if tenant.is_empty() => String::new(),
        None => format!("tenant = '{tenant}'"),
    };
    format!("[listeners.{name}]\nbind = '127.0.0.1:0'\n{tenant}\n{keys}\n")
}

fn listeners(tenants: &[&str], kind: &str, keys: &str) -> String {
    tenants.iter().enumerate().map(|(at, tenant)| listener(&format!("{kind}.l{at}"), tenant, keys)).collect()
}

/// The problems of a configuration, as one text.
fn problems(text: &str, set: &[&str]) -> String {
    let file = Some(FileText { path: "brokerd.toml".into(), text: format!("{ATTRIBUTES}{text}") });
    let set = ["node.name=n1", "node.data_dir=/nonexistent"].iter().chain(set).map(|it| it.to_string()).collect();
    let problems = Running::load(&Sources { file, set, ..Sources::default() }).err().unwrap_or_default();
    problems.iter().map(ToString::to_string).collect()
}

/// Without a `remedy`, the configuration must be valid. Otherwise the error must name it, and the way out must work.
#[track_caller]
fn assert_needs(text: &str, remedy: Option<&str>, way_out: &str) {
    let found = problems(text, &[]);
    let Some(remedy) = remedy else { return assert_eq!(found, "", "{text}") };
    assert!(found.contains(remedy) && found.contains(way_out.split('=').next().unwrap()), "{text}\n{found}");
    assert_eq!(problems(text, &[way_out]), "", "{text}");
}

#[test]
fn token_must_decide_on_the_tenant() {
    let jwt = Tokens::default().config_section();
    for (tenants, keys, is_refused) in [
        (&["acme", "bolt"][..], "", true),
        (&["acme", ""], "", true),
        (&["@answer", ""], "", true),
        (&["@id"], "", true),
        (&["@cert"], "", true),
        (&["@user"], "optional_claims = ['sub']\n[authz]\ntrust_username = true", true),
        (&["acme", "acme"], "", false),
        (&["", ""], "", false),
        (&["@answer", "@user"], "", false),
        (&["@id"], "verify_claims = ['device=${clientid}']", false),
        (&["acme", "bolt", "", "@id", "@cert"], "tenant = 'org'", false),
    ] {
        let text = format!("{}{jwt}{keys}", listeners(tenants, "tcp", ""));
        assert_needs(&text, is_refused.then_some("auth.jwt.tenant"), "tenants.shared_sources=jwt");
    }
    let apart = [listener("tcp.a", "acme", "sources = ['jwt']"), listener("tcp.b", "", "sources = ['identities']")];
    assert_eq!(problems(&(apart.concat() + &jwt), &["auth.identities=true"]), "");
}

#[test]
fn request_to_a_backend_must_tell_tenants_apart() {
    const TENANT: Option<&str> = Some("add ${tenant}");
    const LISTENER: Option<&str> = Some("add ${listener}");
    for (tenants, placeholders, remedy) in [
        (&["acme", "bolt"][..], None, None),
        (&["acme", ""], None, LISTENER),
        (&["@user", ""], None, LISTENER),
        (&["acme", "bolt"], Some(""), TENANT),
        (&["acme", ""], Some(""), TENANT),
        (&["@id"], Some("${listener} ${clientid} ${client_attrs.user}"), TENANT),
        (&["@cert"], Some(""), TENANT),
        (&["@answer", ""], Some("${tenant}"), LISTENER),
        (&["acme", "bolt", ""], Some("${tenant}"), None),
        (&["acme", "@answer", "@user", ""], Some("${listener}"), None),
        (&["@id"], Some("${client_attrs.id}"), None),
    ] {
        let body = placeholders.map(|it| format!("body = '{{\"who\": \"${{username}} {it}\"}}'")).unwrap_or_default();
        let text = format!("{}[auth.http]\nurl = 'http://127.0.0.1:1/'\n{body}", listeners(tenants, "tcp", ""));
        assert_needs(&text, remedy, "tenants.shared_sources=http");
    }
    for (kind, address, query) in [
        ("postgres", "127.0.0.1:1", "SELECT password_hash FROM users WHERE username = ${username}"),
        ("redis", "redis://127.0.0.1:1", "HMGET user:${username} password_hash"),
    ] {
        let backend = format!("[auth.{kind}]\naddress = '{address}'\nquery = '{query}'");
        let text = listeners(&["acme", "bolt"], "tcp", "") + &backend;
        assert_needs(&text, TENANT, &format!("tenants.shared_sources={kind}"));
    }
}

#[test]
fn certificate_without_a_login_must_decide_on_the_tenant() {
    let tls = |ca: &str| format!("certificate = '/server.pem'\nkey = '/server.key'\nclient_ca = '/{ca}.pem'");
    for (text, is_refused) in [
        (listeners(&["acme", "bolt"], "tls", &tls("ca")), true),
        (listeners(&["acme", ""], "tls", &tls("ca")), true),
        (listeners(&["@id"], "tls", &tls("ca")), true),
        (listeners(&["@id"], "tls", &(tls("ca") + "\ncommon_name_as_client_id = true")), false),
        (listeners(&["@cert"], "tls", &tls("ca")), false),
        (listener("tls.a", "acme", &tls("acme")) + &listener("tls.b", "bolt", &tls("bolt")), false),
        (listeners(&["acme", "bolt"], "tls", &tls("ca")) + "[auth]\nidentities = true", false),
    ] {
        assert_needs(&text, is_refused.then_some("its own CA"), "tenants.shared_sources=certificate");
    }
}

#[test]
fn mountpoints_must_keep_tenants_apart() {
    for (one, other, is_refused) in [
        (("acme", Some("${tenant}/")), ("bolt", Some("${tenant}/")), false),
        (("acme", Some("a/")), ("bolt", Some("a/b/")), true),
        (("acme", Some("${username}/")), ("bolt", Some("${username}/")), true),
        (("acme", Some("tenants/")), ("bolt", None), true),
        (("acme", Some("${tenant}/")), ("@cert", Some("${client_attrs.cert}/")), false),
        (("acme", Some("acme/")), ("@cert", Some("${tenant}/")), false),
        (("acme", Some("staff/")), ("@cert", Some("${tenant}/")), true),
        (("acme", None), ("@cert", Some("devices/${clientid}/")), true),
        (("acme", None), ("", Some("${clientid}/")), true),
        (("acme", None), ("", Some("tenants/")), false),
        (("acme", None), ("bolt", Some("")), false),
    ] {
        let section = |name, (tenant, mountpoint): (&str, Option<&str>)| {
            listener(name, tenant, &mountpoint.map(|it| format!("mountpoint = '{it}'")).unwrap_or_default())
        };
        let text = section("tcp.a", one) + &section("tcp.b", other);
        let remedy = is_refused.then_some("can reach the topics of another tenant");
        assert_needs(&text, remedy, "tenants.allow_overlapping_mountpoints=true");
    }
}

fn acme_and_bolt() -> NodeOptions {
    let options = NodeOptions::single("n1").set("listeners.tcp.default.tenant", "acme");
    options.set("listeners.tcp.bolt.bind", "127.0.0.1:0").set("listeners.tcp.bolt.tenant", "bolt")
}

#[tokio::test]
async fn tenants_have_their_own_topics_and_client_ids() {
    let node = Node::start(acme_and_bolt()).await;
    let mut clients = Vec::new();
    for address in [node.mqtt(), node.listener("tcp:bolt")] {
        let mut client = Raw::connect(address, &Connect::v5("gw")).await;
        client.subscribe("#", 1).await;
        clients.push(client);
    }
    for (client, text) in clients.iter_mut().zip(["acme", "bolt"]) {
        client.publish("t", text.as_bytes(), 0).await;
        let message = client.receive().await;
        assert_eq!((&*message.topic, message.text()), ("t", text));
    }
    clients[0].expect_silence().await;
    for (key, value) in
        [("listeners.tcp.bolt.mountpoint", "tenants/${tenant}/"), ("tenants.separate_client_ids", "true")]
    {
        let shown = node.ctl().run(&["conf", "show", key]).await.ok();
        assert!(shown[0]["value"].to_string().contains(value) && shown[0]["source"] == "default", "{shown}");
    }
}

#[tokio::test]
async fn keys_let_tenants_share_topics_and_client_ids() {
    let options = acme_and_bolt().set("listeners.tcp.default.mountpoint", "").set("listeners.tcp.bolt.mountpoint", "");
    let node = Node::start(options.set("tenants.separate_client_ids", "false")).await;
    let mut of_acme = Raw::connect(node.mqtt(), &Connect::v5("reader")).await;
    of_acme.subscribe("t", 1).await;
    Raw::connect(node.listener("tcp:bolt"), &Connect::v5("writer")).await.publish("t", b"shared", 1).await;
    assert_eq!(of_acme.receive().await.text(), "shared");
    node.ctl().run(&["clients", "show", "reader"]).await.ok();
}

#[tokio::test]
async fn ids_of_tenants_are_reserved_only_where_tenants_can_be() {
    for (options, code) in [
        (NodeOptions::single("n1"), 0),
        (acme_and_bolt(), NOT_AUTHORIZED),
        (NodeOptions::clustered("n1", &[]), NOT_AUTHORIZED),
    ] {
        let node = Node::start(options).await;
        assert_eq!(Raw::try_connect(node.mqtt(), &Connect::v5("@acme:gw")).await.1.code, code);
    }
}

#[tokio::test]
async fn reload_refuses_a_listener_that_would_take_the_tokens_of_a_tenant() {
    let (tokens, file) = (Tokens::default(), tempfile::NamedTempFile::new().unwrap());
    let options = tokens.configure(NodeOptions::single("n1")).set("listeners.tcp.default.tenant", "acme");
    let node = Node::start(NodeOptions { config_file: Some(file.path().into()), ..options }).await;
    std::fs::write(&file, listener("tcp.staff", "", "")).unwrap();
    let refused = node.ctl().run(&["conf", "reload"]).await;
    assert!(refused.code != 0 && format!("{refused:?}").contains("auth.jwt.tenant"), "{refused:?}");
    std::fs::write(&file, listener("tcp.staff", "", "[auth.jwt]\ntenant = 'org'")).unwrap();
    node.ctl().run(&["conf", "reload"]).await.ok();
}

#[tokio::test]
async fn token_without_a_user_cannot_choose_its_tenant_by_the_user_name() {
    let tokens = Tokens::default();
    let options = tokens.configure(NodeOptions::single("n1")).set("auth.jwt.optional_claims", "sub");
    let options = options.set("auth.jwt.tenant", "org").set("authz.trust_username", "true");
    let options = options.set("client_attrs", "[{ name = 'user', from = 'username' }]");
    let node = Node::start(options.set("listeners.tcp.default.tenant", "${client_attrs.user}")).await;
    let token = tokens.issue_with("", &json!({ "sub": null, "org": "acme" }));
    for (name, code) in [("acme", 0), ("bolt", BAD_LOGIN)] {
        assert_eq!(Raw::try_connect(node.mqtt(), &Connect::v5("gw").login(name, &token)).await.1.code, code, "{name}");
    }
}

//! Mountpoints, client attributes, and the client ids and limits of tenants, on one node.

use serde_json::{Value, json};
use tests::http_service::Service;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, Will, property_u16, property_u32};
use tests::pki::Pki;
use tests::raw::Raw;
use tests::tokens::Tokens;
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

const BAD_LOGIN: u8 = 0x86;
const NOT_AUTHORIZED: u8 = 0x87;
const QUOTA_EXCEEDED: u8 = 0x97;
const TOPIC_ALIAS: u8 = 0x23;
const WILL_DELAY: u8 = 0x18;

/// Adds the listener `tcp:all`, which has no mountpoint.
fn mounted(options: NodeOptions, mountpoint: &str) -> NodeOptions {
    options.set("listeners.tcp.default.mountpoint", mountpoint).set("listeners.tcp.all.bind", "127.0.0.1:0")
}

fn with_tenant_of_login(options: NodeOptions) -> NodeOptions {
    options
        .set("listeners.tcp.default.tenant", "${client_attrs.org}")
        .set("listeners.tcp.default.mountpoint", "${tenant}/")
}

fn single() -> NodeOptions {
    NodeOptions::single("n1")
}

async fn observer(node: &Node) -> Raw {
    let mut observer = Raw::connect(node.listener("tcp:all"), &Connect::v5("observer")).await;
    observer.subscribe("#", 1).await;
    observer
}

async fn code(node: &Node, connect: &Connect) -> u8 {
    Raw::try_connect(node.mqtt(), connect).await.1.code
}

fn with_token(tokens: &Tokens, id: &str, claims: &Value) -> Connect {
    Connect::v5(id).login("unused", &tokens.issue_with("ann", claims))
}

async fn wait_for_log(node: &Node, text: &str) {
    eventually(MAX_WAIT, text, async || if node.log().contains(text) { Ok(()) } else { Err(node.log()) }).await;
}

#[tokio::test]
async fn mountpoint_covers_every_kind_of_topic() {
    let options = single().set("mqtt.exclusive_subscription", "true").set("auto_subscribe", "[{ topic = 'auto/%c' }]");
    let node = Node::start(mounted(options, "m/${clientid}/")).await;
    let mut all = observer(&node).await;
    let connect = Connect::v5("c").will(Will::new("gone", "x")).property(property_u16(0x22, 5));
    let mut client = Raw::connect(node.mqtt(), &connect).await;
    for filter in ["plain", "$share/g/shared", "$queue/queued", "$exclusive/mine"] {
        assert_eq!(client.subscribe(filter, 1).await, 1);
    }
    for topic in ["plain", "shared", "queued", "mine", "auto/c"] {
        all.publish(topic, b"outside", 1).await;
        all.publish(&format!("m/c/{topic}"), b"inside", 1).await;
        let message = client.receive().await;
        assert_eq!((&*message.topic, message.text()), (topic, "inside"));
        assert!(message.properties.number(TOPIC_ALIAS).is_some());
    }
    assert_eq!(client.unsubscribe("$share/g/shared").await, [0]);
    all.ping().await;
    for topic in ["aliased", ""] {
        let properties = property_u16(TOPIC_ALIAS, 1);
        client.publish_packet(PublishOut { properties, ..PublishOut::new(topic, b"x", 1, 9) }).await;
    }
    client.publish("$SYS/forged", b"x", 1).await;
    client.publish("$delayed/1/later", b"x", 1).await;
    client.abort();
    let mut topics = Vec::new();
    while topics.len() < 5 {
        topics.extend(Some(all.receive().await).filter(|it| it.text() == "x").map(|it| it.topic));
    }
    topics.sort();
    assert_eq!(topics, ["m/c/$SYS/forged", "m/c/aliased", "m/c/aliased", "m/c/gone", "m/c/later"]);
}

#[tokio::test]
async fn wildcard_matches_as_without_a_mountpoint() {
    let node = Node::start(mounted(single(), "m/")).await;
    let mut all = Raw::connect(node.listener("tcp:all"), &Connect::v5("all")).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v311("c")).await;
    for is_live in [false, true] {
        for topic in ["m", "m/", "m/$own", "mm/x", "m/x"] {
            all.publish_retained(topic, b"x", 1).await;
        }
        if !is_live {
            client.subscribe("#", 1).await;
            client.subscribe("$SYS/#", 1).await;
        }
        assert_eq!(client.receive().await.topic, "x");
        client.expect_silence().await;
    }
    client.subscribe("$own", 1).await;
    all.publish("m/$own", b"x", 1).await;
    assert_eq!([client.receive().await.topic, client.receive().await.topic], ["$own", "$own"]);
}

#[tokio::test]
async fn topic_that_becomes_too_long_closes_only_its_client() {
    let options = single().set("mqtt.max_topic_len", "65535").set("mqtt.max_subscription_len", "65535");
    let (node, long) = (Node::start(mounted(options, "m/")).await, "x".repeat(65_534));
    let version = Version::V5;
    let packets =
        [PublishOut::new(&long, b"x", 0, 0).encode(version), tests::packet::subscribe(version, 1, &[(&long, 0)])];
    for (packet, reason) in packets.into_iter().zip([0x90, 0x8F]) {
        let mut client = Raw::connect(node.mqtt(), &Connect::v5("c")).await;
        client.send(&packet).await;
        assert_eq!(client.expect_close().await, Some(reason));
    }
}

#[tokio::test]
async fn unsafe_value_refuses_the_login() {
    let tokens = Tokens::default();
    let node = Node::start(mounted(tokens.configure(single()), "${client_attrs.site}/")).await;
    for site in [json!(""), json!("a/b"), json!("+"), json!("#"), json!("$SYS"), json!(["a"]), Value::Null] {
        let connect = with_token(&tokens, "c", &json!({ "client_attrs": { "site": site } }));
        assert_eq!(code(&node, &connect).await, NOT_AUTHORIZED, "{site}");
    }
    wait_for_log(&node, "${client_attrs.site} is empty").await;
    assert_eq!(code(&node, &with_token(&tokens, "c", &json!({ "client_attrs": { "site": 7 } }))).await, 0);
}

#[tokio::test]
async fn access_rules_see_the_clients_topics_unless_configured() {
    for (includes, rules) in [("false", "allow all all %u/#\n"), ("true", "allow all all m/%u/#\n")] {
        let files = AuthFiles::new(&["ann"], rules);
        let node = Node::start(mounted(files.node().set("authz.include_mountpoint", includes), "m/")).await;
        let connect = Connect::v5("c").login("ann", "ann");
        assert_eq!(code(&node, &connect.clone().will(Will::new("m/ann/x", "x"))).await, NOT_AUTHORIZED);
        let mut client = Raw::connect(node.mqtt(), &connect.will(Will::new("ann/x", "x"))).await;
        for (filter, granted) in
            [("ann/#", 1), ("$share/g/ann/s", 1), ("m/ann/#", NOT_AUTHORIZED), ("#", NOT_AUTHORIZED)]
        {
            assert_eq!(client.subscribe(filter, 1).await, granted, "{includes} {filter}");
        }
        assert_eq!(client.try_publish("m/ann/x", b"x").await, NOT_AUTHORIZED);
        assert_eq!(client.try_publish("ann/x", b"x").await, 0);
        assert_eq!(client.receive().await.topic, "ann/x");
    }
}

#[tokio::test]
async fn backends_give_and_get_attributes() {
    let answer = json!({ "result": "allow", "client_attrs": { "org": "acme", "site": "north" } }).to_string();
    let logins = Service::start(move |_| (200, answer.clone())).await;
    let is_wanted = |body: &str| body.contains("acme north acme/ gw-1 ann open");
    let permissions = Service::start(move |body| (if is_wanted(body) { 204 } else { 403 }, String::new())).await;
    let body = r#"{"all": "${tenant} ${client_attrs.site} ${mountpoint} ${clientid} ${username} ${topic}"}"#;
    let options = single().set("auth.http.url", &logins.url()).set("authz.http.url", &permissions.url());
    let options = options.set("authz.http.body", &format!("'{body}'"));
    let node = Node::start(with_tenant_of_login(options)).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("gw-1").login("ann", "x")).await;
    assert_eq!([client.subscribe("open", 1).await, client.subscribe("shut", 1).await], [1, NOT_AUTHORIZED]);
    assert_eq!([client.try_publish("open", b"x").await, client.try_publish("shut", b"x").await], [0, NOT_AUTHORIZED]);
    assert_eq!(client.receive().await.topic, "open");
}

/// A stored session lacks the `acl` and the attributes of its login.
#[tokio::test]
async fn operator_adds_no_subscription_that_a_forgotten_login_may_forbid() {
    let tokens = Tokens::default();
    let files = AuthFiles::new(&[], "deny attribute claimed=c subscribe secret\nallow all all #\n");
    let with_rules = |options: NodeOptions| options.set("auth.acl_file", &files.rules().display().to_string());
    let by_token = (tokens.configure(single()), with_token(&tokens, "c", &json!({ "acl": { "sub": ["open"] } })));
    let by_attribute = (single().set("client_attrs", "[{ name = 'claimed', from = 'clientid' }]"), Connect::v5("c"));
    let service = Service::start(|request| {
        let is_denied = request.contains("secret") && request.contains("device-c");
        (200, json!({ "result": if is_denied { "deny" } else { "allow" } }).to_string())
    })
    .await;
    let backend = by_attribute.0.clone().set("authz.http.url", &service.url());
    let body = r#"{"topic": "${topic}", "device": "device-${client_attrs.claimed}"}"#;
    for (options, connect) in [
        (with_rules(by_token.0), by_token.1),
        (with_rules(by_attribute.0), by_attribute.1),
        (backend.set("authz.http.body", body), Connect::v5("c")),
    ] {
        let mut node = Node::start(options.set("persistence.backend", "disk")).await;
        let connect = connect.persistent();
        let add = async |node: &Node, filter| node.ctl().run(&["subscriptions", "add", "c", filter, "1"]).await;
        Raw::connect(node.mqtt(), &connect).await.disconnect().await;
        assert_eq!(add(&node, "secret").await.code, 1);
        node.terminate().await;
        node.restart().await;
        let refused = add(&node, "secret").await;
        assert!(refused.code == 1 && refused.stderr.contains("after the client has connected"), "{refused:?}");
        Raw::connect(node.mqtt(), &connect).await.disconnect().await;
        assert_eq!((add(&node, "secret").await.code, add(&node, "open").await.code), (1, 0));
    }
}

#[tokio::test]
async fn rules_with_attributes_outlast_a_restart() {
    let (tokens, files) =
        (Tokens::default(), AuthFiles::new(&[], "allow attribute role=gateway all ${client_attrs.site}/#\n"));
    let options = tokens.configure(single()).set("auth.acl_file", &files.rules().display().to_string());
    let mut node = Node::start(options.set("persistence.backend", "disk")).await;
    let at = |id, role, site| {
        with_token(&tokens, id, &json!({ "client_attrs": { "role": role, "site": site } })).persistent()
    };
    assert_eq!(
        Raw::connect(node.mqtt(), &at("other", "meter", "north")).await.subscribe("north/x", 1).await,
        NOT_AUTHORIZED
    );
    for id in ["stays", "moves"] {
        let mut client = Raw::connect(node.mqtt(), &at(id, "gateway", "north")).await;
        assert_eq!([client.subscribe("north/#", 1).await, client.subscribe("south/#", 1).await], [1, NOT_AUTHORIZED]);
        client.disconnect().await;
    }
    Raw::connect(node.mqtt(), &at("sender", "gateway", "north")).await.publish("$delayed/2/north/x", b"later", 1).await;
    node.restart().await;
    Raw::connect(node.mqtt(), &at("sender", "gateway", "north")).await.publish("north/x", b"now", 1).await;
    let mut stays = Raw::connect(node.mqtt(), &at("stays", "gateway", "north")).await;
    let mut texts = [stays.receive().await.payload, stays.receive().await.payload];
    texts.sort();
    assert_eq!(texts, [&b"later"[..], b"now"]);
    Raw::connect(node.mqtt(), &at("moves", "gateway", "south")).await.expect_silence().await;
}

#[tokio::test]
async fn stored_session_follows_a_changed_include_mountpoint() {
    let files = AuthFiles::new(&["ann"], "allow all all %u/#\n");
    let data = tempfile::tempdir().unwrap();
    let options =
        || files.node().set("persistence.backend", "disk").set("node.data_dir", data.path().to_str().unwrap());
    let mut node = Node::start(mounted(options(), "m/")).await;
    let connect = |id| Connect::v5(id).login("ann", "ann").persistent();
    let mut client = Raw::connect(node.mqtt(), &connect("asleep")).await;
    client.subscribe("ann/#", 1).await;
    client.disconnect().await;
    node.terminate().await;
    std::fs::write(files.rules(), "allow all all m/%u/#\n").unwrap();
    let node = Node::start(mounted(options().set("authz.include_mountpoint", "true"), "m/")).await;
    Raw::connect(node.mqtt(), &connect("sender")).await.publish("ann/x", b"kept", 1).await;
    assert_eq!(Raw::connect(node.mqtt(), &connect("asleep")).await.receive().await.text(), "kept");
}

#[tokio::test]
async fn anonymous_session_of_a_tenant_outlasts_a_restart() {
    let files = AuthFiles::new(&[], "allow tenant acme all ${tenant}/#\n");
    let options = single().set("auth.acl_file", &files.rules().display().to_string()).set("auth.identities", "true");
    let options = options.set("listeners.tcp.default.allow_anonymous", "true");
    let options = options.set("persistence.backend", "disk").set("listeners.tcp.default.tenant", "acme");
    // The principal of such a session lacks the tenant.
    let options = options.set("listeners.tcp.default.mountpoint", "").set("tenants.separate_client_ids", "false");
    let (mut node, connect) = (Node::start(options).await, Connect::v5("asleep").persistent());
    let mut client = Raw::connect(node.mqtt(), &connect).await;
    assert_eq!(client.subscribe("acme/#", 1).await, 1);
    client.disconnect().await;
    node.restart().await;
    node.ctl().run(&["auth", "reload"]).await.ok();
    Raw::connect(node.mqtt(), &Connect::v5("sender")).await.publish("acme/x", b"kept", 1).await;
    assert_eq!(Raw::connect(node.mqtt(), &connect).await.receive().await.text(), "kept");
}

#[tokio::test]
async fn restored_will_is_rechecked_with_its_attributes() {
    let (tokens, denying) = (Tokens::default(), Service::start(|_| (403, String::new())).await);
    let files = AuthFiles::new(&[], "allow attribute role=gateway publish gone\nallow all subscribe gone\n");
    let options = tokens.configure(single()).set("auth.acl_file", &files.rules().display().to_string());
    let mut node = Node::start(options.set("authz.http.url", &denying.url()).set("persistence.backend", "disk")).await;
    let will = Will { retain: true, properties: property_u32(WILL_DELAY, 3), ..Will::new("gone", "x") };
    let gateway = with_token(&tokens, "gateway", &json!({ "client_attrs": { "role": "gateway" } }));
    let mut client = Raw::connect(node.mqtt(), &gateway.persistent().will(will)).await;
    client.subscribe("gone", 1).await;
    node.restart().await;
    node.ctl().run(&["authz", "cache-clean"]).await.ok();
    let mut watcher = Raw::connect(node.mqtt(), &with_token(&tokens, "watcher", &json!({}))).await;
    watcher.subscribe("gone", 1).await;
    assert_eq!(watcher.receive().await.topic, "gone");
}

#[tokio::test]
async fn token_without_a_user_keeps_its_subscriptions_after_a_restart() {
    let (tokens, files) = (Tokens::default(), AuthFiles::new(&[], "allow all all other\n"));
    let options = tokens.configure(single()).set("auth.acl_file", &files.rules().display().to_string());
    let options = options.set("auth.jwt.optional_claims", "sub").set("authz.trust_login", "true");
    let mut node = Node::start(options.set("persistence.backend", "disk")).await;
    let connect = |id| with_token(&tokens, id, &json!({ "sub": null, "acl": { "all": ["t"] } })).persistent();
    let mut client = Raw::connect(node.mqtt(), &connect("asleep")).await;
    assert_eq!(client.subscribe("t", 1).await, 1);
    client.disconnect().await;
    node.restart().await;
    node.ctl().run(&["auth", "reload"]).await.ok();
    Raw::connect(node.mqtt(), &connect("sender")).await.publish("t", b"kept", 1).await;
    assert_eq!(Raw::connect(node.mqtt(), &connect("asleep")).await.receive().await.text(), "kept");
}

#[tokio::test]
async fn token_is_bound_to_its_tenant() {
    let tokens = Tokens::default();
    let options =
        tokens.configure(single()).set("auth.jwt.tenant", "org.id").set("listeners.tcp.default.tenant", "acme");
    let node = Node::start(mounted(options, "acme/")).await;
    for (claims, of_acme, of_nobody) in [
        (json!({ "org": { "id": "acme" } }), 0, BAD_LOGIN),
        (json!({ "org": { "id": "bolt" } }), BAD_LOGIN, BAD_LOGIN),
        (json!({ "org": { "id": ["acme"] } }), BAD_LOGIN, BAD_LOGIN),
        (json!({}), BAD_LOGIN, 0),
    ] {
        assert_eq!(code(&node, &with_token(&tokens, "a", &claims)).await, of_acme, "{claims}");
        assert_eq!(
            Raw::try_connect(node.listener("tcp:all"), &with_token(&tokens, "b", &claims)).await.1.code,
            of_nobody
        );
    }
}

#[tokio::test]
async fn only_optional_claims_may_be_missing() {
    let tokens = Tokens::default();
    let options = tokens.configure(single()).set("auth.jwt.optional_claims", "iss,aud");
    let node = Node::start(options.set("auth.jwt.verify_claims", "device=${clientid}")).await;
    for (claims, wanted) in [
        (json!({ "device": "c", "iss": null, "aud": null }), 0),
        (json!({ "device": "c", "iss": "https://other" }), BAD_LOGIN),
        (json!({ "device": "c", "aud": "other" }), BAD_LOGIN),
        (json!({ "device": "c", "exp": null }), BAD_LOGIN),
        (json!({ "device": "c", "sub": null }), BAD_LOGIN),
        (json!({ "device": "d" }), BAD_LOGIN),
        (json!({}), BAD_LOGIN),
    ] {
        assert_eq!(code(&node, &with_token(&tokens, "c", &claims)).await, wanted, "{claims}");
    }
}

#[tokio::test]
async fn user_is_looked_up_in_the_tenant_of_its_client_id() {
    let options = single().set("auth.identities", "true").set("listeners.tcp.default.tenant", "${client_attrs.org}");
    let node =
        Node::start(options.set("client_attrs", "[{ name = 'org', from = 'clientid', regex = '^([^-]*)-' }]")).await;
    let added = node.ctl().run(&["users", "add", "ann", "--tenant", "acme"]).await.ok();
    let secret = added["secret"].as_str().unwrap();
    for (id, wanted) in [("acme-1", 0), ("bolt-1", BAD_LOGIN), ("-1", BAD_LOGIN), ("acme", BAD_LOGIN)] {
        assert_eq!(code(&node, &Connect::v5(id).login("ann", secret)).await, wanted, "{id}");
    }
    wait_for_log(&node, "needs ${client_attrs.org}, which is missing").await;
}

#[tokio::test]
async fn certificate_names_the_tenant() {
    let pki = Pki::new();
    pki.ca("ca", None, 1);
    pki.client("localhost", "ca", 2);
    let mut options = mounted(single(), "").set("client_attrs", "[{ name = 'org', from = 'cert_organization' }]");
    let files = [("certificate", "localhost.pem"), ("key", "localhost.key"), ("client_ca", "ca.pem")];
    let keys = [("bind", "127.0.0.1:0"), ("tenant", "${client_attrs.org}"), ("mountpoint", "${tenant}/")];
    for (key, value) in
        files.map(|(key, name)| (key, pki.file(name))).into_iter().chain(keys.map(|(key, it)| (key, it.into())))
    {
        options = options.set(&format!("listeners.tls.devices.{key}"), &value);
    }
    let node = Node::start(options).await;
    let (mut all, port) = (observer(&node).await, node.listener("tls:devices").port().to_string());
    for (subject, is_accepted) in [("/CN=gw", false), ("/O=bolt/O=acme/CN=gw", false), ("/O=acme/CN=gw", true)] {
        pki.openssl(&format!(
            "req -x509 -config ca.cnf -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj {subject} -CA ca.pem \
             -CAkey ca.key -addext basicConstraints=CA:false -keyout gw.key -out gw.pem"
        ));
        let mut publish = tokio::process::Command::new("mosquitto_pub");
        publish.args(["-h", "127.0.0.1", "-p", &port, "--insecure", "-t", "t", "-m", subject, "-q", "1"]);
        publish.args(["--cafile", &pki.file("ca.pem"), "--cert", &pki.file("gw.pem"), "--key", &pki.file("gw.key")]);
        let output = publish.output().await.unwrap();
        assert_eq!(output.status.success(), is_accepted, "{subject}: {output:?}");
    }
    let message = all.receive().await;
    assert_eq!((&*message.topic, message.text()), ("acme/t", "/O=acme/CN=gw"));
}

#[tokio::test]
async fn separate_client_id_is_hidden_from_its_client() {
    let options = single().set("listeners.tcp.default.tenant", "acme").set("tenants.separate_client_ids", "true");
    let node = Node::start(mounted(options, "acme/")).await;
    let (first, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5("").persistent()).await;
    let id = connack.properties.text(0x12).unwrap();
    assert!(id.starts_with("auto-"), "{id}");
    let seen = format!("@acme:{id}");
    node.ctl().run(&["clients", "show", &seen]).await.ok();
    for listener in ["tcp:default", "tcp:all"] {
        assert_eq!(Raw::try_connect(node.listener(listener), &Connect::v5(&seen)).await.1.code, NOT_AUTHORIZED);
    }
    first.disconnect().await;
    assert!(Raw::connect_with_ack(node.mqtt(), &Connect::v5(id).persistent()).await.1.session_present);
}

#[tokio::test]
async fn rules_name_a_client_with_or_without_its_tenant() {
    let (tokens, files) = (Tokens::default(), AuthFiles::new(&[], "deny client @acme:gw-1 publish file\n"));
    let options = tokens.configure(single()).set("auth.acl_file", &files.rules().display().to_string());
    let options = options.set("authz.no_match", "allow");
    let node = Node::start(with_tenant_of_login(options)).await;
    let mut clients = Vec::new();
    for org in ["acme", "bolt"] {
        clients.push(
            Raw::connect(node.mqtt(), &with_token(&tokens, "gw-1", &json!({ "client_attrs": { "org": org } }))).await,
        );
    }
    let rules = tempfile::NamedTempFile::new().unwrap();
    for (topic, id, wanted) in
        [("file", None, [true, false]), ("all", Some("gw-1"), [true; 2]), ("one", Some("@bolt:gw-1"), [false, true])]
    {
        if let Some(id) = id {
            std::fs::write(&rules, format!("deny all publish {topic}\n")).unwrap();
            node.ctl().run(&["authz", "rules", "client", id, rules.path().to_str().unwrap()]).await.ok();
        }
        for (client, is_denied) in clients.iter_mut().zip(wanted) {
            assert_eq!(client.try_publish(topic, b"x").await == NOT_AUTHORIZED, is_denied, "{topic}");
        }
    }
}

#[tokio::test]
async fn flapping_client_without_a_tenant_spares_the_tenants() {
    let tokens = Tokens::default();
    let options = tokens.configure(single()).set("listeners.tcp.default.tenant", "acme");
    let options = options.set("tenants.shared_sources", "jwt");
    let options = options.set("auth.flapping_detect.enable", "true").set("auth.flapping_detect.max_count", "3");
    let node = Node::start(mounted(options.set("tenants.separate_client_ids", "true"), "acme/")).await;
    let connect = with_token(&tokens, "gw-1", &json!({}));
    let mut of_tenant = Raw::connect(node.mqtt(), &connect).await;
    eventually(MAX_WAIT, "the client without a tenant is banned", async || {
        let code = Raw::try_connect(node.listener("tcp:all"), &connect).await.1.code;
        if code == 0x8A { Ok(()) } else { Err(code.to_string()) }
    })
    .await;
    assert_eq!(of_tenant.ping_or_close().await, None);
    assert_eq!(code(&node, &connect).await, 0);
}

#[tokio::test]
async fn outage_keeps_the_logins_of_tenants_apart() {
    // A password names its tenant.
    let answer = |org: &str| json!({ "result": "allow", "client_attrs": { "org": org } }).to_string();
    let logins = Service::start(move |body| (200, answer(if body.contains("acme-") { "acme" } else { "bolt" }))).await;
    let options = single().set("auth.http.url", &logins.url()).set("auth.http.on_down", "cached");
    let node = Node::start(with_tenant_of_login(options.set("authz.no_match", "allow"))).await;
    let connect = |password| Connect::v5("gw-1").login("ann", password);
    for password in ["acme-old", "acme-new", "bolt-new"] {
        Raw::connect(node.mqtt(), &connect(password)).await.publish_retained("t", password.as_bytes(), 1).await;
    }
    logins.stop().await;
    assert_eq!(code(&node, &connect("acme-old")).await, 0x88, "a replaced password stays invalid");
    for password in ["acme-new", "bolt-new"] {
        let mut client = Raw::connect(node.mqtt(), &connect(password)).await;
        client.subscribe("t", 0).await;
        assert_eq!(client.receive().await.text(), password);
    }
}

#[tokio::test]
async fn clientid_override_binds_unless_turned_off() {
    let tokens = Tokens::default();
    for (options, of_other) in
        [(single().set("auth.enforce_clientid_override", "false"), 0), (single(), NOT_AUTHORIZED)]
    {
        let node = Node::start(tokens.configure(options)).await;
        let pinned = |id| with_token(&tokens, id, &json!({ "clientid_override": "own" }));
        assert_eq!([code(&node, &pinned("own")).await, code(&node, &pinned("other")).await], [0, of_other]);
    }
}

#[tokio::test]
async fn reload_disconnects_clients_whose_mountpoint_changes() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |prefix: &str| std::fs::write(&file, format!("listeners.tcp.default.mountpoint = '{prefix}'")).unwrap();
    write("old/");
    let options = single().set("listeners.tcp.all.bind", "127.0.0.1:0");
    let node = Node::start(NodeOptions { config_file: Some(file.path().into()), ..options }).await;
    let (mut all, connect) = (observer(&node).await, Connect::v5("c").persistent());
    let mut client = Raw::connect(node.mqtt(), &connect).await;
    for (prefix, topic) in [("new/", "new/t"), ("", "t"), ("old/", "old/t")] {
        client.subscribe("other", 1).await;
        write(prefix);
        node.ctl().run(&["conf", "reload"]).await.ok();
        assert_eq!(client.expect_close().await, Some(0x98));
        let (again, connack) = Raw::connect_with_ack(node.mqtt(), &connect).await;
        assert!(!connack.session_present);
        wait_for_log(&node, "a client returns with another mountpoint").await;
        client = again;
        client.publish("t", b"x", 1).await;
        assert_eq!(all.receive().await.topic, topic);
    }
}

#[tokio::test]
async fn connection_limit_admits_a_takeover() {
    let options = single().set("listeners.tcp.default.tenant", "acme").set("tenants.limits.acme.max_connections", "1");
    let node = Node::start(mounted(options, "acme/")).await;
    let _replaced = Raw::connect(node.mqtt(), &Connect::v5("one")).await;
    assert_eq!(code(&node, &Connect::v5("two")).await, QUOTA_EXCEEDED);
    wait_for_log(&node, "has reached its `max_connections` of 1").await;
    let _outside = observer(&node).await;
    Raw::connect(node.mqtt(), &Connect::v5("one")).await.disconnect().await;
    assert_eq!(code(&node, &Connect::v5("two")).await, 0);
}

#[tokio::test]
async fn full_tenant_can_still_free_its_storage() {
    let options = single().set("listeners.tcp.default.tenant", "acme").set("tenants.max_stored_bytes", "10KB");
    let node = Node::start(mounted(options, "acme/")).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("c")).await;
    let wait_for = async |client: &mut Raw, is_full: bool| {
        eventually(MAX_WAIT, "the limit follows the usage", async || {
            let code = client.try_publish("probe", b"x").await;
            if (code == QUOTA_EXCEEDED) == is_full { Ok(()) } else { Err(code.to_string()) }
        })
        .await;
    };
    let mut sleeper = Raw::connect(node.mqtt(), &Connect::v5("sleeper").persistent()).await;
    sleeper.subscribe("t", 1).await;
    sleeper.disconnect().await;
    client.publish_retained("kept", &[0; 6000], 1).await;
    client.publish("t", &[0; 6000], 1).await;
    wait_for(&mut client, true).await;
    let mut all = observer(&node).await;
    assert_eq!(all.receive().await.topic, "acme/kept");
    client.publish_retained("more", b"refused", 0).await;
    let with_will = |topic| Connect::v5("device").will(Will { retain: true, ..Will::new(topic, "offline") });
    assert_eq!(code(&node, &with_will("new")).await, QUOTA_EXCEEDED);
    Raw::connect(node.mqtt(), &with_will("kept")).await.disconnect().await;
    client.publish("live", b"x", 0).await;
    assert_eq!(all.receive().await.topic, "acme/live");
    client.publish_retained("kept", b"", 1).await;
    wait_for(&mut client, false).await;
    assert_eq!(
        Raw::connect(node.mqtt(), &Connect::v5("sleeper").persistent()).await.receive().await.payload.len(),
        6000
    );
}

#[tokio::test]
async fn rate_limit_pauses_a_tenant_and_loses_nothing() {
    let options = single().set("listeners.tcp.default.tenant", "acme").set("tenants.messages_rate", "100");
    let node = Node::start(mounted(options, "acme/")).await;
    let mut all = observer(&node).await;
    Raw::connect(node.mqtt(), &Connect::v5("c")).await.publish_numbers("t", 0..200).await;
    for number in 0..200 {
        assert_eq!(all.receive().await.text(), number.to_string());
    }
    // These wait before they are handled, and their client does not.
    let burst: Vec<u8> = (0..50).flat_map(|_| PublishOut::new("t", b"late", 0, 0).encode(Version::V5)).collect();
    let mut brief = Raw::open(node.mqtt(), Version::V5).await;
    brief.send(&[&Connect::v5("brief").encode(), &burst, tests::packet::DISCONNECT].concat()).await;
    for _ in 0..50 {
        assert_eq!(all.receive().await.text(), "late");
    }
    let shown = node.ctl().run(&["tenants", "show", "acme"]).await.ok();
    assert!(shown["pauses"].as_u64() > Some(0), "{shown}");
}

#[tokio::test]
async fn waiting_messages_outlast_their_connection() {
    let options = single().set("listeners.tcp.default.tenant", "acme").set("tenants.messages_rate", "1");
    let node = Node::start(mounted(options, "acme/")).await;
    let (mut all, mut client) = (observer(&node).await, Raw::connect(node.mqtt(), &Connect::v5("c")).await);
    client.subscribe("in", 0).await;
    client.send(&PublishOut::new("t", b"x", 0, 0).encode(Version::V5).repeat(30)).await;
    eventually(MAX_WAIT, "a pause", async || {
        let shown = node.ctl().run(&["tenants", "show", "acme"]).await.ok();
        if shown["pauses"].as_u64() > Some(0) { Ok(()) } else { Err(shown.to_string()) }
    })
    .await;
    client.abort();
    // The node notices the end when a write fails.
    let mut arrived = 0;
    eventually(MAX_WAIT, "all messages", async || {
        all.send(&PublishOut::new("acme/in", b"x", 0, 0).encode(Version::V5)).await;
        while all.receive().await.topic == "acme/t" {
            arrived += 1;
        }
        if arrived == 30 { Ok(()) } else { Err(arrived.to_string()) }
    })
    .await;
}

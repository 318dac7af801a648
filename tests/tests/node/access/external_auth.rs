//! External authentication: by a JWT, or by an HTTP service.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use rcgen::{KeyPair, PKCS_ED25519, PublicKeyData, SigningKey};
use serde_json::{Value, json};
use tests::http_service::Service;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::tokens::Tokens;
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

async fn connack_code(node: &Node, name: &str, password: &str) -> u8 {
    Raw::try_connect(node.mqtt(), &Connect::v5("c").login(name, password)).await.1.code
}

fn token(key: &KeyPair, claims: &Value) -> String {
    let head = json!({ "alg": "EdDSA", "kid": "k1", "typ": "JWT" });
    let message = [&head, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = key.sign(message.as_bytes()).unwrap();
    format!("{message}.{}", BASE64.encode(signature))
}

fn claims(user: &str, seconds: u64) -> Value {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    json!({ "iss": "https://id", "aud": "mqtt", "sub": user, "exp": now + seconds, "groups": ["devices"] })
}

#[tokio::test]
async fn withdrawn_key_ends_with_the_next_refresh() {
    let keys = [(); 2].map(|()| KeyPair::generate_for(&PKCS_ED25519).unwrap());
    let sets = keys.each_ref().map(
        |key| json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "k1", "x": BASE64.encode(key.der_bytes()) }] }),
    );
    let current = Arc::new(AtomicUsize::new(0));
    let served = current.clone();
    let service = Service::start(move |_| (200, sets[served.load(Ordering::SeqCst)].to_string())).await;
    let options =
        NodeOptions::single("n1").set("auth.jwt.keys", &service.url()).set("auth.jwt.refresh_interval", "10s");
    let node = Node::start(options.set("auth.jwt.issuer", "https://id").set("auth.jwt.audience", "mqtt")).await;
    let old = token(&keys[0], &claims("pump", 3600));
    assert_eq!(connack_code(&node, "pump", &old).await, 0);
    // Only the timer fetches the keys again, because no token names an unknown one.
    current.store(1, Ordering::SeqCst);
    eventually(3 * MAX_WAIT, "the old key is refused", async || match connack_code(&node, "pump", &old).await {
        0x86 => Ok(()),
        code => Err(format!("{code:#x}")),
    })
    .await;
    assert_eq!(connack_code(&node, "pump", &token(&keys[1], &claims("pump", 3600))).await, 0);
}

#[tokio::test]
async fn token_is_a_password_until_it_expires() {
    let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let x = BASE64.encode(key.der_bytes());
    let set = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "k1", "x": x }] }).to_string();
    let service = Service::start(move |_| (200, set.clone())).await;
    let files = AuthFiles::new(&["ann"], "allow all all own/%u\n");
    let options = NodeOptions::single("n1").set("auth.identities", "true");
    let options = options.set("auth.password_file", &files.passwords().display().to_string());
    let options = options.set("auth.jwt.keys", &format!("{}/jwks", service.url())).set("auth.jwt.groups", "groups");
    let node = Node::start(options.set("auth.jwt.issuer", "https://id").set("auth.jwt.audience", "mqtt")).await;
    node.ctl().run(&["groups", "set", "devices", &files.rules().display().to_string()]).await.ok();

    assert_eq!(connack_code(&node, "ann", "ann").await, 0, "the file knows her, and is asked first");
    let good = token(&key, &claims("pump", 3600));
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("p").login("whoever", &good)).await;
    assert_eq!((client.subscribe("own/pump", 0).await, client.subscribe("own/whoever", 0).await), (0, 0x87));
    assert_eq!(connack_code(&node, "ann", &good).await, 0x86, "a token that is not hers");
    let other = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    assert_eq!(connack_code(&node, "pump", &token(&other, &claims("pump", 3600))).await, 0x86);
    let mut for_others = claims("pump", 3600);
    for_others["aud"] = "web".into();
    assert_eq!(connack_code(&node, "pump", &token(&key, &for_others)).await, 0x86);

    let short = token(&key, &claims("fan", 2));
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("f").persistent().login("fan", &short)).await;
    assert_eq!(client.expect_close().await, Some(0x87), "it has expired");
    assert_eq!(connack_code(&node, "fan", &short).await, 0x86);
    let next = Connect::v5("f").persistent().login("fan", &token(&key, &claims("fan", 3600)));
    assert!(Raw::connect_with_ack(node.mqtt(), &next).await.1.session_present, "its session waited for the next token");
}

#[tokio::test]
async fn token_acl_limits_permissions() {
    let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keys").display().to_string();
    let nameless = json!({ "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key.der_bytes()) });
    std::fs::write(&path, json!({ "keys": [nameless] }).to_string()).unwrap();
    let options = NodeOptions::single("n1").set("auth.jwt.keys", &path).set("auth.jwt.issuer", "https://id");
    let node = Node::start(options.set("auth.jwt.audience", "mqtt").set("authz.no_match", "allow")).await;
    let with = |acl: Value| {
        let mut claims = claims("pump", 3600);
        claims["acl"] = acl;
        Connect::v5("c").persistent().login("pump", &token(&key, &claims))
    };

    let mut client =
        Raw::connect(node.mqtt(), &with(json!({ "pub": ["own/${clientid}"], "sub": ["news/#", "own/x"] }))).await;
    assert_eq!((client.subscribe("news/#", 1).await, client.subscribe("own/x", 1).await), (1, 1));
    assert_eq!((client.subscribe("#", 1).await, client.subscribe("other", 1).await), (0x87, 0x87));
    for (id, (topic, is_denied)) in (100..).zip([("own/c", false), ("own/d", true), ("news/x", true)]) {
        client.send(&PublishOut::new(topic, b"", 1, id).encode(Version::V5)).await;
        let Packet::Puback(_, code) = client.expect().await else { panic!("a PUBACK was expected") };
        assert_eq!(code == 0x87, is_denied, "{topic}: {code:#x}");
    }
    client.disconnect().await;

    let next = with(json!([{ "permission": "deny", "action": "all", "topic": "news/#" }]));
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &next).await;
    assert!(connack.session_present);
    assert_eq!(client.subscribe("other", 0).await, 0, "what no rule is about the broker decides");
    let other = Connect::v5("d").login("pump", &token(&key, &claims("pump", 3600)));
    let mut other = Raw::connect(node.mqtt(), &other).await;
    other.publish("news/x", b"", 1).await;
    other.publish("own/x", b"", 1).await;
    assert_eq!(
        client.receive().await.topic,
        "own/x",
        "its subscription to news ended with the rights of the old token"
    );

    let conditional = with(json!([
        { "permission": "deny", "action": "publish", "topic": "a", "retain": true },
        { "permission": "allow", "action": "all", "topic": "a", "qos": 1 },
        { "permission": "deny", "action": "all", "topic": "a" },
    ]));
    let mut client = Raw::connect(node.mqtt(), &conditional).await;
    for (id, (qos, retain, is_denied)) in (100..).zip([(1, false, false), (1, true, true), (2, false, true)]) {
        client.send(&PublishOut { retain, ..PublishOut::new("a", b"", qos, id) }.encode(Version::V5)).await;
        let (Packet::Puback(_, code) | Packet::Pubrec(_, code)) = client.expect().await else { panic!("no answer") };
        assert_eq!(code == 0x87, is_denied, "QoS {qos}, retain {retain}: {code:#x}");
    }

    let doubtful = with(json!([{ "permission": "allow", "action": "publish", "topic": "a", "listener": "b" }]));
    assert_eq!(Raw::try_connect(node.mqtt(), &doubtful).await.1.code, 0x86);
    eventually(MAX_WAIT, "the log names the reason", async || {
        let log = node.log();
        if log.contains("a rule of its `acl` has an unknown field") { Ok(()) } else { Err(log) }
    })
    .await;
}

fn auth_response(question: &str) -> (u16, String) {
    let asked: Value = serde_json::from_str(question).unwrap_or_default();
    let answer = |text: &str| (200, text.to_owned());
    match (asked["username"].as_str().unwrap_or_default(), asked["password"].as_str().unwrap_or_default()) {
        ("pump", "right") if asked["clientid"] == "c" && asked["peerhost"] == "127.0.0.1" => {
            answer(r#"{"result":"allow","is_superuser":false}"#)
        }
        ("pump", _) => answer(r#"{"result":"deny"}"#),
        ("plain", _) => (204, String::new()),
        ("banned", _) => (403, String::new()),
        ("gone", _) => (404, String::new()),
        ("moved", _) => (302, String::new()),
        ("broken", _) => (500, r#"{"result":"allow"}"#.to_owned()),
        ("odd", _) => answer("<html>allow</html>"),
        ("ruled", _) => answer(r#"{"result":"allow","acl":[{"permission":"deny"}]}"#),
        ("limited", _) => answer(r#"{"result":"allow","acl":{"sub":["own"]}}"#),
        ("large", _) => answer(&format!(r#"{{"result":"allow","more":"{}"}}"#, "x".repeat(70_000))),
        _ => answer(r#"{"result":"ignore"}"#),
    }
}

#[tokio::test]
async fn only_valid_http_responses_decide() {
    let service = Service::start(auth_response).await;
    let files = AuthFiles::new(&["ann", "broken"], "allow all all #\n");
    let options = files.node().set("auth.http.url", &format!("{}/mqtt", service.url()));
    let options = options.set("auth.sources", "http,file").set("auth.http.on_down", "cached");
    let node = Node::start(options).await;
    for (name, password, wanted) in [
        ("pump", "right", 0),
        ("pump", "wrong", 0x86),
        ("plain", "", 0),
        ("banned", "", 0x86),
        ("gone", "", 0x86),
        ("ann", "ann", 0),
        ("ann", "wrong", 0x86),
        ("moved", "", 0x88),
        ("broken", "broken", 0x88),
        ("odd", "", 0x88),
        ("ruled", "", 0x88),
        ("large", "", 0x88),
    ] {
        assert_eq!(connack_code(&node, name, password).await, wanted, "{name} {password}");
    }
    let mut limited = Raw::connect(node.mqtt(), &Connect::v5("l").login("limited", "")).await;
    assert_eq!((limited.subscribe("own", 0).await, limited.subscribe("other", 0).await), (0, 0x87));
    assert!(service.connections() <= 3, "{} connections for questions that came one by one", service.connections());
    service.stop().await;
    assert_eq!(connack_code(&node, "pump", "right").await, 0, "what was right a moment ago");
    assert_eq!(connack_code(&node, "pump", "other").await, 0x88);
    assert_eq!(
        connack_code(&node, "ann", "ann").await,
        0x88,
        "who may be refused by the service is not let in by the next"
    );
}

#[tokio::test]
async fn refusal_of_http_service_is_cached() {
    let (asked, right) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(500)));
    let (counted, status) = (asked.clone(), right.clone());
    let service = Service::start(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        (u16::try_from(status.load(Ordering::Relaxed)).unwrap(), String::new())
    })
    .await;
    let options = |name| NodeOptions::single(name).set("auth.http.url", &service.url());
    let long = Node::start(options("n1").set("auth.http.refused_for", "5m")).await;
    let short = Node::start(options("n2").set("auth.http.refused_for", "100ms")).await;
    for times in 1..=3 {
        assert_eq!(connack_code(&long, "pump", "old").await, 0x88);
        assert_eq!(asked.load(Ordering::Relaxed), times, "that it is down was remembered");
    }
    for (wanted, status, name) in [(0x86, 403, "pump"), (0x86, 404, "fan")] {
        right.store(status, Ordering::Relaxed);
        asked.store(0, Ordering::Relaxed);
        for _ in 0..5 {
            assert_eq!(connack_code(&long, name, "old").await, wanted, "{status}");
        }
        assert_eq!(asked.load(Ordering::Relaxed), 1, "{status}");
        assert_eq!(connack_code(&short, name, "old").await, wanted);
    }
    asked.store(0, Ordering::Relaxed);
    for _ in 0..3 {
        let (_, connack) = Raw::try_connect(long.mqtt(), &Connect::v5("").login("lamp", "old")).await;
        assert_eq!(connack.code, 0x86);
    }
    assert_eq!(asked.load(Ordering::Relaxed), 1, "each has another client id, and none of its own");
    right.store(204, Ordering::Relaxed);
    assert_eq!(connack_code(&long, "pump", "old").await, 0x86);
    assert_eq!(connack_code(&long, "pump", "new").await, 0, "another password is another question");
    let mut answers = 0;
    while connack_code(&short, "pump", "old").await != 0 {
        answers += 1;
        assert!(answers < 100_000, "it is refused for ever");
    }
}

#[tokio::test]
async fn old_tokens_are_refused_for_any_name() {
    let tokens = Tokens::default();
    let mut node = Node::start(tokens.configure(NodeOptions::single("n1").set("persistence.backend", "disk"))).await;
    node.ctl().run(&["users", "add", "fan"]).await.ok();
    for name in ["pump", "fan"] {
        let old = tokens.issue(name, Some(-5));
        let mut client = Raw::connect(node.mqtt(), &Connect::v5(name).persistent().login(name, &old)).await;
        let mut other = Raw::connect(node.mqtt(), &Connect::v5("o").login("other", &tokens.issue("other", None))).await;
        let revoked = node.ctl().run(&["users", "revoke", name, "--tokens-before", "now"]).await.ok();
        assert_eq!((&revoked["name"], &revoked["nodes"][0]["closed"]), (&name.into(), &1.into()), "{revoked}");
        assert_eq!(client.expect_close().await, Some(0x87));
        other.ping().await;
        // An earlier time does not undo the revocation.
        node.ctl().run(&["users", "revoke", name, "--tokens-before", "2020-01-31"]).await.ok();
        for (token, wanted) in [(old, 0x86), (tokens.issue(name, None), 0x86), (tokens.issue(name, Some(5)), 0)] {
            assert_eq!(connack_code(&node, name, &token).await, wanted, "{name}");
        }
    }
    node.ctl().run(&["users", "delete", "fan"]).await.ok();
    node.terminate().await;
    node.restart().await;
    for name in ["pump", "fan"] {
        // An hour old, because the restart may have taken a while.
        assert_eq!(connack_code(&node, name, &tokens.issue(name, Some(-3600))).await, 0x86, "{name} after a restart");
    }
    let later = node.ctl().run(&["users", "revoke", "pump", "--tokens-before", "2999-01-31"]).await;
    assert!(later.code == 1 && later.stderr.contains("use `now`"), "{}: {}", later.code, later.stderr);
    assert_eq!(node.ctl().run(&["banned", "list"]).await.ok().as_array().map(Vec::len), Some(0));
}

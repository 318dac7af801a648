//! Logins at an HTTP service with custom request templates, and what a login may do without rules.

use std::sync::{Arc, Mutex};

use serde_json::json;
use tests::http_service::{Request, Service};
use tests::tokens::Tokens;
use tests::users::AuthFiles;
use tests::wait::within_max_wait;

use super::*;

const SPECIAL_CHARACTERS: &str = "a\"b'&=/ ü${clientid}\\";

async fn connack_code(it: &ConfiguredNode, connect: &Connect) -> u8 {
    Raw::try_connect(it.node.mqtt(), connect).await.1.code
}

fn login(service: &Service, keys: &str) -> String {
    format!("[auth.http]\nurl = '{}'\ntimeout = '1m'\n{keys}\n", service.url())
}

#[tokio::test]
async fn example_of_the_manual_decides_logins_and_topics() {
    let token = Arc::new(Mutex::new("authorization: Bearer first"));
    let wanted = token.clone();
    let service = Service::with_handler(move |request: Request| {
        let line = request.head.lines().next().unwrap();
        let is_allowed = match line {
            _ if !request.head.lines().any(|it| it == *wanted.lock().unwrap()) => return request.respond(500, ""),
            "POST /login HTTP/1.1" => request.body == r#"{"device": "pump-7", "key": "secret"}"#,
            _ => line == "GET /may/publish?topic=pumps%2F7 HTTP/1.1" && request.head.contains("x-device: pump-7"),
        };
        request.respond_with_result(if is_allowed { "allow" } else { "deny" });
    })
    .await;
    let headers = secret_file("Authorization: Bearer first\n");
    let text = example("An HTTP service", "toml").replace("https://devices.example.org", &service.url());
    let text = text.replace("/etc/brokerd/devices-headers", &headers.path().display().to_string());
    let text = text.replace("\nurl =", "\ntimeout = '1m'\nurl =");
    let it = ConfiguredNode::start("").await;
    it.reload(&text).await;
    assert_eq!(connack_code(&it, &Connect::v5("p").login("pump-7", "wrong")).await, 0x86);
    let mut pump = Raw::connect(it.node.mqtt(), &Connect::v5("p").login("pump-7", "secret")).await;
    assert_eq!([pump.try_publish("pumps/7", b"").await, pump.try_publish("pumps/8", b"").await], [0, NOT_AUTHORIZED]);
    assert_eq!(pump.subscribe("pumps/7", 0).await, NOT_AUTHORIZED);
    let explained = it.node.ctl().run(&["authz", "explain", "pump-7", "publish", "pumps/7"]).await.ok();
    assert_eq!((&explained["allowed"], &explained["source"]), (&json!(true), &json!("authz.http")));

    *token.lock().unwrap() = "authorization: Bearer second";
    assert_eq!(connack_code(&it, &Connect::v5("q").login("pump-7", "secret")).await, 0x88);
    it.wait_for_alarm("auth.http.url", true).await;
    std::fs::write(&headers, "Authorization: Bearer second\n").unwrap();
    it.reload(&text).await;
    assert_eq!(
        connack_code(&it, &Connect::v5("q").login("pump-7", "secret")).await,
        0,
        "a reload reads the file again"
    );
    assert!(!it.node.log().contains("Bearer"), "{}", it.node.log());
}

#[tokio::test]
async fn values_are_escaped_and_passwords_hidden() {
    let (service, mut requests) = Service::with_manual_responses().await;
    let key = secret_file("k&y\n");
    let text = format!(
        "[auth.http]\nurl = '{}/u/${{username}}?key=${{secret}}&pw=${{password}}'\ntimeout = '1m'\nsecret_file = '{}'\n\
         headers = ['X-Id: ${{clientid}}']\nbody = '{{\"pw\": ${{password}}}}'",
        service.url(),
        key.path().display()
    );
    let it = ConfiguredNode::start(&text).await;
    let answer = async {
        let request = within_max_wait("a request", requests.recv()).await.unwrap();
        let path = "/u/a%22b%27%26%3D%2F%20%C3%BC%24%7Bclientid%7D%5C?key=k%26y&pw=%7B%22hunter%22%3A%0A2%7D";
        assert!(request.head.starts_with(&format!("POST {path} ")), "{}", request.head);
        assert!(request.head.lines().any(|line| line == format!("x-id: {SPECIAL_CHARACTERS}")), "{}", request.head);
        assert_eq!(serde_json::from_str::<Value>(&request.body).unwrap(), json!({ "pw": "{\"hunter\":\n2}" }));
        request.respond(200, "hunter");
    };
    let connect = Connect::v5(SPECIAL_CHARACTERS).login(SPECIAL_CHARACTERS, "{\"hunter\":\n2}");
    assert_eq!(tokio::join!(connack_code(&it, &connect), answer).0, 0x88);
    assert_eq!(connack_code(&it, &Connect::v5("c").login("..", "hunter")).await, 0x86, "it would be another path");
    it.wait_for_alarm("is not JSON", true).await;
    let shown = it.node.log() + &it.node.ctl().run(&["alarms"]).await.stdout;
    assert!(!shown.contains("hunter") && !shown.contains("k%26y"), "{shown}");
}

#[tokio::test]
async fn unverified_user_name_selects_no_rules() {
    let service = Service::start(|body| (if body == "id=pump&pw=right" { 204 } else { 400 }, String::new())).await;
    let files = AuthFiles::new(&[], "allow user admin all #\nallow all all own/%c\n");
    let keys = "headers = ['Content-Type: application/x-www-form-urlencoded']\nbody = 'id=${clientid}&pw=${password}'";
    let rules = format!("auth.acl_file = '{}'\n", files.rules().display());
    let it = ConfiguredNode::start(&(rules + &login(&service, &format!("{keys}\nignore_4xx = true")))).await;
    assert_eq!(connack_code(&it, &Connect::v5("pump").login("admin", "wrong")).await, 0x86);
    let mut pump = Raw::connect(it.node.mqtt(), &Connect::v5("pump").login("admin", "right")).await;
    it.node.ctl().run(&["conf", "reload"]).await.ok();
    assert_eq!([pump.subscribe("own/pump", 0).await, pump.subscribe("#", 0).await], [0, NOT_AUTHORIZED]);
}

#[tokio::test]
async fn login_grants_permissions_only_if_it_is_trusted() {
    let service = Service::start(|body| {
        let more = if body.contains("root") { r#""is_superuser":true"# } else { r#""acl":{"sub":["own"]}"# };
        (200, format!(r#"{{"result":"allow",{more}}}"#))
    })
    .await;
    let text =
        |is_trusted| format!("authz.no_match = 'deny'\nauthz.trust_login = {is_trusted}\n{}", login(&service, ""));
    let it = ConfiguredNode::start(&text(false)).await;
    let mut root = Raw::connect(it.node.mqtt(), &Connect::v5("r").login("root", "x")).await;
    let mut pump = Raw::connect(it.node.mqtt(), &Connect::v5("p").login("pump", "x")).await;
    assert_eq!([root.subscribe("#", 0).await, pump.subscribe("own", 0).await], [NOT_AUTHORIZED; 2]);
    it.reload(&text(true)).await;
    assert_eq!([root.subscribe("#", 0).await, pump.subscribe("own", 0).await], [0; 2]);
    assert_eq!([root.try_publish("$SYS/a", b"").await, pump.subscribe("other", 0).await], [NOT_AUTHORIZED; 2]);
}

#[tokio::test]
async fn offline_session_keeps_login_permissions() {
    let service = Service::start(|_| (200, r#"{"result":"allow","is_superuser":true}"#.into())).await;
    let keys = "persistence.backend = 'disk'\nauthz.no_match = 'deny'\nauthz.trust_login = true\n";
    let mut it = ConfiguredNode::start(&(keys.to_owned() + &login(&service, ""))).await;
    let connect = Connect::v5("reader").login("reader", "x").persistent();
    let mut reader = Raw::connect(it.node.mqtt(), &connect).await;
    reader.subscribe("a", 1).await;
    reader.disconnect().await;
    it.node.restart().await;
    it.node.ctl().run(&["auth", "reload"]).await.ok();
    Raw::connect(it.node.mqtt(), &Connect::v5("w").login("w", "x")).await.publish("a", b"kept", 1).await;
    assert_eq!(Raw::connect(it.node.mqtt(), &connect).await.receive().await.payload, b"kept");
}

#[tokio::test]
async fn token_gets_only_what_a_rule_allows() {
    let (files, tokens) = (AuthFiles::new(&["ann"], ""), Tokens::default());
    let sources = format!("auth.password_file = '{}'\n{}", files.passwords().display(), tokens.config_section());
    let own_topics = json!({ "acl": [{ "permission": "allow", "action": "all", "topic": "own/#" }] });
    for (keys, of_file, of_claim, rule) in [
        ("", 0, 0, "add `allow user tom subscribe #` to `auth.acl_file`"),
        ("authz.no_match = 'deny'\n", NOT_AUTHORIZED, NOT_AUTHORIZED, "add `allow user tom subscribe #` to"),
        (
            "auth.identities = true\n",
            NOT_AUTHORIZED,
            NOT_AUTHORIZED,
            "add `allow all subscribe #` with `brokerctl authz",
        ),
    ] {
        let it = ConfiguredNode::start(&format!("{keys}{sources}")).await;
        let login =
            async |id, name, password: &str| Raw::connect(it.node.mqtt(), &Connect::v5(id).login(name, password)).await;
        let mut plain = login("plain", "tom", &tokens.issue("tom", None)).await;
        let mut listed = login("listed", "tom", &tokens.issue_with("tom", &own_topics)).await;
        assert_eq!([plain.subscribe("#", 0).await, listed.subscribe("#", 0).await], [NOT_AUTHORIZED; 2], "{keys}");
        assert_eq!(listed.subscribe("own/#", 0).await, of_claim, "{keys}");
        assert_eq!(login("a", "ann", "ann").await.subscribe("#", 0).await, of_file, "{keys}");
        let shown = it.node.ctl().run(&["clients", "show", "plain"]).await.ok();
        assert!(shown["refusals"][0]["cause"].as_str().unwrap().contains(rule), "{shown}");
    }
}

async fn connect_at_once(it: &ConfiguredNode, prefix: &str, password: &str) -> Vec<u8> {
    let mut attempts = tokio::task::JoinSet::new();
    for number in 0..40 {
        let (address, connect) = (it.node.mqtt(), Connect::v5(&format!("{prefix}-{number}")).login("site", password));
        attempts.spawn(async move { Raw::try_connect(address, &connect).await.1.code });
    }
    attempts.join_all().await
}

/// The devices of a site share a user name and an address. One has an old password, and takes a new client id each time.
#[tokio::test]
async fn device_with_an_old_password_locks_nobody_out() {
    let service = Service::start(|body| (if body.contains("old-word") { 403 } else { 204 }, String::new())).await;
    let files = AuthFiles::new(&["site"], "");
    for sources in [login(&service, ""), format!("auth.password_file = '{}'", files.passwords().display())] {
        let it = ConfiguredNode::start(&sources).await;
        assert_eq!(connect_at_once(&it, "old", "old-word").await, [0x86; 40], "{sources}");
        assert_eq!(connect_at_once(&it, "new", "site").await, [0; 40], "{sources}");
    }
}

#[tokio::test]
async fn mistakes_are_refused_with_their_key() {
    let it = ConfiguredNode::start("").await;
    let url = "url = 'http://127.0.0.1:1'";
    for (text, wanted) in [
        (format!("[auth.http]\n{url}\nbody = '{{\"a\": \"${{usernam}}\"}}'"), "did you mean `username`"),
        (format!("[authz.http]\n{url}\nheaders = ['A: ${{password}}']"), "`${password}` is no placeholder"),
        (format!("[auth.http]\n{url}\nmethod = 'GET'"), "the same for all clients"),
        (format!("[auth.http]\n{url}\nheaders = ['A: ${{secret}}']"), "auth.http.secret_file"),
        (format!("[auth.http]\n{url}\nheaders_file = '/nonexistent'"), "headers_file = `/nonexistent`"),
        ("[auth.http]\nurl = 'http://${username}.test/'".into(), "auth.http.url"),
        ("[authz.mysql]\nquery = \"SELECT 1 WHERE a LIKE '${topic}%'\"".into(), "CONCAT"),
        ("[auth.redis]\naddress = 'redis://127.0.0.1:1'".into(), "without auth.redis.query"),
        ("[authz]\nsources = ['http']".into(), "set authz.http.url"),
    ] {
        let refused = it.try_reload(&text).await;
        let said = format!("{}{}", refused.stdout, refused.stderr);
        assert!(refused.code != 0 && said.contains(wanted), "{text}: {said}");
    }
}

#[tokio::test]
async fn abandoned_login_publishes_without_takeover() {
    let (service, mut requests) = Service::with_manual_responses().await;
    let it = ConfiguredNode::start(&format!("authz.no_match = 'allow'\n{}", login(&service, ""))).await;
    let mut late = Vec::new();
    for (id, message) in [("device", Vec::new()), ("sleepy", PublishOut::new("a", b"", 0, 0).encode(Version::V5))] {
        let mut client = Raw::open(it.node.mqtt(), Version::V5).await;
        client.send(&Connect::v5(id).login(id, "first").encode()).await;
        late.push(within_max_wait("a request", requests.recv()).await.unwrap());
        client.send(&message).await;
    }
    let connect = Connect::v5("device").login("device", "second");
    let answer = async { within_max_wait("a request", requests.recv()).await.unwrap().respond_with_result("allow") };
    let (mut device, ()) = tokio::join!(Raw::connect(it.node.mqtt(), &connect), answer);
    device.subscribe("a", 0).await;
    tokio::time::sleep(std::time::Duration::from_millis(100)).await; // the latency of the service
    late.into_iter().for_each(|request| request.respond_with_result("allow"));
    it.wait_for_log("while it waited for its login").await;
    assert_eq!(device.receive().await.topic, "a");
    device.expect_silence().await;
}

#[tokio::test]
async fn outage_accepts_only_the_last_password() {
    let is_down = Arc::new(Mutex::new(false));
    let down = is_down.clone();
    let service = Service::start(move |_| (if *down.lock().unwrap() { 503 } else { 204 }, String::new())).await;
    let text = login(&service, "on_down = 'cached'");
    let it = ConfiguredNode::start(&text.replace("1m", "50s")).await;
    let with = async |password| connack_code(&it, &Connect::v5("c").login("pump", password)).await;
    assert_eq!([with("old").await, with("new").await], [0, 0]);
    *is_down.lock().unwrap() = true;
    it.reload(&text).await;
    assert_eq!([with("old").await, with("new").await], [0x88, 0]);
}

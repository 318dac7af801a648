//! A revoked permission ends everywhere. A source that does not answer revokes nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};

use serde_json::json;
use tests::http_service::Service;
use tests::packet::{self, Will};
use tests::users::AuthFiles;

use super::permissions::{authz_section, next_request, wait_for_metric};
use super::*;

const ALLOW: u16 = 204;
const DENY: u16 = 403;
const DOWN: u16 = 503;
const INVALID_RESPONSE: u16 = 200;

/// A node whose service allows everything, except to the client `guest`.
struct Fixture {
    broker: ConfiguredNode,
    answer: Arc<AtomicU16>,
    service: Service,
}

impl Fixture {
    async fn start(keys: &str) -> Self {
        let answer = Arc::new(AtomicU16::new(ALLOW));
        let said = answer.clone();
        let service = Service::start(move |body| match said.load(Relaxed) {
            _ if !body.contains("guest") || body.contains("lobby") => (ALLOW, String::new()),
            INVALID_RESPONSE => (200, r#"{"result":"maybe"}"#.into()),
            status => (status, String::new()),
        })
        .await;
        let broker =
            ConfiguredNode::start(&format!("persistence.backend = 'disk'\n{keys}\n{}", authz_section(&service, "")))
                .await;
        Self { broker, answer, service }
    }

    fn set_response_status(&self, status: u16) {
        self.answer.store(status, Relaxed);
    }

    async fn clear_cache(&self) {
        self.broker.node.ctl().run(&["authz", "cache-clean"]).await.ok();
    }

    async fn guest(&self) -> Raw {
        Raw::connect(self.broker.node.mqtt(), &Connect::v5("guest").persistent()).await
    }

    async fn guest_with_will(&self) -> Raw {
        let will = Will { qos: 1, ..Will::new("door", "will") };
        Raw::connect(self.broker.node.mqtt(), &Connect::v5("guest").persistent().will(will)).await
    }

    async fn reader(&self) -> Raw {
        let (mut reader, connack) =
            Raw::try_connect(self.broker.node.mqtt(), &Connect::v5("reader").persistent()).await;
        if !connack.session_present {
            reader.subscribe("door", 1).await;
        }
        reader
    }

    async fn publish(&self, topic: &str) {
        self.broker.client("writer").await.publish(topic, b"", 1).await;
    }
}

#[tokio::test]
async fn returning_client_gets_no_denied_messages() {
    for is_cleared in [false, true] {
        let site = Fixture::start("").await;
        let mut guest = site.guest().await;
        assert_eq!([guest.subscribe("door/#", 1).await, guest.subscribe("lobby", 1).await], [1, 1]);
        guest.disconnect().await;
        site.publish("door/open").await;
        site.set_response_status(DENY);
        if is_cleared {
            site.clear_cache().await;
            wait_for_metric(&site.broker.node, "authorization.subscriptions_revoked", 1).await;
        }
        site.publish("lobby").await;
        assert_eq!(site.guest().await.receive().await.topic, "lobby");
    }
}

#[tokio::test]
async fn denied_member_leaves_its_jobs_to_the_group() {
    let site = Fixture::start("").await;
    let one_at_a_time = Connect::v5("guest").property(packet::property_u16(0x21, 1));
    let (mut guest, mut other) = (Raw::connect(site.broker.node.mqtt(), &one_at_a_time).await, site.reader().await);
    other.subscribe("$share/g/jobs/+", 1).await;
    other.disconnect().await;
    guest.subscribe("$share/g/jobs/+", 1).await;
    site.publish("jobs/1").await;
    site.publish("jobs/2").await;
    site.set_response_status(DENY);
    site.clear_cache().await;
    wait_for_metric(&site.broker.node, "authorization.subscriptions_revoked", 1).await;
    let mut other = site.reader().await;
    assert_eq!([other.receive().await.topic, other.receive().await.topic], ["jobs/1", "jobs/2"]);
}

#[tokio::test]
async fn outage_delays_a_returning_client_and_keeps_its_subscription() {
    let site = Fixture::start("").await;
    site.guest().await.subscribe("door", 1).await;
    site.set_response_status(DOWN);
    let mut guest = site.guest().await;
    assert_eq!(guest.subscribe("door", 2).await, NOT_AUTHORIZED);
    site.publish("door").await;
    guest.expect_silence().await;
    let shown = site.broker.node.ctl().run(&["clients", "show", "guest"]).await.ok();
    let refusal = shown["refusals"].as_array().unwrap().iter().find(|it| it["action"] == "subscribe").unwrap();
    assert_eq!([&refusal["topic"], &refusal["result"]], ["door", "unavailable"]);
    site.set_response_status(ALLOW);
    assert_eq!(guest.receive().await.topic, "door");
    assert_eq!(site.broker.node.ctl().run(&["subscriptions", "list"]).await.ok()[0]["qos"], 1);
}

#[tokio::test]
async fn import_during_outage_keeps_the_queue() {
    let (lost, directory) = (Fixture::start("").await, tempfile::tempdir().unwrap());
    let archive = directory.path().join("archive").display().to_string();
    let mut guest = lost.guest().await;
    guest.subscribe("door", 1).await;
    guest.disconnect().await;
    lost.publish("door").await;
    lost.broker.node.ctl().run(&["data", "export", &archive]).await.ok();
    let site = Fixture::start("").await;
    site.set_response_status(DOWN);
    let mut guest = site.guest().await;
    site.broker.node.ctl().run(&["data", "import", &archive]).await.ok();
    guest.expect_silence().await;
    site.set_response_status(ALLOW);
    assert_eq!(guest.receive().await.topic, "door");
}

#[tokio::test]
async fn automatic_subscription_follows_after_an_outage() {
    let site = Fixture::start("[[auto_subscribe]]\ntopic = 'commands/%c'").await;
    site.broker.client("writer").await.publish_retained("commands/guest", b"1", 1).await;
    site.set_response_status(DOWN);
    let mut guest = site.guest().await;
    guest.expect_silence().await;
    site.set_response_status(ALLOW);
    assert_eq!(guest.receive().await.topic, "commands/guest");
}

#[tokio::test]
async fn invalid_response_clears_cached_results() {
    let site = Fixture::start("authz.on_down = 'cached'").await;
    let trial = ["authz", "explain", "", "publish", "b", "--client-id", "guest", "--qos", "1"];
    assert_eq!(site.broker.node.ctl().run(&trial).await.ok()["allowed"], true, "this answer is not cached");
    assert_eq!(site.guest_with_will().await.try_publish("a", b"").await, 0);
    site.set_response_status(DOWN);
    let mut guest = site.guest_with_will().await;
    assert_eq!([guest.try_publish("a", b"").await, guest.try_publish("b", b"").await], [0, NOT_AUTHORIZED]);
    for answer in [INVALID_RESPONSE, DOWN] {
        site.set_response_status(answer);
        assert_eq!(site.guest().await.try_publish("a", b"").await, NOT_AUTHORIZED, "{answer}");
    }
}

#[tokio::test]
async fn will_and_delayed_message_need_their_permission_when_due() {
    let (service, mut requests) = Service::with_manual_responses().await;
    let it = ConfiguredNode::start(&format!(
        "authz.cache_for = '0s'\n{}",
        authz_section(&service, "body = '\"${listener} ${topic}\"'")
    ))
    .await;
    let mut answer = async |status| {
        let request = next_request(&mut requests).await;
        assert_eq!(request.body, r#""tcp:default door""#);
        request.respond(status, "");
    };
    let mut reader = it.client("reader").await;
    tokio::join!(reader.subscribe("door", 0), answer(ALLOW));
    for (status, text) in [(DENY, "denied"), (ALLOW, "allowed"), (DOWN, "allowed before")] {
        let connect = Connect::v5(text).will(Will::new("door", text));
        let mut guest = tokio::join!(Raw::connect(it.node.mqtt(), &connect), answer(ALLOW)).0;
        tokio::join!(guest.publish("$delayed/0/door", text.as_bytes(), 1), answer(ALLOW));
        let mut guest = Some(guest);
        for denials in [1, 2] {
            answer(status).await;
            match status {
                DENY => wait_for_metric(&it.node, "authorization.deny", denials).await,
                _ => assert_eq!(reader.receive().await.text(), text),
            }
            guest.take().into_iter().for_each(Raw::abort);
        }
    }
}

#[tokio::test]
async fn undecided_will_waits_across_restart() {
    let mut site = Fixture::start("").await;
    let (mut reader, _guest) = (site.reader().await, site.guest_with_will().await);
    site.set_response_status(DOWN);
    site.clear_cache().await;
    site.broker.node.ctl().run(&["clients", "kick", "guest"]).await.ok();
    reader.expect_silence().await;
    site.broker.node.restart().await;
    let mut reader = site.reader().await;
    site.publish("door").await;
    assert_eq!(reader.receive().await.text(), "");
    site.set_response_status(ALLOW);
    assert_eq!(reader.receive().await.text(), "will");
}

#[tokio::test]
async fn banned_client_has_no_will() {
    let site = Fixture::start("auth.identities = true\nlisteners.tcp.default.allow_anonymous = true").await;
    let (mut reader, mut guest) = (site.reader().await, site.guest_with_will().await);
    site.broker.node.ctl().run(&["banned", "add", "client", "guest"]).await.ok();
    guest.expect_close().await;
    site.publish("door").await;
    assert_eq!(reader.receive().await.text(), "");
}

#[tokio::test]
async fn waiting_messages_outlast_a_takeover_in_order() {
    let (service, mut requests) = Service::with_manual_responses().await;
    let files = AuthFiles::new(&[], "allow all all free\nallow all subscribe #\n");
    let it = ConfiguredNode::start(&format!(
        "auth.acl_file = '{}'\n{}",
        files.rules().display(),
        authz_section(&service, "")
    ))
    .await;
    let mut reader = it.client("reader").await;
    reader.subscribe("#", 0).await;
    let message = |topic| PublishOut::new(topic, b"", 0, 0).encode(Version::V5);
    let mut first = Raw::connect(it.node.mqtt(), &Connect::v5("d").will(Will::new("free", "will"))).await;
    first.send(&message("a")).await;
    let waiting = next_request(&mut requests).await;
    first.send(&[message("secret"), message("b"), packet::frame(0xE0, &[])].concat()).await;
    let mut second = it.client("d").await;
    second.send(&message("free")).await;
    waiting.respond_with_result("allow");
    tokio::spawn(async move {
        while let Some(request) = requests.recv().await {
            let status = if request.body.contains("secret") { DENY } else { ALLOW };
            request.respond(status, "");
        }
    });
    for topic in ["a", "b", "free"] {
        let message = reader.receive().await;
        assert_eq!((&*message.topic, message.payload.len()), (topic, 0));
    }
}

#[tokio::test]
async fn briefly_empty_files_delete_nothing() {
    const RULES: &str = "allow all all a\n";
    let files = AuthFiles::new(&["ann"], RULES);
    let (node, connect) = (Node::start(files.node()).await, Connect::v5("meter").login("ann", "ann").persistent());
    let reload = async |users: &[&str], rules| {
        files.write_users(users);
        files.write_rules(rules);
        node.ctl().run(&["auth", "reload"]).await.ok();
    };
    let mut meter = Raw::connect(node.mqtt(), &connect).await;
    meter.subscribe("a", 1).await;
    meter.disconnect().await;
    let mut writer = Raw::connect(node.mqtt(), &Connect::v5("writer").login("ann", "ann")).await;
    writer.publish("a", b"kept", 1).await;
    reload(&[], RULES).await;
    assert_eq!(writer.expect_close().await, Some(NOT_AUTHORIZED));
    files.write_users(&["ann"]);
    files.write_rules("a typo\n");
    assert_eq!(node.ctl().run(&["auth", "reload"]).await.code, 1);
    reload(&["ann"], "").await;
    let mut meter = Raw::connect(node.mqtt(), &connect).await;
    assert_eq!(meter.subscribe("a", 1).await, NOT_AUTHORIZED);
    meter.expect_silence().await;
    reload(&["ann"], RULES).await;
    assert_eq!(meter.receive().await.text(), "kept");
    assert_eq!(meter.unsubscribe("a").await, [0]);
}

#[tokio::test]
async fn login_that_cannot_be_enforced_never_falls_back() {
    let (service, mut requests) = Service::with_manual_responses().await;
    let keys = "timeout = '1m'\non_down = 'cached'\nrefused_for = '0s'";
    let it = ConfiguredNode::start(&format!("[auth.http]\nurl = '{}'\n{keys}", service.url())).await;
    let mut login = async |status, answer: Value| {
        let (connect, answer) = (Connect::v5("c").login("ann", "x"), async {
            next_request(&mut requests).await.respond(status, &answer.to_string())
        });
        tokio::join!(Raw::try_connect(it.node.mqtt(), &connect), answer).0.1.code
    };
    for (answer, code) in [
        (
            json!({ "result": "allow", "acl": [{ "permission": "deny", "action": "all", "topic": "#", "qos": 3 }] }),
            0x86,
        ),
        (json!({ "result": "allow", "expire_at": 1_700_000_000_000_u64 }), 0x86),
        (json!({ "result": "DENY" }), 0x88),
        (json!({ "allow": false }), 0x88),
        (json!({ "result": "allow", "acl": { "pub": vec!["a"; 20_000] } }), 0x88),
    ] {
        assert_eq!([login(200, json!({ "result": "allow" })).await, login(DOWN, Value::Null).await], [0, 0]);
        assert_eq!([login(200, answer).await, login(DOWN, Value::Null).await], [code, 0x88]);
    }
}

#[tokio::test]
async fn explain_agrees_with_the_node_of_the_client() {
    let logins = Service::start(|_| (200, r#"{"result":"allow","acl":{"sub":["new"]}}"#.into())).await;
    let is_allowed = |body: &str| body.contains(r#""qos":1"#) && body.contains("acme");
    let service = Service::start(move |body| (if is_allowed(body) { ALLOW } else { DENY }, String::new())).await;
    let keys = "auth.identities = true\nlisteners.tcp.default.tenant = 'acme'\n\
                [[rewrite]]\naction = 'all'\nsource = 'old'\nregex = '^old$'\ndestination = 'new'";
    let text =
        format!("{keys}\n[auth.http]\nurl = '{}'\ntimeout = '1m'\n{}", logins.url(), authz_section(&service, ""));
    let [first, second] = ConfiguredNode::pair(&text).await;
    let mut client = Raw::connect(second.node.mqtt(), &Connect::v5("c").login("ann", "x")).await;
    let explain = async |words: &[&str]| {
        first.node.ctl().run(&[&["authz", "explain", "ann", "subscribe"], words].concat()).await.ok()
    };
    for (filter, qos, is_allowed) in [("old", 0, false), ("old", 1, true), ("other", 1, false)] {
        assert_eq!(client.subscribe(filter, qos).await == qos, is_allowed, "{filter} {qos}");
        let said = explain(&[filter, "--client-id", "@acme:c", "--qos", &qos.to_string()]).await;
        assert_eq!((&said["allowed"], &said["notes"]), (&json!(is_allowed), &json!([])), "{filter} {qos}: {said}");
    }
    let said = explain(&["other", "--tenant", "acme", "--qos", "1"]).await;
    assert!(said["allowed"] == true && said["notes"].to_string().contains("token"), "{said}");
    let shown = first.node.ctl().run(&["clients", "show", "@acme:c"]).await.ok();
    let causes = [0, 1].map(|at| &shown["refusals"][at]["cause"]);
    assert_eq!(causes, ["`authz.http` denies it", "the `acl` of its token or login denies it"]);
}

#[tokio::test]
async fn start_with_an_empty_acl_file_deletes_nothing() {
    let files = AuthFiles::new(&["ann"], "allow all all a\n");
    let mut node = Node::start(files.node().set("auth.identities", "true").set("persistence.backend", "disk")).await;
    let connect = Connect::v5("meter").login("ann", "ann").persistent();
    Raw::connect(node.mqtt(), &connect).await.subscribe("a", 1).await;
    files.write_rules("");
    node.restart().await;
    assert_eq!(Raw::connect(node.mqtt(), &connect).await.unsubscribe("a").await, [0]);
}

#[tokio::test]
async fn subscriptions_are_rechecked_when_cache_expires() {
    let site = Fixture::start("authz.cache_for = '100ms'").await;
    let mut guest = site.guest().await;
    assert_eq!([guest.subscribe("door", 1).await, guest.subscribe("lobby", 1).await], [1, 1]);
    site.set_response_status(DENY);
    wait_for_metric(&site.broker.node, "authorization.subscriptions_revoked", 1).await;
    site.publish("door").await;
    site.publish("lobby").await;
    assert_eq!(guest.receive().await.topic, "lobby");
}

#[tokio::test]
async fn bad_file_blocks_no_revocation_in_another() {
    let (files, service) =
        (AuthFiles::new(&["ann", "bob"], "allow all all #\n"), Service::start(|_| (DENY, String::new())).await);
    let headers = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&headers, "Authorization: x\n").unwrap();
    let options = files.node().set("authz.http.url", &service.url()).set("authz.http.timeout", "1m");
    let node = Node::start(options.set("authz.http.headers_file", &headers.path().display().to_string())).await;
    let login = async |name| Raw::try_connect(node.mqtt(), &Connect::v5(name).login(name, name)).await;
    let reload = async |key| {
        let answer = node.ctl().run(&["auth", "reload"]).await;
        assert!(answer.code == 1 && answer.stderr.contains(key), "{answer:?}");
    };
    let (mut ann, mut bob) = (login("ann").await.0, login("bob").await.0);
    files.write_users(&["bob", "guest"]);
    files.write_rules("deny user guest everything\nallow all all #\n");
    reload("auth.acl_file").await;
    assert_eq!(ann.expect_close().await, Some(NOT_AUTHORIZED));
    assert_eq!([login("guest").await.1.code, bob.try_publish("b", b"").await], [0x86, 0]);
    std::fs::write(files.passwords(), "junk\n").unwrap();
    drop(headers);
    files.write_rules("allow all all a\n");
    reload("headers_file").await;
    assert_eq!([bob.try_publish("a", b"").await, bob.try_publish("b", b"").await], [0, NOT_AUTHORIZED]);
}

/// A CONNECT with a will that is due only when an operator deletes the session.
pub(super) fn with_delayed_will(client_id: &str) -> Connect {
    let will = Will { properties: packet::property_u32(0x18, 3000), ..Will::new("door", client_id) };
    Connect::v5(client_id).persistent().will(will)
}

#[tokio::test]
async fn backend_gets_the_listener_of_a_will_after_a_restart() {
    let mut site = Fixture::start("").await;
    let body = "body = '\"${listener} ${clientid}\"'";
    site.broker.reload(&format!("persistence.backend = 'disk'\n{}", authz_section(&site.service, body))).await;
    for name in ["guest", "other"] {
        Raw::connect(site.broker.node.mqtt(), &with_delayed_will(name)).await;
    }
    site.broker.node.restart().await;
    site.set_response_status(DENY);
    let mut reader = site.reader().await;
    for name in ["guest", "other"] {
        site.broker.node.ctl().run(&["sessions", "delete", name]).await.ok();
        wait_for_metric(&site.broker.node, "packets.publish.auth_error", 1).await;
    }
    assert_eq!(reader.receive().await.text(), "other");
}

#[tokio::test]
async fn revoked_secret_drops_only_its_delayed_messages() {
    let mut it =
        ConfiguredNode::start("auth.identities = true\nauthz.no_match = 'allow'\npersistence.backend = 'disk'").await;
    let mut credentials = Vec::new();
    for command in ["add", "rotate"] {
        let made = it.node.ctl().run(&["users", command, "ann"]).await.ok();
        let connect = Connect::v5("c").login("ann", made["secret"].as_str().unwrap());
        Raw::connect(it.node.mqtt(), &connect).await.publish("$delayed/9999/a", b"", 1).await;
        credentials.push(made["credential"].as_str().unwrap().to_owned());
    }
    it.node.restart().await;
    for (dropped, credential) in (1..).zip(credentials) {
        it.node.ctl().run(&["users", "revoke", "ann", &credential]).await.ok();
        assert_eq!(tests::cluster::metric(&it.node, "packets.publish.auth_error").await, dropped);
    }
}

#[tokio::test]
async fn empty_acl_file_keeps_deny_rules() {
    let files = AuthFiles::new(&["ann"], "deny all all lock\n");
    let node = Node::start(files.node().set("authz.no_match", "allow")).await;
    let mut ann = Raw::connect(node.mqtt(), &Connect::v5("c").login("ann", "ann")).await;
    for (rules, code, answer) in [("", 1, NOT_AUTHORIZED), ("# none\n", 0, 0)] {
        files.write_rules(rules);
        assert_eq!(node.ctl().run(&["auth", "reload"]).await.code, code);
        assert_eq!(ann.try_publish("lock", b"").await, answer);
    }
}

/// A node that asks a service before its password file.
async fn with_service_first(files: &AuthFiles, service: &Service) -> ConfiguredNode {
    let (passwords, rules, url) = (files.passwords(), files.rules(), service.url());
    ConfiguredNode::start(&format!(
        "persistence.backend = 'disk'\nauthz.trust_login = true\n\
         [auth]\nsources = ['http', 'file']\npassword_file = {passwords:?}\nacl_file = {rules:?}\n\
         [auth.http]\nurl = '{url}'\ntimeout = '1m'\non_down = 'next'"
    ))
    .await
}

#[tokio::test]
async fn service_beside_the_password_file_widens_no_access() {
    let files = AuthFiles::new(&["ann", "bob", "eve"], "allow all all #\n");
    let service = Service::start(|body| {
        (if body.contains("eve") { INVALID_RESPONSE } else { DOWN }, r#"{"result":"no"}"#.into())
    })
    .await;
    let it = with_service_first(&files, &service).await;
    let login = async |name| {
        Raw::try_connect(it.node.mqtt(), &Connect::v5(name).login(name, name).will(Will::new("door", name))).await
    };
    assert_eq!(login("eve").await.1.code, 0x88, "an unclear answer is no outage");
    let (mut ann, mut bob) = (login("ann").await.0, login("bob").await.0);
    bob.subscribe("door", 0).await;
    files.write_users(&["bob"]);
    it.node.ctl().run(&["auth", "reload"]).await.ok();
    ann.expect_close().await;
    wait_for_metric(&it.node, "packets.publish.auth_error", 1).await;
    bob.expect_silence().await;
}

#[tokio::test]
async fn external_login_with_local_name_survives_restart() {
    let files = AuthFiles::new(&["ann"], "# nothing\n");
    let service = Service::start(|_| (200, r#"{"result":"allow","acl":{"all":["door"]}}"#.into())).await;
    let (mut it, reader) =
        (with_service_first(&files, &service).await, Connect::v5("r").login("ann", "x").persistent());
    Raw::connect(it.node.mqtt(), &reader).await.subscribe("door", 1).await;
    Raw::connect(it.node.mqtt(), &with_delayed_will("w").login("ann", "x")).await;
    it.node.restart().await;
    it.node.ctl().run(&["auth", "reload"]).await.ok();
    let mut reader = Raw::connect(it.node.mqtt(), &reader).await;
    it.node.ctl().run(&["sessions", "delete", "w"]).await.ok();
    assert_eq!(reader.receive().await.text(), "w");
}

#[tokio::test]
async fn crash_does_not_bring_back_a_denied_will() {
    let (files, service) =
        (AuthFiles::new(&["bob"], "allow all all #\n"), Service::start(|_| (ALLOW, String::new())).await);
    let (mut it, reader) = (with_service_first(&files, &service).await, Connect::v5("r").login("r", "x").persistent());
    let mut device = Raw::connect(
        it.node.mqtt(),
        &Connect::v5("d").login("d", "x").persistent().will(Will { qos: 1, ..Will::new("door", "") }),
    )
    .await;
    files.write_rules("allow all subscribe #\n");
    it.node.ctl().run(&["auth", "reload"]).await.ok();
    wait_for_metric(&it.node, "packets.publish.auth_error", 1).await;
    device.subscribe("stored", 1).await;
    Raw::connect(it.node.mqtt(), &reader).await.subscribe("door", 1).await;
    it.node.restart().await;
    Raw::connect(it.node.mqtt(), &reader).await.expect_silence().await;
}

//! An HTTP service authorizes each topic, and may be slow or down.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};

use serde_json::json;
use tests::cluster::metric;
use tests::http_service::{Request, Service};
use tests::packet::{self, Will, property_u16};
use tests::users::AuthFiles;
use tests::wait::within_max_wait;
use tokio::sync::mpsc::Receiver;

use super::*;

pub(super) fn authz_section(service: &Service, keys: &str) -> String {
    format!("[authz.http]\nurl = '{}'\ntimeout = '1m'\n{keys}\n", service.url())
}

/// The last level of a topic is the answer.
async fn service_deciding_by_topic() -> Service {
    Service::with_handler(|request: Request| {
        let asked: Value = serde_json::from_str(&request.body).unwrap();
        match asked["topic"].as_str().unwrap().split_once('/') {
            Some((first, _)) if first.starts_with('$') => request.respond(500, ""),
            _ => request.respond_with_result(asked["topic"].as_str().unwrap().rsplit('/').next().unwrap()),
        }
    })
    .await
}

async fn service_with_settable_status() -> (Service, Arc<AtomicU16>) {
    let status = Arc::new(AtomicU16::new(204));
    let said = status.clone();
    (Service::start(move |_| (said.load(Relaxed), String::new())).await, status)
}

pub(super) async fn next_request(requests: &mut Receiver<Request>) -> Request {
    within_max_wait("a request", requests.recv()).await.unwrap()
}

pub(super) async fn wait_for_metric(node: &Node, name: &str, wanted: u64) {
    eventually(MAX_WAIT, name, async || {
        let value = metric(node, name).await;
        if value == wanted { Ok(()) } else { Err(value.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn pending_packets_keep_order_and_block_nobody() {
    let (service, mut requests) = Service::with_manual_responses().await;
    let files = AuthFiles::new(&[], "allow all all free\nallow all subscribe #\n");
    let it = ConfiguredNode::start(&format!(
        "auth.acl_file = '{}'\n{}",
        files.rules().display(),
        authz_section(&service, "")
    ))
    .await;
    let (mut reader, mut device) = (it.client("reader").await, it.client("device").await);
    reader.subscribe("#", 0).await;
    let publication = |topic| PublishOut::new(topic, b"", 0, 0).encode(Version::V5);
    device.send(&[["a", "free", "b", "a"].map(publication).concat(), packet::frame(0xE0, &[])].concat()).await;
    drop(device);
    let request = next_request(&mut requests).await;
    let wanted = json!({ "clientid": "device", "peerhost": "127.0.0.1", "action": "publish", "topic": "a", "qos": 0, "retain": false });
    assert_eq!(serde_json::from_str::<Value>(&request.body).unwrap(), wanted);
    it.client("other").await.publish("free", b"other", 1).await;
    assert_eq!(reader.receive().await.payload, b"other");
    request.respond_with_result("allow");
    next_request(&mut requests).await.respond_with_result("deny");
    for topic in ["a", "free", "a"] {
        assert_eq!(reader.receive().await.topic, topic);
    }
}

#[tokio::test]
async fn requests_are_coalesced_and_bounded() {
    let (service, mut requests) = Service::with_manual_responses().await;
    let it = ConfiguredNode::start(&authz_section(&service, "body = '\"${topic}\"'\nconnections = 1\nqueue = 0")).await;
    let mut clients = Vec::new();
    for id in ["a", "b", "c"] {
        let mut client = it.client(id).await;
        client.send(&PublishOut::new("same", b"", 1, 1).encode(Version::V5)).await;
        clients.push(client);
    }
    let request = next_request(&mut requests).await;
    wait_for_metric(&it.node, "authorization.cache_miss", 3).await;
    assert_eq!(it.client("d").await.try_publish("other", b"").await, NOT_AUTHORIZED);
    request.respond_with_result("allow");
    for client in &mut clients {
        assert_eq!(client.expect().await, Packet::Puback(1, 0));
    }
    assert_eq!(metric(&it.node, "authorization.errors").await, 1);
}

#[tokio::test]
async fn waiting_packet_has_no_effect_after_a_takeover() {
    let (service, mut requests) = Service::with_manual_responses().await;
    let it = ConfiguredNode::start(&authz_section(&service, "")).await;
    let (connect, message) = (Connect::v5("d").persistent(), PublishOut::new("a", b"", 2, 7).encode(Version::V5));
    let mut first = Raw::connect(it.node.mqtt(), &connect).await;
    first.send(&packet::subscribe(Version::V5, 1, &[("secret", 1)])).await;
    let late = next_request(&mut requests).await;
    let mut second = Raw::connect(it.node.mqtt(), &connect).await;
    late.respond_with_result("allow");
    second.send(&message).await;
    next_request(&mut requests).await.respond_with_result("allow");
    assert_eq!(second.expect().await, Packet::Pubrec(7, 0));
    assert_eq!(second.unsubscribe("secret").await, [0x11]);
}

#[tokio::test]
async fn service_is_asked_about_the_real_topic() {
    let service = service_deciding_by_topic().await;
    let more = "[[rewrite]]\naction = 'all'\nsource = 'old/#'\nregex = '^old/.*$'\ndestination = 'new/deny'\n\
                [[auto_subscribe]]\ntopic = 'auto/allow'\n[[auto_subscribe]]\ntopic = 'auto/deny'\n";
    let keys = "mqtt.exclusive_subscription = true\nauthz.cache_size = 1\n";
    let it = ConfiguredNode::start(&format!("{keys}{more}{}", authz_section(&service, ""))).await;
    let mut client = it.client("c").await;
    let filters = ["$share/g/a/allow", "$queue/a/deny", "$exclusive/b/allow", "old/allow", "a/ignore", "c/allow"];
    client.send(&packet::subscribe(Version::V5, 9, &filters.map(|filter| (filter, 0)))).await;
    assert_eq!(client.expect().await, Packet::Suback(9, vec![0, 0x87, 0, 0x87, 0x87, 0]));
    assert_eq!([client.unsubscribe("auto/allow").await, client.unsubscribe("auto/deny").await], [[0], [0x11]]);
    for (topic, wanted) in [("$delayed/99/p/allow", 0), ("$delayed/99/p/deny", 0x87), ("old/allow", 0x87)] {
        assert_eq!(client.try_publish(topic, b"").await, wanted, "{topic}");
    }
    for (topic, wanted) in [("p/allow", 0), ("", 0), ("p/deny", 0x87), ("", 0x87)] {
        let aliased = PublishOut { properties: property_u16(0x23, 1), ..PublishOut::new(topic, b"", 1, 1) };
        client.send(&aliased.encode(Version::V5)).await;
        assert_eq!(client.expect().await, Packet::Puback(1, wanted), "{topic}");
    }
    for (topic, wanted) in [("w/allow", 0), ("w/deny", 0x87), ("w/nonsense", 0x88)] {
        let connect = Connect::v5("w").will(Will::new(topic, ""));
        assert_eq!(Raw::try_connect(it.node.mqtt(), &connect).await.1.code, wanted, "{topic}");
    }
    let subscribe = async |filter| it.node.ctl().run(&["subscriptions", "add", "c", filter, "0"]).await.code;
    assert_eq!((subscribe("o/allow").await, subscribe("o/deny").await == 0), (0, false));
}

#[tokio::test]
async fn sources_decide_in_their_order() {
    let (service, files) = (service_deciding_by_topic().await, AuthFiles::new(&[], "allow all all file/#\n"));
    let text =
        |keys: &str| format!("auth.acl_file = '{}'\n{keys}\n{}", files.rules().display(), authz_section(&service, ""));
    let it = ConfiguredNode::start(&text("")).await;
    let mut client = it.client("c").await;
    for (keys, wanted) in [
        ("", [0, 0, 0, 0x87]),
        ("authz.sources = ['http']", [0x87, 0, 0x87, 0x87]),
        ("authz.sources = ['http']\nauthz.no_match = 'allow'", [0x87, 0, 0x87, 0]),
    ] {
        it.reload(&text(keys)).await;
        for (topic, wanted) in ["file/deny", "file/ignore", "file/nonsense", "other/ignore"].into_iter().zip(wanted) {
            assert_eq!(client.try_publish(topic, b"").await, wanted, "{keys}: {topic}");
        }
    }
}

#[tokio::test]
async fn cleared_cache_ends_subscriptions_on_all_nodes() {
    let (service, status) = service_with_settable_status().await;
    let [first, second] =
        ConfiguredNode::pair(&format!("authz.cache_for = '1h'\n{}", authz_section(&service, ""))).await;
    let mut client = second.client("c").await;
    assert_eq!([client.subscribe("a/#", 1).await, client.try_publish("b", b"").await], [1, 0]);
    status.store(403, Relaxed);
    assert_eq!(client.try_publish("b", b"").await, 0);
    first.node.ctl().run(&["authz", "cache-clean", "all", "--timeout", "30s"]).await.ok();
    assert_eq!(client.try_publish("b", b"").await, NOT_AUTHORIZED);
    wait_for_metric(&second.node, "authorization.subscriptions_revoked", 1).await;
}

#[tokio::test]
async fn outage_denies_without_losing_data() {
    let (service, status) = service_with_settable_status().await;
    let text =
        |on_down| format!("authz.cache_for = '0s'\nauthz.on_down = '{on_down}'\n{}", authz_section(&service, ""));
    let it = ConfiguredNode::start(&text("cached")).await;
    let (mut reader, mut device) = (it.client("reader").await, it.client("device").await);
    assert_eq!([reader.subscribe("a", 0).await, device.try_publish("a", b"1").await], [0, 0]);
    status.store(503, Relaxed);
    it.reload(&text("cached")).await;
    assert_eq!([device.try_publish("a", b"2").await, device.try_publish("new", b"").await], [0, NOT_AUTHORIZED]);
    assert_eq!([reader.receive().await.payload, reader.receive().await.payload], [b"1", b"2"]);
    it.wait_for_alarm("`authz.http.url`: it answered 503", true).await;

    let mut old = Raw::connect(it.node.mqtt(), &Connect::v311("old")).await;
    old.send(&PublishOut::new("a", b"", 1, 1).encode(Version::V311)).await;
    assert_eq!(old.next_packet().await, None, "an acknowledgement would lose the message");
    it.node.ctl().run(&["authz", "cache-clean"]).await.ok();
    assert_eq!(device.try_publish("a", b"").await, NOT_AUTHORIZED);

    status.store(204, Relaxed);
    it.client("later").await.publish("a", b"3", 1).await;
    assert_eq!(reader.receive().await.payload, b"3");
}

#[tokio::test]
async fn one_failure_does_not_freeze_the_cache() {
    let (service, mut requests) = Service::with_manual_responses().await;
    let keys = "authz.cache_for = '0s'\nauthz.on_down = 'cached'\nauthz.trust_username = true\n";
    let it = ConfiguredNode::start(&(keys.to_owned() + &authz_section(&service, "connections = 1"))).await;
    let mut device = Raw::connect(it.node.mqtt(), &Connect::v5("d").login("claimed", "")).await;
    let mut other = it.client("other").await;
    let allow = async {
        let request = next_request(&mut requests).await;
        assert!(request.body.contains(r#""username":"claimed""#), "{}", request.body);
        request.respond_with_result("allow");
    };
    assert_eq!(tokio::join!(device.try_publish("a", b""), allow).0, 0);
    // The node repeats a request once if a reused connection ends.
    let hang_up = async {
        loop {
            drop(next_request(&mut requests).await);
        }
    };
    tokio::select! {
        code = other.try_publish("a", b"") => assert_eq!(code, NOT_AUTHORIZED),
        () = hang_up => {}
    }
    assert_eq!(device.try_publish("a", b"").await, 0, "it does not wait for a source that seems to be down");
    next_request(&mut requests).await.respond_with_result("deny");
    tokio::spawn(async move {
        while let Some(request) = requests.recv().await {
            request.respond_with_result("deny");
        }
    });
    eventually(MAX_WAIT, "the new answer", async || {
        if device.try_publish("a", b"").await == NOT_AUTHORIZED { Ok(()) } else { Err("allowed".to_owned()) }
    })
    .await;
}

#[tokio::test]
async fn silent_service_denies_after_its_timeout() {
    let (service, _requests) = Service::with_manual_responses().await;
    let it = ConfiguredNode::start(&authz_section(&service, "").replace("'1m'", "'100ms'")).await;
    assert_eq!(it.client("c").await.subscribe("a", 0).await, NOT_AUTHORIZED);
    it.wait_for_alarm("no answer within 100ms", true).await;
}

#[tokio::test]
async fn cache_clean_covers_pending_requests() {
    let (service, mut requests) = Service::with_manual_responses().await;
    let files = AuthFiles::new(&[], "deny all all other\n");
    let it = ConfiguredNode::start(&format!(
        "auth.acl_file = '{}'\n{}",
        files.rules().display(),
        authz_section(&service, "")
    ))
    .await;
    let mut client = it.client("c").await;
    client.send(&packet::subscribe(Version::V5, 1, &[("a", 0)])).await;
    let outdated = next_request(&mut requests).await;
    it.node.ctl().run(&["authz", "cache-clean"]).await.ok();
    outdated.respond_with_result("allow");
    next_request(&mut requests).await.respond(500, "");
    next_request(&mut requests).await.respond_with_result("allow");
    files.write_rules("a mistake\n");
    assert_eq!(it.node.ctl().run(&["authz", "cache-clean"]).await.code, 1);
    next_request(&mut requests).await.respond_with_result("deny");
    wait_for_metric(&it.node, "authorization.subscriptions_revoked", 1).await;
}

#[tokio::test]
async fn superuser_loses_its_subscriptions_with_its_exemption() {
    let files = AuthFiles::new(&["root", "ann"], "allow all all free\ndeny all all #\n");
    let access = format!(
        "auth.acl_file = '{}'\nauth.password_file = '{}'\n",
        files.rules().display(),
        files.passwords().display()
    );
    let it = ConfiguredNode::start(&format!("{access}authz.superusers = ['root']")).await;
    let login = async |id: &str, name: &str| Raw::connect(it.node.mqtt(), &Connect::v5(id).login(name, name)).await;
    let (mut root, mut ann) = (login("a", "root").await, login("root", "ann").await);
    assert_eq!([root.subscribe("secret", 0).await, ann.subscribe("secret", 0).await], [0, 0x87]);
    assert_eq!(publish(&mut root, "$SYS/a", 1, false).await, 0x87);
    root.subscribe("free", 0).await;
    it.reload(&format!("{access}authz.superusers = ['ann']")).await;
    assert_ne!(publish(&mut ann, "secret", 1, false).await, 0x87);
    publish(&mut ann, "free", 1, false).await;
    assert_eq!(root.receive().await.topic, "free");
}

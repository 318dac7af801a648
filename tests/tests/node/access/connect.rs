//! Who may connect, and who owns a session.

use linux_keyutils::{KeyRing, KeyRingIdentifier};
use tests::cluster::{CONVERGE_TIMEOUT, Cluster};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PINGREQ, Version, Will};
use tests::raw::Raw;
use tests::read::Packet;
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

const ALLOW_ALL: &str = "allow all all #\n";

async fn connack_code(node: &Node, connect: &Connect) -> u8 {
    Raw::try_connect(node.mqtt(), connect).await.1.code
}

#[tokio::test]
async fn login_needs_the_right_password() {
    let files = AuthFiles::new(&["ann"], ALLOW_ALL);
    let node = Node::start(files.node()).await;
    for (version, bad, unauthorised) in [(Version::V31, 4, 5), (Version::V311, 4, 5), (Version::V5, 0x86, 0x87)] {
        let connect = || Connect::new(version, &format!("{version:?}")); // one id would be throttled
        for _ in 0..2 {
            assert_eq!(connack_code(&node, &connect().login("ann", "ann")).await, 0, "{version:?}");
            assert_eq!(connack_code(&node, &connect().login("ann", "wrong")).await, bad, "{version:?}");
            assert_eq!(connack_code(&node, &connect().login("bob", "ann")).await, bad, "{version:?}");
        }
        assert_eq!(connack_code(&node, &connect()).await, unauthorised, "{version:?}: no user name");
    }
    let metrics = node.ctl().run(&["broker", "metrics"]).await.ok();
    assert_eq!(metrics["authentication.success"], 6);
    assert_eq!(metrics["authentication.failure"], 15);
    assert_eq!(metrics["packets.connack.auth_error"], 15);
}

#[tokio::test]
async fn anonymous_listener_refuses_wrong_passwords() {
    let files = AuthFiles::new(&["ann"], ALLOW_ALL);
    let node = Node::start(files.node().set("listeners.tcp.default.allow_anonymous", "true")).await;
    assert_eq!(connack_code(&node, &Connect::v5("c1")).await, 0);
    assert_eq!(connack_code(&node, &Connect::v5("c1").login("ann", "wrong")).await, 0x86);
}

#[tokio::test]
async fn empty_user_name_counts_as_none() {
    let files = AuthFiles::new(&["ann"], "allow user ann all #\nallow all all open/#\n");
    let node = Node::start(files.node().set("listeners.tcp.default.allow_anonymous", "true")).await;
    for (version, denied) in [(Version::V311, 0x80), (Version::V5, 0x87)] {
        for password in [None, Some(Vec::new()), Some(b"ann".to_vec())] {
            let connect = Connect { username: Some(String::new()), password, ..Connect::new(version, "c1") };
            let mut client = Raw::connect(node.mqtt(), &connect).await;
            let granted = (client.subscribe("open/1", 0).await, client.subscribe("closed", 0).await);
            assert_eq!(granted, (0, denied), "{version:?}: it has the rights of anonymous clients");
        }
    }
}

#[tokio::test]
async fn empty_user_name_is_refused_without_anonymous_clients() {
    let files = AuthFiles::new(&["ann"], ALLOW_ALL);
    let node = Node::start(files.node()).await;
    for (version, bad) in [(Version::V31, 4), (Version::V311, 4), (Version::V5, 0x86)] {
        for password in ["", "ann"] {
            let connect = Connect::new(version, &format!("{version:?}")).login("", password);
            assert_eq!(connack_code(&node, &connect).await, bad, "{version:?}");
        }
    }
}

#[tokio::test]
async fn refused_connect_takes_no_session_over() {
    let files = AuthFiles::new(&["ann", "bob"], ALLOW_ALL);
    let node = Node::start(files.node()).await;
    let mut ann = Raw::connect(node.mqtt(), &Connect::v5("c1").login("ann", "ann")).await;
    assert_eq!(connack_code(&node, &Connect::v5("c1").login("ann", "wrong")).await, 0x86);
    assert_eq!(connack_code(&node, &Connect::v5("c1")).await, 0x87);
    for clean in [true, false] {
        let mut thief = Connect::v5("c1").login("bob", "bob");
        thief.clean = clean;
        assert_eq!(connack_code(&node, &thief).await, 0x87, "another user took the client id, clean {clean}");
        thief.version = Version::V311;
        assert_eq!(connack_code(&node, &thief).await, 5, "another user took the client id, clean {clean}");
    }
    ann.expect_silence().await;
    let (_, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5("c1").login("ann", "ann")).await;
    assert!(!connack.session_present);
    assert_eq!(ann.expect_close().await, Some(0x8E), "its own user takes it over");
}

#[tokio::test]
async fn other_user_cannot_resume_a_session() {
    let files = AuthFiles::new(&["ann", "bob"], ALLOW_ALL);
    let node = Node::start(files.node()).await;
    let connect = || Connect::v5("c1").persistent();
    let mut ann = Raw::connect(node.mqtt(), &connect().login("ann", "ann")).await;
    ann.subscribe("secret", 1).await;
    ann.disconnect().await;
    let mut bob = Raw::connect(node.mqtt(), &Connect::v5("c2").login("bob", "bob")).await;
    bob.publish("secret", b"for ann", 1).await;
    assert_eq!(connack_code(&node, &connect().login("bob", "bob")).await, 0x87);
    let (mut ann, connack) = Raw::connect_with_ack(node.mqtt(), &connect().login("ann", "ann")).await;
    assert!(connack.session_present);
    assert_eq!(ann.receive().await.text(), "for ann");
}

#[tokio::test]
async fn denied_will_refuses_the_connect() {
    let files = AuthFiles::new(&["ann"], "allow user ann publish mine/#\n");
    let node = Node::start(files.node()).await;
    let connect = |topic| Connect::v5("c1").login("ann", "ann").will(Will::new(topic, "gone"));
    assert_eq!(connack_code(&node, &connect("yours/x")).await, 0x87);
    assert_eq!(connack_code(&node, &connect("$SYS/x")).await, 0x87);
    assert_eq!(connack_code(&node, &connect("mine/x")).await, 0);
}

#[tokio::test]
async fn will_is_authorized_again_when_sent() {
    let files = AuthFiles::new(&["ann", "bob"], "allow all publish w/#\nallow user bob all #\n");
    let node = Node::start(files.node()).await;
    let mut bob = Raw::connect(node.mqtt(), &Connect::v5("watcher").login("bob", "bob")).await;
    bob.subscribe("#", 0).await;
    let ann = Raw::connect(node.mqtt(), &Connect::v5("c1").login("ann", "ann").will(Will::new("w/x", "gone"))).await;
    files.write_rules("allow user bob all #\n");
    assert_eq!(node.ctl().run(&["auth", "reload"]).await.code, 0);
    ann.abort();
    // If a will is sent, that happens before the client counts as disconnected.
    tests::wait::eventually(tests::wait::MAX_WAIT, "the client is gone", async || {
        let count = node.ctl().run(&["clients", "count"]).await.ok();
        if count["total"] == 1 { Ok(()) } else { Err(count.to_string()) }
    })
    .await;
    bob.publish("after", b"", 1).await;
    let came = bob.ping().await;
    assert!(matches!(&came[..], [Packet::Publish(publish)] if publish.topic == "after"), "{came:?}");
}

/// A node that checks one password at a time, and refuses other clients meanwhile. On a busy machine, a slow check takes
/// longer than the default timeout of a CONNECT.
fn with_one_hash_thread(files: &AuthFiles) -> NodeOptions {
    files.node().set("mqtt.connect_timeout", "5m").set("auth.hash_threads", "1").set("auth.hash_queue", "0")
}

/// Sends the node's CONNECT number `count`, for the user `slow`, and waits until it has arrived.
async fn begin_slow_check(node: &Node, password: &str, count: u64) -> Raw {
    let mut slow = Raw::open(node.mqtt(), Version::V5).await;
    slow.send(&Connect::v5("c2").login("slow", password).encode()).await;
    eventually(MAX_WAIT, "the CONNECT has come", async || {
        let metrics = node.ctl().run(&["broker", "metrics"]).await.ok();
        if metrics["packets.connect.received"] == count { Ok(()) } else { Err(metrics.to_string()) }
    })
    .await;
    slow
}

#[tokio::test]
async fn slow_password_check_delays_nobody_else() {
    let files = AuthFiles::new(&["ann"], ALLOW_ALL);
    files.add_slow_user("slow");
    let node = Node::start(with_one_hash_thread(&files).set("node.workers", "1")).await;
    let mut ann = Raw::connect(node.mqtt(), &Connect::v5("c1").login("ann", "ann")).await;
    let mut slow = begin_slow_check(&node, "slow", 2).await;
    assert_eq!(connack_code(&node, &Connect::v5("c3").login("bob", "bob")).await, 0x89);
    assert_eq!(connack_code(&node, &Connect::v311("c3").login("bob", "bob")).await, 3);
    assert_eq!(connack_code(&node, &Connect::v5("c4").login("ann", "ann")).await, 0, "ann was checked before");
    ann.send(PINGREQ).await;
    assert_eq!(ann.expect().await, Packet::Pingresp);
    let metrics = node.ctl().run(&["broker", "metrics"]).await.ok();
    assert_eq!(metrics["authentication.busy"], 2);
    assert_eq!(metrics["authentication.success"], 2, "all of this while the slow one is checked: {metrics}");
    let minutes = std::time::Duration::from_secs(240);
    tests::wait::eventually(minutes, "the slow one is checked", async || {
        let metrics = node.ctl().run(&["broker", "metrics"]).await.ok();
        if metrics["authentication.success"] == 3 { Ok(()) } else { Err(metrics.to_string()) }
    })
    .await;
    assert!(matches!(slow.expect().await, Packet::Connack(connack) if connack.code == 0));
}

#[tokio::test]
async fn slow_check_ends_with_server_busy() {
    let files = AuthFiles::new(&[], ALLOW_ALL);
    files.add_slow_user("slow");
    let node = Node::start(files.node().set("mqtt.connect_timeout", "100ms")).await;
    assert_eq!(connack_code(&node, &Connect::v5("c1").login("slow", "slow")).await, 0x89);
}

#[tokio::test]
async fn session_belongs_to_its_user_everywhere() {
    let files = AuthFiles::new(&["ann", "bob"], ALLOW_ALL);
    let mut cluster = Cluster::start_with(3, |mut options| {
        options.settings.extend(files.node().settings);
        options
    })
    .await;
    // Enough ids for each node to be the registrar of some.
    let ids: Vec<String> = (0..12).map(|number| format!("device-{number}")).collect();
    let ann = |id: &str| Connect::v5(id).persistent().login("ann", "ann");
    for id in &ids {
        let mut owner = Raw::connect(cluster.nodes[0].mqtt(), &ann(id)).await;
        for thief in [1, 2] {
            for clean in [true, false] {
                let mut connect = Connect::v5(id).login("bob", "bob");
                connect.clean = clean;
                assert_eq!(connack_code(&cluster.nodes[thief], &connect).await, 0x87, "{id} at {thief}, connected");
            }
        }
        owner.expect_silence().await;
        owner.disconnect().await;
        assert_eq!(
            connack_code(&cluster.nodes[1], &Connect::v311(id).login("bob", "bob")).await,
            5,
            "{id}: its session waits"
        );
        let (_ann, connack) = Raw::connect_with_ack(cluster.nodes[0].mqtt(), &ann(id)).await;
        assert!(connack.session_present, "{id}: nothing was taken");
    }
    let (ended, moved, kept) = (&ids[0], &ids[1], &ids[2]);
    // Once ann's session has ended, anybody may use its id.
    let mut clean = ann(ended);
    (clean.clean, clean.properties) = (true, vec![]);
    Raw::connect(cluster.nodes[0].mqtt(), &clean).await.disconnect().await;
    eventually(MAX_WAIT, "the id is free", async || {
        match connack_code(&cluster.nodes[1], &Connect::v5(ended).login("bob", "bob")).await {
            0 => Ok(()),
            code => Err(format!("0x{code:02x}")),
        }
    })
    .await;
    // The session follows its own user.
    assert_eq!(connack_code(&cluster.nodes[2], &ann(moved)).await, 0);
    assert_eq!(connack_code(&cluster.nodes[1], &Connect::v5(moved).login("bob", "bob")).await, 0x87);
    // The node dies, together with its sessions.
    cluster.nodes[0].kill9();
    eventually(CONVERGE_TIMEOUT, "the id of a session that died is free", async || {
        let (_client, connack) =
            Raw::try_connect(cluster.nodes[1].mqtt(), &Connect::v5(kept).login("bob", "bob")).await;
        if connack.code == 0 { Ok(()) } else { Err(format!("0x{:02x}", connack.code)) }
    })
    .await;
}

#[tokio::test]
async fn password_cache_survives_restart() {
    if KeyRing::from_special_id(KeyRingIdentifier::User, true).is_err() {
        return println!("SKIPPED: the kernel has no key rings");
    }
    let (files, data) = (AuthFiles::new(&[], ALLOW_ALL), tempfile::tempdir().unwrap());
    files.add_slow_user("slow");
    let place = data.path().join("data");
    let options = with_one_hash_thread(&files).set("node.data_dir", &place.display().to_string());
    let mut before = Node::start(options.clone()).await;
    let mut first = begin_slow_check(&before, "slow", 1).await.timeout(MAX_WAIT * 15);
    assert!(matches!(first.expect().await, Packet::Connack(connack) if connack.code == 0));
    first.disconnect().await;
    eventually(MAX_WAIT, "the node saves the digest after its CONNACK", async || {
        let saved = std::fs::read(place.join("passwords.brokerd")).unwrap_or_default();
        if saved.is_empty() { Err("the file is missing or empty".to_owned()) } else { Ok(()) }
    })
    .await;
    before.terminate().await;
    let node = Node::start(options).await;
    let _busy = begin_slow_check(&node, "wrong", 1).await;
    assert_eq!(connack_code(&node, &Connect::v5("c1").login("slow", "slow")).await, 0);
    assert_eq!(connack_code(&node, &Connect::v5("c1").login("slow", "Slow")).await, 0x89);
}

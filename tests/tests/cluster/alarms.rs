//! Provokes alarms in a cluster of three. `brokerctl status` at a healthy node names each of them within seconds, with
//! the next command to run. `netns::partitions` covers partitions.

use std::net::TcpStream;
use std::path::Path;

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::Value;
use tests::clock::Clock;
use tests::cluster::{Cluster, wait_for_states};
use tests::http::get;
use tests::node::{Node, NodeOptions, mounts_are_allowed};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::stores::{Backend, StoreServer};
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

/// How often a client does something wrong on each of two nodes. This is more than enough for an alarm.
const REPEATS: usize = 12;

async fn wait_for_alarm(node: &Node, name: &str, subject: &str, next: &str) -> Value {
    provoke_alarm(node, name, subject, next, async || {}).await
}

/// Like [`wait_for_alarm`], for an alarm whose cause must be repeated meanwhile.
async fn provoke_alarm(node: &Node, name: &str, subject: &str, next: &str, mut again: impl AsyncFnMut()) -> Value {
    eventually(MAX_WAIT, &format!("status names {name} of {subject}"), async || {
        again().await;
        let status = node.ctl().run(&["status"]).await.ok();
        let alarms = status["alarms"].as_array().cloned().unwrap_or_default();
        let is_it = |alarm: &Value| {
            let has_next = alarm["next"].as_str().is_some_and(|said| said.contains(next));
            has_next && alarm["name"] == name && alarm["subject"] == subject
        };
        alarms.into_iter().find(is_it).ok_or_else(|| format!("no `{next}` in {status}"))
    })
    .await
}

/// The output of `status --check` once it exits with this code, which requires timely answers from all running nodes.
/// Without the flag, the exit code is 0, because the connected node is up.
async fn status_check(node: &Node, code: i32) -> Value {
    node.ctl().run(&["status"]).await.ok();
    eventually(MAX_WAIT, &format!("status --check exits with {code}"), async || {
        let status = node.ctl().run(&["status", "--check"]).await;
        if status.code == code { Ok(status.json) } else { Err(format!("{}: {}", status.code, status.stdout)) }
    })
    .await
}

async fn doctor_finding(node: &Node, check: &str) -> Value {
    let found = node.ctl().run(&["doctor"]).await.ok();
    let rows = found.as_array().cloned().unwrap_or_default();
    rows.into_iter().find(|row| row["check"] == check).unwrap_or_else(|| panic!("no {check} in {found}"))
}

#[tokio::test]
async fn misbehaving_clients_are_named() {
    let files = AuthFiles::new(&["pump", "fan"], "deny user pump publish secret/#\nallow all all #\n");
    let slow = "listeners.tcp.paced";
    let cluster = Cluster::start_with(3, |options| {
        let options = options.set("auth.password_file", &files.passwords().display().to_string());
        let options = options.set("auth.acl_file", &files.rules().display().to_string());
        let options = options.set("persistence.queue_depth", "10").set("persistence.queue_wait", "0s");
        options.set(&format!("{slow}.bind"), "127.0.0.1:0").set(&format!("{slow}.messages_rate"), "100")
    })
    .await;
    let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
    let pump = |id: &str| Connect::v5(id).login("pump", "pump");

    // Start with what takes a while.
    let mut flooding = Raw::connect(second.listener("tcp:paced"), &pump("flooding")).await;
    flooding.send(&PublishOut::new("any", b"much", 0, 0).encode(Version::V5).repeat(4_000)).await;
    let mut sleeper = Raw::connect(second.mqtt(), &pump("sleeper").persistent()).await;
    sleeper.subscribe("news", 1).await;
    sleeper.abort();
    let mut curious = Raw::connect(third.mqtt(), &pump("curious")).await;
    let mut twins = Vec::new();
    for at in [second, third].into_iter().cycle().take(REPEATS) {
        Raw::try_connect(second.mqtt(), &Connect::v5("rotated").login("fan", "the old one")).await;
        curious.send(&PublishOut::new("secret/door", b"open", 1, 1).encode(Version::V5)).await;
        assert_eq!(curious.expect().await, Packet::Puback(1, 0x87));
        twins.push(Raw::connect(at.mqtt(), &pump("it's twins")).await);
        curious.publish("news", b"news", 1).await;
        Raw::connect(at.mqtt(), &pump("wanderer").persistent()).await.disconnect().await;
    }

    let login = wait_for_alarm(first, "login", "fan", "brokerctl auth reload").await;
    assert_eq!((&login["nodes"][0], &login["severity"]), (&"n2".into(), &"warning".into()));
    let forbidden = wait_for_alarm(first, "forbidden", "curious", "brokerctl auth reload").await;
    assert!(forbidden["what"].as_str().unwrap().contains("publish to `secret/door`"), "{forbidden}");
    wait_for_alarm(first, "client_id", "it's twins", r"brokerctl clients show 'it'\''s twins'").await;
    wait_for_alarm(first, "lost_messages", "sleeper", "brokerctl clients show sleeper").await;
    wait_for_alarm(first, "flood", "flooding", "brokerctl clients show flooding").await;

    let listed = first.ctl().run(&["alarms", "--filter", "name=login", "--columns", "subject,node"]).await.ok();
    assert_eq!(listed, serde_json::json!([{ "subject": "fan", "node": "n2" }]));

    let said = status_check(first, 8).await.to_string();
    assert!(!said.contains("wanderer"), "who goes from node to node throws nobody out: {said}");
    assert_eq!(doctor_finding(first, "login").await["nodes"][0], "n2");
    eventually(MAX_WAIT, "top has who sends most first, and all nodes", async || {
        let top = first.ctl().run(&["top", "--once", "--by", "in"]).await.ok();
        let is_whole = top["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3);
        if is_whole && top["clients"][0]["clientid"] == "flooding" { Ok(()) } else { Err(top.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn stuck_client_is_named_before_losses() {
    let cluster = Cluster::start_with(2, |options| options.set("persistence.queue_depth", "100")).await;
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    // The client acknowledges nothing, and its Receive Maximum is 1. So all other messages wait.
    let window = Connect { properties: vec![33, 0, 1], ..Connect::v5("panel") };
    let mut panel = Raw::connect(second.mqtt(), &window).await;
    panel.subscribe("news", 1).await;
    let mut pump = Raw::connect(second.mqtt(), &Connect::v5("pump")).await;
    for id in 1..=70 {
        pump.send(&PublishOut::new("news", b"news", 1, id).encode(Version::V5)).await;
    }
    let slow = wait_for_alarm(first, "slow_client", "panel", "brokerctl clients show panel").await;
    assert_eq!((&slow["nodes"][0], &slow["severity"]), (&"n2".into(), &"warning".into()));
    assert!(slow["fields"]["queued_messages"].as_u64().unwrap() >= 50, "{slow}");
    assert!(second.log().contains("alarm=\"slow_client\""), "{}", second.log());
    let rows = first.ctl().run(&["clients", "list", "--filter", "clientid=panel"]).await.ok();
    assert_eq!((&rows[0]["connected"], &rows[0]["dropped_msgs"]), (&true.into(), &0.into()), "{rows}");
}

fn expired_certificate(directory: &Path) -> [String; 2] {
    let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let files = [("old.pem", params.self_signed(&key).unwrap().pem()), ("old.key", key.serialize_pem())];
    files.map(|(name, text)| {
        let path = directory.join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    })
}

#[tokio::test]
async fn nodes_with_problems_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let disk = rustix::fs::statvfs(directory.path()).unwrap();
    if disk.f_bavail.saturating_mul(disk.f_frsize) >= 1 << 40 {
        println!("SKIPPED: the disk has more free than a store can be told to leave");
        return;
    }
    let ([certificate, key], late) = (expired_certificate(directory.path()), Clock::with_offset(-20));
    let mut cluster = Cluster::start_with(3, |options| match options.name.as_str() {
        "n2" => options
            .set("persistence.backend", "disk")
            .set("persistence.disk.reserve", "1TiB")
            .set("health.listen", "127.0.0.1:0"),
        "n3" => options
            .with_clock(&late)
            .set("listeners.tls.default.bind", "127.0.0.1:0")
            .set("listeners.tls.default.certificate", &certificate)
            .set("listeners.tls.default.key", &key),
        _ => options,
    })
    .await;
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);

    let certificate = wait_for_alarm(first, "certificate", "tls:default", "brokerctl tls reload").await;
    assert_eq!((&certificate["nodes"][0], &certificate["severity"]), (&"n3".into(), &"critical".into()));

    let clocks = doctor_finding(first, "clocks").await;
    assert!(clocks["what"].as_str().unwrap().ends_with("ahead of n3"), "{clocks}");

    let kept = async || drop(Raw::try_connect(second.mqtt(), &Connect::v5("kept").persistent()).await);
    let full = provoke_alarm(first, "store_full", "disk", "df -h", kept).await;
    assert_eq!(full["nodes"], serde_json::json!(["n2"]));
    assert_eq!(doctor_finding(first, "disk_room").await["nodes"][0], "n2");
    eventually(MAX_WAIT, "balancers are sent to where there is room", async || {
        match get(second.health(), "/readyz").await {
            Some((503, why)) if why.starts_with("store full") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;

    cluster.nodes[2].kill9();
    let first = &cluster.nodes[0];
    eventually(MAX_WAIT, "one trouble, seen by two", async || {
        let dead = wait_for_alarm(first, "member_down", "n3", "brokerctl cluster status").await;
        if dead["nodes"] == serde_json::json!(["n1", "n2"]) { Ok(()) } else { Err(dead.to_string()) }
    })
    .await;
    status_check(first, 9).await;
    let table = first.ctl().table(&["status"]).await.stdout;
    assert!(table.starts_with("Node 'n1' ") && !table.contains("-> brokerctl cluster force-leave"), "{table}");
    assert!(table.replace("\n  ", " ").contains("start it again"), "{table}");
    assert!(table.lines().all(|line| line.len() <= 80), "{table}");

    cluster.nodes[2].restart().await;
    wait_for_states(&cluster.nodes[0], &[("n3", "up")]).await;
    let history = async || cluster.nodes[0].ctl().run(&["alarms", "history", "--node", "n1"]).await.ok();
    eventually(MAX_WAIT, "it is history", async || {
        let past = history().await;
        let is_it = |row: &&Value| row["name"] == "member_down" && row["until"].as_u64() >= row["since"].as_u64();
        past.as_array().and_then(|rows| rows.iter().find(is_it)).map(drop).ok_or_else(|| past.to_string())
    })
    .await;
}

#[tokio::test]
async fn graceful_stop_raises_no_alarm() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[2].terminate().await;
    wait_for_states(&cluster.nodes[0], &[("n3", "down")]).await;
    let status = status_check(&cluster.nodes[0], 0).await;
    assert_eq!(status["alarms"], serde_json::json!([]));
    assert_eq!(status["nodes"][2]["state"], "down", "and is shown all the same");
}

#[tokio::test]
async fn wrong_secret_raises_alarms_on_both_sides() {
    let cluster = Cluster::start(3).await;
    let (first, seed) = (&cluster.nodes[0], cluster.nodes[1].cluster());
    let options =
        NodeOptions { secret: Some("a secret of another cluster".into()), ..NodeOptions::clustered("late", &[seed]) };
    let options = options.set("cluster.join_timeout", "500ms").set("health.listen", "127.0.0.1:0");
    let late = Node::start(options).await;
    let alone = wait_for_alarm(&late, "alone", "late", "brokerctl cluster secrets reload").await;
    assert!(alone["what"].as_str().unwrap().contains("refused the cluster secret"), "{alone}");
    let stranger = wait_for_alarm(first, "stranger", "127.0.0.1", "brokerctl cluster secrets reload").await;
    assert_eq!(stranger["nodes"], serde_json::json!(["n2"]));
    let (status, why) = get(late.health(), "/readyz").await.unwrap();
    assert!(status == 503 && why.contains("refused the cluster secret"), "{status} {why}");
}

#[tokio::test]
async fn peer_with_wrong_secret_spares_readiness() {
    let place = tests::ports::free();
    let served = |options: NodeOptions| options.set("cluster.join_timeout", "1s").set("health.listen", "127.0.0.1:0");
    let first = Node::start(served(NodeOptions::clustered("first", &[place]))).await;
    assert_eq!(get(first.health(), "/readyz").await.map(|it| it.0), Some(200), "its only seed is down");
    let second = NodeOptions { cluster_bind: place, ..NodeOptions::clustered("second", &[first.cluster()]) };
    let second =
        Node::start(served(NodeOptions { secret: Some("a secret of another cluster".into()), ..second })).await;
    wait_for_alarm(&second, "alone", "second", "brokerctl cluster secrets reload").await;
    wait_for_alarm(&first, "stranger", "127.0.0.1", "brokerctl cluster secrets reload").await;
    let ready = async |node: &Node| get(node.health(), "/readyz").await.map(|it| it.0);
    assert_eq!((ready(&first).await, ready(&second).await), (Some(200), Some(503)));
}

/// Changes the limit of a running process, like the `prlimit --pid` that `doctor` suggests.
fn set_file_limit(node: &Node, files: u64) {
    let pid = Pid::from_raw(i32::try_from(node.pid()).unwrap());
    prlimit(pid, Resource::Nofile, Rlimit { current: Some(files), maximum: Some(1_024) }).unwrap();
}

#[tokio::test]
async fn node_without_descriptors_recovers() {
    if !mounts_are_allowed() {
        return;
    }
    let limited =
        |options: NodeOptions| if options.name == "n3" { options.with_mounts("ulimit -n 1024") } else { options };
    let cluster = Cluster::start_with(3, limited).await;
    let (first, third) = (&cluster.nodes[0], &cluster.nodes[2]);
    assert!(third.log().contains("the process may open only 1024 files"), "its start said so: {}", third.log());
    set_file_limit(third, 128);
    third.ctl().run(&["listeners", "restart", "tcp:default"]).await.ok();
    let _crowd: Vec<TcpStream> = (0..120).map(|_| TcpStream::connect(third.mqtt()).unwrap()).collect();
    let more = async || drop(TcpStream::connect(third.mqtt()));
    provoke_alarm(first, "descriptors", "clients", "brokerctl listeners --node n3", more).await;
    let found = first.ctl().run(&["doctor", "--node", "n3"]).await.ok().to_string();
    assert!(found.contains("the process may open only 128 files") && found.contains("prlimit --pid"), "{found}");
    set_file_limit(third, 1_024);
    Raw::connect(third.mqtt(), &Connect::v5("late")).await.disconnect().await;
}

#[tokio::test]
async fn store_outage_is_one_cluster_alarm() {
    let mut server = StoreServer::start(Backend::Redis);
    let cluster =
        Cluster::start_with(3, |options| server.options(options).set("persistence.redis.timeout", "1s")).await;
    server.kill();
    let first = &cluster.nodes[0];
    let kept = async || {
        for node in &cluster.nodes {
            let mut client = Raw::open(node.mqtt(), Version::V5).await;
            client.send(&Connect::v5("kept").persistent().encode()).await;
        }
    };
    let down = provoke_alarm(first, "store_down", "redis", "brokerctl conf show persistence", kept).await;
    assert_eq!(down["severity"], "critical");
    assert!(doctor_finding(first, "store_down").await["what"].as_str().unwrap().contains("redis"));
    server.restart();
}

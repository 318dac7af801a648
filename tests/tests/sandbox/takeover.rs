//! Sessions that follow their client if each node has its own store, in memory or on disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tests::packet::{self, Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::sandbox::Sandbox;
use tests::wait::{MAX_WAIT, eventually, spawn_all, within_max_wait};

const MEMORY: &[&str] = &["persistence.backend=memory"];
const DISK: &[&str] = &["persistence.backend=disk"];

async fn session_moves_completely(settings: &[&str], is_live: bool) {
    let sandbox = Sandbox::start_with(2, settings).await;
    let mut panel = sandbox.new_session(0, "panel").await;
    panel.subscribe("t/#", 2).await;
    let mut pump = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("pump")).await;
    pump.publish("t/1", b"acknowledged", 1).await;
    panel.receive().await;
    pump.publish("t/1", b"in flight", 1).await;
    let sent = panel.expect_publish().await;
    assert!(!sent.dup);
    let mut before = Some(panel);
    if !is_live {
        before.take().unwrap().abort();
        pump.publish("t/1", b"queued", 1).await;
        pump.publish("t/2", b"once", 2).await;
    }
    let mut panel = sandbox.resume_session(1, "panel").await;
    if let Some(mut before) = before {
        assert_eq!(before.expect_close().await, Some(0x8e), "the old connection is taken over");
    }
    let again = panel.receive().await;
    assert_eq!((again.text(), again.dup, again.id), ("in flight", true, sent.id));
    if !is_live {
        assert_eq!(panel.receive().await.text(), "queued");
        assert_eq!(panel.receive().await.text(), "once");
    }
    pump.publish("t/1", b"live", 1).await;
    assert_eq!(panel.receive().await.text(), "live", "its subscriptions have moved too");
    let mut near = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("near")).await;
    near.publish("t/1", b"from where it was", 2).await;
    assert_eq!(panel.receive().await.text(), "from where it was");
    panel.expect_silence().await;
    // Now back to the first node.
    panel.abort();
    near.publish("t/1", b"meanwhile", 1).await;
    let mut panel = sandbox.resume_session(0, "panel").await;
    assert_eq!(panel.receive().await.text(), "meanwhile");
    panel.expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offline_session_in_memory_follows_its_client() {
    session_moves_completely(MEMORY, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_message_respects_no_local_elsewhere() {
    const NO_LOCAL: u8 = 1 << 2;
    let sandbox = Sandbox::start_with(2, MEMORY).await;
    let mut panel = sandbox.new_session(0, "panel").await;
    panel.subscribe("t/#", 1 | NO_LOCAL).await;
    panel.publish("$delayed/2/t/own", b"", 1).await;
    panel.abort();
    let mut panel = sandbox.resume_session(1, "panel").await;
    let mut pump = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("pump")).await.timeout(MAX_WAIT * 3);
    pump.subscribe("t/own", 1 | NO_LOCAL).await;
    assert_eq!(pump.receive().await.topic, "t/own", "other clients get it");
    pump.publish("t/next", b"", 1).await;
    assert_eq!(panel.receive().await.topic, "t/next");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offline_session_on_disk_follows_its_client() {
    session_moves_completely(DISK, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_session_in_memory_follows_its_client() {
    session_moves_completely(MEMORY, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_session_on_disk_follows_its_client() {
    session_moves_completely(DISK, true).await;
}

/// The session's record is sent in pieces.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_with_many_long_subscriptions_follows_its_client() {
    let sandbox = Sandbox::start_with(2, DISK).await;
    let mut panel = sandbox.new_session(0, "panel").await;
    for number in 0..10 {
        panel.subscribe(&format!("{number}/{}", "x".repeat(60_000)), 1).await;
    }
    panel.subscribe("t", 1).await;
    panel.abort();
    let mut pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump")).await;
    pump.publish("t", b"queued", 1).await;
    let mut panel = sandbox.resume_session(1, "panel").await;
    assert_eq!(panel.receive().await.text(), "queued");
    pump.publish(&format!("9/{}", "x".repeat(60_000)), b"live", 1).await;
    assert_eq!(panel.receive().await.text(), "live");
}

/// Three nodes, and a publisher that does not wait. The client moves again and again while messages are in flight.
/// Returns its last connection.
pub(crate) async fn check_rapid_takeovers(sandbox: &Sandbox) -> Raw {
    const COUNT: u32 = 600;
    const WINDOW: usize = 20;
    let mut panel = sandbox.new_session(0, "panel").await;
    panel.subscribe("t", 1).await;
    let address = sandbox.nodes[2].mqtt;
    let publishing = tokio::spawn(async move {
        let mut pump = Raw::connect(address, &Connect::v5("pump")).await.timeout(MAX_WAIT * 3);
        for first in (0..COUNT).step_by(WINDOW) {
            let numbers = first..COUNT.min(first + WINDOW as u32);
            for number in numbers.clone() {
                let payload = number.to_string();
                let publish = PublishOut::new("t", payload.as_bytes(), 1, 1 + u16::try_from(number).unwrap());
                pump.send(&publish.encode(Version::V5)).await;
            }
            for _ in numbers {
                assert!(matches!(pump.expect().await, Packet::Puback(_, 0)));
            }
        }
    });
    let (mut next, mut moves) = (0, 0);
    while next < COUNT {
        for _ in 0..20 {
            if next == COUNT {
                break;
            }
            let publish = panel.expect_publish().await;
            let number: u32 = publish.text().parse().unwrap();
            assert!(number <= next, "{next} was lost, or came after {number} ({moves} moves)");
            assert!(number == next || publish.dup, "{number} came twice, though it was acknowledged ({moves} moves)");
            panel.complete_delivery(&publish).await;
            next = next.max(number + 1);
        }
        if next == COUNT {
            // A PINGRESP shows that the node has read the last PUBACKs. A takeover before that rightly repeats messages.
            panel.ping().await;
        }
        moves += 1;
        panel = sandbox.resume_session(moves % 3, "panel").await;
    }
    publishing.await.unwrap();
    assert!(moves >= 10, "{moves} takeovers");
    panel
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rapid_takeovers_lose_nothing_in_memory() {
    check_rapid_takeovers(&Sandbox::start_with(3, MEMORY).await).await.expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rapid_takeovers_lose_nothing_on_disk() {
    check_rapid_takeovers(&Sandbox::start_with(3, DISK).await).await.expect_silence().await;
}

/// Moves messages that were received at QoS 2 but not released, and others that were sent but not completed.
async fn check_qos_2_state_moves(settings: &[&str]) {
    let sandbox = Sandbox::start_with(2, settings).await;
    let mut panel = sandbox.new_session(0, "panel").await;
    panel.subscribe("t", 2).await;
    let mut pump = sandbox.new_session(0, "pump").await;
    let publish = PublishOut::new("t", b"once", 2, 7);
    pump.send(&publish.encode(Version::V5)).await;
    assert!(matches!(pump.expect().await, Packet::Pubrec(7, 0)));
    pump.abort();
    let sent = panel.expect_publish().await;
    panel.send(&packet::acknowledge(0x50, sent.id)).await;
    assert!(matches!(panel.expect().await, Packet::Pubrel(id, 0) if id == sent.id));
    panel.abort();
    let mut pump = sandbox.resume_session(1, "pump").await;
    pump.publish_packet(publish.duplicate()).await;
    pump.publish("t", b"next", 2).await;
    let mut panel = sandbox.resume_session(1, "panel").await;
    assert!(matches!(panel.expect().await, Packet::Pubrel(id, 0) if id == sent.id), "PUBREL is resent");
    panel.send(&packet::acknowledge(0x70, sent.id)).await;
    assert_eq!(panel.receive().await.text(), "next", "the repeated PUBLISH is not routed again");
    panel.expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn qos_2_is_exactly_once_across_nodes() {
    check_qos_2_state_moves(MEMORY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn qos_2_is_exactly_once_across_nodes_on_disk() {
    check_qos_2_state_moves(DISK).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clean_start_on_another_node_ends_the_session_everywhere() {
    let sandbox = Sandbox::start_with(2, MEMORY).await;
    let mut panel = sandbox.new_session(0, "panel").await;
    panel.subscribe("t", 1).await;
    panel.abort();
    Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("panel")).await.disconnect().await;
    let mut panel = sandbox.new_session(0, "panel").await;
    let mut pump = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("pump")).await;
    pump.publish("t", b"to nobody", 1).await;
    panel.expect_silence().await;
}

/// The queue is longer than a page, and one message is larger than a page.
async fn check_long_queue_moves(settings: &[&str]) {
    const COUNT: u32 = 3_000;
    let bounds = ["persistence.queue_depth=10000", "persistence.queue_bytes=100000000"];
    let settings: Vec<&str> = settings.iter().chain(&bounds).copied().collect();
    let sandbox = Sandbox::start_with(2, &settings).await;
    let mut panel = sandbox.new_session(0, "panel").await;
    panel.subscribe("t", 1).await;
    panel.abort();
    let mut pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump")).await.timeout(MAX_WAIT * 6);
    let payload = |number: u32| match number {
        1_000 => vec![b'x'; 900_000],
        _ => format!("{number:0300}").into_bytes(),
    };
    for first in (0..COUNT).step_by(20) {
        for number in first..first + 20 {
            let payload = payload(number);
            let publish = PublishOut::new("t", &payload, 1, 1 + u16::try_from(number).unwrap());
            pump.send(&publish.encode(Version::V5)).await;
        }
        for _ in 0..20 {
            assert!(matches!(pump.expect().await, Packet::Puback(_, 0)));
        }
    }
    let mut panel = sandbox.resume_session(1, "panel").await;
    for number in 0..COUNT {
        let publish = panel.receive().await;
        assert!(publish.payload == payload(number), "{number} is not {:.20}", publish.text());
    }
    panel.expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_queue_moves_in_pages_in_memory() {
    check_long_queue_moves(MEMORY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_queue_moves_in_pages_on_disk() {
    check_long_queue_moves(DISK).await;
}

/// Thirty connections of one client at three nodes at once. One remains, and has the session.
async fn check_connect_storm(settings: &[&str]) {
    let sandbox = Sandbox::start_with(3, settings).await;
    let mut panel = sandbox.new_session(0, "panel").await;
    panel.subscribe("t", 1).await;
    panel.abort();
    let mut pump = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("pump")).await;
    pump.publish("t", b"queued", 1).await;
    let (text_tx, mut text) = tokio::sync::mpsc::channel(64);
    let open = Arc::new(AtomicUsize::new(30));
    for number in 0..30 {
        let (address, text, open) = (sandbox.nodes[number % 3].mqtt, text_tx.clone(), open.clone());
        tokio::spawn(async move {
            let mut raw = Raw::open(address, Version::V5).await.timeout(MAX_WAIT * 6);
            raw.send(&Connect::v5("panel").persistent().encode()).await;
            while let Some(packet) = raw.next_packet().await {
                if let Packet::Publish(publish) = packet {
                    let _ = text.send(publish.text().to_owned()).await;
                    raw.complete_delivery(&publish).await;
                }
            }
            open.fetch_sub(1, Ordering::Relaxed);
        });
    }
    eventually(MAX_WAIT * 6, "one connection stays", async || match open.load(Ordering::Relaxed) {
        1 => Ok(()),
        open => Err(format!("{open} are open")),
    })
    .await;
    let mut seen = Vec::new();
    pump.publish("t", b"after the storm", 1).await;
    while seen.last().is_none_or(|last| last != "after the storm") {
        seen.push(within_max_wait("a message", text.recv()).await.unwrap());
    }
    assert_eq!(seen.iter().filter(|text| *text == "after the storm").count(), 1, "{seen:?}");
    assert!(seen.iter().any(|text| text == "queued"), "{seen:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connect_storm_leaves_one_in_memory() {
    check_connect_storm(MEMORY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connect_storm_leaves_one_on_disk() {
    check_connect_storm(DISK).await;
}

/// Many clients change nodes at once. `BROKERD_TEST_CLIENTS` sets their number, which is 10,000 in `tests/nightly`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_clients_change_nodes_at_once() {
    let count = std::env::var("BROKERD_TEST_CLIENTS").ok().and_then(|text| text.parse().ok()).unwrap_or(200);
    let sandbox = Sandbox::start_with(3, MEMORY).await;
    let timeout = MAX_WAIT * 3 + Duration::from_millis(5 * count as u64);
    let mut pump = Raw::connect(sandbox.nodes[2].mqtt, &Connect::v5("pump")).await.timeout(timeout);
    for number in 0..count {
        let mut client = sandbox.new_session(number % 3, &format!("c-{number}")).await;
        client.subscribe(&format!("t/{number}"), 1).await;
        client.abort();
        pump.publish(&format!("t/{number}"), number.to_string().as_bytes(), 1).await;
    }
    let moves = |number: usize| {
        let address = sandbox.nodes[(number + 1) % 3].mqtt;
        async move {
            let connect = Connect::v5(&format!("c-{number}")).persistent();
            let (client, connack) = Raw::connect_with_ack(address, &connect).await;
            assert!(connack.session_present, "c-{number}");
            assert_eq!(client.timeout(timeout).receive().await.text(), number.to_string());
        }
    };
    for first in (0..count).step_by(500) {
        spawn_all((first..count.min(first + 500)).map(moves)).await;
    }
}

/// A node that leaves hands over its offline sessions.
async fn hand_over_offline_sessions(settings: &[&str]) {
    let sandbox = Sandbox::start_with(2, settings).await;
    let mut pump = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("pump")).await;
    for number in 0..5 {
        let mut client = sandbox.new_session(0, &format!("c-{number}")).await;
        client.subscribe("t", 1).await;
        client.abort();
    }
    let staying = sandbox.new_session(0, "staying").await;
    pump.publish("t", b"queued", 1).await;
    let workers = &sandbox.nodes[0].workers;
    let all = async || {
        let (mut all, mut from) = (Vec::new(), None);
        loop {
            let (page, next) = workers.offline(from, 3).await;
            all.extend(page);
            from = next;
            if from.is_none() {
                return all;
            }
        }
    };
    eventually(MAX_WAIT, "five sessions are offline", async || match all().await.len() {
        5 => Ok(()),
        count => Err(format!("{count}")),
    })
    .await;
    for client_id in all().await {
        assert!(workers.give(&client_id, "s1").await, "{client_id}");
    }
    assert!(!workers.give(&Arc::from("staying"), "s1").await, "its client is connected");
    assert!(!workers.give(&Arc::from("c-0"), "s1").await, "it has moved already");
    eventually(MAX_WAIT, "no offline session is left", async || match workers.count().await.total {
        1 => Ok(()),
        count => Err(format!("{count}")),
    })
    .await;
    pump.publish("t", b"afterwards", 1).await;
    for number in 0..5 {
        let mut client = sandbox.resume_session(1, &format!("c-{number}")).await;
        assert_eq!(client.receive().await.text(), "queued");
        assert_eq!(client.receive().await.text(), "afterwards");
    }
    staying.disconnect().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_sessions_are_handed_over_in_memory() {
    hand_over_offline_sessions(MEMORY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_sessions_are_handed_over_on_disk() {
    hand_over_offline_sessions(DISK).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exclusive_subscription_moves_with_its_session() {
    let settings = [MEMORY, &["mqtt.exclusive_subscription=true"]].concat();
    let sandbox = Sandbox::start_with(2, &settings).await;
    let mut panel = sandbox.new_session(0, "panel").await;
    assert_eq!(panel.subscribe("$exclusive/t", 1).await, 1);
    let mut panel = sandbox.resume_session(1, "panel").await;
    let mut rival = sandbox.new_session(0, "rival").await;
    assert_eq!(rival.subscribe("$exclusive/t", 1).await, 0x97);
    rival.publish("t", b"to one", 1).await;
    assert_eq!(panel.receive().await.text(), "to one");
    panel.disconnect().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rival_gets_no_exclusive_subscription_during_a_move() {
    for store in [MEMORY, DISK] {
        let sandbox = Sandbox::start_with(2, &[store, &["mqtt.exclusive_subscription=true"]].concat()).await;
        let mut panel = sandbox.new_session(0, "panel").await;
        assert_eq!(panel.subscribe("$exclusive/t", 1).await, 1);
        let keep_trying = async |node: usize| {
            let mut rival = sandbox.new_session(node, &format!("rival-{node}")).await;
            while rival.subscribe("$exclusive/t", 1).await == 0x97 {}
        };
        let move_around = async {
            let mut publisher = sandbox.new_session(0, "publisher").await;
            for round in 1..=20 {
                panel = sandbox.resume_session(round % 2, "panel").await;
                publisher.publish("t", round.to_string().as_bytes(), 1).await;
                // An acknowledgement may be lost with the former connection.
                while panel.receive().await.text() != round.to_string() {}
            }
        };
        tokio::select! {
            () = keep_trying(0) => panic!("the rival on the first node has the filter"),
            () = keep_trying(1) => panic!("the rival on the second node has the filter"),
            () = move_around => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn return_to_another_node_cancels_the_will() {
    let sandbox = Sandbox::start_with(2, MEMORY).await;
    let mut watcher = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("watcher")).await;
    watcher.subscribe("will", 1).await;
    let delay = packet::property_u32(0x18, 100);
    let will = packet::Will { properties: delay, ..packet::Will::new("will", "gone") };
    let connect = Connect::v5("panel").persistent().will(will);
    Raw::connect(sandbox.nodes[0].mqtt, &connect).await.abort();
    let mut panel = sandbox.resume_session(1, "panel").await;
    eventually(MAX_WAIT, "the old node has no session", async || match sandbox.nodes[0].workers.count().await.total {
        0 => Ok(()),
        count => Err(format!("{count} sessions")),
    })
    .await;
    watcher.expect_silence().await;
    panel.ping().await;
}

/// If both nodes stopped with the session, its client would get the queue twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_awaits_the_confirmation_of_a_node_that_drains_too() {
    let sandbox = Sandbox::start_with(2, &["persistence.backend=disk", "persistence.replicas=0"]).await;
    let [first, second] = &sandbox.nodes[..] else { unreachable!() };
    let mut member = sandbox.new_session(0, "member").await;
    member.subscribe("$share/workers/jobs", 2).await; // a member moves alone, and is confirmed later
    member.disconnect().await;
    sandbox.slow_down(0, 1, Duration::from_millis(100));
    let drain_second = async {
        eventually(MAX_WAIT, "the session is on its way", async || {
            (second.workers.count().await.total == 1).then_some(()).ok_or_else(String::new)
        })
        .await;
        second.ctl().run(&["node", "drain", "--no-wait"]).await.ok();
    };
    let ctl = first.ctl();
    let (drained, ()) = tokio::join!(ctl.run(&["node", "drain"]), drain_second);
    drained.ok();
    assert_eq!((first.workers.count().await.total, second.workers.count().await.total), (0, 1));
}

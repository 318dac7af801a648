//! An outage of the store's server during a commit, whose result is then unknown. All acknowledged messages must
//! arrive, those with QoS 2 exactly once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use brokerd_base::metrics::Counter;
use store::{Settings, State, Store};
use tokio::sync::Semaphore;

use super::packets::*;
use super::slow_store::{DROPS_REQUESTS, DROPS_RESPONSES, LINK_UP, SlowBackend};
use super::*;

const Q2: Qos = Qos::ExactlyOnce;
const V311: Version = Version::V311;

/// A node, and the state of its connection to the server.
fn node() -> (Node, Arc<AtomicU8>, Arc<Store>) {
    let link = Arc::new(AtomicU8::new(LINK_UP));
    let backend = SlowBackend { link: link.clone(), ..SlowBackend::new(Arc::new(Semaphore::new(1))) };
    let settings = Settings { timeout: Duration::from_millis(100), ..Settings::default() };
    let store = Arc::new(Store::embedded(Arc::new(backend), settings).unwrap());
    (Node::with_store(store.clone()), link, store)
}

fn persistent(version: Version, id: &'static str) -> Connect {
    Connect { client_id: id, ..Connect::persistent(version) }
}

/// Publishes a QoS 2 message during an outage, which may prevent its commit. The publisher gets no answer or an error,
/// and repeats the message.
fn assert_exactly_once(version: Version, receiver_at: u16, trouble: u8) {
    let (node, link, _) = node();
    let receiver = node.client_id_on_worker(receiver_at, "receiver");
    node.client(persistent(V5, receiver)).subscribe("t", 2);
    let publisher = persistent(version, node.client_id_on_worker(0, "publisher"));
    let mut first = node.client(publisher.clone());

    link.store(trouble, Ordering::Release);
    first.send(publish(version, Q2, 1, "x"));
    let end = (version == V5).then(|| "DISCONNECT 0x83".to_owned());
    assert_eq!(first.next().map(|line| line.chars().take(15).collect()), end, "it is not acknowledged");
    assert!(node.metric(Counter::StoreLate) > 0);

    link.store(LINK_UP, Ordering::Release);
    let mut again = node.client(publisher);
    again.send(publish_dup(version, Q2, 1, "x"));
    assert_eq!(again.line(), "PUBREC #1");
    again.send(pubrel(1));
    assert_eq!(again.line(), "PUBCOMP #1");
    let came = node.client(persistent(V5, receiver)).until_pong();
    assert_eq!(came.iter().filter(|line| line.starts_with("PUBLISH")).count(), 1, "{came:?}");
}

#[test]
fn lost_request_delivers_once() {
    for version in [V5, V311] {
        assert_exactly_once(version, 0, DROPS_REQUESTS);
    }
}

#[test]
fn lost_response_delivers_once() {
    for version in [V5, V311] {
        assert_exactly_once(version, 0, DROPS_RESPONSES);
    }
}

#[test]
fn outage_delivers_once_across_workers() {
    for (version, trouble) in
        [(V5, DROPS_REQUESTS), (V311, DROPS_REQUESTS), (V5, DROPS_RESPONSES), (V311, DROPS_RESPONSES)]
    {
        assert_exactly_once(version, 1, trouble);
    }
}

#[test]
fn outage_delays_message_without_duplicate() {
    for trouble in [DROPS_REQUESTS, DROPS_RESPONSES] {
        let (node, link, store) = node();
        let receiver = persistent(V5, node.client_id_on_worker(0, "receiver"));
        let mut there = node.client(receiver.clone());
        there.subscribe("t", 2);
        let mut publisher = node.client(persistent(V311, node.client_id_on_worker(0, "publisher")));
        link.store(trouble, Ordering::Release);
        publisher.send(publish(V311, Q2, 1, "x"));
        assert_eq!(publisher.next(), None);
        let heard: Vec<String> = std::iter::from_fn(|| there.next()).collect();
        assert!(!heard.iter().any(|line| line.starts_with("PUBLISH")), "it is not known to be kept: {heard:?}");
        link.store(LINK_UP, Ordering::Release);
        // Until then, a CONNECT that needs the store is refused.
        node.wait_until("the store answers again", || store.state() == State::Ok);
        let came = node.client(receiver).until_pong();
        assert_eq!(came.iter().filter(|line| line.starts_with("PUBLISH")).count(), 1, "{came:?}");
    }
}

#[test]
fn clean_session_connects_during_outage() {
    let (node, link, store) = node();
    let mut publisher = node.client(persistent(V311, "publisher"));
    link.store(DROPS_REQUESTS, Ordering::Release);
    publisher.send(publish(V311, Q2, 1, "x"));
    node.wait_until("the store is down", || matches!(store.state(), State::Down(_)));
    // The retained message changes the store in the turn of the CONNECT, the SUBSCRIBE and the UNSUBSCRIBE.
    let packets: [&[u8]; 4] = [
        b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01c",
        b"\x31\x04\0\x01rx",
        b"\x82\x06\0\x01\0\x01t\0",
        b"\xa2\x05\0\x02\0\x01u",
    ];
    let mut client = node.unconnected_client(V311);
    client.send(packets.concat());
    let mut answers = [client.line(), client.line(), client.line()];
    answers.sort();
    assert_eq!(answers.each_ref().map(|line| line.split(' ').next().unwrap()), ["CONNACK", "SUBACK", "UNSUBACK"]);
    link.store(LINK_UP, Ordering::Release);
}

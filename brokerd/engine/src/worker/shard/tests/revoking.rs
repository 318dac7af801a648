//! Revoked permissions, and the messages that are already queued for the affected clients.

use brokerd_base::metrics::Counter;
use mqtt::Tags;
use mqtt::packet::Subscription;
use mqtt::session::Delivery;
use store::{Settings, Store, Stored};

use super::packets::*;
use super::*;
use crate::worker::journal::records;
use crate::worker::shard::superseded;

const ALLOW_ALL: &str = "allow all all #\n";

struct AclFile(tempfile::TempDir);

impl AclFile {
    fn new() -> Self {
        let rules = Self(tempfile::tempdir().unwrap());
        rules.write(ALLOW_ALL);
        rules
    }

    fn path(&self) -> std::path::PathBuf {
        self.0.path().join("acl")
    }

    fn write(&self, text: &str) {
        std::fs::write(self.path(), text).unwrap();
    }

    fn setting(&self) -> String {
        format!("auth.acl_file={}", self.path().display())
    }
}

/// Applies new rules while twenty messages wait for an offline client, and for a client with Receive Maximum 1.
fn revoke(rules: &AclFile, store: Option<Arc<Store>>) {
    let node = Node::with_dependencies(&[&rules.setting()], |_| Arc::new(StandaloneForward), standalone(), store);
    let connect = |id| Connect { client_id: id, ..Connect::persistent(V5) }.receive_maximum(1);
    node.client(connect("away")).subscribe("secret/#", 1).subscribe("open", 1);
    node.wait_until("it is away", || node.with_entry("away", |entry| entry.conn.is_none()) == Some(true));
    let mut slow = node.client(connect("slow"));
    slow.subscribe("secret/#", 1).subscribe("open", 1);
    let mut publisher = node.connect_as("publisher");
    for (topic, payload) in [("secret/x", "s"); 20].into_iter().chain([("open", "o")]) {
        publisher.send(publish_with(V5, Q1, 1, false, topic, &[], payload));
        assert!(publisher.line().starts_with("PUBACK"));
    }
    rules.write(&format!("deny all subscribe secret/#\n{ALLOW_ALL}"));
    let access = node.call(0, |shard| shard.shared.access.clone());
    access.reload().unwrap();
    let reviewed = node.runtime.block_on(node.workers.review());
    assert_eq!((reviewed.subscriptions, reviewed.sessions), (2, 0));
    assert_eq!(slow.line(), "PUBLISH secret/x=s q1 #1", "this one had left");
    slow.send(puback(1));
    assert!(slow.line().starts_with("PUBLISH open=o q1"));
    let mut back = node.unconnected_client(V5);
    back.send(connect("away").bytes());
    assert!(back.line().starts_with("CONNACK"));
    assert!(back.line().starts_with("PUBLISH open=o q1"));
    assert_eq!(node.metric(Counter::DeliveryDroppedForbidden), 39);
}

#[test]
fn revocation_drops_queued_messages() {
    revoke(&AclFile::new(), None);
}

#[test]
fn revocation_drops_stored_messages() {
    revoke(&AclFile::new(), Some(Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap())));
}

/// The session has both filters of the SUBSCRIBE while the exclusive one is claimed.
#[test]
fn merge_waits_for_the_permission_of_a_new_subscription() {
    let rules = AclFile::new();
    rules.write(&format!("deny all subscribe secret\n{ALLOW_ALL}"));
    let settings = [&*rules.setting(), "mqtt.exclusive_subscription=true"];
    let node = Node::with_dependencies(&settings, |_| Arc::new(StandaloneForward), standalone(), None);
    let mut client = node.client(Connect { client_id: "device", ..Connect::persistent(V5) });
    let merge_secret = |shard: &mut Shard, slot| {
        let message = Arc::new(mqtt::Message::new("secret", &[], b"s"));
        let tags = Tags::default();
        let delivery = Delivery { message: message.clone(), qos: Q1, retain: false, tags, shared: None };
        let entry = records::to_entry(delivery, || shard.shared.clock());
        superseded::merge(shard, slot, vec![Stored { seq: 7, entry, message }])
    };
    let subscribe_and_merge = move |shard: &mut Shard, slot| {
        let asked = ["$exclusive/door", "secret"].map(|filter| Subscription { filter, options: Default::default() });
        let session = &mut shard.sessions.at_mut(slot).unwrap().session;
        let requested = session.request(asked.into_iter(), &shard.shared.settings.session);
        shard.subscribe(slot, mqtt::PacketId::new(1), requested);
        merge_secret(shard, slot)
    };
    assert_eq!(node.runtime.block_on(node.workers.with_session("device", subscribe_and_merge)), Some(None));
    assert!(client.line().starts_with("SUBACK"));
    assert_eq!(node.runtime.block_on(node.workers.with_session("device", merge_secret)), Some(Some(vec![7])));
}

/// Another node, or a restart, would activate all subscriptions of the record.
#[test]
fn record_lacks_the_subscriptions_that_wait_for_a_claim() {
    let store = Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap());
    let settings = ["mqtt.exclusive_subscription=true"];
    let node = Node::with_dependencies(&settings, |_| Arc::new(StandaloneForward), standalone(), Some(store));
    let mut client = node.client(Connect { client_id: "device", ..Connect::persistent(V5) });
    let stored_filters = |shard: &mut Shard, slot| {
        let op = crate::worker::shard::submit::save_op(shard, shard.sessions.handle(slot).unwrap());
        let Some(store::Op::SaveSession { record, .. }) = op else { panic!("the session is not stored") };
        let filters = record.subscriptions.iter().map(|granted| &*granted.filter);
        filters.filter(|filter| !filter.starts_with("$full-queue/")).collect::<Vec<_>>().join(" ")
    };
    let subscribe = move |shard: &mut Shard, slot| {
        for filters in [&["$exclusive/door", "unchecked", "again"][..], &["again"]] {
            let asked = filters.iter().map(|filter| Subscription { filter, options: Default::default() });
            let session = &mut shard.sessions.at_mut(slot).unwrap().session;
            let requested = session.request(asked, &shard.shared.settings.session);
            shard.subscribe(slot, mqtt::PacketId::new(1).filter(|_| filters.len() > 1), requested);
        }
        stored_filters(shard, slot)
    };
    assert_eq!(node.runtime.block_on(node.workers.with_session("device", subscribe)).unwrap(), "again");
    assert!(client.line().starts_with("SUBACK"));
    let stored = node.runtime.block_on(node.workers.with_session("device", stored_filters));
    assert_eq!(stored.unwrap(), "$exclusive/door unchecked again");
}

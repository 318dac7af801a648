//! Shared groups between nodes: their weights in the routes, the choice of a member, and messages returned by a lost
//! peer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::router::{Forward, Outbound, Outcome, PeerSet, Presence, Share, Subscriber, Ticket};
use mqtt::{Message, MessageId, Qos};

use super::node::{Node, NodeOptions, connect};

const GROUP: &str = "$share/g/t";

impl Node {
    fn join_group(&self, group: &str, session: u32) {
        let group: Arc<str> = group.into();
        let worker = u16::try_from(session % 2).unwrap();
        let subscriber = Subscriber { session, serial: 1, subscription_id: 0, worker, qos: Qos::AtLeastOnce, flags: 0 };
        self.core.parts.index.groups().subscribe(&group, subscriber, |weight| self.core.group_changed(&group, weight));
    }

    fn disconnect(&self, group: &str, session: u32) {
        self.set_presence(group, session, Presence::Away);
    }

    fn set_presence(&self, group: &str, session: u32, presence: Presence) {
        let group: Arc<str> = group.into();
        let worker = u16::try_from(session % 2).unwrap();
        let announce = |weight| self.core.group_changed(&group, weight);
        self.core.parts.index.groups().set_presence(&group, worker, session, presence, announce);
    }

    fn send(&self, to: &Self, sequence: u64, share: Option<Share>) {
        let mut message = Message::new("t", &[], b"payload");
        message.id = MessageId { origin: 1, worker: 0, sequence };
        message.qos = Qos::AtLeastOnce;
        let ticket = Some(Ticket::new(0, sequence));
        let outbound = Outbound { message: Arc::new(message), ticket, share: share.map(Arc::new), retained_at: 0 };
        self.core.forward(self.slot(to), &mut vec![outbound]);
    }

    fn has_presence(&self, presence: Presence, at: &Self) -> bool {
        self.core.parts.index.groups().has(GROUP, presence, PeerSet::default().with(self.slot(at)), false)
    }

    fn has_online_member(&self, at: &Self) -> bool {
        self.has_presence(Presence::Behind, at)
    }
}

fn group_names(groups: &[&str]) -> Vec<Arc<str>> {
    groups.iter().map(|group| Arc::from(*group)).collect()
}

#[tokio::test]
async fn peers_know_if_a_group_is_online() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    b.join_group(GROUP, 1);
    connect(&[&a, &b]).await;
    a.until("it has the group", || a.has_presence(Presence::Ready, &b)).await;
    b.set_presence(GROUP, 1, Presence::Behind);
    a.until("the member is behind", || !a.has_presence(Presence::Ready, &b)).await;
    assert!(a.has_online_member(&b));
    b.disconnect(GROUP, 1);
    a.until("the member is away", || !a.has_online_member(&b)).await;
    assert!(a.core.parts.index.holders(GROUP).1.contains(a.slot(&b)), "it is a member still");
    b.join_group(GROUP, 2);
    a.until("another is there", || a.has_online_member(&b)).await;
    b.core.parts.index.groups().unsubscribe(&GROUP.into(), 0, 2, |weight| b.core.group_changed(&GROUP.into(), weight));
    b.core.parts.index.groups().unsubscribe(&GROUP.into(), 1, 1, |weight| b.core.group_changed(&GROUP.into(), weight));
    a.until("the group is gone", || a.core.parts.index.holders(GROUP).1.is_empty()).await;
    assert_eq!(a.core.parts.index.counts().entries, 0);
    let head = a.peer(&b).remote.lock().head();
    assert_eq!(head, b.core.routes.head(), "weights do not disturb the digest");
}

#[tokio::test]
async fn peer_serves_only_the_named_groups() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    b.join_group(GROUP, 1);
    b.subscribe("t", 2);
    a.send(&b, 1, None);
    a.send(&b, 2, Some(Share { serve: group_names(&[GROUP]), ..Share::default() }));
    a.send(&b, 3, Some(Share { serve: group_names(&[GROUP]), only_groups: true, ..Share::default() }));
    a.send(&b, 4, Some(Share { serve: group_names(&["$share/g/elsewhere"]), only_groups: true, ..Share::default() }));
    a.until("all are acknowledged", || a.settled().len() == 4).await;
    let mut got = b.mock.sequences();
    got.sort_unstable();
    assert_eq!(got, [1, 2, 2, 3], "plain; plain and member; member; a group that the topic does not match");
}

#[tokio::test]
async fn two_flooded_members_get_each_message_once() {
    let (a, b, c) = (Node::start("a").await, Node::start("b").await, Node::start("c").await);
    connect(&[&a, &b, &c]).await;
    b.join_group(GROUP, 1);
    c.join_group(GROUP, 1);
    let knows = |one: &Node, other: &Node| one.core.parts.index.holders(GROUP).1.contains(one.slot(other));
    b.until("it knows of the other", || knows(&b, &c)).await;
    c.until("it knows of the other", || knows(&c, &b)).await;
    let flooded = PeerSet::default().with(a.slot(&b)).with(a.slot(&c));
    for (sequence, served) in [(1, vec![]), (2, group_names(&[GROUP])), (3, vec![])] {
        for to in [&b, &c] {
            a.send(to, sequence, Some(Share { flooded, served: served.clone(), ..Share::default() }));
        }
    }
    a.until("all are acknowledged", || a.settled().len() == 6).await;
    let mut got = [b.mock.sequences(), c.mock.sequences()].concat();
    got.sort_unstable();
    assert_eq!(got, [1, 3], "each unserved message once, and none that is served");
}

#[tokio::test]
async fn group_messages_of_lost_peer_reach_a_worker() {
    let settings = |settings: &mut brokerd_config::Cluster| settings.down_after = Duration::from_millis(300);
    let a = Node::start_with("a", NodeOptions { settings, ..NodeOptions::default() }).await;
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    b.join_group(GROUP, 1);
    b.mock.is_holding.store(true, Ordering::SeqCst);
    let share = Share { serve: group_names(&[GROUP]), only_groups: true, ..Share::default() };
    a.send(&b, 7, Some(share.clone()));
    b.until("it has it", || b.mock.sequences() == [7]).await;
    let slot = a.slot(&b);
    a.mock.is_holding.store(true, Ordering::SeqCst);
    drop(b);
    a.until("a worker here has it", || a.mock.sequences() == [7]).await;
    assert_eq!(a.settled(), [], "not before it is carried out");
    a.mock.release();
    assert_eq!(a.settled(), [(7, Outcome::Done)]);
    assert_eq!(a.count("messages.dropped.peer_down"), 0, "it is not lost");
    let mut late = Message::new("t", &[], b"");
    late.id.sequence = 8;
    a.core.forward(
        slot,
        &mut vec![Outbound { message: Arc::new(late), ticket: None, share: Some(Arc::new(share)), retained_at: 0 }],
    );
    assert_eq!(a.mock.sequences(), [7, 8], "what comes later goes the same way");
}

use super::packets::*;
use super::*;
use crate::message::SharedMessage;
use crate::packet::AckKind;

/// The reason, the payload, and the payload of the message that took its place.
fn drops(pair: &mut SessionFixture) -> Vec<String> {
    let text =
        |it: Option<SharedMessage>| it.map_or("-".into(), |it| String::from_utf8_lossy(it.payload()).into_owned());
    let line = |it: Dropped| format!("{} {} {}", it.reason.name(), text(it.message), text(it.displaced_by));
    pair.out.take_drops().into_iter().map(line).collect()
}

#[test]
fn drops_are_listed_only_on_request() {
    let mut pair = SessionFixture::v5();
    let _ = pair.drop_connection();
    pair.deliver(Q0, "unlisted");
    assert!(!pair.out.has_drops() && !pair.out.fills);
    pair.out.list_drops(true);
    pair.deliver(Q0, "listed");
    assert!(pair.out.has_drops() && pair.out.fills);
    assert_eq!((drops(&mut pair), pair.take_counts().qos0_away), (vec!["qos0_msg listed -".to_owned()], 2));
}

#[test]
fn full_queue_lists_the_message_that_it_drops() {
    let mut pair = SessionFixture::v5();
    let _ = pair.drop_connection();
    pair.out.list_drops(true);
    pair.limits.queue.depth = 1;
    let mut brief = Message::new("t", &[], b"a");
    brief.expires_at = Some(pair.now.after_secs(1));
    pair.deliver_message(Q1, brief).advance(1000).deliver(Q1, "b").deliver(Q1, "c");
    pair.limits.queue.when_full = WhenFull::DropNewest;
    pair.deliver(Q1, "d");
    assert_eq!(drops(&mut pair), ["expired a -", "queue_full b c", "queue_full d -"]);
}

#[test]
fn only_puback_and_first_pubrec_acknowledge_a_delivery() {
    let mut pair = SessionFixture::v5();
    pair.deliver(Q1, "a").deliver(Q2, "b");
    let found = |pair: &SessionFixture, kind, id| {
        let (_, body) = pair.session.acknowledged_by(kind, PacketId::new(id).unwrap())?;
        Some(body.unwrap().message.payload()[0])
    };
    let asked =
        [(AckKind::PubAck, 1), (AckKind::PubRec, 1), (AckKind::PubRec, 2), (AckKind::PubComp, 2), (AckKind::PubAck, 3)];
    assert_eq!(asked.map(|(kind, id)| found(&pair, kind, id)), [Some(b'a'), None, Some(b'b'), None, None]);
    pair.feed(pubrec(2));
    assert_eq!(found(&pair, AckKind::PubRec, 2), None);
}

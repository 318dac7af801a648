use super::packets::*;
use super::*;

#[test]
fn resumed_session_repeats_in_original_order() {
    let mut pair = SessionFixture::v5();
    pair.deliver(Q1, "a").deliver(Q2, "b").deliver(Q1, "c").sent();
    pair.feed(pubrec(2)).sent();
    let _ = pair.drop_connection();
    pair.deliver(Q1, "d");
    pair.attach(Connect::persistent(Version::V5));
    assert_eq!(pair.sent(), ["PUBLISH t=a q1 #1 dup", "PUBREL #2", "PUBLISH t=c q1 #3 dup"]);
    assert_eq!(pair.feed(puback(1)).sent(), ["PUBLISH t=d q1 #4"]);
}

#[test]
fn retransmission_respects_new_receive_maximum() {
    let mut pair = SessionFixture::v5();
    pair.deliver(Q1, "a").deliver(Q2, "b").deliver(Q1, "c").sent();
    let _ = pair.drop_connection();
    pair.attach(Connect::persistent(Version::V5).receive_maximum(1));
    assert_eq!(pair.sent(), ["PUBLISH t=a q1 #1 dup"]);
    assert_eq!(pair.feed(puback(1)).sent(), ["PUBLISH t=b q2 #2 dup"]);
    assert_eq!(pair.deliver(Q1, "d").pump().sent(), Vec::<String>::new());
    assert_eq!(pair.feed(pubrec(2)).sent(), ["PUBREL #2"]);
    assert_eq!(pair.feed(pubcomp(2)).sent(), ["PUBLISH t=c q1 #3 dup"]);
    assert_eq!(pair.feed(puback(3)).sent(), ["PUBLISH t=d q1 #4"]);
}

#[test]
fn early_ack_counts_after_resume() {
    let mut pair = SessionFixture::v5();
    pair.deliver(Q1, "a").deliver(Q1, "b").deliver(Q2, "c").sent();
    let _ = pair.drop_connection();
    pair.attach(Connect::persistent(Version::V5).receive_maximum(1));
    pair.sent();
    // The client received all three on the last connection.
    assert_eq!(pair.feed(puback(2)).feed(pubrec(3)).sent(), ["PUBREL #3"]);
    assert_eq!(pair.feed(puback(1)).sent(), ["PUBREL #3"], "its turn");
    pair.feed(pubcomp(3));
    assert_eq!(pair.session.depths(), (0, 0, 0, 0));
}

#[test]
fn retransmission_respects_write_buffer() {
    let mut pair = SessionFixture::v5();
    pair.deliver(Q1, "a").deliver(Q1, "b").sent();
    let _ = pair.drop_connection();
    pair.limits.write_buffer = 1;
    pair.attach(Connect::persistent(Version::V5));
    assert_eq!(pair.sent(), ["PUBLISH t=a q1 #1 dup"]);
    pair.deliver(Q0, "c");
    assert_eq!(pair.sent(), Vec::<String>::new(), "not before what is older");
    assert_eq!(pair.pump().sent(), ["PUBLISH t=b q1 #2 dup"]);
    assert_eq!(pair.pump().sent(), ["PUBLISH t=c q0"]);
}

#[test]
fn packet_ids_continue_after_reconnect() {
    let mut pair = SessionFixture::v5();
    pair.deliver(Q1, "a").sent();
    pair.feed(puback(1));
    pair.reconnect();
    assert_eq!(pair.deliver(Q1, "b").sent(), ["PUBLISH t=b q1 #2"]);
}

#[test]
fn oversized_retransmission_is_dropped() {
    let mut pair = SessionFixture::v5();
    pair.deliver(Q1, &"x".repeat(50)).deliver(Q1, "b").sent();
    let _ = pair.drop_connection();
    pair.attach(Connect::persistent(Version::V5).maximum_packet_size(20));
    assert_eq!(pair.sent(), ["PUBLISH t=b q1 #2 dup"]);
    assert_eq!((pair.take_counts().too_large, pair.session.depths().0), (1, 1));
}

#[test]
fn v5_session_resumes_over_v311() {
    let mut pair = SessionFixture::v5();
    pair.deliver(Q2, "a").sent();
    let _ = pair.drop_connection();
    pair.attach(Connect::new(Version::V311));
    assert_eq!(pair.sent(), ["PUBLISH t=a q2 #1 dup"]);
    assert_eq!(pair.session.expiry(), 100, "the server's own expiry, for clean session 0");
}

#[test]
fn expired_in_flight_message_is_resent() {
    let mut pair = SessionFixture::v5();
    let mut message = Message::new("t", &[], b"x");
    message.expires_at = Some(pair.now.after_secs(1));
    pair.deliver_message(Q2, message).sent();
    pair.advance(5000).reconnect();
    assert_eq!(pair.sent(), ["PUBLISH t=x q2 #1 dup expiry=0"], "its delivery has begun [MQTT-3.3.2-5]");
}

#[test]
fn offline_session_writes_nothing() {
    let mut pair = SessionFixture::v5();
    pair.feed(publish(Version::V5, Q1, 1, "x")).feed(subscribe(Version::V5, 2, 0, &[("a", 0)]));
    let _ = pair.drop_connection();
    pair.route_all().deliver(Q1, "a").deliver(Q0, "b").pump();
    pair.session.suback(PacketId::MIN, &[ReasonCode::Success], &mut pair.out);
    assert_eq!(pair.sent(), Vec::<String>::new());
}

use super::packets::*;
use super::*;

#[test]
fn qos_0_is_routed_without_ack() {
    let mut pair = SessionFixture::v5();
    pair.feed(publish(Version::V5, Q0, 0, "x"));
    assert_eq!(pair.events(), ["publish t=x q0"]);
    assert_eq!(pair.sent(), Vec::<String>::new());
}

#[test]
fn ack_waits_for_routing() {
    let mut pair = SessionFixture::v5();
    pair.feed(publish(Version::V5, Q1, 7, "x")).feed(publish(Version::V5, Q2, 8, "y"));
    assert_eq!(pair.events(), ["publish t=x q1 token 1", "publish t=y q2 token 2"]);
    assert_eq!(pair.sent(), Vec::<String>::new());
    pair.routed(1, ReasonCode::Success).routed(2, ReasonCode::Success);
    assert_eq!(pair.sent(), ["PUBACK #7", "PUBREC #8"]);
}

#[test]
fn acks_leave_in_publish_order() {
    let mut pair = SessionFixture::v5();
    for id in 1..=4 {
        pair.feed(publish(Version::V5, if id % 2 == 0 { Q2 } else { Q1 }, id, "x"));
    }
    pair.routed(4, ReasonCode::Success).routed(2, ReasonCode::Success).routed(3, ReasonCode::Success);
    assert_eq!(pair.sent(), Vec::<String>::new(), "the first is not routed yet [MQTT-4.6.0-2]");
    pair.routed(1, ReasonCode::Success);
    assert_eq!(pair.sent(), ["PUBACK #1", "PUBREC #2", "PUBACK #3", "PUBREC #4"]);
}

#[test]
fn qos_2_receipt_is_recorded_once() {
    let mut pair = SessionFixture::v5();
    pair.session.keep(true);
    for id in 1..=3 {
        pair.feed(publish(Version::V5, Q2, id, "x"));
    }
    pair.session.received(1, &mut pair.out);
    pair.session.received(1, &mut pair.out);
    pair.session.received(3, &mut pair.out);
    let said = |pair: &mut SessionFixture| format!("{:?}", std::mem::take(&mut pair.out.changes));
    assert_eq!(said(&mut pair), "[Received(1), Received(3)]");
    pair.routed(1, ReasonCode::Success).routed(2, ReasonCode::Success);
    assert_eq!(said(&mut pair), "[Received(2)]");
    pair.routed(3, ReasonCode::QuotaExceeded);
    assert_eq!(said(&mut pair), "[Finished(3)]", "it was refused after all");
}

#[test]
fn pubcomps_follow_pubrel_order() {
    let mut pair = SessionFixture::v311();
    pair.feed(publish(Version::V311, Q2, 1, "x")).feed(publish(Version::V311, Q2, 2, "y")).route_all();
    pair.feed(pubrel(2)).feed(pubrel(1));
    assert_eq!(pair.sent(), ["PUBREC #1", "PUBREC #2", "PUBCOMP #2", "PUBCOMP #1"]);
}

#[test]
fn repeated_qos_2_publish_is_not_routed_again() {
    let mut pair = SessionFixture::v311();
    pair.feed(publish(Version::V311, Q2, 1, "x")).route_all().sent();
    pair.feed(publish_dup(Version::V311, Q2, 1, "x")).feed(publish(Version::V311, Q2, 1, "x"));
    assert_eq!(pair.events(), Vec::<String>::new(), "[MQTT-4.3.3-10]");
    assert_eq!(pair.sent(), ["PUBREC #1", "PUBREC #1"]);
}

#[test]
fn duplicate_during_routing_gets_one_pubrec() {
    let mut pair = SessionFixture::v5();
    pair.feed(publish(Version::V5, Q2, 1, "x")).feed(publish_dup(Version::V5, Q2, 1, "x"));
    assert_eq!(pair.events(), ["publish t=x q2 token 1"]);
    pair.routed(1, ReasonCode::Success);
    assert_eq!(pair.sent(), ["PUBREC #1"]);
}

#[test]
fn qos_2_duplicate_is_detected_after_reconnect() {
    let mut pair = SessionFixture::v5();
    pair.feed(publish(Version::V5, Q2, 1, "x")).route_all();
    pair.reconnect();
    pair.feed(publish_dup(Version::V5, Q2, 1, "x"));
    assert_eq!(pair.events(), Vec::<String>::new());
    pair.feed(pubrel(1));
    assert_eq!(pair.sent(), ["PUBREC #1", "PUBCOMP #1"]);
    pair.feed(publish(Version::V5, Q2, 1, "y"));
    assert_eq!(pair.events(), ["publish t=y q2 token 2"], "released, the id stands for a new message");
}

#[test]
fn pending_pubrec_survives_reconnect() {
    let mut pair = SessionFixture::v5();
    pair.feed(publish(Version::V5, Q2, 1, "x")).events();
    pair.reconnect();
    pair.feed(publish_dup(Version::V5, Q2, 1, "x"));
    assert_eq!((pair.events(), pair.sent()), (vec![], vec![]));
    pair.routed(1, ReasonCode::Success);
    assert_eq!(pair.sent(), ["PUBREC #1"]);
}

#[test]
fn old_connection_acks_are_not_sent() {
    let mut pair = SessionFixture::v5();
    pair.feed(publish(Version::V5, Q1, 1, "x")).feed(publish(Version::V5, Q2, 2, "y")).events();
    pair.reconnect();
    pair.routed(1, ReasonCode::Success).routed(2, ReasonCode::Success);
    assert_eq!(pair.sent(), Vec::<String>::new());
    pair.feed(publish_dup(Version::V5, Q1, 1, "x"));
    assert_eq!(pair.events(), ["publish t=x q1 token 3"], "QoS 1 is at least once");
}

#[test]
fn a_pubrel_of_an_unknown_id_is_answered() {
    let mut pair = SessionFixture::v5();
    pair.feed(pubrel(9));
    assert_eq!(pair.sent(), ["PUBCOMP #9 0x92"]);
    let mut pair = SessionFixture::v311();
    pair.feed(pubrel(9));
    assert_eq!(pair.sent(), ["PUBCOMP #9"]);
    assert_eq!(pair.take_counts().acks_missed, [0, 0, 1, 0]);
}

#[test]
fn a_refused_qos_2_message_frees_its_id() {
    let mut pair = SessionFixture::v5();
    pair.feed(publish(Version::V5, Q2, 1, "x")).routed(1, ReasonCode::QuotaExceeded).events();
    assert_eq!(pair.sent(), ["PUBREC #1 0x97"]);
    pair.feed(publish(Version::V5, Q2, 1, "y"));
    assert_eq!(pair.events(), ["publish t=y q2 token 2"], "5.0 section 4.3.3: the exchange is over");
}

#[test]
fn repetition_of_a_refused_qos_2_message_is_routed_while_an_earlier_one_waits() {
    let mut pair = SessionFixture::v311();
    pair.feed(publish(Version::V311, Q2, 1, "slow")).feed(publish(Version::V311, Q2, 2, "refused")).events();
    pair.drop_connection();
    pair.routed(2, ReasonCode::QuotaExceeded);
    pair.reconnect();
    pair.feed(publish(Version::V311, Q2, 1, "slow")).feed(publish(Version::V311, Q2, 2, "refused"));
    assert_eq!(pair.events(), ["publish t=refused q2 token 3"]);
    assert_eq!(pair.routed(1, ReasonCode::Success).sent(), ["PUBREC #1"]);
    assert_eq!(pair.routed(3, ReasonCode::Success).sent(), ["PUBREC #2"]);
}

#[test]
fn qos_2_id_moves_with_its_session_only_after_routing() {
    let mut pair = SessionFixture::v311();
    pair.feed(publish(Version::V311, Q2, 1, "slow")).feed(publish(Version::V311, Q2, 2, "routed"));
    pair.routed(2, ReasonCode::Success);
    assert_eq!(pair.session.received_ids().map(crate::PacketId::get).collect::<Vec<_>>(), [2]);
}

#[test]
fn v3_puback_hides_refusal() {
    let mut pair = SessionFixture::v311();
    pair.feed(publish(Version::V311, Q1, 1, "x")).routed(1, ReasonCode::NotAuthorized);
    assert_eq!(pair.sent(), ["PUBACK #1"]);
}

#[test]
fn expired_qos_2_exchange_is_completed() {
    let mut pair = SessionFixture::v5();
    pair.feed(publish_with(Version::V5, Q2, 1, false, "t", &[2, 0, 0, 0, 1], "x")).advance(5000).route_all();
    assert_eq!(pair.sent(), ["PUBREC #1"]);
    pair.advance(5000).feed(publish_with(Version::V5, Q2, 1, true, "t", &[2, 0, 0, 0, 1], "x"));
    assert_eq!((pair.events(), pair.sent()), (vec![], vec!["PUBREC #1".into()]));
    assert_eq!(pair.feed(pubrel(1)).sent(), ["PUBCOMP #1"], "[MQTT-4.3.3-13]");
}

const RECEIVE_MAX_CLOSE: &str = "close Violation(ReceiveMaximumExceeded)";

#[test]
fn qos_1_above_receive_maximum_pauses_reading() {
    let mut pair = SessionFixture::v5();
    for id in 1..=4 {
        pair.feed(publish(Version::V5, Q1, id, "x"));
    }
    assert_eq!(pair.events().len(), 4);
    pair.feed(publish(Version::V5, Q1, 5, "x"));
    assert_eq!(pair.events(), ["publish t=x q1 token 5"]);
    assert!(pair.session.owes_too_many() && !pair.session.may_read_ahead());
}

#[test]
fn reading_ahead_ends_with_the_packet_identifiers() {
    let mut pair = SessionFixture::v5();
    pair.deliver(Q1, "in flight");
    for id in 1..=u16::MAX {
        pair.feed(publish(Version::V5, Q1, id, "x"));
    }
    assert!(pair.session.may_read_ahead());
    pair.feed(publish(Version::V5, Q1, 1, "x"));
    assert!(!pair.session.may_read_ahead());
}

#[test]
fn qos_2_up_to_receive_maximum_is_accepted() {
    let mut pair = SessionFixture::v5();
    for id in 1..=4 {
        pair.feed(publish(Version::V5, Q2, id, "x"));
    }
    let asked = pair.events();
    assert!(asked.iter().all(|line| line.starts_with("publish")), "{asked:?}: each counts once");
    pair.feed(publish(Version::V5, Q2, 5, "x"));
    assert_eq!(pair.events(), [RECEIVE_MAX_CLOSE]);
}

#[test]
fn a_qos_2_message_counts_until_pubcomp() {
    let mut pair = SessionFixture::v5();
    for id in 1..=4 {
        pair.feed(publish(Version::V5, Q2, id, "x")).route_all();
    }
    pair.feed(pubrel(2)).feed(publish(Version::V5, Q2, 9, "y"));
    assert_eq!(pair.events(), ["publish t=y q2 token 5"], "PUBCOMP made room");
    pair.feed(publish(Version::V5, Q2, 10, "y"));
    assert_eq!(pair.events(), [RECEIVE_MAX_CLOSE]);
}

#[test]
fn qos_0_and_repetitions_do_not_count_against_receive_maximum() {
    let mut pair = SessionFixture::v5();
    for id in 1..=4 {
        pair.feed(publish(Version::V5, Q2, id, "x"));
    }
    pair.events();
    pair.feed(publish(Version::V5, Q0, 0, "z")).feed(publish_dup(Version::V5, Q2, 3, "x"));
    assert_eq!(pair.events(), ["publish t=z q0"]);
}

#[test]
fn receive_quota_resets_on_reconnect() {
    let mut pair = SessionFixture::v5();
    for id in 1..=4 {
        pair.feed(publish(Version::V5, Q2, id, "x")).route_all();
    }
    pair.reconnect();
    pair.feed(publish(Version::V5, Q2, 9, "y"));
    assert_eq!(pair.events(), ["publish t=y q2 token 5"], "5.0 section 4.9: the quota begins anew");
}

#[test]
fn v3_client_is_paused_at_receive_maximum() {
    let mut pair = SessionFixture::v311();
    for id in 1..=3 {
        pair.feed(publish(Version::V311, Q1, id, "x"));
    }
    assert!(!pair.session.owes_too_many());
    pair.feed(publish(Version::V311, Q1, 4, "x")).feed(publish(Version::V311, Q1, 5, "x"));
    assert!(pair.session.owes_too_many());
    assert_eq!(pair.events().len(), 5);
    pair.routed(1, ReasonCode::Success).routed(2, ReasonCode::Success);
    assert!(!pair.session.owes_too_many());
}

#[test]
fn pending_subacks_pause_reading() {
    let mut pair = SessionFixture::v5();
    for id in 1..=4 {
        pair.feed(subscribe(Version::V5, id, 0, &[("a", 0)]));
    }
    assert!(pair.session.owes_too_many(), "a peer that is slow must not make the server hold what a client asks");
    pair.session.suback(PacketId::MIN, &[], &mut pair.out);
    assert!(!pair.session.owes_too_many());
}

#[test]
fn client_alias_lasts_for_one_connection() {
    let (mut pair, alias) = (SessionFixture::v5(), [35, 0, 2]);
    pair.feed(publish_with(Version::V5, Q0, 0, false, "long/topic", &alias, "x"));
    pair.feed(publish_with(Version::V5, Q0, 0, false, "", &alias, "y"));
    assert_eq!(pair.events(), ["publish long/topic=x q0", "publish long/topic=y q0"]);
    pair.feed(publish_with(Version::V5, Q0, 0, false, "other", &alias, "x"));
    pair.feed(publish_with(Version::V5, Q0, 0, false, "", &alias, "y"));
    assert_eq!(pair.events(), ["publish other=x q0", "publish other=y q0"], "set again");
    pair.reconnect();
    pair.feed(publish_with(Version::V5, Q0, 0, false, "", &alias, "z"));
    assert_eq!(pair.events(), ["close Violation(TopicAliasUnknown)"]);
}

#[test]
fn an_alias_above_the_maximum_is_a_violation() {
    let mut pair = SessionFixture::v5();
    pair.feed(publish_with(Version::V5, Q0, 0, false, "t", &[35, 0, 3], "x"));
    assert_eq!(pair.events(), ["close Violation(TopicAliasTooLarge)"]);
}

#[test]
fn alias_and_expiry_properties_are_stripped() {
    let mut pair = SessionFixture::v5();
    let properties = [&[35, 0, 1][..], &[1, 1], &[2, 0, 0, 0, 9], &[3, 0, 1, b'c'], &[38, 0, 1, b'k', 0, 1, b'v']];
    pair.feed(publish_with(Version::V5, Q0, 0, false, "t", &properties.concat(), "x"));
    let Some(Event::Publish(message, None)) = pair.out.events.pop() else { panic!("a PUBLISH is routed") };
    assert_eq!(message.properties(), [&[1, 1][..], &[3, 0, 1, b'c'], &[38, 0, 1, b'k', 0, 1, b'v']].concat());
    assert_eq!(message.seconds_left(pair.now), Some(9), "the expiry counts from its arrival");
}

#[test]
fn a_second_connect_is_a_protocol_error() {
    assert_eq!(codec::frame(&[0x10, 0], Some(Version::V5), &DECODE_LIMITS), Err(Violation::SecondConnect));
}

#[test]
fn a_ping_is_answered_with_a_pong() {
    let mut pair = SessionFixture::v311();
    pair.feed(pingreq());
    assert_eq!(pair.sent(), ["PINGRESP"]);
}

#[test]
fn detached_session_ignores_packets() {
    let mut pair = SessionFixture::new(Version::V5);
    pair.feed(publish(Version::V5, Q1, 1, "x")).feed(pingreq());
    assert_eq!((pair.events(), pair.sent()), (vec![], vec![]));
}

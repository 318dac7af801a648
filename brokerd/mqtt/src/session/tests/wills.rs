use super::packets::*;
use super::*;

const WILL: &str = "will=w q1";

fn with_will(delay: u32, expiry: u32) -> SessionFixture {
    let mut pair = SessionFixture::new(Version::V5);
    pair.attach(Connect::new(Version::V5).expiry(expiry).will(delay));
    pair
}

#[test]
fn will_is_sent_on_abnormal_disconnect() {
    let ends = [
        Closing::Lost,
        Closing::WithWill,
        Closing::Violation(Violation::TopicAliasZero),
        Closing::Server(ReasonCode::KeepAliveTimeout),
        Closing::Server(ReasonCode::SessionTakenOver),
        Closing::Server(ReasonCode::ServerShuttingDown),
    ];
    for (closing, expiry) in ends.into_iter().flat_map(|closing| [(closing, 0), (closing, 100)]) {
        assert_eq!(with_will(0, expiry).detach(closing).as_deref(), Some(WILL), "{closing:?} {expiry}");
    }
    assert_eq!(with_will(0, 100).detach(Closing::Normal), None, "[MQTT-3.14.4-3]");
}

#[test]
fn will_is_sent_once() {
    let mut pair = with_will(0, 100);
    assert_eq!(pair.drop_connection().as_deref(), Some(WILL));
    assert_eq!(pair.advance(100_000).due_timer(), "expired");
    assert_eq!(pair.session.take_will(pair.now), None);
}

#[test]
fn will_waits_for_its_delay() {
    let mut pair = with_will(10, 100);
    assert_eq!(pair.drop_connection(), None);
    assert_eq!(pair.session.next_timeout(), Some(pair.now.after_secs(10)));
    assert_eq!(pair.advance(9_999).due_timer(), "nothing");
    assert_eq!(pair.advance(1).due_timer(), WILL);
    assert_eq!(pair.due_timer(), "nothing");
    assert_eq!(pair.session.next_timeout(), Some(pair.now.after_secs(90)), "then the session's own end");
}

#[test]
fn session_expiry_shortens_will_delay() {
    let mut pair = with_will(100, 10);
    assert_eq!(pair.drop_connection(), None);
    assert_eq!(pair.advance(10_000).due_timer(), "expired");
    assert!(pair.session.take_will(pair.now).is_some(), "it is sent with the end");
}

#[test]
fn expiry_0_ignores_the_will_delay() {
    assert_eq!(with_will(100, 0).drop_connection().as_deref(), Some(WILL));
}

#[test]
fn a_session_that_never_ends_still_sends_its_will() {
    let mut pair = with_will(10, u32::MAX);
    pair.server.max_session_expiry = u32::MAX;
    pair.attach(Connect::new(Version::V5).expiry(u32::MAX).will(10));
    assert_eq!(pair.drop_connection(), None);
    assert_eq!(pair.advance(10_000).due_timer(), WILL);
    assert_eq!(pair.session.next_timeout(), None);
}

#[test]
fn reconnect_cancels_delayed_will() {
    let mut pair = with_will(10, 100);
    assert_eq!(pair.drop_connection(), None);
    pair.session.cancel_will();
    pair.attach(Connect::persistent(Version::V5));
    assert_eq!(pair.advance(20_000).due_timer(), "nothing");
    assert_eq!(pair.drop_connection(), None, "the new connection has none");
}

#[test]
fn normal_disconnect_deletes_delayed_will() {
    let mut pair = with_will(10, 100);
    assert_eq!(pair.feed(disconnect(0, None)).events(), ["close Normal"]);
    assert_eq!(pair.detach(Closing::Normal), None);
    assert_eq!(pair.advance(10_000).due_timer(), "nothing");
}

#[test]
fn non_zero_disconnect_reason_keeps_will() {
    for reason in [0x04, 0x80, 0x81, 0x98] {
        assert_eq!(with_will(0, 100).feed(disconnect(reason, None)).events(), ["close WithWill"], "{reason:#04x}");
    }
}

#[test]
fn will_expiry_starts_at_publication() {
    let mut pair = SessionFixture::new(Version::V5);
    pair.attach(Connect::persistent(Version::V5).will(10).will_expiry(60));
    assert_eq!(pair.advance(500_000).drop_connection(), None);
    assert_eq!(pair.advance(10_000).due_timer(), "will=w q1 expiry=60", "5.0 section 3.1.3.2.4");
    pair.attach(Connect::persistent(Version::V5).will(0).will_expiry(60));
    assert_eq!(pair.drop_connection().as_deref(), Some("will=w q1 expiry=60"));
}

#[test]
fn will_keeps_retain_flag_and_properties() {
    let mut connect = Connect::persistent(Version::V5).will(5);
    let (properties, _, retain) = connect.will.as_mut().unwrap();
    properties.extend([1, 1]);
    *retain = true;
    let mut pair = SessionFixture::new(Version::V5);
    pair.attach(connect);
    let will = pair.session.take_will(pair.now).unwrap();
    assert_eq!((will.properties(), will.retain, will.qos), (&[1, 1][..], true, Q1));
}

#[test]
fn version_3_has_wills_without_delay() {
    let mut connect = Connect::new(Version::V311);
    connect.will = Some((Vec::new(), "w", false));
    for (closing, will) in [(Closing::Lost, Some(WILL)), (Closing::Normal, None)] {
        let mut pair = SessionFixture::new(Version::V311);
        pair.attach(connect.clone());
        assert_eq!(pair.detach(closing).as_deref(), will);
    }
}

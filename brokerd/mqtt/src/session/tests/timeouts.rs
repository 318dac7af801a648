use super::packets::*;
use super::*;

fn keep_alive(seconds: u16) -> SessionFixture {
    let mut pair = SessionFixture::new(Version::V5);
    let mut connect = Connect::persistent(Version::V5);
    connect.keep_alive = seconds;
    pair.attach(connect);
    pair
}

#[test]
fn keep_alive_expires_after_1_5_intervals() {
    let mut pair = keep_alive(10);
    assert_eq!(pair.advance(14_999).due_timer(), "nothing");
    assert_eq!(pair.advance(1).due_timer(), "keep alive", "[MQTT-3.1.2-22]");
}

#[test]
fn any_packet_resets_keep_alive() {
    let all = [pingreq(), publish(Version::V5, Q0, 0, "x"), puback(1), subscribe(Version::V5, 1, 0, &[("a", 0)])];
    for packet in all {
        let mut pair = keep_alive(10);
        pair.advance(14_000).feed(&packet);
        assert_eq!(pair.advance(14_999).due_timer(), "nothing", "{packet:02x?}");
        assert_eq!(pair.advance(1).due_timer(), "keep alive");
    }
}

#[test]
fn outgoing_packets_do_not_reset_keep_alive() {
    let mut pair = keep_alive(10);
    pair.advance(14_999).deliver(Q0, "x").advance(1);
    assert_eq!(pair.due_timer(), "keep alive");
}

#[test]
fn caller_can_reset_keep_alive() {
    let mut pair = keep_alive(10);
    let now = pair.advance(15_000).now;
    pair.session.heard(now);
    assert_eq!(pair.due_timer(), "nothing");
}

#[test]
fn keep_alive_0_disables_timeout() {
    let mut pair = keep_alive(0);
    assert_eq!(pair.session.next_timeout(), None);
    assert_eq!(pair.advance(u64::MAX / 2).due_timer(), "nothing");
}

#[test]
fn keep_alive_deadline_does_not_overflow() {
    let mut pair = keep_alive(u16::MAX);
    pair.now = Time(u64::MAX - 1);
    pair.feed(pingreq());
    assert_eq!(pair.session.next_timeout(), Some(Time(u64::MAX)));
}

#[test]
fn session_expiry_starts_at_disconnect() {
    let mut pair = SessionFixture::v5();
    let _ = pair.advance(5000).drop_connection();
    assert_eq!(pair.session.next_timeout(), Some(pair.now.after_secs(100)));
    assert_eq!(pair.advance(99_999).due_timer(), "nothing");
    assert_eq!(pair.advance(1).due_timer(), "expired");
}

#[test]
fn connected_session_does_not_expire() {
    for expiry in [0, 1] {
        let mut pair = SessionFixture::new(Version::V5);
        pair.attach(Connect::new(Version::V5).expiry(expiry));
        assert_eq!(pair.session.next_timeout(), None);
        assert_eq!(pair.advance(10_000_000).due_timer(), "nothing", "[MQTT-4.1.0-1]");
    }
}

#[test]
fn maximum_expiry_never_expires() {
    let mut pair = SessionFixture::new(Version::V5);
    pair.server.max_session_expiry = u32::MAX;
    pair.attach(Connect::new(Version::V5).expiry(u32::MAX));
    let _ = pair.drop_connection();
    assert_eq!((pair.session.next_timeout(), pair.advance(u64::MAX / 2).due_timer()), (None, "nothing".into()));
}

#[test]
fn disconnect_may_change_the_expiry() {
    let mut pair = SessionFixture::v5();
    pair.feed(disconnect(0, Some(7)));
    assert_eq!((pair.events(), pair.session.expiry()), (vec!["close Normal".into()], 7));
    let mut pair = SessionFixture::v5();
    pair.feed(disconnect(0, Some(u32::MAX)));
    assert_eq!(pair.session.expiry(), 1000, "within what the server allows");
    let mut pair = SessionFixture::v5();
    pair.feed(disconnect(0, Some(0)));
    assert_eq!(pair.session.expiry(), 0);
}

#[test]
fn disconnect_may_not_raise_an_expiry_of_0() {
    let mut pair = SessionFixture::new(Version::V5);
    pair.attach(Connect::new(Version::V5));
    pair.feed(disconnect(0, Some(7)));
    assert_eq!(pair.events(), ["close Violation(SessionExpiryRaised)"], "[MQTT-3.14.2-2]");
    assert_eq!(pair.session.expiry(), 0);
    pair.feed(disconnect(0, Some(0)));
    assert_eq!(pair.events(), ["close Normal"], "0 is no raise");
}

#[test]
fn v3_session_expires_by_server_setting() {
    for (clean, expiry) in [(false, 100), (true, 0)] {
        let mut pair = SessionFixture::new(Version::V311);
        pair.attach(Connect { clean, ..Connect::new(Version::V311) });
        assert_eq!(pair.session.expiry(), expiry);
    }
}

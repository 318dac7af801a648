//! Enhanced authentication: the order of packets, and limits.

use super::packets::auth;
use super::*;
use crate::packet;

fn auth_fixture() -> SessionFixture {
    let mut pair = SessionFixture::new(Version::V5);
    pair.attach(Connect::persistent(Version::V5).property(21, &[0, 1, b'm']));
    pair
}

fn challenge(data: &str) -> Verdict {
    Verdict::Continue(data.as_bytes().into())
}

impl SessionFixture {
    fn verdict(&mut self, verdict: Verdict) -> &mut Self {
        self.session.authenticated(verdict, &mut self.out);
        self
    }
}

#[test]
fn reauthentication_may_take_several_steps() {
    let mut pair = auth_fixture();
    pair.feed(auth(0x19, "m", "one"));
    assert_eq!(pair.events(), ["authenticate anew Some(\"one\")"]);
    pair.verdict(challenge("two"));
    assert_eq!(pair.sent(), ["AUTH 0x18 m=two"]);
    pair.feed(auth(0x18, "m", "three"));
    assert_eq!(pair.events(), ["authenticate Some(\"three\")"]);
    pair.verdict(Verdict::Success(Some(Box::from(*b"four"))));
    assert_eq!(pair.sent(), ["AUTH 0x00 m=four"]);
    pair.feed(auth(0x19, "m", "again"));
    assert_eq!(pair.events(), ["authenticate anew Some(\"again\")"], "and again, later");
    pair.verdict(Verdict::Failure);
    assert_eq!(pair.events(), ["close Server(NotAuthorized)"]);
}

#[test]
fn traffic_continues_during_reauthentication() {
    let mut pair = auth_fixture();
    pair.feed(auth(0x19, "m", "one")).verdict(challenge("two")).events();
    pair.sent();
    pair.feed(packets::pingreq()).deliver(Q0, "x");
    assert_eq!(pair.sent(), ["PINGRESP", "PUBLISH t=x q0"]);
}

#[test]
fn unexpected_auth_closes_connection() {
    let unexpected = ["close Violation(UnexpectedAuth)"];
    let mut no_method = SessionFixture::v5();
    no_method.feed(auth(0x19, "m", ""));
    assert_eq!(no_method.events(), unexpected, "CONNECT named no method");
    let mut not_begun = auth_fixture();
    not_begun.feed(auth(0x18, "m", ""));
    assert_eq!(not_begun.events(), unexpected, "nothing to continue");
    let mut at_work = auth_fixture();
    at_work.feed(auth(0x19, "m", "")).events();
    at_work.feed(auth(0x18, "m", ""));
    assert_eq!(at_work.events(), unexpected, "it is the mechanism's turn");
    let mut twice = auth_fixture();
    twice.feed(auth(0x19, "m", "")).verdict(challenge("")).events();
    twice.feed(auth(0x19, "m", ""));
    assert_eq!(twice.events(), unexpected, "begun already");
    let mut other = auth_fixture();
    other.feed(auth(0x19, "n", ""));
    assert_eq!(other.events(), ["close Violation(AuthMethodChanged)"]);
    assert_eq!(Violation::UnexpectedAuth.reason(), ReasonCode::ProtocolError);
    assert_eq!(Violation::AuthMethodChanged.reason(), ReasonCode::ProtocolError);
}

#[test]
fn auth_rounds_are_limited() {
    let mut pair = auth_fixture();
    pair.feed(auth(0x19, "m", ""));
    let mut rounds = 1;
    loop {
        pair.events();
        pair.verdict(challenge("more")).feed(auth(0x18, "m", ""));
        if pair.out.events.iter().any(|event| matches!(event, Event::Close(_))) {
            break;
        }
        rounds += 1;
    }
    assert_eq!((rounds, pair.events()), (16, vec!["close Violation(AuthTooLong)".to_owned()]));
    assert_eq!(Violation::AuthTooLong.reason(), ReasonCode::NotAuthorized);
}

#[test]
fn auth_data_size_is_limited() {
    let data = vec![b'x'; 60_000];
    let client = |data| packet::Auth {
        reason: ReasonCode::ContinueAuthentication,
        method: Some("m"),
        data: Some(data),
        properties: packet::Properties::default(),
    };
    let mut exchange = Authentication::begin("m".into(), Some(&data), Time(0));
    assert_eq!(exchange.go_on(&data, None, &mut Vec::new()), Ok(()));
    assert_eq!(exchange.received(&client(&data), Time(0)), Err(Violation::AuthTooLong));
}

#[test]
fn oversized_auth_closes_connection() {
    let mut pair = SessionFixture::new(Version::V5);
    pair.attach(Connect::new(Version::V5).property(21, &[0, 1, b'm']).maximum_packet_size(30));
    pair.feed(auth(0x19, "m", "")).events();
    pair.verdict(challenge(&"x".repeat(30)));
    assert_eq!((pair.sent(), pair.events()), (vec![], vec!["close Violation(AnswerTooLarge)".to_owned()]));
}

#[test]
fn slow_reauthentication_times_out() {
    let mut pair = auth_fixture();
    assert_eq!(pair.session.next_timeout(), None);
    pair.feed(auth(0x19, "m", ""));
    assert_eq!(pair.session.next_timeout(), Some(pair.now.after_millis(5000)));
    assert_eq!(pair.advance(4999).due_timer(), "nothing");
    assert_eq!(pair.advance(1).due_timer(), "unauthenticated");
    pair.verdict(Verdict::Success(None));
    assert_eq!((pair.due_timer(), pair.session.next_timeout()), ("nothing".into(), None));
}

#[test]
fn unexpected_verdict_is_ignored() {
    let mut pair = auth_fixture();
    pair.verdict(challenge("x"));
    pair.feed(auth(0x19, "m", "")).events();
    pair.verdict(challenge("a")).verdict(challenge("b"));
    assert_eq!(pair.sent(), ["AUTH 0x18 m=a"]);
    let _ = pair.drop_connection();
    pair.verdict(Verdict::Failure);
    assert_eq!(pair.events(), Vec::<String>::new());
}

#![allow(clippy::unwrap_used, clippy::expect_used)]

use mqtt::codec::{self, ConnAck, PublishOut, Recipient};
use mqtt::packet::AckKind;
use mqtt::{PacketId, Qos, ReasonCode, Version};

use super::*;

fn options(name: &str, subject: Subject) -> TraceOptions {
    let lasts = Duration::from_secs(600);
    TraceOptions { name: name.into(), subject, has_payload: false, lasts, lines: 1_000_000, unread: None, log: None }
}

fn client(id: &str) -> Subject {
    Subject::parse("client", id).unwrap()
}

fn context(client: &str) -> EventContext<'_> {
    EventContext { client: Some(client), ..EventContext::default() }
}

fn numbers(page: &Page) -> Vec<u64> {
    let number = |line: &Line| match line.fields.last() {
        Some((_, Value::Number(number))) => *number,
        other => panic!("{other:?}"),
    };
    page.lines.iter().map(number).collect()
}

#[test]
fn subject_matches_only_its_events() {
    let ip = "10.1.2.3".parse().ok();
    let all = EventContext { client: Some("c"), user: Some("u"), ip, topic: Some("a/b"), ..EventContext::default() };
    for (kind, value) in [("client", "c"), ("user", "u"), ("topic", "a/+"), ("address", "10.0.0.0/8")] {
        assert!(Subject::parse(kind, value).unwrap().matches(&all), "{kind} {value}");
    }
    for (kind, value) in [("client", "u"), ("user", "c"), ("topic", "b/#"), ("address", "10.1.2.4")] {
        assert!(!Subject::parse(kind, value).unwrap().matches(&all), "{kind} {value}");
        assert!(!Subject::parse(kind, value).unwrap().matches(&EventContext::default()), "{kind} {value}");
    }
    for (kind, value) in
        [("client", ""), ("topic", "a/#/b"), ("topic", "$share/g/a"), ("address", "here"), ("rule", "x")]
    {
        assert!(Subject::parse(kind, value).is_err(), "{kind} {value}");
    }
}

#[test]
fn tracing_turns_off_after_last_trace() {
    let traces = Traces::default();
    assert!(!traces.are_on());
    traces.start(TraceOptions { lines: 2, ..options("short", client("c")) }).unwrap();
    for number in 0..3_u64 {
        assert_eq!(traces.are_on(), number < 2, "after {number} lines");
        traces.tell(&context("c"), "sent", |fields| fields.number("number", number));
    }
    assert_eq!(numbers(&traces.find("short").unwrap().read(0)), [0, 1], "its lines stay");
    let at_once = TraceOptions { unread: Some(Duration::ZERO), ..options("unread", client("c")) };
    traces.start(at_once).unwrap();
    traces.tell(&context("another"), "sent", |_| ());
    assert!(!traces.are_on(), "nobody reads it");
}

#[test]
fn late_reader_gets_count_of_lost_lines() {
    let traces = Traces::default();
    let trace = traces.start(options("long", client("c"))).unwrap();
    let tell = |number: u64| {
        traces.tell(&context("c"), "sent", |fields| {
            fields.text("padding", "x".repeat(1000));
            fields.number("number", number);
        });
    };
    (0..10).for_each(tell);
    let first = trace.read(0);
    assert_eq!((numbers(&first), first.lost, first.has_more), ((0..10).collect(), 0, false));
    (10..20_000).for_each(tell);
    let (mut page, mut read) = (trace.read(first.last), Vec::new());
    let lost = page.lost;
    assert!(lost > 10_000 && trace.figures().1 <= 4 << 20, "{lost} lost, {:?}", trace.figures());
    assert_eq!(trace.figures().2, lost, "those that were read are not lost");
    loop {
        read.extend(numbers(&page));
        if !page.has_more {
            break;
        }
        page = trace.read(page.last);
        assert_eq!(page.lost, 0);
    }
    assert_eq!(read, (10 + lost..20_000).collect::<Vec<_>>(), "the rest, in order");
}

#[test]
fn ended_trace_is_evicted_at_limit() {
    let traces = Traces::default();
    for number in 0..MAX_TRACES {
        traces.start(options(&number.to_string(), client("c"))).unwrap();
    }
    assert!(traces.start(options("more", client("c"))).is_err());
    assert!(traces.start(options("3", client("c"))).is_ok(), "it is there");
    traces.stop("3", false).unwrap();
    traces.start(options("more", client("c"))).unwrap();
    assert!(traces.find("3").is_none() && traces.find("0").is_some());
}

#[test]
fn message_trace_omits_other_clients() {
    let traces = Traces::default();
    let trace = traces.start(options("c", client("c"))).unwrap();
    let message = MessageId { origin: 1, worker: 2, sequence: 3 };
    let about = EventContext { message, ..EventContext::default() };
    traces.tell(&about, "delivered", |_| ());
    traces.follow(&context("another"), message);
    traces.tell(&about, "delivered", |_| ());
    assert!(trace.read(0).lines.is_empty());
    traces.follow(&context("c"), message);
    traces.tell(&about, "delivered", |_| ());
    assert_eq!(trace.read(0).lines.len(), 1);
}

fn described(version: Version, bytes: &[u8], apart: Option<(usize, &[u8])>) -> Vec<String> {
    let mut shown = Vec::new();
    for_each_sent(version, bytes, apart, |packet| {
        let mut fields = Fields::new(true);
        packet.describe(&mut fields, |alias| Some(format!("behind {alias}")));
        let words = fields.into_list().into_iter().map(|(name, value)| match value {
            Value::Text(text) => format!("{name}={text}"),
            Value::Number(number) => format!("{name}={number}"),
            Value::Flag(_) => name.to_owned(),
        });
        shown.push(words.collect::<Vec<_>>().join(" "));
    });
    shown
}

const PUBLISH: PublishOut<'_> = PublishOut {
    topic: b"a/b",
    properties: &[],
    payload: b"hello",
    qos: Qos::AtLeastOnce,
    dup: false,
    retain: true,
    packet_id: PacketId::new(7),
    expiry: Some(60),
    subscription_ids: &[300],
    topic_alias: Some(2),
};

#[test]
fn sent_packets_are_described() {
    for version in [Version::V311, Version::V5] {
        let is_v5 = version == Version::V5;
        let (mut wire, to, id) = (Vec::new(), Recipient::of(version), PacketId::new(7).unwrap());
        codec::connack(&mut wire, version, &ConnAck::new(ReasonCode::Success, true), None);
        codec::publish(&mut wire, version, &PUBLISH);
        codec::ack(&mut wire, to, AckKind::PubRec, id, ReasonCode::Success);
        codec::suback(&mut wire, to, id, &[ReasonCode::GrantedQos1, ReasonCode::NotAuthorized]);
        codec::pingresp(&mut wire);
        codec::disconnect(&mut wire, version, ReasonCode::ServerBusy, Some("later"), None);
        let refused = if is_v5 { "not authorized" } else { "unspecified error" };
        let mut expected = vec![
            "packet=CONNACK session_present".to_owned(),
            "packet=PUBLISH topic=a/b qos=1 id=7 retain size=5 payload=hello".to_owned(),
            "packet=PUBREC id=7".to_owned(),
            format!("packet=SUBACK id=7 answers=granted QoS 1, {refused}"),
            "packet=PINGRESP".to_owned(),
        ];
        let reason = ReasonCode::ServerBusy.text();
        expected.extend(is_v5.then(|| format!("packet=DISCONNECT reason={reason} reason_string=later")));
        assert_eq!(described(version, &wire, None), expected);
    }
}

#[test]
fn trace_finds_payload_and_aliased_topic() {
    let large = vec![b'x'; 100_000];
    let mut wire = Vec::new();
    codec::pingresp(&mut wire);
    codec::publish_head(&mut wire, Version::V5, &PublishOut { topic: b"", payload: &large, ..PUBLISH });
    let at = wire.len();
    codec::pingresp(&mut wire);
    let shown = described(Version::V5, &wire, Some((at, &large)));
    assert_eq!((shown.len(), &*shown[2]), (3, "packet=PINGRESP"));
    assert!(
        shown[1].starts_with("packet=PUBLISH topic=behind 2 qos=1 id=7 retain size=100000 payload=xxx"),
        "{}",
        shown[1]
    );
    for cut in 0..wire.len() {
        described(Version::V5, &wire[cut..], None); // must not panic, whatever the first bytes are
    }
}

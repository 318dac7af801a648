//! Tests of the session without a socket. This file contains the helpers. Packets go in as bytes through the decoder,
//! and output comes back as lines of text. Each test file has one subject, and `model` has the property test.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod aliases;
mod authenticating;
mod crashes;
mod drops;
mod history;
mod inbound;
mod lines;
mod model;
mod negotiating;
mod outbound;
mod packets;
mod paging;
mod priorities;
mod queueing;
mod reason_strings;
mod resuming;
mod subscribing;
mod subscription_table;
mod timeouts;
mod wills;
mod wire;

use std::sync::Arc;

use super::*;
use crate::codec::{Limits, Violation};
use crate::{Qos, Tags, Time};
use packets::Connect;

fn server() -> ServerLimits {
    ServerLimits {
        receive_maximum: 4,
        max_inflight: 3,
        max_packet_size: 10_000,
        topic_alias_maximum: 2,
        topic_alias_out: 2,
        max_keep_alive: 0,
        session_expiry: 100,
        max_session_expiry: 1000,
        max_client_id_len: 64,
        capabilities: Capabilities::default(),
        response_information: None,
    }
}

fn limits() -> SessionLimits {
    let queue = QueueLimits {
        depth: 5,
        bytes: 100_000,
        flowing_bytes: 0,
        when_full: WhenFull::DropOldest,
        qos0: false,
        slow_qos0: true,
        priorities: Priorities::default(),
        page: 0,
        sharing: None,
    };
    SessionLimits {
        queue,
        write_buffer: 100_000,
        max_subscriptions: 0,
        max_subscription_bytes: usize::MAX,
        capabilities: Capabilities::default(),
        auth_timeout: 5000,
        ..Default::default()
    }
}

const DECODE_LIMITS: Limits = Limits {
    max_packet_size: 10_000,
    max_topic_len: 100,
    max_filter_len: 100,
    max_topic_levels: 10,
    max_user_properties: 20,
};

/// A client and its session. The clock moves only when a test advances it.
struct SessionFixture {
    session: Session,
    version: Version,
    limits: SessionLimits,
    server: ServerLimits,
    now: Time,
    out: Outputs,
}

impl SessionFixture {
    fn new(version: Version) -> Self {
        let (now, out) = (Time(1_000_000), Outputs::default());
        let session = Session::new(Arc::from("client"), version, 1, now);
        Self { session, version, limits: limits(), server: server(), now, out }
    }

    /// Connected, with a session expiry of 100 seconds and no pending output.
    fn connected(version: Version) -> Self {
        let mut pair = Self::new(version);
        pair.attach(Connect::persistent(version));
        assert_eq!(pair.sent(), Vec::<String>::new());
        pair
    }

    fn v5() -> Self {
        Self::connected(Version::V5)
    }

    fn v311() -> Self {
        Self::connected(Version::V311)
    }

    fn attach(&mut self, connect: Connect) {
        self.attach_bytes(&connect.bytes());
    }

    fn attach_bytes(&mut self, connect: &[u8]) {
        let decoded = codec::decode_connect(connect, &DECODE_LIMITS).expect("a CONNECT that is valid");
        let mut negotiated = negotiate(&decoded, &self.server, || "made-up".into()).expect("terms that suit");
        self.version = negotiated.version;
        self.session.attach(&mut negotiated, &self.limits, self.now, &mut self.out);
    }

    fn drop_connection(&mut self) -> Option<String> {
        self.detach(Closing::Lost)
    }

    fn detach(&mut self, closing: Closing) -> Option<String> {
        self.out.wire.clear(); // unsent output is lost
        self.session.detach(closing, self.now).map(|message| wire::message(&message, self.now))
    }

    fn reconnect(&mut self) {
        let _ = self.drop_connection();
        self.attach(Connect::persistent(self.version));
    }

    fn feed(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        let mut bytes = bytes.as_ref();
        while !bytes.is_empty() {
            let Ok(codec::Framed::Packet { len }) = codec::frame(bytes, Some(self.version), &DECODE_LIMITS) else {
                panic!("the test's own packet has no frame: {bytes:02x?}");
            };
            let packet = codec::decode(self.version, &bytes[..len], &DECODE_LIMITS).expect("a packet that is valid");
            self.session.packet(packet, &self.limits, self.now, &mut self.out);
            bytes = &bytes[len..];
        }
        self
    }

    fn sent(&mut self) -> Vec<String> {
        lines::lines(self.version, &std::mem::take(&mut self.out.wire))
    }

    fn events(&mut self) -> Vec<String> {
        let now = self.now;
        std::mem::take(&mut self.out.events).iter().map(|event| wire::event(event, now)).collect()
    }

    /// Answers all pending tokens with success, in order.
    fn route_all(&mut self) -> &mut Self {
        for event in std::mem::take(&mut self.out.events) {
            if let Event::Publish(_, Some(token)) = event {
                self.session.routed(token, ReasonCode::Success, &mut self.out);
            }
        }
        self
    }

    fn routed(&mut self, token: u64, reason: ReasonCode) -> &mut Self {
        self.session.routed(token, reason, &mut self.out);
        self
    }

    fn deliver(&mut self, qos: Qos, payload: &str) -> &mut Self {
        self.deliver_message(qos, Message::new("t", &[], payload.as_bytes()))
    }

    fn deliver_message(&mut self, qos: Qos, message: Message) -> &mut Self {
        self.deliver_shared(qos, message, 0)
    }

    /// Delivers a message for the shared subscription with this serial; 0 means none.
    fn deliver_shared(&mut self, qos: Qos, mut message: Message, serial: u32) -> &mut Self {
        message.qos = qos;
        let shared = std::num::NonZeroU32::new(serial);
        let tags = Tags::default();
        let delivery = Delivery { message: Arc::new(message), qos, retain: false, tags, shared };
        self.session.deliver(&delivery, &self.limits, self.now, &mut self.out);
        self
    }

    fn reclaim(&mut self, serial: u32, in_flight: bool) -> Vec<crate::message::SharedMessage> {
        self.session.reclaim(serial, in_flight, &mut self.out)
    }

    fn pump(&mut self) -> &mut Self {
        self.session.pump(&self.limits, self.now, &mut self.out);
        self
    }

    fn advance(&mut self, millis: u64) -> &mut Self {
        self.now = self.now.after_millis(millis);
        self
    }

    fn due_timer(&mut self) -> String {
        match self.session.due(self.now) {
            Due::Nothing => "nothing".into(),
            Due::KeepAlive => "keep alive".into(),
            Due::Unauthenticated => "unauthenticated".into(),
            Due::Will(message) => wire::message(&message, self.now),
            Due::Expired => "expired".into(),
        }
    }

    fn take_counts(&mut self) -> Tally {
        std::mem::take(&mut self.out.tally)
    }
}

const Q0: Qos = Qos::AtMostOnce;
const Q1: Qos = Qos::AtLeastOnce;
const Q2: Qos = Qos::ExactlyOnce;

//! Compares a session with a slow and simple model, after every step of random sequences.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::prelude::*;

use super::packets::*;
use super::*;

#[derive(Clone, Debug)]
enum Step {
    /// The client publishes with one of a few identifiers.
    Publish(Qos, u16),
    Release(u16),
    /// The router answers one of the pending messages.
    Route {
        which: usize,
        is_refused: bool,
    },
    Deliver {
        qos: Qos,
        expires: bool,
    },
    /// An acknowledgement, usually with an unknown identifier or of the wrong type.
    StrayAck(u8, u16),
    /// The correct next acknowledgement of a message in flight.
    Acknowledge {
        which: usize,
        is_refused: bool,
    },
    Flush,
    Advance(u64),
    DropConnection,
    Attach {
        is_v5: bool,
        window: u16,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let qos = || prop_oneof![Just(Q0), Just(Q1), Just(Q2)];
    prop_oneof![
        4 => (qos(), 1..6_u16).prop_map(|(qos, id)| Step::Publish(qos, id)),
        2 => (1..6_u16).prop_map(Step::Release),
        5 => (any::<usize>(), prop::bool::weighted(0.2)).prop_map(|(which, is_refused)| Step::Route { which, is_refused }),
        6 => (qos(), prop::bool::weighted(0.2)).prop_map(|(qos, expires)| Step::Deliver { qos, expires }),
        2 => (0..4_u8, 1..30_u16).prop_map(|(kind, id)| Step::StrayAck(kind, id)),
        5 => (any::<usize>(), prop::bool::weighted(0.1))
            .prop_map(|(which, is_refused)| Step::Acknowledge { which, is_refused }),
        3 => Just(Step::Flush),
        1 => (1..3000_u64).prop_map(Step::Advance),
        1 => Just(Step::DropConnection),
        2 => (any::<bool>(), 1..4_u16).prop_map(|(is_v5, window)| Step::Attach { is_v5, window }),
    ]
}

/// A publication at the router, and whether this connection waits for its acknowledgement.
struct PendingAck {
    token: u64,
    id: u16,
    qos: Qos,
    answer: Option<bool>,
    is_awaited: bool,
}

impl PendingAck {
    fn is_open_exchange(&self, id: u16) -> bool {
        self.id == id && self.qos == Q2 && self.answer != Some(true)
    }
}

/// The client's state for one of our packet identifiers.
struct Unacked {
    number: u32,
    qos: Qos,
    is_received: bool,
    /// Whether the message was sent on this connection.
    is_sent: bool,
    /// Whether it was a PUBLISH. A PUBREL does not count against the client's Receive Maximum (5.0, 4.9).
    is_counted: bool,
}

struct World {
    pair: SessionFixture,
    is_attached: bool,
    window: usize,
    wire_offset: usize,
    /// The payload of each message is its number.
    delivered: u32,
    newest: Option<u32>,
    last_resent: Option<u32>,
    in_flight: BTreeMap<u16, Unacked>,
    sent_qos0: u64,
    acked: u64,
    dropped: u64,
    pending_acks: VecDeque<PendingAck>,
    exchanges: BTreeSet<u16>,
    carried_over: usize,
    expected_acks: Vec<String>,
}

impl World {
    fn new() -> Self {
        let mut pair = SessionFixture::v5();
        pair.limits.write_buffer = 60;
        pair.limits.queue.depth = 4;
        pair.limits.queue.bytes = 600;
        Self {
            pair,
            is_attached: true,
            window: 3,
            wire_offset: 0,
            delivered: 0,
            newest: None,
            last_resent: None,
            in_flight: BTreeMap::new(),
            sent_qos0: 0,
            acked: 0,
            dropped: 0,
            pending_acks: VecDeque::new(),
            exchanges: BTreeSet::new(),
            carried_over: 0,
            expected_acks: Vec::new(),
        }
    }

    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Publish(qos, id) if self.is_attached => self.publish(qos, id),
            Step::Release(id) if self.is_attached => self.release(id),
            Step::Route { which, is_refused } if !self.pending_acks.is_empty() => {
                let owed = &self.pending_acks[which % self.pending_acks.len()];
                let reason = if is_refused { ReasonCode::QuotaExceeded } else { ReasonCode::Success };
                let token = owed.token;
                self.pair.routed(token, reason);
                self.route(token, is_refused);
            }
            Step::Deliver { qos, expires } => {
                let mut message = Message::new("t", &[], self.delivered.to_string().as_bytes());
                message.expires_at = expires.then(|| self.pair.now.after_secs(2));
                self.delivered += 1;
                self.pair.deliver_message(qos, message);
            }
            Step::StrayAck(kind, id) if self.is_attached => self.stray_ack(kind, id),
            Step::Acknowledge { which, is_refused } if self.is_attached && !self.in_flight.is_empty() => {
                self.acknowledge(which, is_refused);
            }
            Step::Flush if self.is_attached => {
                self.pair.out.wire.clear();
                self.wire_offset = 0;
                self.pair.pump();
            }
            Step::Advance(millis) => drop(self.pair.advance(millis)),
            Step::DropConnection if self.is_attached => self.close(Closing::Lost),
            Step::Attach { is_v5, window } if !self.is_attached => self.attach(is_v5, window),
            _ => {}
        }
    }

    fn publish(&mut self, qos: Qos, id: u16) {
        let version = self.pair.version;
        self.pair.feed(publish(version, qos, id, "x"));
        let events = self.pair.events();
        let is_known = qos == Q2 && self.exchanges.contains(&id);
        if is_known {
            assert_eq!(events, Vec::<String>::new(), "a QoS 2 message is routed once");
            match self.pending_acks.iter_mut().find(|owed| owed.is_open_exchange(id)) {
                Some(owed) => owed.is_awaited = true,
                None => self.expected_acks.push(format!("PUBREC #{id}")),
            }
        } else if qos == Q0 {
            assert_eq!(events, ["publish t=x q0"]);
        } else if version == Version::V5 && qos == Q2 && self.exchanges.len() >= 4 + self.carried_over {
            assert_eq!(events, ["close Violation(ReceiveMaximumExceeded)"]);
            self.close(Closing::Violation(Violation::ReceiveMaximumExceeded));
        } else {
            let token = events[0].rsplit(' ').next().unwrap().parse().unwrap();
            assert_eq!(events, [format!("publish t=x q{} token {token}", qos as u8)]);
            self.pending_acks.push_back(PendingAck { token, id, qos, answer: None, is_awaited: true });
            if qos == Q2 {
                self.exchanges.insert(id);
            }
        }
    }

    fn release(&mut self, id: u16) {
        self.pair.feed(pubrel(id));
        if self.pending_acks.iter().any(|owed| owed.is_open_exchange(id)) {
            assert_eq!(self.pair.events(), ["close Violation(AckOutOfTurn)"], "its PUBREC was not sent yet");
            return self.close(Closing::Violation(Violation::AckOutOfTurn));
        }
        let is_unknown = !self.exchanges.remove(&id) && self.pair.version == Version::V5;
        self.expected_acks.push(format!("PUBCOMP #{id}{}", if is_unknown { " 0x92" } else { "" }));
    }

    fn route(&mut self, token: u64, is_refused: bool) {
        let owed = self.pending_acks.iter_mut().find(|owed| owed.token == token).unwrap();
        if owed.answer == Some(true) {
            return;
        }
        owed.answer = Some(is_refused);
        if owed.qos == Q2 && is_refused {
            self.exchanges.remove(&owed.id);
        }
        while let Some(is_refused) = self.pending_acks.front().and_then(|owed| owed.answer) {
            let owed = self.pending_acks.pop_front().unwrap();
            if self.is_attached && owed.is_awaited {
                let name = if owed.qos == Q2 { "PUBREC" } else { "PUBACK" };
                let code = if is_refused && self.pair.version == Version::V5 { " 0x97" } else { "" };
                self.expected_acks.push(format!("{name} #{}{code}", owed.id));
            }
        }
    }

    fn stray_ack(&mut self, kind: u8, id: u16) {
        let (packet, suits) = match (kind, self.in_flight.get(&id)) {
            (0, held) => (puback(id), held.is_some_and(|held| held.qos == Q1)),
            (1, held) => (pubrec(id), held.is_some_and(|held| held.qos == Q2)),
            (2, held) => (pubcomp(id), held.is_some_and(|held| held.is_received)),
            (_, _) => (pingreq(), true),
        };
        self.pair.feed(packet);
        if !suits && self.in_flight.contains_key(&id) {
            assert_eq!(self.pair.events(), ["close Violation(AckOutOfTurn)"]);
            return self.close(Closing::Violation(Violation::AckOutOfTurn));
        }
        match kind {
            0 | 2 if suits => drop(self.in_flight.remove(&id)),
            1 if suits => self.in_flight.get_mut(&id).unwrap().is_received = true,
            _ => {}
        }
    }

    fn acknowledge(&mut self, which: usize, is_refused: bool) {
        let ids: Vec<u16> = self.in_flight.keys().copied().collect();
        let id = ids[which % ids.len()];
        let held = self.in_flight.get_mut(&id).unwrap();
        let refuses = is_refused && self.pair.version == Version::V5;
        let code = |ack: Vec<u8>| if refuses { with_reason_code(ack, 0x97) } else { ack };
        let (packet, is_over) = match (held.qos, held.is_received) {
            (Q1, _) => (code(puback(id)), true),
            (_, false) => (code(pubrec(id)), refuses),
            (_, true) => (pubcomp(id), true),
        };
        held.is_received = !is_over;
        if is_over {
            self.in_flight.remove(&id);
        }
        self.pair.feed(packet);
    }

    fn close(&mut self, closing: Closing) {
        self.check_output(); // reads the output before the end
        self.pair.detach(closing);
        self.is_attached = false;
        self.wire_offset = 0;
        self.pending_acks.retain_mut(|owed| {
            owed.is_awaited = false;
            owed.qos == Q2
        });
    }

    fn attach(&mut self, is_v5: bool, window: u16) {
        let connect =
            if is_v5 { Connect::persistent(Version::V5).receive_maximum(window) } else { Connect::new(Version::V311) };
        (self.is_attached, self.last_resent, self.carried_over) = (true, None, self.exchanges.len());
        self.window = if is_v5 { window.into() } else { 3 };
        self.in_flight.values_mut().for_each(|held| (held.is_sent, held.is_counted) = (false, false));
        self.pair.attach(connect);
    }

    fn check_output(&mut self) {
        let lines = super::lines::lines(self.pair.version, &self.pair.out.wire[self.wire_offset..]);
        self.wire_offset = self.pair.out.wire.len();
        assert!(self.is_attached || lines.is_empty(), "{lines:?} while the client is away");
        let is_answer = |line: &&String| !line.starts_with("PUBLISH") && !line.starts_with("PUBREL");
        let answers: Vec<&String> = lines.iter().filter(is_answer).filter(|line| *line != "PINGRESP").collect();
        assert_eq!(answers, self.expected_acks.iter().collect::<Vec<_>>(), "acknowledgements, in order");
        self.expected_acks.clear();
        for line in &lines {
            match super::lines::payload_of(line) {
                Some(payload) => self.check_publish(line, payload.parse().unwrap()),
                None if line.starts_with("PUBREL") && !line.ends_with("0x92") => self.pubrel(line),
                None => {}
            }
        }
    }

    fn check_publish(&mut self, line: &str, number: u32) {
        let Some(id) = lines::id_of(line) else {
            self.sent_qos0 += 1;
            return self.check_order(line, number);
        };
        if line.contains("dup") {
            let held = self.in_flight.get_mut(&id).unwrap_or_else(|| panic!("{line} is not in flight"));
            assert!(held.number == number && !held.is_sent && !held.is_received, "{line} again, for {}", held.number);
            assert!(
                self.last_resent.is_none_or(|last| last < number),
                "{line} after {:?}: first order",
                self.last_resent
            );
            (held.is_sent, held.is_counted) = (true, true);
            self.last_resent = Some(number);
        } else {
            let waits = self.in_flight.values().filter(|held| !held.is_sent).count();
            assert_eq!(waits, 0, "{line} before what goes out again");
            let qos = if line.contains(" q2") { Q2 } else { Q1 };
            let held = Unacked { number, qos, is_received: false, is_sent: true, is_counted: true };
            assert!(self.in_flight.insert(id, held).is_none(), "{line} takes an id in flight");
            self.check_order(line, number);
        }
        let open = self.in_flight.values().filter(|held| held.is_counted).count();
        assert!(open <= self.window, "{line} is beyond the window of {}", self.window);
    }

    fn pubrel(&mut self, line: &str) {
        // A 3.x client cannot distinguish the PUBREL for an unknown PUBREC from others.
        if let Some(held) = lines::id_of(line).and_then(|id| self.in_flight.get_mut(&id)) {
            held.is_sent |= held.is_received;
        }
    }

    fn check_order(&mut self, line: &str, number: u32) {
        assert!(self.newest.is_none_or(|newest| newest < number), "{line} after {:?}: order", self.newest);
        self.newest = Some(number);
    }

    fn check(&mut self) {
        self.check_output();
        let tally = self.pair.take_counts();
        self.acked += tally.acked;
        self.dropped += tally.queue_full + tally.qos0_away + tally.too_large + tally.expired;
        let (in_flight, awaiting, queued, bytes) = self.pair.session.depths();
        assert_eq!(in_flight, self.in_flight.len(), "in flight");
        assert_eq!(awaiting, self.exchanges.len(), "exchanges of the client");
        assert!(queued <= 4 && bytes <= 600, "{queued} messages, {bytes} bytes queued");
        assert!((queued == 0) == (bytes == 0));
        let accounted = self.sent_qos0 + self.acked + in_flight as u64 + queued as u64 + self.dropped;
        assert_eq!(accounted, u64::from(self.delivered), "sent, acknowledged, in flight, queued or counted as dropped");
        assert!(self.pair.out.events.is_empty());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn session_matches_model(steps in prop::collection::vec(step(), 1..120)) {
        let mut world = World::new();
        for step in &steps {
            world.apply(step);
            world.check();
        }
    }
}

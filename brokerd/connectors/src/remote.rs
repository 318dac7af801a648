//! The connection to another MQTT broker. Turns actions into packets, and packets into events.

use std::collections::VecDeque;
use std::time::Duration;

use bridge::{Direction, Failure, Incoming, Kind, Machine, Marks, Outgoing, Terms};
use brokerd_config::{Bridge, BridgeAddress};
use mqtt::bridge_topic::overlap;
use mqtt::codec::client::{self, ConnectOut, ServerPacket, SubscribeOut};
use mqtt::codec::{self, PublishOut};
use mqtt::packet::{Ack, AckKind};
use mqtt::{PacketId, Qos, ReasonCode, Time, Version};
use tokio::time::Instant;

use super::link::{ConnectError, Link, message_of};
use super::queue::Limits;
use super::target;

/// An unacknowledged message.
struct UnackedMessage {
    /// `None` at QoS 0, which counts as accepted once it is written.
    id: Option<PacketId>,
    number: u64,
    /// The value of [`Link::written`] at its end.
    end: u64,
    is_retained: bool,
}

pub(super) struct Remote {
    pub(super) link: Link,
    /// Whether this is a 3.1.1 connection without the bridge flag.
    pub(super) is_plain: bool,
    inflight: VecDeque<UnackedMessage>,
    last_id: PacketId,
    /// The link's `written` and `read_at` when packets were last passed to the state machine.
    seen: (u64, Instant),
    properties: Vec<u8>,
}

async fn log_in(
    bridge: &Bridge,
    address: &BridgeAddress,
    limits: Limits,
    is_plain: bool,
) -> Result<Remote, ConnectError> {
    let password = target::password(bridge).await.map_err(ConnectError::Other)?;
    let connect = ConnectOut {
        version: if bridge.is_v5 { Version::V5 } else { Version::V311 },
        is_bridge: !is_plain,
        client_id: &bridge.client_id,
        keep_alive: bridge.keepalive,
        username: bridge.username.as_deref(),
        password: password.as_deref().map(str::as_bytes),
        // Messages beyond this broker's window would delay the other broker's acknowledgements.
        receive_maximum: limits.window,
        // A broker drops larger messages silently. Those up to this size reach the dead-letter queue.
        maximum_packet_size: limits
            .decode
            .max_packet_size
            .max(bridge.rejected_bytes.unwrap_or(brokerd_config::MIN_DEAD_LETTERS) as u32 / 4),
        is_clean: bridge.clean_session,
        will: bridge.state_topic.as_deref().map(|topic| (topic, &b"0"[..])),
    };
    let stream = target::open_stream(bridge, address).await.map_err(ConnectError::Other)?;
    let mut link = Link::open("the other broker", stream, &connect).await?;
    if bridge.proxy.is_some() {
        // TCP keepalives end at the proxy, but a firewall may stand behind it.
        link.limit_idle_time(platform::tcp::KEEPALIVE_IDLE);
    }
    if link.terms.maximum_qos == Qos::AtMostOnce
        && bridge.topics.iter().any(|line| line.goes_out && line.qos > Qos::AtMostOnce)
    {
        tracing::warn!(bridge = bridge.name, "the other broker allows only QoS 0: a broken connection loses messages");
    }
    let seen = (0, link.read_at);
    Ok(Remote { link, is_plain, inflight: VecDeque::new(), last_id: PacketId::MAX, seen, properties: Vec::new() })
}

/// Refuses topic mappings that would loop through a broker that does not recognize the bridge.
fn check_loops(bridge: &Bridge) -> Result<(), Failure> {
    let lines = || bridge.topics.iter();
    let returns = |out: &str| lines().any(|line| line.comes_in && overlap(&line.there.filter, out));
    let cause = if bridge.try_private { "knows no bridges" } else { "is not told of the bridge (try_private = false)" };
    match lines().filter(|line| line.goes_out).find(|line| returns(&line.there.filter)) {
        None => Ok(()),
        Some(line) => Err(Failure::misconfigured(format!(
            "the other broker {cause}, and would send each message to `{}` back: give the `in` and `out` topics \
             of the bridge different prefixes",
            line.there.filter
        ))),
    }
}

impl Remote {
    /// In 3.1.1, connects as a bridge first, and as an ordinary client if the broker refuses that.
    pub(super) async fn connect(
        bridge: &Bridge,
        address: &BridgeAddress,
        limits: Limits,
        is_plain: bool,
    ) -> Result<Self, Failure> {
        let log_in = |is_plain| log_in(bridge, address, limits, is_plain);
        if bridge.is_v5 {
            return log_in(false).await.map_err(|no_link| match no_link {
                ConnectError::Closed(failure) => {
                    Failure::later(format!("{failure}; if it has no MQTT 5.0, set protocol = \"3.1.1\""))
                }
                other => other.into(),
            });
        }
        if bridge.try_private && !is_plain {
            match log_in(false).await {
                Err(ConnectError::Refused(ReasonCode::UnsupportedProtocolVersion, _)) => {}
                // RabbitMQ refuses by closing. So does a proxy whose broker is starting, so the bridge tries twice.
                Err(ConnectError::Closed(_)) => {
                    let plain = log_in(true).await?;
                    if bridge.topics.iter().all(|line| !line.comes_in) {
                        return Ok(plain);
                    }
                    let had_session = plain.link.terms.session_present;
                    plain.link.close().await;
                    let mut remote = match log_in(false).await {
                        Err(_) => check_loops(bridge).map(|()| log_in(true))?.await?,
                        Ok(remote) => remote,
                    };
                    remote.link.terms.session_present &= had_session;
                    return Ok(remote);
                }
                other => return Ok(other?),
            }
        }
        check_loops(bridge)?;
        Ok(log_in(true).await?)
    }

    pub(super) fn negotiated_capabilities(&self, bridge: &Bridge) -> Terms {
        let terms = &self.link.terms;
        Terms {
            has_session: terms.session_present,
            window: terms.receive_maximum.min(bridge.max_inflight).into(),
            is_v5: bridge.is_v5,
            has_subscription_ids: terms.has_subscription_ids,
        }
    }

    fn next_id(&mut self) -> PacketId {
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(PacketId::MIN);
            // Only the oldest message can wait for a whole cycle of identifiers.
            if self.inflight.front().is_none_or(|oldest| oldest.id != Some(self.last_id)) {
                return self.last_id;
            }
        }
    }

    /// Publishes whether the bridge is connected. Its will does the same after a failure.
    pub(super) fn publish_state(&mut self, bridge: &Bridge, payload: &[u8]) {
        let Some(topic) = &bridge.state_topic else { return };
        // QoS 0 does not count against the window, and the next connection repeats the message.
        let state = PublishOut { topic: topic.as_bytes(), payload, retain: true, ..PublishOut::default() };
        codec::publish(&mut self.link.output, self.link.version, &state);
    }

    /// # Errors
    /// The message does not fit the other broker's limits.
    pub(super) fn send(
        &mut self,
        outgoing: &Outgoing,
        bridge: &Bridge,
        marks: &Marks,
        now: Time,
    ) -> Result<(), Failure> {
        let (message, terms, version) = (&outgoing.envelope.message, self.link.terms, self.link.version);
        let qos = outgoing.qos.min(terms.maximum_qos);
        let id = (qos != Qos::AtMostOnce).then(|| self.next_id());
        self.properties.clear();
        if version == Version::V5 {
            marks.write(Direction::Out, message, &outgoing.topic, &mut self.properties);
        }
        let is_retained = message.retain && terms.retain_available && bridge.outgoing_retain;
        let publish = PublishOut {
            topic: outgoing.topic.as_bytes(),
            properties: &self.properties,
            payload: message.payload(),
            qos,
            dup: outgoing.is_repeated && id.is_some(),
            retain: is_retained,
            packet_id: id,
            expiry: message.seconds_left(now),
            ..PublishOut::default()
        };
        let most = terms.maximum_packet_size.unwrap_or(u32::MAX).min(bridge.max_packet_size);
        let length = codec::publish_len(version, &publish);
        if length > most as usize {
            let why = format!("it has {length} bytes, and the other broker accepts {most}");
            return Err(Failure::new(Kind::Refused, why));
        }
        if !codec::publish(&mut self.link.output, version, &publish) {
            return Err(Failure::new(Kind::Refused, "its topic is too long with the prefix"));
        }
        let end = self.link.end_of_output();
        self.inflight.push_back(UnackedMessage { id, number: outgoing.number, end, is_retained });
        Ok(())
    }

    pub(super) fn subscribe(&mut self, subscription: &SubscribeOut<'_>) {
        let id = self.next_id();
        client::subscribe_one(&mut self.link.output, self.link.version, id, subscription);
    }

    pub(super) fn unsubscribe(&mut self, filter: &str) {
        let id = self.next_id();
        client::unsubscribe(&mut self.link.output, self.link.version, id, &[filter]);
    }

    /// Reports completed writes and received packets to the state machine. Returns whether there were any.
    pub(super) fn feed_packets(&mut self, machine: &mut Machine, now: Time) -> Result<bool, Failure> {
        let Self { link, inflight, seen, .. } = self;
        let (written, read_at) = std::mem::replace(seen, (link.written, link.read_at));
        let mut has_news = false;
        if link.written > written {
            if inflight.front().is_some_and(|oldest| oldest.end > written) {
                machine.progressed();
            }
            inflight.retain(|sent| {
                let is_done = sent.id.is_none() && sent.end <= link.written;
                if is_done {
                    machine.answered(&[sent.number], Ok(()));
                    has_news = true;
                }
                !is_done
            });
        }
        let has_packets = link.process_packets(|packet| {
            match packet {
                ServerPacket::Publish(_) | ServerPacket::Ack(Ack { kind: AckKind::PubRel, .. })
                    if !machine.reads_target() =>
                {
                    return false;
                }
                ServerPacket::Publish(publish) => machine.received(Incoming {
                    packet_id: publish.packet_id,
                    is_repeated: publish.dup,
                    subscription_ids: client::subscription_ids(publish.properties),
                    message: message_of(&publish, now),
                }),
                ServerPacket::Ack(ack) if ack.kind == AckKind::PubRel => machine.released(ack.packet_id),
                ServerPacket::Ack(ack) => {
                    let at = inflight.iter().position(|sent| sent.id == Some(ack.packet_id));
                    if let Some(sent) = at.and_then(|at| inflight.remove(at)) {
                        machine.answered(&[sent.number], check_ack(&ack, sent.is_retained));
                    }
                }
                ServerPacket::SubAck(_, [0..0x80]) => machine.subscribed(Ok(())),
                ServerPacket::SubAck(_, codes) => {
                    let reason = codes.first().and_then(|code| ReasonCode::from_byte(*code));
                    machine.subscribed(Err(reason.unwrap_or(ReasonCode::UnspecifiedError).text()));
                }
                ServerPacket::PingResp => machine.ponged(),
                _ => {}
            }
            true
        })?;
        // Acknowledgements may wait behind a large incoming message.
        if link.read_at > read_at && link.is_receiving() && !has_packets {
            machine.progressed();
        }
        Ok(has_news || has_packets)
    }

    /// # Errors
    /// The other broker is silent. While messages are in flight, the machine's timeout applies instead.
    pub(super) fn keep_alive(&mut self, timeout: Duration) -> Result<(), Failure> {
        if self.link.keep_alive(Instant::now()) > timeout && self.inflight.is_empty() {
            return Err(Failure::later("the other broker is silent"));
        }
        Ok(())
    }
}

fn check_ack(ack: &Ack<'_>, is_retained: bool) -> Result<(), Failure> {
    let text = ack.reason.text();
    match ack.reason {
        ReasonCode::NotAuthorized
        | ReasonCode::TopicNameInvalid
        | ReasonCode::PayloadFormatInvalid
        | ReasonCode::PacketTooLarge
        | ReasonCode::RetainNotSupported => Err(Failure::new(Kind::Refused, text)),
        // If only its retained messages are at their limit, waiting would block all other messages.
        ReasonCode::QuotaExceeded if !is_retained => {
            Err(Failure::later(format!("the other broker refuses messages for now: {text}")))
        }
        reason if reason.is_error() => Err(Failure::new(Kind::Unclear, format!("the other broker answers: {text}"))),
        _ => Ok(()),
    }
}

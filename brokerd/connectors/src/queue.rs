//! The sessions of a bridge in this broker: its queue, and its dead-letter queue.
//!
//! The identifier of each subscription of the queue records whether its retained messages were queued for the target.
//! This state is thus as durable as the queue, and moves with it.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bridge::{Envelope, Failure, Kind, LocalTerms, Machine, Note};
use brokerd_base::time::wall_millis;
use brokerd_config::{self as config, Bridge, Target};
use brokerd_engine::listener::Clients;
use brokerd_engine::transport::StdSocket;
use brokerd_engine::worker::{BRIDGE_NOTES, RETAINED_LIMIT_FOR_BRIDGES};
use mqtt::codec::client::{self, ConnectOut, ServerPacket, SubscribeOut};
use mqtt::codec::{self, MAX_PACKET_LEN};
use mqtt::packet::{Ack, AckKind, Publish};
use mqtt::{MessageId, PacketId, Qos, ReasonCode, Receipt, RetainHandling, Time, Version};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::Shared;
use super::link::{Link, local_message_of};

/// This broker reads the whole queue from its store before CONNACK. The other broker closes a silent connection after 90 s.
const LOAD_TIMEOUT: Duration = Duration::from_secs(80);
/// The identifier of a subscription whose retained messages are not queued yet.
const RETAINED_PENDING_ID: u32 = 2;
/// The packet identifiers for subscriptions of topic mappings and of notes. Their acknowledgements arrive in order.
const MAPPING_PACKET_ID: PacketId = PacketId::MAX;
const NOTE_PACKET_ID: PacketId = PacketId::MIN.saturating_add(u16::MAX - 2);

/// What this broker accepts from a client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) decode: codec::Limits,
    pub(super) window: u16,
}

impl Limits {
    pub(super) fn new(mqtt: &config::Mqtt) -> Self {
        let decode = codec::Limits {
            max_packet_size: mqtt.max_packet_size,
            max_topic_len: usize::from(mqtt.max_topic_len),
            max_filter_len: usize::from(mqtt.max_subscription_len),
            max_topic_levels: usize::from(mqtt.max_topic_levels),
            max_user_properties: mqtt.max_user_properties,
        };
        Self { decode, window: mqtt.receive_maximum.min(bridge::WINDOW) }
    }
}

/// Connects to a session of this broker.
pub(super) async fn connect(shared: &Shared, session: &str, window: u16) -> Result<Link, Failure> {
    let broken = |error: std::io::Error| Failure::later(format!("cannot connect to this broker: {error}"));
    let (ours, theirs) = std::os::unix::net::UnixStream::pair().map_err(broken)?;
    ours.set_nonblocking(true).and_then(|()| theirs.set_nonblocking(true)).map_err(broken)?;
    let connected = shared.listener.let_in(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    let connected = connected.ok_or_else(|| Failure::later("this broker accepts no more bridges"))?;
    shared.workers.accept(StdSocket::Unix(theirs), connected, None);
    let connect = ConnectOut {
        version: Version::V5,
        is_bridge: true,
        client_id: session,
        keep_alive: 0,
        username: None,
        password: None,
        receive_maximum: window,
        maximum_packet_size: MAX_PACKET_LEN as u32,
        is_clean: false,
        will: None,
    };
    let stream = Box::new(UnixStream::from_std(ours).map_err(broken)?);
    let link = timeout(LOAD_TIMEOUT, Link::open("this broker", stream, &connect)).await;
    Ok(link.map_err(|_| Failure::later("this broker is silent"))??)
}

struct SubscriptionState {
    qos: Qos,
    /// The identifier once the retained messages are queued.
    complete_id: u32,
    /// The current subscription identifier, or 0.
    identifier: u32,
    is_replaying: bool,
}

/// The configured subscriptions, and the session's other subscriptions.
struct Subscriptions {
    mappings: BTreeMap<String, SubscriptionState>,
    obsolete: Vec<Arc<str>>,
    notes: Vec<Note>,
}

impl Subscriptions {
    /// Also returns whether the session is on this node.
    async fn read(shared: &Shared, bridge: &Bridge) -> (Self, bool) {
        let mut mappings: BTreeMap<String, SubscriptionState> = BTreeMap::new();
        for line in bridge.lines().iter().filter(|line| line.goes_out) {
            // Other targets have no retained messages that a new address or prefix could lack.
            let digest = super::digest(&format!("{} {}", super::target_id(bridge), line.there.filter)) as u32;
            let complete_id = if bridge.target == Target::Mqtt { digest >> 5 | 1 << 27 } else { 1 };
            let wanted = SubscriptionState {
                qos: line.qos.min(Qos::AtLeastOnce),
                complete_id,
                identifier: 0,
                is_replaying: false,
            };
            mappings.entry(line.here.filter.clone()).or_insert(wanted);
        }
        let present = shared.workers.subscriptions_of(&bridge.session()).await;
        let (mut obsolete, mut notes) = (Vec::new(), Vec::new());
        for present in present.iter().flatten() {
            match (present.filter.strip_prefix(BRIDGE_NOTES), mappings.get_mut(&*present.filter)) {
                (Some(filter), _) => {
                    notes.push(Note { filter: filter.to_owned(), fingerprint: present.subscription_id })
                }
                (None, Some(line)) if present.qos == line.qos as u8 => line.identifier = present.subscription_id,
                (None, Some(_)) => {}
                (None, None) => obsolete.push(present.filter.clone()),
            }
        }
        (Self { mappings, obsolete, notes }, present.is_some())
    }
}

pub(super) struct Queue {
    pub(super) link: Link,
    mappings: BTreeMap<String, SubscriptionState>,
    /// The filters that wait for their SUBACK.
    pending: VecDeque<String>,
    pub(super) limits: Limits,
    window: u16,
}

impl Queue {
    /// Makes sure that the session with its subscriptions exists, so that messages wait in it from now on.
    pub(super) async fn prepare(shared: &Shared, bridge: &Bridge) -> Result<(), Failure> {
        let (present, exists) = Subscriptions::read(shared, bridge).await;
        if exists && present.obsolete.is_empty() && present.mappings.values().all(|line| line.identifier != 0) {
            return Ok(());
        }
        let (mut queue, _) = Self::open(shared, bridge, 1).await?;
        let subscribing = async {
            loop {
                let mut refusal = None;
                // A message stays in the session until it is acknowledged.
                queue.link.process_packets(|packet| {
                    refusal = refusal.take().or_else(|| check_suback(&mut queue.pending, &packet).err());
                    true
                })?;
                if refusal.is_some() || queue.pending.is_empty() {
                    return refusal.map_or(Ok(()), Err);
                }
                queue.link.read_or_write().await?;
            }
        };
        let subscribed = timeout(LOAD_TIMEOUT, subscribing).await;
        queue.link.close().await;
        subscribed.unwrap_or_else(|_| Err(Failure::later("this broker is silent")))
    }

    pub(super) async fn open(shared: &Shared, bridge: &Bridge, window: u16) -> Result<(Self, Vec<Note>), Failure> {
        let link = connect(shared, &bridge.session(), window).await?;
        let (Subscriptions { mappings, obsolete, notes }, _) = Subscriptions::read(shared, bridge).await;
        let mut queue = Self { link, mappings, pending: <_>::default(), limits: *shared.limits.lock(), window };
        queue.subscribe(RetainHandling::Never, |line| (line.identifier == 0).then_some(RETAINED_PENDING_ID));
        // Unsubscribe last, so that no message of a changed mapping is missed.
        for filter in obsolete {
            client::unsubscribe(&mut queue.link.output, Version::V5, MAPPING_PACKET_ID, &[&filter]);
        }
        Ok((queue, notes))
    }

    pub(super) fn negotiated_limits(&self) -> LocalTerms {
        let (terms, limits) = (&self.link.terms, self.limits);
        let (maximum_qos, takes_retained) = (terms.maximum_qos, terms.retain_available);
        let (window, queue_window) = (limits.window.into(), self.window.into());
        LocalTerms { limits: limits.decode, window, queue_window, maximum_qos, takes_retained }
    }

    /// Subscribes again to each mapping for which `identifier` returns a value.
    fn subscribe(&mut self, retained: RetainHandling, identifier: impl Fn(&SubscriptionState) -> Option<u32>) {
        for (filter, line) in &mut self.mappings {
            let Some(identifier) = identifier(line) else { continue };
            (line.identifier, line.is_replaying) = (identifier, retained == RetainHandling::Always);
            let subscription = SubscribeOut { filter, qos: line.qos, retained, identifier };
            client::subscribe_one(&mut self.link.output, Version::V5, MAPPING_PACKET_ID, &subscription);
            self.pending.push_back(filter.clone());
        }
    }

    pub(super) fn resend_retained(&mut self, of_all: bool) {
        let is_due = |line: &SubscriptionState| of_all || line.identifier != line.complete_id && !line.is_replaying;
        self.subscribe(RetainHandling::Always, |line| is_due(line).then_some(RETAINED_PENDING_ID));
    }

    /// Whether a subscription of [`Self::resend_retained`] still awaits its SUBACK.
    pub(super) fn awaits_suback(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Records that the retained messages are in the queue.
    pub(super) fn mark_retained_queued(&mut self) {
        self.subscribe(RetainHandling::Never, |line| line.is_replaying.then_some(line.complete_id));
    }

    pub(super) fn store_note(&mut self, note: &Note) {
        let (filter, mut packet) = (&*format!("{BRIDGE_NOTES}{}", note.filter), Vec::new());
        if note.fingerprint == 0 {
            client::unsubscribe(&mut packet, Version::V5, NOTE_PACKET_ID, &[filter]);
        } else {
            let (qos, retained, identifier) = (Qos::AtMostOnce, RetainHandling::Never, note.fingerprint);
            let subscription = SubscribeOut { filter, qos, retained, identifier };
            client::subscribe_one(&mut packet, Version::V5, NOTE_PACKET_ID, &subscription);
        }
        // Without the note of a very long filter, its retained messages come again after a restart.
        if codec::decode(Version::V5, &packet, &self.limits.decode).is_ok() {
            self.link.output.extend(packet);
        }
    }

    /// Passes received packets to the state machine. Returns whether there were any.
    pub(super) fn feed_packets(&mut self, machine: &mut Machine, now: Time) -> Result<bool, Failure> {
        let mut refusal = None;
        let has_news = self.link.process_packets(|packet| {
            match packet {
                ServerPacket::Publish(_) if !machine.reads_queue() => return false,
                ServerPacket::Publish(publish) => machine.queued(publish.packet_id, envelope_of(&publish, now)),
                ServerPacket::Ack(ack) if ack.kind == AckKind::PubComp => machine.completed(ack.packet_id),
                ServerPacket::Ack(ack) => machine.published(ack.packet_id, check_ack(&ack)),
                other => refusal = refusal.take().or_else(|| check_suback(&mut self.pending, &other).err()),
            }
            true
        })?;
        refusal.map_or(Ok(has_news), Err)
    }
}

fn check_suback(asked: &mut VecDeque<String>, packet: &ServerPacket<'_>) -> Result<(), Failure> {
    let ServerPacket::SubAck(MAPPING_PACKET_ID, codes) = packet else { return Ok(()) };
    let (filter, [code @ 0x80..=0xFF]) = (asked.pop_front().unwrap_or_default(), codes) else { return Ok(()) };
    let reason = ReasonCode::from_byte(*code).unwrap_or(ReasonCode::UnspecifiedError).text();
    Err(Failure::misconfigured(format!("this broker refuses the subscription to `{filter}`: {reason}")))
}

fn check_ack(ack: &Ack<'_>) -> Result<(), Failure> {
    let refused = |why: &str| Err(Failure::new(Kind::Refused, format!("this broker refuses it: {why}")));
    match ack.reason {
        reason if !reason.is_error() => Ok(()),
        ReasonCode::NotAuthorized | ReasonCode::TopicNameInvalid | ReasonCode::PayloadFormatInvalid => {
            refused(ack.reason.text())
        }
        RETAINED_LIMIT_FOR_BRIDGES => {
            refused("quota exceeded by its retained messages (`persistence.max_retained`, `max_retained_bytes`)")
        }
        reason => Err(Failure::later(format!("this broker refuses messages for now: {}", reason.text()))),
    }
}

fn envelope_of(publish: &Publish<'_>, now: Time) -> Envelope {
    let (mut message, receipt) = local_message_of(publish, now);
    // A stored queue may have messages without a receipt: docs/contributing/store-format.md
    let Receipt { id, at, qos } = receipt.unwrap_or_else(|| Receipt::new(random_id(), publish.qos, wall_millis()));
    message.qos = qos;
    Envelope { id, at, message }
}

fn random_id() -> MessageId {
    let mut bytes = [0; 16];
    let _ = aws_lc_rs::rand::SecureRandom::fill(&aws_lc_rs::rand::SystemRandom::new(), &mut bytes); // never fails on Linux
    let number = u128::from_be_bytes(bytes);
    MessageId { origin: (number >> 64) as u64, worker: 0, sequence: number as u64 }
}

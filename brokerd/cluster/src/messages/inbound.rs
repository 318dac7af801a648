//! Delivers message frames from a peer to sessions of this node. Validates every message again and matches only local
//! subscribers. The acknowledgement follows once the workers are done. Never forwards: a message makes one hop.

use std::sync::Arc;

use brokerd_base::legacy;
use brokerd_base::router::{
    Delivery, GroupDelivery, Index, Mailboxes, Matches, OnDelivered, Outbound, PeerSet, PeerSlot, SelectionInput,
    Share, Subscriber, Subscribers, Target,
};
use bytes::BytesMut;
use mqtt::message::SharedMessage;
use mqtt::{Message, MessageId, Qos, Time, codec, topic};
use proto::peer;

/// Why a message must not reach clients.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadMessage {
    #[error("the topic name is empty, too long, not UTF-8, or contains a wildcard or NUL")]
    Topic,
    #[error("properties that a PUBLISH cannot forward")]
    Properties,
    #[error("malformed metadata")]
    Metadata,
    #[error("QoS {0}")]
    Qos(u32),
    #[error("worker {0}")]
    Worker(u32),
}

/// Encodes messages for a frame. Copies their bytes once, into a shared allocation. Does not list flooded peers.
pub(crate) fn encode(messages: &[Outbound], now: Time) -> Vec<peer::Message> {
    let parts = |message: &SharedMessage| {
        [
            message.topic_bytes().len(),
            message.encoded_metadata().len(),
            message.properties().len(),
            message.payload().len(),
        ]
    };
    let mut arena = BytesMut::with_capacity(messages.iter().flat_map(|outbound| parts(&outbound.message)).sum());
    for Outbound { message, .. } in messages {
        arena.extend_from_slice(message.topic_bytes());
        arena.extend_from_slice(message.encoded_metadata());
        arena.extend_from_slice(message.properties());
        arena.extend_from_slice(message.payload());
    }
    let (mut arena, nothing) = (arena.freeze(), Share::default());
    let encode = |Outbound { message, share, retained_at, .. }: &Outbound| {
        let share = share.as_deref().unwrap_or(&nothing);
        let texts = |groups: &[Arc<str>]| groups.iter().map(ToString::to_string).collect();
        let [topic, metadata, properties, payload] = parts(message).map(|length| arena.split_to(length));
        peer::Message {
            origin: message.id.origin,
            worker: u32::from(message.id.worker),
            sequence: message.id.sequence,
            qos: message.qos as u32,
            retain: message.retain,
            expires_in: message.expires_at.map(|at| at.since(now)),
            topic,
            properties,
            payload,
            stamp: *retained_at,
            served_groups: texts(&share.served),
            metadata: Some(metadata),
            importance: 0,
            legacy_mark: 0,
            serve_groups: texts(&share.serve),
            flooded: Vec::new(),
            flooded_ids: Vec::new(),
            publisher_key: share.key,
            only_groups: share.only_groups,
            hops: u32::from(share.hops),
            floor: share.floor,
        }
    };
    messages.iter().map(encode).collect()
}

/// Only the frame limits the size. The sender has accepted the message under its own `mqtt.max_packet_size`, and may
/// have added metadata since.
pub(crate) fn decode(sent: &peer::Message, now: Time) -> Result<Message, BadMessage> {
    let topic = std::str::from_utf8(&sent.topic).ok().filter(|topic| topic::valid_name(topic));
    let topic = topic.ok_or(BadMessage::Topic)?;
    if !codec::check_forwardable(&sent.properties) {
        return Err(BadMessage::Properties);
    }
    let qos = u8::try_from(sent.qos).ok().and_then(Qos::from_bits).ok_or(BadMessage::Qos(sent.qos))?;
    let worker = u16::try_from(sent.worker).map_err(|_| BadMessage::Worker(sent.worker))?;
    let message = legacy::message_of(topic, sent.metadata.as_deref(), &sent.properties, &sent.payload);
    let mut message = message.ok_or(BadMessage::Metadata)?;
    message.id = MessageId { origin: sent.origin, worker, sequence: sent.sequence };
    message.qos = qos;
    message.retain = sent.retain;
    message.expires_at = sent.expires_in.map(|millis| now.after_millis(millis));
    Ok(message)
}

/// Decodes a message that this node keeps for a peer.
pub(crate) fn decode_kept(saved: &peer::Message, now: Time) -> Option<Outbound> {
    let groups = |names: &[String]| names.iter().map(|name| Arc::from(name.as_str())).collect();
    let share = Share {
        serve: groups(&saved.serve_groups),
        served: groups(&saved.served_groups),
        key: saved.publisher_key,
        only_groups: saved.only_groups,
        waits: true,
        hops: u8::try_from(saved.hops).ok()?,
        ..Share::default()
    };
    let message = Arc::new(decode(saved, now).ok()?);
    // The peer fetches the retained messages that it has missed.
    Some(Outbound { message, ticket: None, share: Some(Arc::new(share)), retained_at: 0 })
}

/// A received message, and the sender's instructions for shared groups.
#[derive(Debug)]
pub(crate) struct ReceivedMessage<'a> {
    pub(crate) message: SharedMessage,
    pub(crate) sent: &'a peer::Message,
}

pub(crate) struct LocalContext<'a> {
    pub(crate) index: &'a Index,
    pub(crate) mailboxes: &'a dyn Mailboxes,
    pub(crate) node: &'a str,
    pub(crate) up: PeerSet,
}

/// The shared groups that this node must serve. These are the groups that the sender names. For a flooded message, they
/// include unnamed groups that fall to this node. `rivals` finds the other flooded peers.
fn groups_to_serve(
    incoming: &ReceivedMessage<'_>,
    here: &LocalContext<'_>,
    rivals: &impl Fn(&peer::Message) -> Vec<(PeerSlot, Arc<str>)>,
) -> Vec<Arc<str>> {
    let (sent, topic) = (incoming.sent, incoming.message.topic());
    let matches = |text: &&String| topic::parse_share(text).is_some_and(|(_, filter)| topic::matches(filter, topic));
    let mut groups: Vec<Arc<str>> =
        sent.serve_groups.iter().filter(matches).map(|text| Arc::from(text.as_str())).collect();
    let is_flooded = !sent.flooded_ids.is_empty();
    if is_flooded && !here.index.groups().is_empty() {
        let is_named = |text: &str| sent.serve_groups.iter().chain(&sent.served_groups).any(|named| named == text);
        groups.append(&mut here.index.groups().unserved(topic, here.node, &rivals(sent), is_named));
    }
    groups
}

/// The delivery for a shared group. Without a local member, a worker looks for one on another node.
fn for_group(incoming: &ReceivedMessage<'_>, here: &LocalContext<'_>, group: Arc<str>) -> (u16, Delivery) {
    let (message, key) = (incoming.message.clone(), incoming.sent.publisher_key);
    let groups = here.index.groups();
    // The member for this key may have just left, and its successor may be on any node.
    let peers = if groups.goes_by_key() && incoming.sent.hops == 0 { here.up } else { PeerSet::default() };
    let terms = SelectionInput { topic: message.topic(), key, peers, here: true };
    let subscribers = match groups.choose_in(&group, &terms) {
        Some(Target::Here(member)) => Subscribers::from([member]),
        _ => Subscribers::new(),
    };
    let hops = u8::try_from(incoming.sent.hops).unwrap_or(u8::MAX);
    let worker = subscribers.first().map_or(0, |member| member.worker);
    let shared = Some(GroupDelivery { group, key, hops, floor: incoming.sent.floor });
    (worker, Delivery { message, subscribers, shared, publisher: 0 })
}

/// Hands messages to the workers of their local subscribers, in order. `done` is dropped once all are processed, or at
/// once without subscribers.
pub(crate) fn deliver(
    messages: &[ReceivedMessage<'_>],
    here: &LocalContext<'_>,
    rivals: impl Fn(&peer::Message) -> Vec<(PeerSlot, Arc<str>)>,
    done: &Arc<OnDelivered>,
) {
    let LocalContext { index, mailboxes, .. } = here;
    let mut batches: Vec<Vec<Delivery>> = (0..mailboxes.workers()).map(|_| Vec::new()).collect();
    let mut found = Matches::default();
    for incoming in messages {
        let message = &incoming.message;
        for group in groups_to_serve(incoming, here, &rivals) {
            let (worker, delivery) = for_group(incoming, here, group);
            if let Some(batch) = batches.get_mut(usize::from(worker)) {
                batch.push(delivery);
            }
        }
        if incoming.sent.only_groups {
            continue;
        }
        found.clear();
        index.matches(message.topic(), &mut found);
        // Overlapping filters of a session must be adjacent.
        found.local.sort_unstable_by_key(|subscriber| (subscriber.worker, subscriber.session));
        for subscribers in found.local.chunk_by(|one, next| one.worker == next.worker) {
            add_delivery(&mut batches, incoming, subscribers);
        }
    }
    for (worker, batch) in batches.into_iter().enumerate() {
        if let (false, Ok(worker)) = (batch.is_empty(), u16::try_from(worker)) {
            mailboxes.deliver(worker, batch, Some(done.clone()));
        }
    }
}

fn add_delivery(batches: &mut [Vec<Delivery>], incoming: &ReceivedMessage<'_>, subscribers: &[Subscriber]) {
    let worker = subscribers.first().map_or(0, |subscriber| usize::from(subscriber.worker));
    if let Some(batch) = batches.get_mut(worker) {
        let (message, publisher) = (incoming.message.clone(), incoming.sent.publisher_key);
        batch.push(Delivery { message, subscribers: subscribers.into(), shared: None, publisher });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The last of these messages, as sent.
    fn sent(messages: &[SharedMessage], now: Time, retained_at: u64) -> peer::Message {
        let outbound =
            |message: &SharedMessage| Outbound { message: message.clone(), ticket: None, share: None, retained_at };
        let messages: Vec<Outbound> = messages.iter().map(outbound).collect();
        encode(&messages, now).pop().unwrap()
    }

    #[test]
    fn a_message_arrives_as_it_was_sent() {
        let mut message = Message::new("a/b", &[1, 1], b"payload");
        message.id = MessageId { origin: 7, worker: 2, sequence: 9 };
        message.qos = Qos::ExactlyOnce;
        message.retain = true;
        message.expires_at = Some(Time(5_000));
        let other = Arc::new(Message::new("other", &[], b"x"));
        let sent = sent(&[other, Arc::new(message.clone())], Time(1_000), 42);
        assert_eq!((sent.expires_in, sent.stamp), (Some(4_000), 42));
        let arrived = decode(&sent, Time(90_000)).unwrap();
        assert_eq!(arrived.expires_at, Some(Time(94_000)), "on the receiver's clock");
        message.expires_at = arrived.expires_at;
        assert_eq!(arrived, message);
    }

    #[test]
    fn invalid_message_is_refused() {
        let good = sent(&[Arc::new(Message::new("a", &[], b"12345678"))], Time(0), 0);
        let bad = |change: fn(&mut peer::Message)| {
            let mut sent = good.clone();
            change(&mut sent);
            decode(&sent, Time(0)).unwrap_err()
        };
        assert!(decode(&good, Time(0)).is_ok());
        assert_eq!(bad(|sent| sent.topic = "a/#".into()), BadMessage::Topic);
        assert_eq!(bad(|sent| sent.properties = vec![0x23, 0, 1].into()), BadMessage::Properties);
        assert_eq!(bad(|sent| sent.qos = 3), BadMessage::Qos(3));
        assert_eq!(bad(|sent| sent.worker = 70_000), BadMessage::Worker(70_000));
    }

    #[test]
    fn longest_topic_is_accepted() {
        let (topic, payload) = ("t".repeat(usize::from(u16::MAX)), [0; 1_000]);
        let sent = sent(&[Arc::new(Message::new(&topic, &[], &payload))], Time(0), 0);
        assert_eq!(decode(&sent, Time(0)).unwrap().topic(), topic);
    }
}

//! The user property that a bridge adds to each message to detect loops. Only MQTT 5.0 can carry it. It contains
//! digests of the payload and the topic, because a response that copies the properties of its request is a new message.

use mqtt::Message;
use mqtt::codec::{self, Property};
use xxhash_rust::xxh3::xxh3_64;

use crate::Direction;

const PROPERTY_NAME: &str = "brokerd-bridge";
/// How often one payload may cross a bridge in one direction under different topics. Prefixes in a ring can change the
/// topic in every round.
const MAX_BRIDGE_CROSSINGS: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marks {
    /// Identifies this bridge, and contains no `-`.
    pub own: String,
    /// Other bridges of this broker to the same target. A fetched message must not return through any of them.
    pub siblings: Vec<String>,
}

/// `BRIDGE-DIRECTION-PAYLOAD-TOPIC`. A marker that has only the bridge counts for every crossing.
struct LoopMarker<'a> {
    bridge: &'a str,
    crossing: Option<(&'a str, u32, u32)>,
}

impl<'a> LoopMarker<'a> {
    fn parse(property: &Property<'a>) -> Option<Self> {
        let Property::User(PROPERTY_NAME, value) = *property else { return None };
        let mut parts = value.split('-');
        let bridge = parts.next()?;
        let direction = parts.next();
        let mut number = || u32::from_str_radix(parts.next()?, 16).ok();
        Some(Self { bridge, crossing: direction.and_then(|direction| Some((direction, number()?, number()?))) })
    }
}

fn digest(bytes: &[u8]) -> u32 {
    xxh3_64(bytes) as u32
}

const fn direction_tag(direction: Direction) -> &'static str {
    if matches!(direction, Direction::Out) { "o" } else { "i" }
}

fn loop_markers(message: &Message) -> impl Iterator<Item = LoopMarker<'_>> {
    codec::properties(message.properties()).filter_map(|property| LoopMarker::parse(&property))
}

/// Copies the loop markers of `original` to a message that a rule has derived from it. Both count as one message, so a
/// loop ends even if the rule changes the payload in every round.
pub fn inherit_marks(original: &Message, payload: &[u8], out: &mut Vec<u8>) {
    for LoopMarker { bridge, crossing } in loop_markers(original) {
        match crossing {
            None => codec::put_user_property(out, PROPERTY_NAME, bridge),
            Some((way, marked, topic)) if marked == digest(original.payload()) => {
                codec::put_user_property(
                    out,
                    PROPERTY_NAME,
                    &format!("{bridge}-{way}-{:08x}-{topic:08x}", digest(payload)),
                );
            }
            Some(_) => {}
        }
    }
}

impl Marks {
    pub(crate) fn is_loop(&self, direction: Direction, message: &Message, remote_topic: &str) -> bool {
        let mut crossings = 0;
        let is_ours =
            |mark: &LoopMarker<'_>| mark.bridge == self.own || self.siblings.iter().any(|it| it == mark.bridge);
        loop_markers(message).filter(is_ours).any(|mark| {
            let Some((way, payload, topic)) = mark.crossing else { return mark.bridge == self.own };
            let is_same_payload = payload == digest(message.payload());
            crossings += usize::from(is_same_payload && mark.bridge == self.own && way == direction_tag(direction));
            is_same_payload && topic == digest(remote_topic.as_bytes()) || crossings >= MAX_BRIDGE_CROSSINGS
        })
    }

    /// Whether this bridge has sent this exact message. `remote_topic` is called only for a message with its marker.
    pub(crate) fn was_sent(&self, message: &Message, remote_topic: impl Fn() -> Option<String>) -> bool {
        let crossing =
            |topic: String| (direction_tag(Direction::Out), digest(message.payload()), digest(topic.as_bytes()));
        let mut own =
            loop_markers(message).filter(|mark| mark.bridge == self.own).filter_map(|mark| mark.crossing).peekable();
        own.peek().is_some() && remote_topic().map(crossing).is_some_and(|sent| own.any(|mark| mark == sent))
    }

    /// Whether this bridge has fetched this exact message.
    pub(crate) fn was_fetched(&self, message: &Message, remote_topic: &str) -> bool {
        let crossing = Some((direction_tag(Direction::In), digest(message.payload()), digest(remote_topic.as_bytes())));
        loop_markers(message).any(|mark| mark.bridge == self.own && mark.crossing == crossing)
    }

    /// Writes the properties of a message that crosses the bridge. Omits the markers of other payloads, so that a long
    /// series of requests and responses does not accumulate them.
    pub fn write(&self, direction: Direction, message: &Message, remote_topic: &str, out: &mut Vec<u8>) {
        let (payload, topic) = (digest(message.payload()), digest(remote_topic.as_bytes()));
        let is_current = |property: &Property<'_>| match LoopMarker::parse(property) {
            Some(LoopMarker { bridge, crossing: Some(crossing) }) => {
                crossing.1 == payload && (bridge, crossing) != (&self.own, (direction_tag(direction), payload, topic))
            }
            _ => true,
        };
        out.extend_from_slice(&codec::filter_properties(message.properties(), is_current));
        let mut value = String::with_capacity(self.own.len() + 20);
        value.extend([&*self.own, "-", direction_tag(direction)]);
        for number in [payload, topic] {
            value.push('-');
            value.extend((0..8).rev().filter_map(|at| char::from_digit(number >> (at * 4) & 15, 16)));
        }
        codec::put_user_property(out, PROPERTY_NAME, &value);
    }
}

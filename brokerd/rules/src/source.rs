//! The sources after FROM.

use mqtt::topic;

use crate::error::excerpt;

pub(crate) const BRIDGE_PREFIX: &str = "$bridges/mqtt:";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A topic filter.
    Topic(String),
    /// The messages that the MQTT bridge with this name fetches.
    Bridge(String),
    Event(Event),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Connected,
    Disconnected,
    Subscribed,
    Unsubscribed,
}

impl Event {
    pub const ALL: [Self; 4] = [Self::Connected, Self::Disconnected, Self::Subscribed, Self::Unsubscribed];

    /// The value of the field `event`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Connected => "client.connected",
            Self::Disconnected => "client.disconnected",
            Self::Subscribed => "session.subscribed",
            Self::Unsubscribed => "session.unsubscribed",
        }
    }

    /// Understands `client.connected`, `client_connected` and `client/connected`.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let (subject, verb) = name.split_once(['.', '_', '/'])?;
        Self::ALL.into_iter().find(|event| event.name().split_once('.') == Some((subject, verb)))
    }

    #[must_use]
    pub fn topic(self) -> String {
        format!("$events/{}", self.name().replace('.', "/"))
    }
}

/// What has happened to a message after its publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageEvent {
    /// A subscriber has acknowledged it.
    Acked,
    /// No subscriber gets it.
    Dropped,
    /// One subscriber does not get it.
    DeliveryDropped,
}

impl MessageEvent {
    pub const ALL: &'static [Self] = &[Self::Acked, Self::Dropped, Self::DeliveryDropped];

    /// The value of the field `event`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Acked => "message.acked",
            Self::Dropped => "message.dropped",
            Self::DeliveryDropped => "delivery.dropped",
        }
    }

    #[must_use]
    pub const fn topic(self) -> &'static str {
        match self {
            Self::Acked => "$events/message/acked",
            Self::Dropped => "$events/message/dropped",
            Self::DeliveryDropped => "$events/message/delivery_dropped",
        }
    }

    /// Understands `delivery.dropped`, `delivery_dropped` and `message/delivery_dropped`.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let is_meant = |event: &Self| {
            event.name().split_once('.') == name.split_once(['.', '_'])
                || event.topic().strip_prefix("$events/") == Some(name)
        };
        Self::ALL.iter().copied().find(is_meant)
    }

    /// The events that a source names.
    pub(crate) fn selected_by(text: &str) -> Vec<Self> {
        let is_meant = |event: &Self| is_event_selected(text, event.name(), event.topic());
        Self::ALL.iter().copied().filter(|event| topic::valid_filter(text) && is_meant(event)).collect()
    }
}

/// Whether a filter matches the topic of an event, or its topic in earlier versions of EMQX.
fn is_event_selected(filter: &str, name: &str, event_topic: &str) -> bool {
    topic::matches(filter, event_topic) || topic::matches(filter, &format!("$events/{}", name.replace('.', "_")))
}

/// The value of the field `event` for any spelling of an event about a client or a message.
#[must_use]
pub fn event_name(spelling: &str) -> Option<&'static str> {
    Event::named(spelling).map(Event::name).or_else(|| MessageEvent::named(spelling).map(MessageEvent::name))
}

/// The names of all events about clients and messages.
pub fn event_names() -> impl Iterator<Item = &'static str> {
    Event::ALL.into_iter().map(Event::name).chain(MessageEvent::ALL.iter().map(|event| event.name()))
}

impl Source {
    /// A filter for events may stand for several.
    pub(crate) fn parse(text: &str) -> Result<Vec<Self>, String> {
        let shown = excerpt(text);
        if !topic::valid_filter(text) {
            return Err(format!(
                "`{shown}` is not a topic filter: `+` and `#` must fill a level, and `#` must be the last"
            ));
        }
        if let Some(name) = text.strip_prefix(BRIDGE_PREFIX) {
            return Ok(vec![Self::Bridge(name.to_owned())]);
        }
        let remedy = match text.split('/').next().unwrap_or_default() {
            "$events" => {
                let is_meant = |event: &Event| is_event_selected(text, event.name(), &event.topic());
                let events: Vec<Self> = Event::ALL.into_iter().filter(is_meant).map(Self::Event).collect();
                if !events.is_empty() {
                    return Ok(events);
                }
                let of_messages: Vec<_> = MessageEvent::ALL.iter().map(|event| event.topic()).collect();
                &format!("the events are {}, {}", Event::ALL.map(Event::topic).join(", "), of_messages.join(", "))
            }
            "$bridges" | "$sources" => "write \"$bridges/mqtt:NAME\" for the messages that a bridge fetches",
            "$presence" => "write \"$events/#\" for the events of clients",
            "$delayed" => "name the topic to which the message is published when it is due",
            "$share" | "$queue" | "$exclusive" => "remove the prefix, because only one node runs a rule for a message",
            "$SYS" | "$rule" => "forward these topics with a bridge",
            _ => return Ok(vec![Self::Topic(text.to_owned())]),
        };
        Err(format!("no rule runs for `{shown}`: {remedy}"))
    }
}

/// As it is written after FROM.
impl std::fmt::Display for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Topic(filter) => f.write_str(filter),
            Self::Bridge(name) => write!(f, "{BRIDGE_PREFIX}{name}"),
            Self::Event(event) => f.write_str(&event.topic()),
        }
    }
}

use brokerd_config::Network;

use super::EventContext;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Client(String),
    User(String),
    /// Messages to the topics that match a filter.
    Topic(String),
    /// Clients from an address or network, with the text as it was written.
    Address(String, Network),
}

impl Subject {
    pub fn parse(kind: &str, value: &str) -> Result<Self, String> {
        if value.is_empty() {
            return Err(format!("the {kind} to trace is empty"));
        }
        match kind {
            "client" => Ok(Self::Client(value.into())),
            "user" => Ok(Self::User(value.into())),
            "topic" if mqtt::topic::valid_filter(value) && mqtt::topic::parse_share_or_queue(value).is_none() => {
                Ok(Self::Topic(value.into()))
            }
            "topic" => Err(format!("`{value}` is no topic filter: one is as in plant/1/temp, plant/+/temp or plant/#")),
            "address" => Network::parse(value).map(|network| Self::Address(value.into(), network)).ok_or_else(|| {
                format!("`{value}` is no address: one is as in 192.0.2.7 or 10.0.0.0/8, without a port")
            }),
            _ => Err(format!("`{kind}` cannot be traced by this version: client, user, topic or address can")),
        }
    }

    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Client(_) => "client",
            Self::User(_) => "user",
            Self::Topic(_) => "topic",
            Self::Address(..) => "address",
        }
    }

    #[must_use]
    pub fn value(&self) -> &str {
        match self {
            Self::Client(value) | Self::User(value) | Self::Topic(value) | Self::Address(value, _) => value,
        }
    }

    pub(super) fn matches(&self, about: &EventContext<'_>) -> bool {
        match self {
            Self::Client(client) => about.client == Some(client),
            Self::User(user) => about.user == Some(user),
            Self::Topic(filter) => about.topic.is_some_and(|topic| mqtt::topic::matches(filter, topic)),
            Self::Address(_, network) => about.ip.is_some_and(|ip| network.contains(ip)),
        }
    }
}

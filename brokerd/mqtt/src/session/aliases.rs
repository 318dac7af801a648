//! Topic aliases that the server assigns on one connection (5.0 section 3.3.2.3.4). The first topics get one and keep
//! it until the connection ends. So it does not matter when the client reads a packet.

use std::sync::Arc;

use hashbrown::HashMap;

/// The size of an alias property. An alias saves nothing for a topic up to this length.
const PROPERTY_SIZE: usize = 3;
/// A longer topic never gets an alias, because each connection would store it.
const MAX_TOPIC_LEN: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TopicForm {
    /// Only the name.
    Plain,
    /// The name, and a new alias for it.
    NewAlias(u16),
    /// Only the alias.
    Known(u16),
}

/// How the topics of a connection differ from those of its messages. Most connections have neither part, and pay one test.
#[derive(Debug, Default)]
pub(super) struct OutboundTopics {
    pub(super) mountpoint: Option<Arc<str>>,
    pub(super) aliases: Option<Aliases>,
}

impl OutboundTopics {
    /// The topic for the client. `None` if it is outside the mountpoint.
    #[inline]
    pub(super) fn unmount<'t>(&self, topic: &'t [u8]) -> Option<&'t [u8]> {
        let Some(mountpoint) = &self.mountpoint else { return Some(topic) };
        topic.strip_prefix(mountpoint.as_bytes()).filter(|own| !own.is_empty())
    }
}

#[derive(Debug)]
pub(super) struct Aliases {
    maximum: u16,
    known: HashMap<Box<[u8]>, u16, foldhash::fast::RandomState>,
}

impl Aliases {
    /// `maximum` is the smaller of the client's Topic Alias Maximum and our own limit. Returns `None` if it is 0.
    pub(super) fn new(maximum: u16) -> Option<Self> {
        (maximum > 0).then(|| Self { maximum, known: HashMap::default() })
    }

    pub(super) fn form_for(&self, topic: &[u8]) -> TopicForm {
        if topic.len() <= PROPERTY_SIZE || topic.len() > MAX_TOPIC_LEN {
            return TopicForm::Plain;
        }
        if let Some(alias) = self.known.get(topic) {
            return TopicForm::Known(*alias);
        }
        let next = u16::try_from(self.known.len() + 1).ok().filter(|next| *next <= self.maximum);
        next.map_or(TopicForm::Plain, TopicForm::NewAlias)
    }

    /// Returns the topic of an alias. This searches all aliases, and serves only to read written packets.
    pub(super) fn topic(&self, alias: u16) -> Option<&[u8]> {
        self.known.iter().find(|(_, known)| **known == alias).map(|(topic, _)| &**topic)
    }

    pub(super) fn insert(&mut self, topic: &[u8], alias: u16) {
        self.known.insert(topic.into(), alias);
    }
}

//! Topic aliases that the server assigns on one connection (5.0 section 3.3.2.3.4). The first topics get one and keep
//! it until the connection ends. So it does not matter when the client reads a packet.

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

#[derive(Debug)]
pub(super) struct Aliases {
    maximum: u16,
    known: HashMap<Box<[u8]>, u16, foldhash::fast::RandomState>,
}

impl Aliases {
    /// `maximum` is the smaller of the client's Topic Alias Maximum and our own limit. Returns `None` if it is 0.
    pub(super) fn new(maximum: u16) -> Option<Box<Self>> {
        (maximum > 0).then(|| Box::new(Self { maximum, known: HashMap::default() }))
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

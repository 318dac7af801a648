//! What a node knows beyond a [`crate::Publication`]: the scope of its client, and what happened to the message.

use mqtt::Qos;

use crate::source::MessageEvent;

/// The tenant, mountpoint and attributes of a client. They are read only if a rule uses them.
pub trait ClientScope {
    fn tenant(&self) -> Option<&str>;
    fn mountpoint(&self) -> Option<&str>;
    /// The names with their values.
    fn attributes(&self) -> Vec<(&str, &str)>;
}

/// The default is a publication by a client without a scope.
#[derive(Clone, Copy, Default)]
pub struct Details<'a> {
    /// Belongs to the client in `clientid`.
    pub scope: Option<&'a dyn ClientScope>,
    /// For an event about a delivery, `clientid` is the subscriber, and the message itself names its publisher.
    pub event: Option<MessageEvent>,
    /// Why the message was dropped.
    pub reason: Option<&'a str>,
    /// The QoS of the delivery, which replaces that of the message.
    pub qos: Option<Qos>,
    /// Whether only the store has the message. The fields of the message are missing then.
    pub lacks_message: bool,
    /// Gives the events about one message different random values.
    pub salt: u64,
    /// Names the aliases in a message of Sparkplug B.
    pub birth: Option<&'a sparkplug::Birth>,
}

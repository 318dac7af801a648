//! The topics `spBv1.0/GROUP/TYPE/NODE` and `spBv1.0/GROUP/TYPE/NODE/DEVICE`, after any prefix.

pub(crate) const NAMESPACE: &str = "spBv1.0";
const CERTIFICATES: &str = "$sparkplug/certificates/";

/// The type of a message, for both edge nodes and devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Birth,
    Death,
    Data,
    Command,
}

/// A topic whose payloads are protobuf. The STATE of a host is JSON or text, so its topic is none of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topic<'a> {
    /// The levels before `spBv1.0` with their last `/`, such as a mountpoint or `$sparkplug/certificates/`.
    pub prefix: &'a str,
    pub group: &'a str,
    pub kind: Kind,
    pub node: &'a str,
    pub device: Option<&'a str>,
}

impl<'a> Topic<'a> {
    #[must_use]
    pub fn parse(topic: &'a str) -> Option<Self> {
        // The output of a rule for a bridge has the topic of its original after `$rule/NAME/`, but another payload.
        if !topic.contains(NAMESPACE) || topic.starts_with("$rule/") {
            return None;
        }
        let (rest, last) = topic.rsplit_once('/')?;
        Self::parse_up_to_node(rest, Some(last)).or_else(|| Self::parse_up_to_node(topic, None))
    }

    fn parse_up_to_node(topic: &'a str, device: Option<&'a str>) -> Option<Self> {
        let mut levels = topic.rsplitn(4, '/');
        let (node, kind, group) = (levels.next()?, levels.next()?, levels.next()?);
        let prefix = levels.next()?.strip_suffix(NAMESPACE).filter(|prefix| ends_level(prefix))?;
        let kind = match kind.strip_prefix(if device.is_some() { 'D' } else { 'N' })? {
            "BIRTH" => Kind::Birth,
            "DEATH" => Kind::Death,
            "DATA" => Kind::Data,
            "CMD" => Kind::Command,
            _ => return None,
        };
        Some(Self { prefix, group, kind, node, device })
    }

    /// Whether its metrics may lack their names and datatypes.
    #[must_use]
    pub const fn needs_birth(&self) -> bool {
        matches!(self.kind, Kind::Data | Kind::Command | Kind::Death)
    }

    /// The topic of the birth of this edge node or device.
    #[must_use]
    pub fn birth(&self) -> String {
        self.birth_below("")
    }

    /// Where an aware broker retains that birth. The prefix stays first, so that a tenant finds it below its mountpoint.
    #[must_use]
    pub fn certificate(&self) -> String {
        self.birth_below(CERTIFICATES)
    }

    fn birth_below(&self, root: &str) -> String {
        let Self { prefix, group, node, .. } = *self;
        match self.device {
            Some(device) => [prefix, root, NAMESPACE, "/", group, "/DBIRTH/", node, "/", device].concat(),
            None => [prefix, root, NAMESPACE, "/", group, "/NBIRTH/", node].concat(),
        }
    }
}

fn ends_level(prefix: &str) -> bool {
    prefix.is_empty() || prefix.ends_with('/')
}

/// The topic of the birth that names the aliases of a data message or a command. `None` for all other topics.
#[must_use]
pub fn birth_topic(topic: &str) -> Option<String> {
    Topic::parse(topic).filter(Topic::needs_birth).map(|topic| topic.birth())
}

/// Whether a topic has the levels `$sparkplug/certificates/`, after any prefix.
#[must_use]
pub fn is_below_certificates(topic: &str) -> bool {
    topic.match_indices('$').any(|(at, _)| topic[at..].starts_with(CERTIFICATES) && ends_level(&topic[..at]))
}

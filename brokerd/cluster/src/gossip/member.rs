//! What a node publishes about itself: five short keys, parsed strictly. Other keys belong to later versions and are
//! ignored. Does not decide which nodes are up.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use chitchat::{Chitchat, ChitchatId};

const MAX_NAME: usize = 255;
const MAX_VERSION_LEN: usize = 64;
const MAX_SECRETS: usize = 64;

pub(super) const KEY_PROTOCOL: &str = "v";
pub(super) const KEY_STATE: &str = "st";
pub(super) const KEY_ROUTES: &str = "rt";
pub(super) const KEY_SOFTWARE: &str = "sw";
/// Missing in the first version.
pub(super) const KEY_SECRETS: &str = "sk";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishedState {
    Joining,
    Ready,
    Leaving,
}

impl PublishedState {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Ready => "ready",
            Self::Leaving => "leaving",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        [Self::Joining, Self::Ready, Self::Leaving].into_iter().find(|state| state.as_str() == text)
    }
}

/// The version and digest of a node's route table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteHead {
    /// The generation of the node, within which versions are counted.
    pub generation: u64,
    /// Number of changes since the node's start.
    pub version: u64,
    /// The hash of all rows, independent of their order.
    pub hash: u128,
}

impl fmt::Display for RouteHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{:032x}", self.generation, self.version, self.hash)
    }
}

impl FromStr for RouteHead {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (generation, rest) = text.split_once(':')?;
            let (version, hash) = rest.split_once(':')?;
            let head = Self {
                generation: generation.parse().ok()?,
                version: version.parse().ok()?,
                hash: u128::from_str_radix(hash, 16).ok()?,
            };
            // Accept only our own spelling, without signs or leading zeros.
            (head.to_string() == text).then_some(head)
        };
        parse().ok_or("`rt` is not generation:version:hash")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipMember {
    pub name: String,
    pub generation: u64,
    /// For gossip (UDP) and peer links (TCP).
    pub address: SocketAddr,
    pub state: PublishedState,
    pub protocol: u32,
    pub version: String,
    /// The ids of its secrets, the current one first. Empty if the node does not publish them.
    pub secrets: String,
    pub head: RouteHead,
    pub alive: bool,
}

/// Members by name, each with its highest generation. Includes this node, and dead nodes until gossip forgets them.
pub type Members = Arc<BTreeMap<String, GossipMember>>;

/// Nodes that publish invalid data, by name, with the reason.
pub(super) type InvalidMembers = BTreeMap<String, String>;

/// chitchat lists its live nodes once a round. This is the condition for that list: two heartbeats, and no death since.
fn is_alive(chitchat: &Chitchat, id: &ChitchatId) -> bool {
    id == chitchat.self_chitchat_id() || chitchat.failure_detection_timeout(id).is_some()
}

/// Changes whenever [`parse_members`] does, and costs much less.
pub(super) fn checksum(chitchat: &Chitchat) -> u64 {
    let mut hasher = foldhash::quality::FixedState::default().build_hasher();
    for (id, state) in chitchat.node_states() {
        (id, state.monotonic_property(), is_alive(chitchat, id)).hash(&mut hasher);
    }
    hasher.finish()
}

pub(super) fn parse_members(chitchat: &Chitchat) -> (BTreeMap<String, GossipMember>, InvalidMembers) {
    let (mut members, mut unusable) = (BTreeMap::<String, GossipMember>::new(), InvalidMembers::new());
    for (id, state) in chitchat.node_states() {
        if state.num_key_values() == 0 {
            continue;
        }
        match parse(id, |key| state.get(key), is_alive(chitchat, id)) {
            Ok(member) => {
                let is_newer = members.get(&member.name).is_none_or(|known| known.generation < member.generation);
                if is_newer {
                    members.insert(member.name.clone(), member);
                }
            }
            Err(reason) => {
                unusable.insert(id.node_id.chars().filter(|c| !c.is_control()).take(MAX_NAME).collect(), reason);
            }
        }
    }
    (members, unusable)
}

/// Number of known keys, for all nodes and all of their remembered generations.
pub(super) fn key_count(chitchat: &Chitchat) -> u64 {
    chitchat.node_states().values().map(|state| state.num_key_values() as u64).sum()
}

pub(super) fn parse<'a>(
    id: &ChitchatId,
    get: impl Fn(&str) -> Option<&'a str>,
    alive: bool,
) -> Result<GossipMember, String> {
    let key = |key: &str| get(key).ok_or_else(|| format!("`{key}` is missing"));
    let name = id.node_id.to_string();
    if name.is_empty() || name.len() > MAX_NAME || name.chars().any(char::is_control) {
        return Err("its name is empty, too long, or contains control characters".to_owned());
    }
    let protocol = key(KEY_PROTOCOL)?.parse().map_err(|_| "`v` is not a number".to_owned())?;
    let published = PublishedState::parse(key(KEY_STATE)?).ok_or("`st` is not a known state")?;
    let version = key(KEY_SOFTWARE)?;
    if version.len() > MAX_VERSION_LEN || !version.chars().all(|c| c.is_ascii_graphic()) {
        return Err("`sw` is not a valid version".to_owned());
    }
    let secrets = get(KEY_SECRETS).unwrap_or_default();
    if secrets.len() > MAX_SECRETS || !secrets.chars().all(|c| c.is_ascii_hexdigit() || c == ',') {
        return Err("`sk` is not a list of ids".to_owned());
    }
    Ok(GossipMember {
        name,
        secrets: secrets.to_owned(),
        generation: id.generation_id,
        address: id.gossip_advertise_addr,
        state: published,
        protocol,
        version: version.to_owned(),
        head: key(KEY_ROUTES)?.parse()?,
        alive,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_head_is_parsed_strictly() {
        let head = RouteHead { generation: 7, version: 9, hash: 0xabc };
        assert_eq!(head.to_string().parse(), Ok(head));
        for wrong in ["", "1:2", "1:2:3", "+7:9:00000000000000000000000000000abc", "7:9:x", "7:9:00:1"] {
            assert!(wrong.parse::<RouteHead>().is_err(), "`{wrong}` was read as a head");
        }
    }
}

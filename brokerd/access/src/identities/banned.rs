//! The target of a ban, as text and as the name of its row.

use std::fmt;
use std::net::IpAddr;

use brokerd_config::Network;

use super::{BadName, Key, Kind};

const BAD_NETWORK: &str = "is not an address or network, as in 203.0.113.7 or 203.0.113.0/24 (the host bits must be 0)";

/// The target of a ban. Its text is the name of the row: `ip 203.0.113.0/24`, `user ann`, `client pump-7`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Banned {
    Client(Box<str>),
    Ip(Network),
    User(Box<str>),
}

impl Banned {
    /// Accepts our words for the kinds, and those of EMQX.
    pub fn parse(kind: &str, who: &str) -> Result<Self, String> {
        match kind {
            "client" | "clientid" => Ok(Self::Client(who.into())),
            "user" | "username" => Ok(Self::User(who.into())),
            "ip" | "peerhost" | "peerhost_net" => parse_network(who).map(Self::Ip).ok_or_else(|| BAD_NETWORK.into()),
            _ => Err("the kind must be ip, user or client".into()),
        }
    }

    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Client(_) => "client",
            Self::Ip(_) => "ip",
            Self::User(_) => "user",
        }
    }

    #[must_use]
    pub fn who(&self) -> String {
        match self {
            Self::Client(name) | Self::User(name) => name.to_string(),
            Self::Ip(network) => network.to_string(),
        }
    }

    pub fn key(&self) -> Result<Key, BadName> {
        self.key_of("")
    }

    /// The key of a ban within one tenant. Bans of addresses always apply to all tenants.
    pub fn key_of(&self, tenant: &str) -> Result<Key, BadName> {
        let who = self.who();
        Key::of_tenant(Kind::Identity, tenant, &who)?; // rejects a leading space, which would be lost after the kind
        Key::of_tenant(Kind::Ban, tenant, &self.to_string())
    }

    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        let (kind, who) = name.split_once(' ')?;
        Self::parse(kind, who).ok().filter(|banned| banned.to_string() == name)
    }
}

impl fmt::Display for Banned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.who())
    }
}

/// Converts an IPv4-mapped address to IPv4. Rejects IPv4-mapped networks, because no client would be in them.
fn parse_network(text: &str) -> Option<Network> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(Network::around(address, u8::MAX));
    }
    let address: IpAddr = text.split_once('/')?.0.parse().ok()?;
    Network::parse(text).filter(|_| address.to_canonical() == address)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn ban_target_has_one_canonical_name() {
        for (kind, who, name) in [
            ("ip", "203.0.113.0/24", "ip 203.0.113.0/24"),
            ("peerhost_net", "203.0.113.7/32", "ip 203.0.113.7"),
            ("peerhost", "::ffff:203.0.113.7", "ip 203.0.113.7"),
            ("ip", "2001:DB8:0::/48", "ip 2001:db8::/48"),
            ("username", "ann of the plant", "user ann of the plant"),
            ("clientid", "pump-7", "client pump-7"),
        ] {
            let banned = Banned::parse(kind, who).unwrap();
            assert_eq!(banned.to_string(), name);
            assert_eq!(Banned::of_name(&banned.key().unwrap().name), Some(banned));
        }
    }

    #[test]
    fn invalid_ban_target_is_refused() {
        for wrong in ["", "203.0.113.7/24", "203.0.113.*", "::ffff:10.0.0.0/104", "example.org", "10.0.0.0/33"] {
            assert!(Banned::parse("ip", wrong).is_err(), "{wrong}");
        }
        assert!(Banned::parse("host", "a").is_err());
        for wrong in ["", " ann", "a\u{1b}b"] {
            assert!(Banned::parse("user", wrong).unwrap().key().is_err(), "{wrong:?}");
        }
        assert_eq!(Banned::of_name("ip 203.0.113.7/32"), None, "two rows would be about one address");
    }
}

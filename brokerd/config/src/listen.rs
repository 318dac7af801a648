//! Listen addresses as operators write them. `localhost` is the only name that is accepted.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// One address, or both addresses of `localhost` (RFC 6761, 6.3). Port 0 lets the kernel choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listen {
    primary: SocketAddr,
    is_localhost: bool,
}

impl Listen {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let primary = super::notation::parse_address(text)?;
        Some(Self { primary, is_localhost: text.starts_with("localhost:") })
    }

    /// The address. For `localhost`, this is the IPv4 address.
    #[must_use]
    pub const fn address(self) -> SocketAddr {
        self.primary
    }

    /// The IPv6 address of `localhost`.
    #[must_use]
    pub fn second(self) -> Option<SocketAddr> {
        self.is_localhost.then(|| SocketAddr::new(IpAddr::V6(Ipv6Addr::LOCALHOST), self.primary.port()))
    }

    /// Without the second address of `localhost`.
    #[must_use]
    pub const fn alone(self) -> Self {
        Self { is_localhost: false, ..self }
    }

    /// With the port that the kernel has chosen.
    #[must_use]
    pub const fn at(self, port: u16) -> Self {
        Self { primary: SocketAddr::new(self.primary.ip(), port), ..self }
    }

    /// `127.0.0.1:1883`, or `127.0.0.1:1883 and [::1]:1883`.
    #[must_use]
    pub fn in_full(self) -> String {
        self.second().map_or_else(|| self.primary.to_string(), |second| format!("{} and {second}", self.primary))
    }
}

impl From<SocketAddr> for Listen {
    fn from(primary: SocketAddr) -> Self {
        Self { primary, is_localhost: false }
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_localhost { write!(f, "localhost:{}", self.primary.port()) } else { self.primary.fmt(f) }
    }
}

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The addresses with a common prefix, such as `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Network {
    address: u128,
    mask: u128,
    is_v4: bool,
}

impl Network {
    /// Accepts `ADDRESS/BITS`, or one address.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
        let address: IpAddr = address.parse().ok()?;
        let width: u32 = if address.is_ipv4() { 32 } else { 128 };
        let is_number = |bits: &str| bits.bytes().all(|byte| byte.is_ascii_digit()); // `parse` would accept `+8`
        let bits = match bits {
            Some(bits) => bits.parse().ok().filter(|length| is_number(bits) && *length <= width)?,
            None => width,
        };
        let mask = u128::MAX.checked_shl(128 - bits).unwrap_or(0) >> (128 - width);
        let (number, is_v4) = to_bits(address);
        // The host bits must be 0, because 10.1.2.3/8 is a mistake: it may mean /32.
        (number & mask == number).then_some(Self { address: number, mask, is_v4 })
    }

    /// The network of an address with this prefix length, or only the address if it has fewer bits.
    #[must_use]
    pub fn around(address: IpAddr, bits: u8) -> Self {
        let (number, is_v4) = to_bits(address.to_canonical());
        let width: u32 = if is_v4 { 32 } else { 128 };
        let mask = u128::MAX.checked_shl(128 - width.min(bits.into())).unwrap_or(0) >> (128 - width);
        Self { address: number & mask, mask, is_v4 }
    }

    /// Whether this is an IPv4 network, and its prefix length.
    #[must_use]
    pub const fn length(&self) -> (bool, u8) {
        (self.is_v4, self.mask.count_ones() as u8)
    }

    /// An IPv4-mapped address counts as IPv4.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let (number, is_v4) = to_bits(address.to_canonical());
        is_v4 == self.is_v4 && number & self.mask == self.address
    }
}

/// The format that [`Network::parse`] reads. A single address has no prefix length.
impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = match u32::try_from(self.address) {
            Ok(address) if self.is_v4 => IpAddr::V4(Ipv4Addr::from_bits(address)),
            _ => IpAddr::V6(Ipv6Addr::from_bits(self.address)),
        };
        match self.length() {
            (true, 32) | (false, 128) => write!(f, "{address}"),
            (_, bits) => write!(f, "{address}/{bits}"),
        }
    }
}

fn to_bits(address: IpAddr) -> (u128, bool) {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()), true),
        IpAddr::V6(address) => (address.to_bits(), false),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn network_contains_only_its_addresses() {
        let network = Network::parse("10.0.0.0/8").unwrap();
        assert!(network.contains("10.255.0.1".parse().unwrap()));
        assert!(network.contains("::ffff:10.1.2.3".parse().unwrap()));
        assert!(!network.contains("11.0.0.1".parse().unwrap()));
        assert!(!network.contains("::a00:1".parse().unwrap()));
        let network = Network::parse("fd00::/8").unwrap();
        assert!(network.contains("fdff::1".parse().unwrap()) && !network.contains("fe80::1".parse().unwrap()));
        assert!(Network::parse("0.0.0.0/0").unwrap().contains("9.9.9.9".parse().unwrap()));
        assert!(Network::parse("::/0").unwrap().contains("::1".parse().unwrap()));
        assert!(Network::parse("192.0.2.7").unwrap().contains("192.0.2.7".parse().unwrap()));
        for wrong in
            ["", "10.0.0.1/8", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/-1", "10.0.0.0/+8", "::/129", "localhost", "10/8"]
        {
            assert_eq!(Network::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn parse_and_display_round_trip() {
        for text in ["10.0.0.0/8", "192.0.2.7", "0.0.0.0/0", "fd00::/8", "::/0", "2001:db8::1"] {
            let network = Network::parse(text).unwrap();
            assert_eq!(network.to_string(), text);
            let first = text.split('/').next().unwrap().parse().unwrap();
            assert_eq!(Network::around(first, network.length().1), network);
        }
        assert_eq!(Network::around("::ffff:203.0.113.9".parse().unwrap(), 24).to_string(), "203.0.113.0/24");
        assert_eq!(Network::around("2001:db8:1:2ff::1".parse().unwrap(), 56).to_string(), "2001:db8:1:200::/56");
    }
}

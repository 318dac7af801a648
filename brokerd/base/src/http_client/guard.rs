//! Keeps requests away from the metadata services of clouds, whatever a name resolves to.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use reqwest::dns::{Addrs, Name, Resolve, Resolving};

/// Most clouds serve instance metadata, with its secrets, in 169.254.0.0/16. These are the other addresses: AWS over
/// IPv6, Alibaba, Azure, Oracle.
const METADATA_ADDRESSES: [IpAddr; 4] = [
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
];

/// The client connects to the addresses that were checked here. A second look-up could return others.
pub(super) struct GuardedResolver;

impl Resolve for GuardedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let (allowed, refused): (Vec<_>, Vec<_>) = found.partition(|address| is_allowed_address(address.ip()));
            if let ([], [first, ..]) = (&allowed[..], &refused[..]) {
                check(first.ip())?;
            }
            Ok(Box::new(allowed.into_iter()) as Addrs)
        })
    }
}

pub(super) fn check(address: IpAddr) -> io::Result<()> {
    let refusal = || io::Error::other(format!("{address} is not the address of a service"));
    is_allowed_address(address).then_some(()).ok_or_else(refusal)
}

/// Whether an authentication service can have this address. Refuses the metadata services of clouds, and addresses that
/// do not belong to a single machine.
fn is_allowed_address(address: IpAddr) -> bool {
    // A NAT64 address (RFC 6052) ends with the IPv4 address.
    let address = match address.to_canonical() {
        IpAddr::V6(ip) if ip.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
            let [.., a, b, c, d] = ip.octets();
            IpAddr::from([a, b, c, d])
        }
        other => other,
    };
    let is_local = match address {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !is_local && !address.is_unspecified() && !address.is_multicast() && !METADATA_ADDRESSES.contains(&address)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn cloud_metadata_addresses_are_refused() {
        let is_service = |text: &str| is_allowed_address(text.parse().unwrap());
        for address in ["127.0.0.1", "10.0.0.7", "192.0.2.1", "::1", "2001:db8::1", "fd00::7", "64:ff9b::a00:7"] {
            assert!(is_service(address), "{address}");
        }
        let metadata = ["169.254.169.254", "fd00:ec2::254", "100.100.100.200", "168.63.129.16", "192.0.0.192"];
        let disguised = ["::ffff:169.254.169.254", "64:ff9b::a9fe:a9fe", "fe80::1", "169.254.0.1"];
        let of_nobody = ["0.0.0.0", "::", "255.255.255.255", "224.0.0.1", "ff02::1"];
        for address in metadata.into_iter().chain(disguised).chain(of_nobody) {
            assert!(!is_service(address), "{address}");
        }
    }
}

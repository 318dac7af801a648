//! The address of a member, as `cluster join` takes it.

use std::net::Ipv6Addr;

/// The default port of `cluster.bind`.
const DEFAULT_PORT: u16 = 7946;

/// Parses `[NAME@]HOST[:PORT]` into `HOST:DEFAULT_PORT`. `emqx_ctl` needs the name, but the address alone finds the member.
pub(super) fn parse_address(text: &str) -> Result<String, String> {
    let address = text.rsplit_once('@').map_or(text, |(_, address)| address);
    if address.is_empty() || address.starts_with(':') && !address.starts_with("::") {
        return Err("the host is missing: write HOST or HOST:PORT".into());
    }
    if address.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{address}]:{DEFAULT_PORT}"));
    }
    let has_port = !address.ends_with(']') && address.contains(':');
    Ok(if has_port { address.to_owned() } else { format!("{address}:{DEFAULT_PORT}") })
}

#[test]
fn missing_port_is_the_default() {
    for (text, expected) in [
        ("192.0.2.1:7000", "192.0.2.1:7000"),
        ("b1.example.org", "b1.example.org:7946"),
        ("emqx@192.0.2.1", "192.0.2.1:7946"),
        ("b1@b1.example.org:7000", "b1.example.org:7000"),
        ("::1", "[::1]:7946"),
        ("[::1]", "[::1]:7946"),
        ("[::1]:7000", "[::1]:7000"),
    ] {
        assert_eq!(parse_address(text).as_deref(), Ok(expected));
    }
    assert!(parse_address("").is_err() && parse_address("b1@").is_err() && parse_address(":7946").is_err());
}

//! Explains why an address cannot be bound, with a remedy. Looks for the process that uses it.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// Only root can bind lower ports.
const MIN_USER_PORT: u16 = 1024;

/// Explains the error from binding `address`, the value of `key`, and says what to do.
#[must_use]
pub fn unavailable(key: &str, address: SocketAddr, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), explain(key, address, error))
}

fn explain(key: &str, address: SocketAddr, error: &io::Error) -> String {
    let port = address.port();
    let another = |port| format!("--set {key}={}", SocketAddr::new(address.ip(), port));
    match error.kind() {
        ErrorKind::AddrInUse => {
            let holder = port_owner(address).unwrap_or_else(|| "another process".into());
            let next = port.checked_add(1).unwrap_or(MIN_USER_PORT);
            format!("port {port} is in use by {holder}: stop it, or choose another port, as in {}", another(next))
        }
        ErrorKind::PermissionDenied if port < MIN_USER_PORT => format!(
            "ports below {MIN_USER_PORT} need root or the capability CAP_NET_BIND_SERVICE: choose another port, as in {}",
            another(port + 8000)
        ),
        ErrorKind::AddrNotAvailable => {
            format!("this machine does not have the address {}: run `ip address` to list its addresses", address.ip())
        }
        _ => error.to_string(),
    }
}

/// The process that listens there, if this user may see it: `mosquitto (process 812)`.
fn port_owner(address: SocketAddr) -> Option<String> {
    let tables = ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default());
    let inode = tables.iter().flat_map(|table| table.lines()).find_map(|line| listening_inode(line, address))?;
    let socket = format!("socket:[{inode}]");
    for process in fs::read_dir("/proc").ok()?.flatten() {
        let Some(pid) = process.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        let files = fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten();
        if files.into_iter().any(|file| fs::read_link(file.path()).is_ok_and(|it| it == Path::new(&socket))) {
            let name = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            let name: String = name.chars().filter(|c| !c.is_control()).collect();
            return Some(format!("{name} (process {pid})"));
        }
    }
    None
}

/// The inode of the socket in a line of `/proc/net/tcp`, if it listens and prevents others from listening at `address`.
fn listening_inode(line: &str, address: SocketAddr) -> Option<&str> {
    const LISTEN: &str = "0A";
    let mut fields = line.split_whitespace().skip(1);
    let (ip, port) = fields.next()?.split_once(':')?;
    let (ip, port) = (parse_ip(ip)?, u16::from_str_radix(port, 16).ok()?);
    let is_same = ip == address.ip() || ip.is_unspecified() || address.ip().is_unspecified();
    (fields.nth(1)? == LISTEN && port == address.port() && is_same).then(|| fields.nth(5)).flatten()
}

/// Parses hexadecimal words of 32 bits, each in the byte order of this machine.
fn parse_ip(hex: &str) -> Option<IpAddr> {
    let word = |at: usize| u32::from_str_radix(hex.get(at * 8..at * 8 + 8)?, 16).ok().map(u32::to_ne_bytes);
    match hex.len() {
        8 => Some(word(0)?.into()),
        32 => {
            let words = [word(0)?, word(1)?, word(2)?, word(3)?];
            let bytes: [u8; 16] = words.as_flattened().try_into().ok()?;
            Some(IpAddr::from(bytes).to_canonical())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn port_conflict_names_process_and_remedy() {
        for at in ["127.0.0.1:0", "[::1]:0"] {
            let listener = TcpListener::bind(at).unwrap();
            let address = listener.local_addr().unwrap();
            let error = TcpListener::bind(address).unwrap_err();
            let told = unavailable("health.listen", address, &error).to_string();
            assert!(told.contains(&format!("(process {})", std::process::id())), "{told}");
            assert!(told.contains(&format!("--set health.listen={}:", address.ip()).replace("::1", "[::1]")), "{told}");
        }
    }

    #[test]
    fn wildcard_listener_owns_port_on_all_addresses() {
        let line = "0: 00000000000000000000000000000000:075B 00000000000000000000000000000000:0000 0A \
                    00000000:00000000 00:00000000 00000000   104        0 4711 1 0 100 0 0 10 0";
        assert_eq!(listening_inode(line, "127.0.0.1:1883".parse().unwrap()), Some("4711"));
        assert_eq!(listening_inode(line, "127.0.0.1:1884".parse().unwrap()), None);
        assert_eq!(listening_inode(&line.replace(" 0A ", " 01 "), "127.0.0.1:1883".parse().unwrap()), None);
        assert_eq!(listening_inode("sl  local_address rem_address   st", "127.0.0.1:1883".parse().unwrap()), None);
    }

    #[test]
    fn privileged_port_error_suggests_alternative() {
        let told = explain("x", "10.0.0.1:443".parse().unwrap(), &ErrorKind::PermissionDenied.into());
        assert!(told.contains("CAP_NET_BIND_SERVICE") && told.ends_with("--set x=10.0.0.1:8443"), "{told}");
    }
}

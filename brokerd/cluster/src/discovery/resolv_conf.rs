//! Reads `/etc/resolv.conf` like the C library (resolv.conf(5) of Linux man-pages).

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};

use rustix::net::{AddressFamily, SocketType, netdevice, socket};

const FILE: &str = "/etc/resolv.conf";
const PORT: u16 = 53;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ResolvConf {
    pub(super) servers: Vec<SocketAddr>,
    /// Suffixes for incomplete names.
    search: Vec<String>,
    /// A name with at least this many dots is tried unchanged first.
    ndots: usize,
}

impl ResolvConf {
    /// Reads this machine's file. Without one, the machine is its own name server.
    pub(super) fn from_system() -> Self {
        Self::parse(&std::fs::read(FILE).unwrap_or_default())
    }

    pub(super) fn with_server(server: SocketAddr) -> Self {
        Self { servers: vec![server], search: Vec::new(), ndots: 1 }
    }

    /// Keywords count only at the beginning of a line. `#` and `;` start a comment.
    fn parse(text: &[u8]) -> Self {
        let mut conf = Self { servers: Vec::new(), search: Vec::new(), ndots: 1 };
        for line in String::from_utf8_lossy(text).lines().filter(|line| !line.starts_with(char::is_whitespace)) {
            let said = line.split(['#', ';']).next().unwrap_or_default();
            let mut words = said.split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    conf.servers.extend(words.next().and_then(parse_server));
                }
                Some("search" | "domain") => {
                    conf.search = words.map(|name| name.trim_end_matches('.').to_owned()).collect();
                }
                Some("options") => {
                    let ndots = words.filter_map(|word| word.strip_prefix("ndots:")?.parse().ok()).next_back();
                    conf.ndots = ndots.unwrap_or(conf.ndots);
                }
                _ => {}
            }
        }
        conf.search.retain(|name| !name.is_empty());
        if conf.servers.is_empty() {
            conf.servers.push(SocketAddr::from((Ipv4Addr::LOCALHOST, PORT)));
        }
        conf
    }

    /// The name with each suffix, and the unchanged name. The latter comes first if it has enough dots.
    pub(super) fn candidates(&self, name: &str) -> Vec<String> {
        if let Some(whole) = name.strip_suffix('.') {
            return vec![whole.to_owned()];
        }
        let mut all: Vec<String> = self.search.iter().map(|suffix| format!("{name}.{suffix}")).collect();
        let at = if name.matches('.').count() >= self.ndots { 0 } else { all.len() };
        all.insert(at, name.to_owned());
        all
    }
}

/// Parses an address. A link-local one may name its interface (`fe80::1%eth0`).
fn parse_server(word: &str) -> Option<SocketAddr> {
    let Some((ip, interface)) = word.split_once('%') else {
        return Some(SocketAddr::new(word.parse::<IpAddr>().ok()?, PORT));
    };
    let index = interface.parse().ok().or_else(|| {
        let any = socket(AddressFamily::INET, SocketType::DGRAM, None).ok()?;
        netdevice::name_to_index(&any, interface).ok()
    });
    Some(SocketAddrV6::new(ip.parse().ok()?, PORT, 0, index?).into())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn file_is_parsed_like_libc() {
        let wanted = ResolvConf {
            servers: vec!["10.96.0.10:53".parse().unwrap(), "[fd00::10]:53".parse().unwrap()],
            search: vec!["mqtt.svc.cluster.local".into(), "cluster.local".into()],
            ndots: 5,
        };
        let clean =
            "nameserver 10.96.0.10\nnameserver fd00::10\nsearch mqtt.svc.cluster.local cluster.local\noptions ndots:5";
        for text in [
            clean.to_owned(),
            clean.replace('\n', "\r\n"),
            clean.replace('\n', " # of the cluster\n"),
            format!(
                "; by hand\n  # indented\n nameserver 192.0.2.1\nnameserver nonsense\nsortlist x\n{clean} timeout:1 ndots:x\n"
            ),
            format!("domain example.org\n{}", clean.replace("local\n", "local.\n")),
        ] {
            assert_eq!(ResolvConf::parse(text.as_bytes()), wanted, "{text}");
        }
        let near =
            ResolvConf::parse(b"nameserver fe80::1%lo\nnameserver fe80::2%7\nnameserver fe80::3%nowhere").servers;
        assert!(matches!(near[..], [SocketAddr::V6(named), _] if named.scope_id() > 0), "{near:?}");
        assert_eq!(near[1], "[fe80::2%7]:53".parse().unwrap());
        assert_eq!(ResolvConf::parse(b"\xff\xfe").servers, ["127.0.0.1:53".parse().unwrap()]);
    }

    #[test]
    fn ndots_orders_the_candidates() {
        let conf = ResolvConf { search: vec!["a".into(), "b".into()], ndots: 2, ..ResolvConf::parse(b"") };
        assert_eq!(conf.candidates("x.y"), ["x.y.a", "x.y.b", "x.y"]);
        assert_eq!(conf.candidates("x.y.z"), ["x.y.z", "x.y.z.a", "x.y.z.b"]);
        assert_eq!(conf.candidates("x."), ["x"]);
    }
}

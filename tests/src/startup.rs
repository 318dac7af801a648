//! Parses the lines that `brokerd` prints on stdout when it starts.

use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Clone, Debug, Default)]
pub struct StartupInfo {
    /// MQTT listeners, as `("tcp:default", address)`.
    pub listeners: Vec<(String, SocketAddr)>,
    pub cluster: Option<SocketAddr>,
    pub admin_socket: Option<PathBuf>,
    pub admin_address: Option<SocketAddr>,
    pub health: Option<SocketAddr>,
    pub http: Option<SocketAddr>,
    pub ready: bool,
}

impl StartupInfo {
    /// Reads one line. Ignores lines of other kinds.
    ///
    /// ```text
    /// mqtt tcp:default listening on 127.0.0.1:41234
    /// cluster default listening on 127.0.0.1:7946 (gossip and peers)
    /// admin listening on unix:/run/user/1000/brokerd/admin.sock
    /// ready
    /// ```
    pub fn parse_line(&mut self, line: &str) {
        let line = line.trim();
        if line == "ready" {
            self.ready = true;
            return;
        }
        let Some((who, address)) = line.split_once(" listening on ") else {
            return;
        };
        let address = address.split_whitespace().next().unwrap_or_default();
        if let Some(name) = who.strip_prefix("mqtt ") {
            self.listeners.extend(address.parse().map(|address| (name.to_owned(), address)));
        } else if who.starts_with("cluster ") {
            self.cluster = address.parse().ok();
        } else if who == "health" {
            self.health = address.parse().ok();
        } else if who == "http" {
            self.http = address.parse().ok();
        } else if who == "admin" {
            self.admin_socket = address.strip_prefix("unix:").map(PathBuf::from);
            self.admin_address = address.trim_start_matches("tls:").parse().ok();
        }
    }

    /// The address of `tcp:default`.
    #[must_use]
    pub fn mqtt(&self) -> Option<SocketAddr> {
        let default = self.listeners.iter().find(|(name, _)| name == "tcp:default");
        default.map(|(_, address)| *address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn startup_lines_are_parsed() {
        let mut reported = StartupInfo::default();
        reported.parse_line("node n1 of cluster default");
        reported.parse_line("mqtt tcp:default listening on 127.0.0.1:41234");
        reported.parse_line("cluster default listening on 127.0.0.1:7946 (gossip and peers)");
        reported.parse_line("admin listening on unix:/tmp/x/admin.sock");
        assert!(!reported.ready);
        reported.parse_line("ready");
        assert!(reported.ready);
        assert_eq!(reported.mqtt(), Some(([127, 0, 0, 1], 41234).into()));
        assert_eq!(reported.cluster, Some(([127, 0, 0, 1], 7946).into()));
        assert_eq!(reported.admin_socket, Some(PathBuf::from("/tmp/x/admin.sock")));
    }
}

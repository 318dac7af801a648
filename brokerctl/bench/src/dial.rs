//! How the load generator connects: targets, source addresses, TLS and CONNECT.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mqtt::Version;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{Domain, Socket, Type};

use super::client::Client;
use super::link::{Link, Tls};
use super::wire;
use crate::failure::Failure;

/// Connections for each source address on loopback. The kernel has about 28,000 ports for each.
const MAX_PER_SOURCE: usize = 20_000;

#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    pub(crate) targets: Vec<SocketAddr>,
    /// Source addresses, used in turn. If empty, the kernel chooses, and many connections to loopback use several
    /// addresses.
    pub(crate) sources: Vec<IpAddr>,
    pub(crate) version: Version,
    /// In seconds; 0 disables it.
    pub(crate) keep_alive: u16,
    pub(crate) login: Option<(String, Vec<u8>)>,
    pub(crate) tls: Option<TlsOptions>,
}

#[derive(Clone, Debug)]
pub(crate) struct TlsOptions {
    pub(crate) config: Arc<ClientConfig>,
    pub(crate) name: ServerName<'static>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionMode {
    /// Also discards an earlier session.
    Clean,
    Persistent,
}

impl Dialer {
    pub(crate) fn open(&self, number: usize, id: &str, keep: SessionMode) -> Result<Client, Failure> {
        let target = self.targets[number % self.targets.len()];
        let to = |error: std::io::Error| Failure::Unreachable(format!("{target}: {}", describe_connect_error(&error)));
        let socket =
            Socket::new(Domain::for_address(target), Type::STREAM.nonblocking().cloexec(), None).map_err(to)?;
        if let Some(source) = self.source_address(number, target) {
            socket.bind(&SocketAddr::new(source, 0).into()).map_err(to)?;
        }
        socket.set_tcp_nodelay(true).map_err(to)?;
        match socket.connect(&target.into()) {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::INPROGRESS.raw_os_error()) => {}
            connected => connected.map_err(to)?,
        }
        let mut first = Vec::with_capacity(64);
        let login = self.login.as_ref().map(|(name, password)| (name.as_str(), password.as_slice()));
        let (clean, keep) = (keep == SessionMode::Clean, keep == SessionMode::Persistent);
        let connect = wire::Connect { version: self.version, id, clean, keep, keep_alive: self.keep_alive, login };
        wire::connect(&mut first, connect);
        let stream = socket.into();
        let link = match &self.tls {
            None => Link::Plain(stream),
            Some(TlsOptions { config, name }) => {
                let session = rustls::ClientConnection::new(Arc::clone(config), name.clone());
                let session = session.map_err(|error| Failure::Failed(error.to_string()))?;
                Link::Tls(Box::new(Tls { stream, session }))
            }
        };
        Ok(Client::new(link, first))
    }

    fn source_address(&self, number: usize, target: SocketAddr) -> Option<IpAddr> {
        if !self.sources.is_empty() {
            return Some(self.sources[number / self.targets.len() % self.sources.len()]);
        }
        let IpAddr::V4(address) = target.ip() else { return None };
        (address.is_loopback() && number >= MAX_PER_SOURCE)
            .then(|| IpAddr::V4(Ipv4Addr::new(127, 0, 0, 1 + (number / MAX_PER_SOURCE % 250) as u8)))
    }
}

fn describe_connect_error(error: &std::io::Error) -> String {
    match error.raw_os_error().map(rustix::io::Errno::from_raw_os_error) {
        Some(rustix::io::Errno::ADDRNOTAVAIL) => format!("{error}: out of ports, give more addresses with --source"),
        Some(rustix::io::Errno::MFILE) => format!("{error}: raise `ulimit -n`"),
        _ => error.to_string(),
    }
}

pub(crate) fn resolve(name: &str) -> Result<SocketAddr, Failure> {
    let found = name.to_socket_addrs().map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
    first_reachable(&found.collect::<Vec<_>>()).ok_or_else(|| Failure::Usage(format!("{name}: no address")))
}

/// The first address that accepts a connection. `localhost` has two, and few brokers listen on both.
fn first_reachable(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let answers = |address: &&SocketAddr| addresses.len() == 1 || TcpStream::connect_timeout(address, TIMEOUT).is_ok();
    addresses.iter().find(answers).or_else(|| addresses.first()).copied()
}

/// Trusts the certificates in `ca` and presents `own`, if given. Resumes sessions only if `resumes`.
pub(crate) fn tls_options(
    ca: &Path,
    own: Option<(&Path, &Path)>,
    name: &str,
    resumes: bool,
) -> Result<TlsOptions, Failure> {
    let mut config = files::tls::client(ca, own).map_err(Failure::Usage)?;
    if !resumes {
        config.resumption = rustls::client::Resumption::disabled();
    }
    let name = ServerName::try_from(name.to_owned()).map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
    Ok(TlsOptions { config: Arc::new(config), name })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::net::TcpListener;

    use super::*;

    #[test]
    fn reachable_address_is_preferred() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap();
        let closed = SocketAddr::new([127, 0, 0, 1].into(), 1);
        assert_eq!(first_reachable(&[closed, open]), Some(open));
        assert_eq!(first_reachable(&[closed, closed]), Some(closed), "it is then said why it does not answer");
        assert_eq!(first_reachable(&[]), None);
    }
}

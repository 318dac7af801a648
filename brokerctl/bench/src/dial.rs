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
const PER_ADDRESS: usize = 20_000;

#[derive(Clone, Debug)]
pub(crate) struct Dial {
    pub(crate) targets: Vec<SocketAddr>,
    /// Source addresses, used in turn. If empty, the kernel chooses, and many connections to loopback use several
    /// addresses.
    pub(crate) sources: Vec<IpAddr>,
    pub(crate) version: Version,
    /// In seconds; 0 disables it.
    pub(crate) keep_alive: u16,
    pub(crate) login: Option<(String, Vec<u8>)>,
    pub(crate) tls: Option<Secure>,
}

#[derive(Clone, Debug)]
pub(crate) struct Secure {
    pub(crate) config: Arc<ClientConfig>,
    pub(crate) name: ServerName<'static>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    /// Also discards an earlier session.
    Nothing,
    Session,
}

impl Dial {
    pub(crate) fn open(&self, number: usize, id: &str, keep: Keep) -> Result<Client, Failure> {
        let target = self.targets[number % self.targets.len()];
        let to = |error: std::io::Error| Failure::Unreachable(format!("{target}: {}", explain(&error)));
        let socket =
            Socket::new(Domain::for_address(target), Type::STREAM.nonblocking().cloexec(), None).map_err(to)?;
        if let Some(source) = self.source(number, target) {
            socket.bind(&SocketAddr::new(source, 0).into()).map_err(to)?;
        }
        socket.set_tcp_nodelay(true).map_err(to)?;
        match socket.connect(&target.into()) {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::INPROGRESS.raw_os_error()) => {}
            connected => connected.map_err(to)?,
        }
        let mut first = Vec::with_capacity(64);
        let login = self.login.as_ref().map(|(name, password)| (name.as_str(), password.as_slice()));
        let (clean, keep) = (keep == Keep::Nothing, keep == Keep::Session);
        wire::connect(
            &mut first,
            wire::Connect { version: self.version, id, clean, keep, keep_alive: self.keep_alive, login },
        );
        let stream = socket.into();
        let link = match &self.tls {
            None => Link::Plain(stream),
            Some(Secure { config, name }) => {
                let session = rustls::ClientConnection::new(Arc::clone(config), name.clone());
                Link::Tls(Box::new(Tls {
                    stream,
                    session: session.map_err(|error| Failure::Failed(error.to_string()))?,
                }))
            }
        };
        Ok(Client::new(link, first))
    }

    fn source(&self, number: usize, target: SocketAddr) -> Option<IpAddr> {
        if !self.sources.is_empty() {
            return Some(self.sources[number / self.targets.len() % self.sources.len()]);
        }
        let IpAddr::V4(address) = target.ip() else { return None };
        (address.is_loopback() && number >= PER_ADDRESS)
            .then(|| IpAddr::V4(Ipv4Addr::new(127, 0, 0, 1 + (number / PER_ADDRESS % 250) as u8)))
    }
}

fn explain(error: &std::io::Error) -> String {
    match error.raw_os_error().map(rustix::io::Errno::from_raw_os_error) {
        Some(rustix::io::Errno::ADDRNOTAVAIL) => format!("{error}: out of ports, give more addresses with --source"),
        Some(rustix::io::Errno::MFILE) => format!("{error}: raise `ulimit -n`"),
        _ => error.to_string(),
    }
}

pub(crate) fn resolve(name: &str) -> Result<SocketAddr, Failure> {
    let found = name.to_socket_addrs().map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
    one_of(&found.collect::<Vec<_>>()).ok_or_else(|| Failure::Usage(format!("{name}: no address")))
}

/// The first address that accepts a connection. `localhost` has two, and few brokers listen on both.
fn one_of(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    const TRY: Duration = Duration::from_secs(1);
    let answers = |address: &&SocketAddr| addresses.len() == 1 || TcpStream::connect_timeout(address, TRY).is_ok();
    addresses.iter().find(answers).or_else(|| addresses.first()).copied()
}

/// Trusts the certificates in `ca` and presents `own`, if given. Resumes sessions only if `resumes`.
pub(crate) fn secure(ca: &Path, own: Option<(&Path, &Path)>, name: &str, resumes: bool) -> Result<Secure, Failure> {
    let mut config = files::tls::client(ca, own).map_err(Failure::Usage)?;
    if !resumes {
        config.resumption = rustls::client::Resumption::disabled();
    }
    let name = ServerName::try_from(name.to_owned()).map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
    Ok(Secure { config: Arc::new(config), name })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::net::TcpListener;

    use super::*;

    #[test]
    fn of_a_name_with_two_addresses_the_one_that_answers_is_taken() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap();
        let closed = SocketAddr::new([127, 0, 0, 1].into(), 1);
        assert_eq!(one_of(&[closed, open]), Some(open));
        assert_eq!(one_of(&[closed, closed]), Some(closed), "it is then said why it does not answer");
        assert_eq!(one_of(&[]), None);
    }
}

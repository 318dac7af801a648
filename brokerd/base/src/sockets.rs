//! The sockets of an address, or of both addresses of `localhost`. They have the same port, and accept connections like
//! one socket.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener as StdListener};
use std::task::{Context, Poll};

use brokerd_config::Listen;
use tokio::net::{TcpListener, TcpStream};

/// How often to try another port, if the kernel chose one that is in use on the second address.
const MAX_BIND_ATTEMPTS: usize = 16;

/// Binds the addresses of `key` by `bind`, which returns a socket and its address. The second address of `localhost` is
/// left out if it is not available, as on a machine without IPv6. Returns what is bound, with the actual port.
///
/// # Errors
/// The first address is not available.
pub fn bind<S>(
    key: &str,
    listen: Listen,
    bind: impl Fn(SocketAddr) -> io::Result<(S, SocketAddr)>,
) -> io::Result<(Vec<S>, Listen)> {
    let mut tries = 1..=MAX_BIND_ATTEMPTS;
    loop {
        let (first, address) = bind(listen.address())?;
        let bound = listen.at(address.port());
        let Some(second) = bound.second() else { return Ok((vec![first], bound)) };
        match bind(second) {
            Ok((second, _)) => return Ok((vec![first, second], bound)),
            Err(error)
                if error.kind() == ErrorKind::AddrInUse && listen.address().port() == 0 && tries.next().is_some() => {}
            Err(error) => {
                if error.kind() == ErrorKind::AddrInUse {
                    let why = brokerd_config::unavailable(key, second, &error);
                    tracing::warn!("`{key}` = `{listen}` listens only on {address}, not on {second}: {why}");
                }
                return Ok((vec![first], bound.alone()));
            }
        }
    }
}

#[derive(Debug)]
pub struct Sockets(Vec<TcpListener>);

impl Sockets {
    /// Must be called in a runtime.
    pub fn listen(key: &str, listen: Listen) -> io::Result<(Self, Listen)> {
        let (sockets, bound) = std_listeners(key, listen)?;
        Ok((Self::from_std(sockets)?, bound))
    }

    /// Takes sockets that another thread has bound. Must be called in a runtime.
    pub fn from_std(sockets: Vec<StdListener>) -> io::Result<Self> {
        sockets.into_iter().map(TcpListener::from_std).collect::<io::Result<_>>().map(Self)
    }

    pub fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let mut polled = self.0.iter().map(|socket| socket.poll_accept(context));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    }

    /// The next connection of any socket. Errors are mostly due to a lack of file descriptors.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|context| self.poll_accept(context)).await
    }
}

/// Binds sockets for a runtime that is not started yet.
pub fn std_listeners(key: &str, listen: Listen) -> io::Result<(Vec<StdListener>, Listen)> {
    bind(key, listen, |address| {
        let socket = StdListener::bind(address)?;
        socket.set_nonblocking(true)?;
        let address = socket.local_addr()?;
        Ok((socket, address))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn localhost() -> Listen {
        let set = vec!["health.listen=localhost:0".to_owned(), "node.data_dir=/nowhere".to_owned()];
        let machine = brokerd_config::Machine { host_name: "n1".into(), root: false };
        let sources = brokerd_config::Sources { set, machine, ..Default::default() };
        brokerd_config::load(&sources).unwrap().health.listen.unwrap()
    }

    /// Binds texts instead of sockets, on a machine where `refuses` returns the errors.
    fn bind_fake(refuses: impl Fn(SocketAddr) -> Option<ErrorKind>) -> io::Result<(Vec<String>, String)> {
        let chosen = std::cell::Cell::new(5000);
        let (sockets, listen) = bind("health.listen", localhost(), |mut address| {
            if address.port() == 0 {
                chosen.set(chosen.get() + 1);
                address.set_port(chosen.get());
            }
            refuses(address).map_or_else(|| Ok((address.to_string(), address)), |kind| Err(kind.into()))
        })?;
        Ok((sockets, listen.to_string()))
    }

    #[test]
    fn localhost_is_both_addresses_at_one_port() {
        assert_eq!(
            bind_fake(|_| None).unwrap(),
            (vec!["127.0.0.1:5001".into(), "[::1]:5001".into()], "localhost:5001".into())
        );
    }

    #[test]
    fn machine_without_ipv6_has_one_address() {
        let found = bind_fake(|address| address.is_ipv6().then_some(ErrorKind::AddrNotAvailable)).unwrap();
        assert_eq!(found, (vec!["127.0.0.1:5001".into()], "127.0.0.1:5001".into()));
    }

    #[test]
    fn chosen_port_is_free_on_both() {
        let is_taken = |address: SocketAddr| address.is_ipv6() && address.port() < 5004;
        assert_eq!(bind_fake(|address| is_taken(address).then_some(ErrorKind::AddrInUse)).unwrap().1, "localhost:5004");
    }

    #[test]
    fn unavailable_first_address_is_an_error() {
        let error = bind_fake(|address| address.is_ipv4().then_some(ErrorKind::AddrInUse)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AddrInUse);
    }
}

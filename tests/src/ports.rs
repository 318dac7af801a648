//! Ports for processes that cannot report which one the kernel chose, and for those that restart.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self as unix, UnixDatagram};
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::net::TcpSocket;

/// The range lies below the kernel's ephemeral ports, so that no outgoing connection takes a chosen port.
const FIRST_PORT: u32 = 16_384;
const PORT_COUNT: u32 = 16_384;

/// A loopback address that was free on TCP and UDP a moment ago. No two running tests get the same.
///
/// # Panics
/// If none is free.
#[must_use]
pub fn free() -> SocketAddr {
    static NEXT_OFFSET: AtomicU32 = AtomicU32::new(0);
    // Concurrent processes start at offsets that are far apart.
    let begin = std::process::id().wrapping_mul(2_654_435_761) >> 18;
    for _ in 0..1_000 {
        let port = FIRST_PORT + (begin + NEXT_OFFSET.fetch_add(1, Ordering::Relaxed)) % PORT_COUNT;
        let address = SocketAddr::from(([127, 0, 0, 1], u16::try_from(port).expect("a port")));
        if lock_port(port) && TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
            return address;
        }
    }
    panic!("no port is free on both TCP and UDP")
}

/// Locks the port against other test processes by binding an abstract socket. The lock ends with this process.
fn lock_port(port: u32) -> bool {
    let name = unix::SocketAddr::from_abstract_name(format!("brokerd-test-port-{port}")).expect("a short name");
    UnixDatagram::bind_addr(&name).map(std::mem::forget).is_ok()
}

/// Keeps the kernel from giving the TCP port of a stopped node to another socket. The reservation does not listen, so
/// connections are still refused, and a new process can bind the port. `None` if the port is in use, or in another network.
#[must_use]
pub fn reserve(address: SocketAddr) -> Option<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.ok()?;
    socket.set_reuseaddr(true).and_then(|()| socket.bind(address)).ok()?;
    Some(socket)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn reserved_port_refuses_connections_until_a_server_returns() {
        let reserved = reserve(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let address = reserved.local_addr().unwrap();
        assert!(TcpSocket::new_v4().unwrap().bind(address).is_err());
        assert!(std::net::TcpStream::connect(address).is_err());
        let _server = TcpListener::bind(address).unwrap();
        std::net::TcpStream::connect(address).unwrap();
    }
}

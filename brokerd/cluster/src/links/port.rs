//! The listening side of the peer port: a TCP socket, or its stand-in on a simulated machine.

use std::io;

use platform::simulation::Accepted;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

pub(crate) enum PeerListener {
    Tcp(TcpListener),
    Simulated(mpsc::Receiver<Accepted>),
}

/// A connection before its handshake.
pub(crate) enum Incoming {
    Tcp(TcpStream),
    Simulated(Accepted),
}

impl PeerListener {
    /// Cancel-safe.
    pub(crate) async fn accept(&mut self) -> io::Result<Incoming> {
        match self {
            Self::Tcp(listener) => Ok(Incoming::Tcp(listener.accept().await?.0)),
            Self::Simulated(accepted) => {
                accepted.recv().await.map(Incoming::Simulated).ok_or_else(|| io::ErrorKind::NotConnected.into())
            }
        }
    }
}

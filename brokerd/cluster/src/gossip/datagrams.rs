//! The UDP socket of gossip and probes. It wakes its thread as rarely as possible. tokio's own socket would also wake
//! it for each sent datagram, and for each one that arrives during the batch delay.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep, sleep_until};

/// How many milliseconds a gossip datagram waits for space in the socket buffer.
const SEND_WAIT_MS: usize = 20;

pub(crate) struct DatagramSocket {
    udp: UdpSocket,
    batch_delay: Mutex<Duration>,
}

impl DatagramSocket {
    pub(super) fn new(udp: tokio::net::UdpSocket) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self { udp: udp.into_std()?, batch_delay: Mutex::default() }))
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    /// After a datagram has arrived, the next ones are read together after this time.
    pub(crate) fn set_batch_delay(&self, time: Duration) {
        *self.batch_delay.lock() = time;
    }

    pub(super) fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<usize> {
        self.udp.send_to(bytes, to)
    }

    pub(super) async fn send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<usize> {
        for _ in 0..SEND_WAIT_MS {
            match self.try_send(bytes, to) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(Duration::from_millis(1)).await,
                sent => return sent,
            }
        }
        Err(ErrorKind::WouldBlock.into())
    }
}

impl std::os::fd::AsRawFd for DatagramSocket {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        self.udp.as_raw_fd()
    }
}

/// The reading end.
pub(super) struct DatagramReader {
    socket: Arc<DatagramSocket>,
    watched: Option<AsyncFd<Arc<DatagramSocket>>>,
    /// Whether a datagram has arrived since the last wait.
    has_read: bool,
    batch_until: Option<Instant>,
}

impl DatagramReader {
    pub(super) const fn new(socket: Arc<DatagramSocket>) -> Self {
        Self { socket, watched: None, has_read: false, batch_until: None }
    }

    /// Cancel-safe.
    pub(super) async fn recv(&mut self, into: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        loop {
            if let Some(until) = self.batch_until {
                sleep_until(until).await;
                self.batch_until = None;
            }
            tokio::task::coop::consume_budget().await; // a flood must not keep other tasks from running
            let received = match &self.watched {
                Some(watched) => match watched.readable().await?.try_io(|_| self.socket.udp.recv_from(into)) {
                    Ok(received) => received,
                    Err(_) => Err(ErrorKind::WouldBlock.into()),
                },
                None => self.socket.udp.recv_from(into),
            };
            match received {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.prepare_wait()?,
                received => {
                    self.has_read = true;
                    return received;
                }
            }
        }
    }

    #[expect(deprecated, reason = "the successor is unsafe; the `Arc` keeps the descriptor open, as both require")]
    fn prepare_wait(&mut self) -> io::Result<()> {
        let gather = *self.socket.batch_delay.lock();
        if std::mem::take(&mut self.has_read) && !gather.is_zero() {
            (self.watched, self.batch_until) = (None, Some(Instant::now() + gather));
        } else if self.watched.is_none() {
            self.watched = Some(AsyncFd::with_interest(self.socket.clone(), Interest::READABLE)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batching_starts_after_first_datagram() {
        let socket = DatagramSocket::new(tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap()).unwrap();
        let (own, gather, start) = (socket.local_addr().unwrap(), Duration::from_secs(60), Instant::now());
        let (mut inbox, mut byte) = (DatagramReader::new(socket.clone()), [0]);
        socket.set_batch_delay(gather);
        let send = async |bytes: &[u8]| {
            tokio::task::yield_now().await; // the inbox finds nothing first
            bytes.chunks(1).for_each(|byte| assert_eq!(socket.try_send(byte, own).unwrap(), 1));
        };
        tokio::join!(biased; inbox.recv(&mut byte), send(&[1])).0.unwrap();
        assert_eq!((byte, start.elapsed()), ([1], Duration::ZERO));
        tokio::join!(biased; inbox.recv(&mut byte), send(&[2, 3])).0.unwrap();
        assert_eq!((byte, start.elapsed()), ([2], gather));
        inbox.recv(&mut byte).await.unwrap();
        assert_eq!((byte, start.elapsed()), ([3], gather));
    }
}

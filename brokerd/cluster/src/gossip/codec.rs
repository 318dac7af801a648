//! Gives access to chitchat's private codec, through one of its UDP sockets on loopback. Carries nothing between nodes,
//! and returns only what this process has sent.
//!
//! chitchat 0.13 does not export its message encoding, but its `UdpSocket` is public. To encode, that socket sends a
//! message to our feeder socket, which reads the bytes. To decode, the feeder sends bytes to the socket, which returns
//! the message. The feeder is connected, so the kernel drops datagrams from others. chitchat's socket is not connected,
//! so only messages from the feeder's address count. No other process can have that port.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use chitchat::ChitchatEnvelope;
use chitchat::transport::{RecvOutcome, Socket, UdpSocket};
use tokio::time::{Instant, timeout, timeout_at};

/// A datagram on loopback has arrived when the send returns, or is lost. This limits the wait for a lost one.
const TIMEOUT: Duration = Duration::from_millis(200);

pub(super) struct Codec {
    chitchat: UdpSocket,
    feeder: tokio::net::UdpSocket,
    chitchat_addr: SocketAddr,
    feeder_addr: SocketAddr,
    encoded: Box<[u8]>,
    /// Set while bytes were fed and their message was not yet read: the deadline for it.
    expected_until: Option<Instant>,
}

impl Codec {
    pub(super) async fn open() -> anyhow::Result<Self> {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let chitchat = UdpSocket::open(loopback).await?;
        let chitchat_addr = chitchat.local_addr()?;
        let feeder = tokio::net::UdpSocket::bind(loopback).await?;
        feeder.connect(chitchat_addr).await?;
        let feeder_addr = feeder.local_addr()?;
        let encoded = vec![0; u16::MAX as usize].into_boxed_slice();
        feeder.writable().await?;
        let mut codec = Self { chitchat, feeder, chitchat_addr, feeder_addr, encoded, expected_until: None };
        codec.discard_early_datagrams();
        Ok(codec)
    }

    fn discard_early_datagrams(&mut self) {
        let socket = socket2::SockRef::from(&self.feeder);
        let mut byte = [std::mem::MaybeUninit::uninit(); 1];
        while socket.recv(&mut byte).is_ok() {}
    }

    /// Encodes a message. `None` if the kernel has lost it.
    pub(super) async fn encode(&mut self, message: ChitchatEnvelope) -> anyhow::Result<Option<&[u8]>> {
        let sent = self.chitchat.send(self.feeder_addr, message).await;
        let received = timeout(TIMEOUT, self.feeder.recv(&mut self.encoded)).await;
        let length = match (sent, received) {
            (Ok(sent), Ok(Ok(length))) if sent.num_bytes_sent == length => length,
            _ => {
                // A late datagram must not be taken for the next message.
                self.reopen().await?;
                return Ok(None);
            }
        };
        Ok(Some(&self.encoded[..length]))
    }

    /// Feeds bytes whose message [`Codec::decoded`] returns. Returns false if the socket buffer is full.
    pub(super) fn feed(&mut self, plain: &[u8]) -> bool {
        let is_fed = matches!(self.feeder.try_send(plain), Ok(length) if length == plain.len());
        self.expected_until = is_fed.then(|| Instant::now() + TIMEOUT);
        is_fed
    }

    /// The message for the bytes fed before, or `None` if they are invalid. Cancel-safe: call it again.
    pub(super) async fn decoded(&mut self) -> anyhow::Result<Option<ChitchatEnvelope>> {
        let Some(until) = self.expected_until else {
            return Ok(None);
        };
        let decoded = timeout_at(until, recv_decoded(&mut self.chitchat, self.feeder_addr)).await;
        match decoded {
            Ok(Some(Ok(message))) => {
                self.expected_until = None;
                Ok(Some(message))
            }
            _ => self.reopen().await.map(|()| None),
        }
    }

    async fn reopen(&mut self) -> anyhow::Result<()> {
        tracing::debug!(codec = %self.chitchat_addr, "the gossip codec lost a datagram: reopened it");
        *self = Self::open().await?;
        Ok(())
    }
}

/// The next message from `feeder`. `None` if chitchat's decoder has panicked.
async fn recv_decoded(chitchat: &mut UdpSocket, feeder: SocketAddr) -> Option<anyhow::Result<ChitchatEnvelope>> {
    loop {
        match catch_panic(chitchat.recv()).await? {
            Ok(RecvOutcome { from_addr, envelope, .. }) if from_addr == feeder => return Some(Ok(envelope)),
            Ok(_) => {} // another local process has found the port
            Err(error) => return Some(Err(error)),
        }
    }
}

/// Returns `None` instead of panicking, because any local process can send bytes to the decoder.
async fn catch_panic<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    std::future::poll_fn(move |context| {
        let polled = std::panic::catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context)));
        polled.map_or(Poll::Ready(None), |poll| poll.map(Some))
    })
    .await
}

pub(super) fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{
        ConnectionRefused, ConnectionReset, HostUnreachable, Interrupted, NetworkUnreachable, OutOfMemory, WouldBlock,
    };
    matches!(
        error.kind(),
        ConnectionRefused
            | ConnectionReset
            | HostUnreachable
            | Interrupted
            | NetworkUnreachable
            | OutOfMemory
            | WouldBlock
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use chitchat::{ChitchatConfig, ChitchatId, ProtocolVersion, spawn_chitchat};

    use super::*;

    /// The first datagram of an unmodified chitchat node in cluster `c`.
    async fn plaintext_syn() -> Vec<u8> {
        let ear = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new("stranger", 1, "127.0.0.1:9".parse().unwrap()),
            cluster_id: "c".to_owned(),
            gossip_interval: Duration::from_millis(20),
            listen_addr: "127.0.0.1:0".parse().unwrap(),
            seed_nodes: vec![ear.local_addr().unwrap().to_string()],
            failure_detector_config: chitchat::FailureDetectorConfig::default(),
            marked_for_deletion_grace_period: Duration::from_secs(60),
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V1,
        };
        let _node = spawn_chitchat(config, Vec::new(), &chitchat::transport::UdpTransport).await.unwrap();
        let mut bytes = vec![0; 65_536];
        let length = ear.recv(&mut bytes).await.unwrap();
        bytes.truncate(length);
        bytes
    }

    #[tokio::test]
    async fn codec_round_trips() {
        let syn = plaintext_syn().await;
        let mut codec = Codec::open().await.unwrap();
        assert!(codec.feed(&syn));
        let message = codec.decoded().await.unwrap().unwrap();
        assert_eq!(codec.encode(message).await.unwrap(), Some(&syn[..]));
    }

    #[tokio::test]
    async fn foreign_datagrams_are_ignored() {
        let syn = plaintext_syn().await;
        let mut codec = Codec::open().await.unwrap();
        let stranger = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for bytes in [&b"junk"[..], &[], &syn] {
            stranger.send_to(bytes, codec.chitchat_addr).await.unwrap();
            stranger.send_to(bytes, codec.feeder_addr).await.unwrap();
        }
        assert_eq!(codec.decoded().await.unwrap(), None, "nothing was fed");
        assert!(codec.feed(b"not a message"));
        assert_eq!(codec.decoded().await.unwrap(), None, "a stranger's message was taken for ours");

        for bytes in [&b"junk"[..], &syn[..syn.len() - 1]] {
            stranger.send_to(bytes, codec.chitchat_addr).await.unwrap();
            stranger.send_to(bytes, codec.feeder_addr).await.unwrap();
        }
        assert!(codec.feed(&syn));
        let message = codec.decoded().await.unwrap().unwrap();
        assert_eq!(codec.encode(message).await.unwrap(), Some(&syn[..]));
    }

    #[tokio::test]
    async fn decoding_is_cancel_safe() {
        let syn = plaintext_syn().await;
        let mut codec = Codec::open().await.unwrap();
        assert!(codec.feed(&syn));
        drop(Box::pin(codec.decoded()));
        assert!(codec.expected_until.is_some());
        assert!(codec.decoded().await.unwrap().is_some());
    }
}

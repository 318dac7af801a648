//! An encrypted transport for chitchat over the node's own UDP socket. chitchat receives only datagrams sealed with the
//! cluster secret, and each only once. Probes use the same socket.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::{LogLimit, time};
use chitchat::transport::{RecvOutcome, SendOutcome, Socket, Transport};
use chitchat::{ChitchatEnvelope, ChitchatMessage};
use parking_lot::Mutex;
use platform::watch;
use tokio::net::UdpSocket;
use tokio::time::Instant;

use super::codec::{Codec, is_transient};
use super::datagrams::{DatagramReader, DatagramSocket};
use super::probes::{PROBE_TAG, Probes};
use super::seal::{MAX_DATAGRAM, OVERHEAD, Opener, Rejected, Sealer};
use super::suppression::ExchangeLimiter;
use crate::secret::Ring;

pub(super) struct SealedTransport(Mutex<Option<SealedSocket>>);

impl SealedTransport {
    pub(super) async fn new(
        udp: UdpSocket,
        ring: watch::Receiver<Ring>,
        counters: Arc<Counters>,
        interval: Duration,
    ) -> anyhow::Result<(Self, Arc<Probes>)> {
        let sealer = Sealer::new(ring.borrow().current(), wall_seconds());
        let sealer = sealer.context("the system provides no random numbers")?;
        let mut opener = Opener::default();
        opener.ignore_session(sealer.session());
        let datagrams = DatagramSocket::new(udp)?;
        let shared = Arc::new(Probes::new(Some(datagrams.clone()), sealer, ExchangeLimiter::new(interval)));
        let socket = SealedSocket {
            shared: shared.clone(),
            inbox: DatagramReader::new(datagrams.clone()),
            datagrams,
            codec: Codec::open().await.context("the gossip codec on loopback")?,
            ring,
            opener,
            counters,
            log_limit: LogLimit::default(),
            send_log: LogLimit::default(),
            received: vec![0; usize::from(u16::MAX) + 1].into_boxed_slice(),
            sealed: Vec::new(),
            being_decoded: None,
        };
        Ok((Self(Mutex::new(Some(socket))), shared))
    }
}

#[async_trait]
impl Transport for SealedTransport {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = self.0.lock().take().context("the gossip socket is open already")?;
        Ok(Box::new(socket))
    }
}

struct SealedSocket {
    shared: Arc<Probes>,
    datagrams: Arc<DatagramSocket>,
    inbox: DatagramReader,
    codec: Codec,
    ring: watch::Receiver<Ring>,
    opener: Opener,
    counters: Arc<Counters>,
    log_limit: LogLimit,
    send_log: LogLimit,
    received: Box<[u8]>,
    sealed: Vec<u8>,
    /// The sender and length of the datagram in the codec. Kept here to survive a cancelled `recv`.
    being_decoded: Option<(SocketAddr, usize)>,
}

impl SealedSocket {
    fn reject(&self, from: SocketAddr, why: Rejected) {
        if why == Rejected::Own {
            return;
        }
        self.counters.inc(Counter::GossipRejected);
        tracing::debug!(%from, ?why, "dropped a gossip datagram");
        let told = match why {
            Rejected::Stranger => "from a node with another secret or cluster name",
            Rejected::Stale => "recorded over an hour ago, or from a node whose clock is wrong",
            _ => "",
        };
        match why {
            Rejected::Stranger => self.counters.inc(Counter::GossipStranger),
            Rejected::Replayed | Rejected::Stale => self.counters.inc(Counter::GossipReplayed),
            _ => {}
        }
        if !told.is_empty()
            && let Some(count) = self.log_limit.record()
        {
            tracing::warn!(count, %from, "rejected gossip {told}");
        }
    }

    fn renew_session(&mut self) {
        let (ring, now) = (self.ring.borrow(), wall_seconds());
        if !self.shared.sealer.lock().needs_renewal(ring.current(), now) {
            return;
        }
        match Sealer::new(ring.current(), now) {
            Some(sealer) => {
                self.opener.ignore_session(sealer.session());
                *self.shared.sealer.lock() = sealer;
            }
            None => {
                if let Some(count) = self.send_log.record() {
                    tracing::error!(
                        count,
                        "the system provides no random numbers: gossip keeps its present session key"
                    );
                }
            }
        }
    }

    async fn receive_datagram(&mut self) -> anyhow::Result<()> {
        let (length, from) = match self.inbox.recv(&mut self.received).await {
            Ok(received) => received,
            Err(error) if is_transient(&error) => return Ok(()),
            Err(error) => return Err(error).context("cannot receive gossip"),
        };
        // There is no await from here on, so a cancelled `recv` loses nothing.
        let opened = self.opener.open(&mut self.received[..length], &self.ring.borrow(), wall_seconds());
        match opened {
            Ok([PROBE_TAG, probe @ ..]) => {
                if !self.shared.receive(probe) {
                    self.reject(from, Rejected::Malformed);
                }
            }
            Ok(plain) => {
                if self.codec.feed(plain) {
                    self.being_decoded = Some((from, length));
                }
            }
            Err(why) => self.reject(from, why),
        }
        Ok(())
    }
}

#[async_trait]
impl Socket for SealedSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.datagrams.local_addr()?)
    }

    async fn send(&mut self, to: SocketAddr, message: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        self.renew_session();
        let begins = matches!(message.message, ChitchatMessage::Syn { .. });
        if begins && !self.shared.suppressor.lock().allows(to, Instant::now()) {
            return Ok(SendOutcome { num_bytes_sent: 0 });
        }
        let Some(plain) = self.codec.encode(message).await? else {
            return Ok(SendOutcome { num_bytes_sent: 0 });
        };
        if !self.shared.sealer.lock().seal(plain, &mut self.sealed) {
            self.counters.inc(Counter::GossipRejected);
            let limit = MAX_DATAGRAM - OVERHEAD;
            if let Some(count) = self.send_log.record() {
                tracing::warn!(count, %to, bytes = plain.len(), limit, "dropped a gossip message that is too large for a datagram");
            }
            return Ok(SendOutcome { num_bytes_sent: 0 });
        }
        // Treat an unreachable network like a lost datagram.
        let sent = self.datagrams.send(&self.sealed, to).await;
        let num_bytes_sent = sent.unwrap_or_else(|error| {
            tracing::debug!(%to, %error, "cannot send a gossip datagram");
            0
        });
        Ok(SendOutcome { num_bytes_sent })
    }

    /// Cancel-safe: received data stays in `being_decoded` and the codec.
    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        loop {
            if let Some((from_addr, num_bytes_received)) = self.being_decoded {
                let decoded = self.codec.decoded().await?;
                self.being_decoded = None;
                match decoded {
                    Some(envelope) => {
                        return Ok(RecvOutcome { from_addr, envelope, num_bytes_received });
                    }
                    None => self.reject(from_addr, Rejected::Malformed),
                }
            }
            self.receive_datagram().await?;
        }
    }
}

/// Works until 2106.
fn wall_seconds() -> u32 {
    u32::try_from(time::wall().as_secs()).unwrap_or(u32::MAX)
}

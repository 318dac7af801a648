//! A mock of a bridge's remote broker. The test controls every packet that it accepts, sends or refuses.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::packet::{self, PublishOut, Version};
use crate::read::{self, Packet, Publish};
use crate::wait::{MAX_WAIT, within, within_max_wait};

#[derive(Debug)]
pub struct MockBroker {
    listener: TcpListener,
    timeout: Duration,
}

/// One connection of the bridge.
#[derive(Debug)]
pub struct BridgeConn {
    stream: TcpStream,
    buffer: Vec<u8>,
    version: Version,
    /// The protocol level of the CONNECT.
    pub level: u8,
}

impl MockBroker {
    pub async fn start() -> Self {
        Self { listener: TcpListener::bind("127.0.0.1:0").await.expect("a port"), timeout: MAX_WAIT }
    }

    /// Sets another timeout for the next connection, such as for a node that restarts.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.listener.local_addr().expect("an address")
    }

    /// Waits for the next CONNECT, and answers it with a CONNACK of 5.0 with these properties.
    pub async fn accept(&self, properties: &[u8]) -> BridgeConn {
        let mut visit = self.read_connect().await;
        visit.send(&packet::frame(0x20, &[&[0, 0][..], &packet::length_prefixed(properties)].concat())).await;
        visit
    }

    /// Whether a connection waits to be accepted.
    pub async fn has_pending(&self) -> bool {
        tokio::time::timeout(Duration::ZERO, self.listener.accept()).await.is_ok()
    }

    /// Waits for the next CONNECT, and leaves it without an answer.
    pub async fn read_connect(&self) -> BridgeConn {
        let (stream, _) =
            within(self.timeout, "the bridge connects", self.listener.accept()).await.expect("a connection");
        let mut visit = BridgeConn { stream, buffer: vec![], version: Version::V5, level: 0 };
        let (first, connect) = visit.packet().await.expect("a CONNECT");
        assert_eq!(first, 0x10);
        visit.level = connect[6];
        visit.version = if visit.level == 5 { Version::V5 } else { Version::V311 };
        visit
    }
}

impl BridgeConn {
    /// The first byte and the body of the next packet, or `None` after the end of the connection.
    pub async fn packet(&mut self) -> Option<(u8, Vec<u8>)> {
        loop {
            if let Some((start, end)) = body_range(&self.buffer) {
                let packet: Vec<u8> = self.buffer.drain(..end).collect();
                return Some((packet[0], packet[start..].to_vec()));
            }
            let read = within_max_wait("a packet of the bridge", self.stream.read_buf(&mut self.buffer)).await;
            if read.unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    /// The next message, or `None` after the end. Grants subscriptions and answers pings meanwhile.
    pub async fn message(&mut self) -> Option<Publish> {
        loop {
            let (first, body) = self.packet().await?;
            match first >> 4 {
                3 => match read::packet(&packet::frame(first, &body), self.version).expect("a valid PUBLISH") {
                    Some((Packet::Publish(publish), _)) => return Some(publish),
                    other => panic!("{other:?}"),
                },
                8 => self.send_suback(&body).await,
                12 => self.send(&[0xd0, 0]).await,
                _ => {}
            }
        }
    }

    async fn send_suback(&mut self, subscribe: &[u8]) {
        let mut answer = subscribe[..2].to_vec();
        let mut filters = &subscribe[2..];
        if self.version == Version::V5 {
            answer.push(0);
            filters = &filters[1..];
        }
        while let [high, low, rest @ ..] = filters {
            answer.push(1);
            filters = &rest[usize::from(u16::from_be_bytes([*high, *low])) + 1..];
        }
        self.send(&packet::frame(0x90, &answer)).await;
    }

    pub async fn acknowledge(&mut self, message: &Publish) {
        self.send(&packet::acknowledge(0x40, message.id)).await;
    }

    pub async fn publish(&mut self, publish: PublishOut<'_>) {
        self.send(&publish.encode(self.version)).await;
    }

    pub async fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes).await; // reading shows whether the bridge has gone
    }
}

/// Start and end of the body of the first packet.
fn body_range(bytes: &[u8]) -> Option<(usize, usize)> {
    let (mut length, mut at) = (0, 1);
    loop {
        let byte = *bytes.get(at)?;
        length |= usize::from(byte & 0x7f) << (7 * (at - 1));
        at += 1;
        if byte & 0x80 == 0 {
            return (bytes.len() >= at + length).then_some((at, at + length));
        }
    }
}

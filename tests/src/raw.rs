//! A low-level MQTT client that sends exactly what the test says. Never acknowledges, retries or reconnects unless the
//! method's name says so. Checks for the absence of packets with a ping round trip instead of a sleep.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::packet::{self, Connect, DISCONNECT, PINGREQ, PublishOut, Version};
use crate::read::{self, Connack, Packet, Publish};
use crate::wait::{MAX_WAIT, within, within_max_wait};

#[derive(Debug)]
pub struct Raw {
    stream: TcpStream,
    version: Version,
    buffer: Vec<u8>,
    /// Packets that arrived while the client waited for another.
    inbox: VecDeque<Packet>,
    last_id: u16,
    timeout: Duration,
    max_size: usize,
    /// The Reason String of the last packet, or else its Server Reference.
    pub reason_string: Option<String>,
}

impl Raw {
    pub async fn open(address: SocketAddr, version: Version) -> Self {
        let stream = within_max_wait("a TCP connection", TcpStream::connect(address)).await;
        let stream = stream.unwrap_or_else(|error| panic!("{address}: {error}"));
        stream.set_nodelay(true).expect("a socket option");
        Self::new(stream, version)
    }

    /// Like [`Self::open`], but `None` if nobody listens.
    pub async fn try_open(address: SocketAddr, version: Version) -> Option<Self> {
        let stream = within_max_wait("a TCP connection or a refusal", TcpStream::connect(address)).await.ok()?;
        stream.set_nodelay(true).expect("a socket option");
        Some(Self::new(stream, version))
    }

    fn new(stream: TcpStream, version: Version) -> Self {
        let (buffer, inbox) = (vec![], VecDeque::new());
        let (timeout, max_size, reason_string) = (MAX_WAIT, usize::MAX, None);
        Self { stream, version, buffer, inbox, last_id: 0, timeout, max_size, reason_string }
    }

    /// Connects. Panics unless the broker accepts.
    pub async fn connect(address: SocketAddr, connect: &Connect) -> Self {
        Self::connect_with_ack(address, connect).await.0
    }

    /// Like [`Self::connect`], but also returns the CONNACK.
    pub async fn connect_with_ack(address: SocketAddr, connect: &Connect) -> (Self, Connack) {
        let (client, connack) = Self::try_connect(address, connect).await;
        assert_eq!(connack.code, 0, "CONNECT of {} was refused", connect.client_id);
        (client, connack)
    }

    /// Sends CONNECT, and returns the CONNACK whatever its code.
    pub async fn try_connect(address: SocketAddr, connect: &Connect) -> (Self, Connack) {
        let mut client = Self::open(address, connect.version).await;
        client.send(&connect.encode()).await;
        let Packet::Connack(connack) = client.expect().await else { panic!("not a CONNACK") };
        (client, connack)
    }

    /// Like [`Self::connect_with_ack`], from this local address.
    pub async fn connect_from(from: SocketAddr, address: SocketAddr, connect: &Connect) -> (Self, Connack) {
        let (client, connack) = Self::try_connect_from(from, address, connect).await;
        assert_eq!(connack.code, 0, "CONNECT of {} was refused", connect.client_id);
        (client, connack)
    }

    /// Like [`Self::try_connect`], from this local address.
    pub async fn try_connect_from(from: SocketAddr, address: SocketAddr, connect: &Connect) -> (Self, Connack) {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(from).expect("an address of this machine");
        let stream = within_max_wait("a TCP connection", socket.connect(address)).await.expect("a connection");
        let mut client = Self::new(stream, connect.version);
        client.send(&connect.encode()).await;
        let Packet::Connack(connack) = client.expect().await else { panic!("not a CONNACK") };
        (client, connack)
    }

    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.stream.local_addr().expect("an address")
    }

    /// Sets another timeout, such as for acknowledgements that wait until a node is declared down.
    #[must_use]
    pub const fn timeout(mut self, patience: Duration) -> Self {
        self.timeout = patience;
        self
    }

    /// Makes any later packet that is larger than this fail the test.
    #[must_use]
    pub const fn max_packet_size(mut self, bytes: u32) -> Self {
        self.max_size = bytes as usize;
        self
    }

    /// Writes raw bytes. Ignores errors, because reading shows whether the broker has closed.
    pub async fn send(&mut self, bytes: &[u8]) {
        let _ = within(self.timeout, "room in the socket", self.stream.write_all(bytes)).await;
    }

    /// Writes raw bytes. Returns whether the broker has sent data or closed the connection. Consumes no input.
    pub async fn send_and_peek(&mut self, bytes: &[u8]) -> bool {
        self.send(bytes).await;
        let mut peeked = [0];
        let is_there = tokio::time::timeout(Duration::ZERO, self.stream.peek(&mut peeked)).await;
        is_there.is_ok()
    }

    pub async fn next_packet(&mut self) -> Option<Packet> {
        if let Some(packet) = self.inbox.pop_front() {
            return Some(packet);
        }
        self.read().await
    }

    #[track_caller]
    pub fn expect(&mut self) -> impl Future<Output = Packet> + '_ {
        let caller = std::panic::Location::caller();
        async move {
            let packet = self.next_packet().await;
            packet.unwrap_or_else(|| panic!("the connection ended, a packet was expected at {caller}"))
        }
    }

    async fn read(&mut self) -> Option<Packet> {
        loop {
            match read::packet_with_reason(&self.buffer, self.version) {
                Ok(Some((packet, length, reason_string))) => {
                    assert!(
                        length <= self.max_size,
                        "the broker sent {length} bytes, at most {}: {packet:?}",
                        self.max_size
                    );
                    self.buffer.drain(..length);
                    self.reason_string = reason_string;
                    return Some(packet);
                }
                Ok(None) => {}
                Err(why) => panic!("the broker sent {why}"),
            }
            let reading = self.stream.read_buf(&mut self.buffer);
            let read = within(self.timeout, "a packet or the end of the connection", reading).await;
            // A reset counts as a close: the broker closed the socket with unread input.
            if read.unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    async fn wait_for(&mut self, what: &str, answers: impl Fn(&Packet) -> bool) -> Packet {
        loop {
            let Some(packet) = self.read().await else { panic!("the connection ended before {what}") };
            if answers(&packet) {
                return packet;
            }
            self.inbox.push_back(packet);
        }
    }

    pub const fn next_packet_id(&mut self) -> u16 {
        self.last_id = if self.last_id == u16::MAX { 1 } else { self.last_id + 1 };
        self.last_id
    }

    pub async fn subscribe(&mut self, filter: &str, options: u8) -> u8 {
        let id = self.next_packet_id();
        self.send(&packet::subscribe(self.version, id, &[(filter, options)])).await;
        match self.wait_for("SUBACK", |packet| matches!(packet, Packet::Suback(found, _) if *found == id)).await {
            Packet::Suback(_, codes) if codes.len() == 1 => codes[0],
            other => panic!("one filter was asked for, the answer is {other:?}"),
        }
    }

    pub async fn unsubscribe(&mut self, filter: &str) -> Vec<u8> {
        let id = self.next_packet_id();
        self.send(&packet::unsubscribe(self.version, id, &[filter])).await;
        match self.wait_for("UNSUBACK", |packet| matches!(packet, Packet::Unsuback(found, _) if *found == id)).await {
            Packet::Unsuback(_, codes) => codes,
            other => panic!("{other:?}"),
        }
    }

    pub async fn publish(&mut self, topic: &str, payload: &[u8], qos: u8) {
        let id = self.next_packet_id();
        self.publish_packet(PublishOut::new(topic, payload, qos, id)).await;
    }

    /// Publishes at QoS 1, and returns the reason code of the PUBACK.
    pub async fn try_publish(&mut self, topic: &str, payload: &[u8]) -> u8 {
        let id = self.next_packet_id();
        self.send(&PublishOut::new(topic, payload, 1, id).encode(self.version)).await;
        match self.wait_for("PUBACK", |packet| matches!(packet, Packet::Puback(found, _) if *found == id)).await {
            Packet::Puback(_, code) => code,
            other => panic!("{other:?}"),
        }
    }

    /// Publishes numbers at QoS 1. Several are in flight at a time, so that a slow disk does not sync for each.
    pub async fn publish_numbers(&mut self, topic: &str, numbers: std::ops::Range<u32>) {
        for some in numbers.collect::<Vec<_>>().chunks(25) {
            let (mut ids, mut bytes) = (Vec::new(), Vec::new());
            for number in some {
                let id = self.next_packet_id();
                bytes.extend(PublishOut::new(topic, number.to_string().as_bytes(), 1, id).encode(self.version));
                ids.push(id);
            }
            self.send(&bytes).await;
            for id in ids {
                self.wait_for("PUBACK", |packet| matches!(packet, Packet::Puback(found, _) if *found == id)).await;
            }
        }
    }

    pub async fn publish_retained(&mut self, topic: &str, payload: &[u8], qos: u8) {
        let id = self.next_packet_id();
        self.publish_packet(PublishOut::new(topic, payload, qos, id).retained()).await;
    }

    /// Sends a PUBLISH, and completes the exchange of its QoS. Returns the reason code of the PUBACK or PUBREC.
    pub async fn publish_packet(&mut self, publish: PublishOut<'_>) -> u8 {
        let id = publish.id;
        self.send(&publish.encode(self.version)).await;
        let answer = match publish.qos {
            1 => self.wait_for("PUBACK", |packet| matches!(packet, Packet::Puback(found, _) if *found == id)).await,
            2 => self.wait_for("PUBREC", |packet| matches!(packet, Packet::Pubrec(found, _) if *found == id)).await,
            _ => return 0,
        };
        if publish.qos == 2 {
            self.send(&packet::acknowledge(0x62, id)).await;
            self.wait_for("PUBCOMP", |packet| matches!(packet, Packet::Pubcomp(found, _) if *found == id)).await;
        }
        match answer {
            Packet::Puback(_, code) | Packet::Pubrec(_, code) => code,
            other => panic!("{other:?}"),
        }
    }

    /// The next packet, which must be a PUBLISH. Does not acknowledge it.
    #[track_caller]
    pub fn expect_publish(&mut self) -> impl Future<Output = Publish> + '_ {
        let next = self.expect();
        async move {
            match next.await {
                Packet::Publish(publish) => publish,
                other => panic!("a PUBLISH was expected, this came: {other:?}"),
            }
        }
    }

    /// The next packet, which must be a PUBLISH. Completes its exchange.
    #[track_caller]
    pub fn receive(&mut self) -> impl Future<Output = Publish> + '_ {
        let caller = std::panic::Location::caller();
        async move {
            let publish = match self.next_packet().await {
                Some(Packet::Publish(publish)) => publish,
                other => panic!("a PUBLISH was expected at {caller}, this came: {other:?}"),
            };
            self.complete_delivery(&publish).await;
            publish
        }
    }

    /// Completes the exchange of a received PUBLISH.
    pub async fn complete_delivery(&mut self, publish: &Publish) {
        let id = publish.id;
        if publish.qos == 1 {
            self.send(&packet::acknowledge(0x40, id)).await;
        }
        if publish.qos == 2 {
            self.send(&packet::acknowledge(0x50, id)).await;
            self.wait_for("PUBREL", |packet| matches!(packet, Packet::Pubrel(found, _) if *found == id)).await;
            self.send(&packet::acknowledge(0x70, id)).await;
        }
    }

    /// Sends a PINGREQ, and returns all packets that arrive before the PINGRESP.
    pub async fn ping(&mut self) -> Vec<Packet> {
        self.send(PINGREQ).await;
        self.wait_for("PINGRESP", |packet| *packet == Packet::Pingresp).await;
        self.inbox.drain(..).collect()
    }

    /// Pings the broker. Returns `None` if the connection is open, or else the DISCONNECT reason code, if any.
    pub async fn ping_or_close(&mut self) -> Option<Option<u8>> {
        self.send(PINGREQ).await;
        let mut reason = None;
        loop {
            match self.next_packet().await {
                Some(Packet::Pingresp) => return None,
                Some(Packet::Disconnect(code)) => reason = Some(code),
                Some(_) => {}
                None => return Some(reason),
            }
        }
    }

    /// Checks that nothing arrives before the answer to a PINGREQ.
    #[track_caller]
    pub fn expect_silence(&mut self) -> impl Future<Output = ()> + '_ {
        let caller = std::panic::Location::caller();
        async move {
            let came = self.ping().await;
            assert!(came.is_empty(), "nothing was expected at {caller}, this came: {came:?}");
        }
    }

    /// Waits for the end of the connection. Returns the code of the last DISCONNECT or CONNACK, if any. Ignores PUBLISH
    /// packets.
    pub async fn expect_close(&mut self) -> Option<u8> {
        let mut reason = None;
        while let Some(packet) = self.next_packet().await {
            reason = match packet {
                Packet::Disconnect(code) => Some(code),
                Packet::Connack(connack) => Some(connack.code),
                _ => reason,
            };
        }
        reason
    }

    /// Sends DISCONNECT, and waits until the broker closes.
    pub async fn disconnect(mut self) {
        self.send(DISCONNECT).await;
        self.expect_close().await;
    }

    /// Closes the socket without DISCONNECT.
    pub fn abort(self) {
        drop(self.stream);
    }
}

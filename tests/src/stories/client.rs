//! A client of a story. Its task reads, acknowledges and records until the connection ends, while its commands write.
//! Never retries or reconnects.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::task::AbortHandle;

use super::record::{Event, EventRecorder};
use super::unreleased::UnreleasedPacketIds;
use crate::packet::{self, Connect, DISCONNECT, PINGREQ, PublishOut, Version};
use crate::read::{self, Packet, Publish};

#[derive(Clone, Default)]
pub(super) struct SessionState {
    /// Identifiers of QoS 2 messages without PUBREL.
    received: Arc<Mutex<UnreleasedPacketIds>>,
    /// The last identifier that the client used. An earlier one may belong to a PUBLISH whose PUBREL it never sent.
    last_id: Arc<AtomicU16>,
}

enum PendingRequest {
    Subscribe(String),
    Unsubscribe(String),
    Publish(usize),
}

#[derive(Clone)]
struct ConnectionState {
    conn: usize,
    version: Version,
    record: Arc<EventRecorder>,
    writer: Arc<tokio::sync::Mutex<OwnedWriteHalf>>,
    request: Arc<Mutex<HashMap<u16, PendingRequest>>>,
    state: SessionState,
}

pub(super) struct Client {
    pub(super) conn: usize,
    shared: ConnectionState,
    reader: AbortHandle,
}

impl Client {
    pub(super) async fn connect(
        stream: TcpStream,
        connect: &Connect,
        conn: usize,
        state: SessionState,
        record: Arc<EventRecorder>,
    ) -> Self {
        let _ = stream.set_nodelay(true);
        let (input, writer) = stream.into_split();
        let writer = Arc::new(tokio::sync::Mutex::new(writer));
        let version = connect.version;
        let shared = ConnectionState { conn, version, record, writer, request: Arc::default(), state };
        shared.write(&connect.encode()).await;
        let reader = tokio::spawn(shared.clone().read(input)).abort_handle();
        Self { conn, shared, reader }
    }

    fn allocate_packet_id(&self, request: PendingRequest) -> u16 {
        let id = self.shared.state.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        self.shared.request.lock().expect("the lock is not poisoned").insert(id, request);
        id
    }

    pub(super) async fn subscribe(&mut self, filter: &str, qos: u8) {
        let id = self.allocate_packet_id(PendingRequest::Subscribe(filter.into()));
        self.shared.write(&packet::subscribe(self.shared.version, id, &[(filter, qos)])).await;
    }

    pub(super) async fn unsubscribe(&mut self, filter: &str) {
        let id = self.allocate_packet_id(PendingRequest::Unsubscribe(filter.into()));
        self.shared.write(&packet::unsubscribe(self.shared.version, id, &[filter])).await;
    }

    pub(super) async fn publish(&mut self, topic: &str, number: usize, qos: u8, is_retained: bool, is_empty: bool) {
        let id = self.allocate_packet_id(PendingRequest::Publish(number));
        let payload = if is_empty { String::new() } else { number.to_string() };
        let mut publish = PublishOut::new(topic, payload.as_bytes(), qos, id);
        publish.retain = is_retained;
        self.shared.write(&publish.encode(self.shared.version)).await;
    }

    pub(super) async fn ping(&self) {
        self.shared.write(PINGREQ).await;
    }

    pub(super) async fn leave(self) {
        self.shared.record.push(Event::Leaving(self.conn));
        self.shared.write(DISCONNECT).await;
        // The reader continues until the broker closes.
    }

    pub(super) fn abort(self) {
        self.reader.abort();
        self.shared.unreleased().close(self.conn);
        self.shared.record.push(Event::Leaving(self.conn));
    }
}

impl ConnectionState {
    fn unreleased(&self) -> std::sync::MutexGuard<'_, UnreleasedPacketIds> {
        self.state.received.lock().expect("the lock is not poisoned")
    }

    /// Ignores errors, because the reader sees whether the broker has closed.
    async fn write(&self, bytes: &[u8]) {
        let _ = self.writer.lock().await.write_all(bytes).await;
    }

    async fn read(self, mut input: OwnedReadHalf) {
        let (mut bytes, mut code) = (Vec::new(), None);
        loop {
            match read::packet(&bytes, self.version) {
                Ok(Some((packet, length))) => {
                    bytes.drain(..length);
                    if let Packet::Disconnect(given) = packet {
                        code = Some(given);
                    }
                    self.handle_packet(packet).await;
                    continue;
                }
                Ok(None) => {}
                Err(why) => panic!("the broker sent {why}"),
            }
            if input.read_buf(&mut bytes).await.unwrap_or(0) == 0 {
                self.unreleased().close(self.conn);
                return self.record.push(Event::Closed { conn: self.conn, code });
            }
        }
    }

    async fn handle_packet(&self, packet: Packet) {
        let conn = self.conn;
        let request = |id| self.request.lock().expect("the lock is not poisoned").remove(&id);
        match packet {
            Packet::Connack(connack) if connack.code == 0 => {
                if !connack.session_present {
                    self.unreleased().clear();
                }
                self.record.push(Event::Connected { conn, is_present: connack.session_present });
            }
            Packet::Connack(connack) if matches!(connack.code, 3 | 0x88) => self.record.push(Event::Refused(conn)),
            Packet::Publish(publish) => self.publication(&publish).await,
            Packet::Suback(id, codes) => {
                if let (Some(PendingRequest::Subscribe(filter)), [code]) = (request(id), codes.as_slice()) {
                    self.record.push(Event::Subscribed { conn, filter: without_prefix(&filter), code: *code });
                }
            }
            Packet::Unsuback(id, _) => {
                if let Some(PendingRequest::Unsubscribe(filter)) = request(id) {
                    self.record.push(Event::Unsubscribed { conn, filter: without_prefix(&filter) });
                }
            }
            Packet::Puback(id, code) | Packet::Pubrec(id, code) => {
                let needs_pubrel = matches!(packet, Packet::Pubrec(..)) && code < 0x80;
                if let Some(PendingRequest::Publish(number)) = request(id) {
                    self.record.push(Event::Acknowledged { number, code });
                }
                if needs_pubrel {
                    self.write(&packet::acknowledge(0x62, id)).await;
                }
            }
            Packet::Pubrel(id, _) => {
                self.unreleased().release(conn, id);
                self.write(&packet::acknowledge(0x70, id)).await;
            }
            Packet::Pingresp => self.record.push(Event::Pingresp(conn)),
            _ => {}
        }
    }

    async fn publication(&self, publish: &Publish) {
        let is_new = publish.qos < 2 || self.unreleased().insert(self.conn, publish.id, publish.text());
        if is_new && let Ok(number) = publish.text().parse() {
            let (conn, qos) = (self.conn, publish.qos);
            let (is_dup, is_retained) = (publish.dup, publish.retain);
            self.record.push(Event::Received { conn, number, qos, is_dup, is_retained });
        }
        match publish.qos {
            1 => self.write(&packet::acknowledge(0x40, publish.id)).await,
            2 => self.write(&packet::acknowledge(0x50, publish.id)).await,
            _ => {}
        }
    }
}

/// Adds the name of the story, so that stories on the same nodes do not disturb each other.
pub(super) fn with_prefix(story: &str, filter: &str) -> String {
    match filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/')) {
        Some((group, filter)) => format!("$share/{group}/{story}/{filter}"),
        None => format!("{story}/{filter}"),
    }
}

fn without_prefix(filter: &str) -> String {
    let strip = |filter: &str| filter.split_once('/').map_or("", |(_, without_prefix)| without_prefix).to_owned();
    match filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/')) {
        Some((group, filter)) => format!("$share/{group}/{}", strip(filter)),
        None => strip(filter),
    }
}

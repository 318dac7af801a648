//! A connection of a bridge: it is an MQTT client both here and at the other broker. Owns the buffers and the keep alive.

use std::io;
use std::time::Duration;

use bridge::{Failure, Kind};
use brokerd_base::escape_for_log;
use bytes::{Buf, BytesMut};
use mqtt::codec::client::{self, ConnectOut, Connected, DISCONNECT, PINGREQ, ServerPacket};
use mqtt::codec::{self, Framed, Limits, MAX_PACKET_LEN, Recipient};
use mqtt::packet::{AckKind, Publish};
use mqtt::{Message, Metadata, PacketId, ReasonCode, Receipt, Time, Version, bridge_header};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::Instant;

use super::target::Stream;

/// Bytes to read at once.
const READ_SIZE: usize = 64 << 10;
/// A CONNACK is small. A longer first packet comes from a server of another protocol.
const MAX_CONNACK_SIZE: usize = 1 << 20;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The protocol's own limits. The server's limits are checked where a message is written.
const PROTOCOL_LIMITS: Limits = Limits {
    max_packet_size: MAX_PACKET_LEN as u32,
    max_topic_len: usize::MAX,
    max_filter_len: usize::MAX,
    max_topic_levels: usize::MAX,
    max_user_properties: usize::MAX,
};

pub(super) struct Link {
    /// For error messages: `this broker`, or `the other broker`.
    peer_name: &'static str,
    pub(super) version: Version,
    pub(super) terms: Connected<'static>,
    input: BytesMut,
    pub(super) output: Vec<u8>,
    /// The part of `output` that is written.
    output_pos: usize,
    /// All bytes written.
    pub(super) written: u64,
    /// Whether a complete packet waits for its consumer, so that reading must pause.
    is_paused: bool,
    reader: ReadHalf<Box<dyn Stream>>,
    writer: WriteHalf<Box<dyn Stream>>,
    /// TLS buffers written bytes until a flush.
    is_flushed: bool,
    ping_after: Duration,
    pub(super) read_at: Instant,
    written_at: Instant,
    pinged_at: Instant,
}

#[derive(Debug)]
pub(super) enum ConnectError {
    /// The server has closed the connection without CONNACK.
    Closed(Failure),
    Refused(ReasonCode, Failure),
    Other(Failure),
}

impl From<ConnectError> for Failure {
    fn from(no_link: ConnectError) -> Self {
        let (ConnectError::Closed(failure) | ConnectError::Refused(_, failure) | ConnectError::Other(failure)) =
            no_link;
        failure
    }
}

impl Link {
    /// Sends CONNECT and waits for CONNACK. The caller sets a deadline.
    pub(super) async fn open(
        peer_name: &'static str,
        mut stream: Box<dyn Stream>,
        connect: &ConnectOut<'_>,
    ) -> Result<Self, ConnectError> {
        let wrong = |why: String| ConnectError::Other(Failure::misconfigured(why));
        let mut output = Vec::new();
        if !client::connect(&mut output, connect) {
            return Err(wrong("client id, user name or password has more than 65535 bytes".into()));
        }
        let closed = |how: String| {
            ConnectError::Closed(Failure::later(format!("{peer_name} closed the connection before CONNACK{how}")))
        };
        let broken = |error: io::Error| closed(format!(": {error}"));
        stream.write_all(&output).await.map_err(broken)?;
        stream.flush().await.map_err(broken)?;
        let mut input = BytesMut::with_capacity(READ_SIZE);
        let len = loop {
            if stream.read_buf(&mut input).await.map_err(broken)? == 0 {
                return Err(closed(String::new()));
            }
            match client::frame_of_server(&input, &PROTOCOL_LIMITS) {
                Ok(Framed::Packet { len }) => break len,
                Ok(Framed::Incomplete { .. }) if input.len() < MAX_CONNACK_SIZE => {}
                _ => return Err(wrong(format!("{peer_name} does not answer in MQTT: check address and port"))),
            }
        };
        let terms = match client::decode_of_server(connect.version, &input[..len], &PROTOCOL_LIMITS) {
            Ok(ServerPacket::ConnAck(terms)) if terms.code == 0 => Connected { reason_string: None, ..terms },
            Ok(ServerPacket::ConnAck(terms)) => return Err(connack_error(peer_name, connect.version, &terms)),
            Ok(_) => return Err(wrong(format!("{peer_name} sent another packet before CONNACK"))),
            Err(violation) => return Err(wrong(format!("{peer_name} sent an invalid CONNACK: {violation}"))),
        };
        input.advance(len);
        let ((reader, writer), now) = (tokio::io::split(stream), Instant::now());
        Ok(Self {
            peer_name,
            version: connect.version,
            ping_after: Duration::from_secs(terms.server_keep_alive.unwrap_or(connect.keep_alive).into()) / 2,
            terms,
            input,
            output: Vec::new(),
            output_pos: 0,
            written: 0,
            is_paused: false,
            reader,
            writer,
            is_flushed: true,
            read_at: now,
            written_at: now,
            pinged_at: now,
        })
    }

    /// The value of `written` once the present output is written.
    pub(super) const fn end_of_output(&self) -> u64 {
        self.written + (self.output.len() - self.output_pos) as u64
    }

    /// Whether the beginning of a packet has arrived.
    pub(super) fn is_receiving(&self) -> bool {
        !self.input.is_empty() && !self.is_paused
    }

    pub(super) fn acknowledge(&mut self, kind: AckKind, id: PacketId) {
        codec::ack(&mut self.output, Recipient::of(self.version), kind, id, ReasonCode::Success);
    }

    /// Offers the packets that have arrived, until `takes` refuses one. Returns whether it took any.
    ///
    /// # Errors
    /// The server has ended the connection, or violates the protocol.
    pub(super) fn process_packets(&mut self, mut takes: impl FnMut(ServerPacket<'_>) -> bool) -> Result<bool, Failure> {
        let (peer_name, mut at) = (self.peer_name, 0);
        let invalid = |violation| Failure::later(format!("{peer_name} sent an invalid packet: {violation}"));
        self.is_paused = false;
        while let Framed::Packet { len } =
            client::frame_of_server(&self.input[at..], &PROTOCOL_LIMITS).map_err(invalid)?
        {
            match client::decode_of_server(self.version, &self.input[at..at + len], &PROTOCOL_LIMITS)
                .map_err(invalid)?
            {
                ServerPacket::Disconnect(code, text) => return Err(disconnect_failure(peer_name, code, text)),
                packet => self.is_paused = !takes(packet),
            }
            if self.is_paused {
                break;
            }
            at += len;
        }
        self.input.advance(at);
        Ok(at > 0)
    }

    /// Reads or writes once. Nothing is lost if the future is dropped.
    pub(super) async fn read_or_write(&mut self) -> Result<(), Failure> {
        let Self { peer_name, reader, writer, input, output, output_pos, is_flushed, is_paused, .. } = self;
        let has_output = !output.is_empty() || !*is_flushed;
        input.reserve(if *is_paused { 0 } else { READ_SIZE });
        let done = tokio::select! {
            read = reader.read_buf(input), if !*is_paused => {
                self.read_at = Instant::now();
                read.map(|bytes| bytes > 0)
            }
            written = write(writer, &output[*output_pos..]), if has_output => written.map(|bytes| {
                *is_flushed = output.is_empty();
                (*output_pos, self.written, self.written_at) = (*output_pos + bytes, self.written + bytes as u64, Instant::now());
                // Moving the rest after each write would take quadratic time for a large message.
                if *output_pos * 2 >= output.len() {
                    output.drain(..std::mem::take(output_pos));
                }
                bytes > 0 || *is_flushed
            }),
            else => std::future::pending().await,
        };
        match done {
            Ok(true) => Ok(()),
            Ok(false) => Err(Failure::new(Kind::Unclear, format!("{peer_name} closed the connection"))),
            Err(error) => {
                let kind = if error.kind() == io::ErrorKind::TimedOut { Kind::Later(None) } else { Kind::Unclear };
                Err(Failure::new(kind, format!("the connection to {peer_name} broke: {error}")))
            }
        }
    }

    /// Pings at least this often, unless the server has turned the keep alive off.
    pub(super) fn limit_idle_time(&mut self, most: Duration) {
        self.ping_after = self.ping_after.min(most);
    }

    /// Keeps an idle connection alive. Returns how long a response is overdue.
    pub(super) fn keep_alive(&mut self, now: Instant) -> Duration {
        if self.ping_after.is_zero() {
            return Duration::ZERO;
        }
        let is_idle = |since: Instant| now.duration_since(since) >= self.ping_after;
        if (is_idle(self.read_at) || is_idle(self.written_at)) && is_idle(self.pinged_at) {
            self.output.extend(PINGREQ);
            self.pinged_at = now;
        }
        now.duration_since(self.read_at).saturating_sub(self.ping_after)
    }

    /// Disconnects, and waits until the server has read the last acknowledgements.
    pub(super) async fn close(mut self) {
        self.output.extend(DISCONNECT);
        let writing = async {
            self.writer.write_all(&self.output[self.output_pos..]).await?;
            self.writer.shutdown().await
        };
        let mut nowhere = tokio::io::sink();
        let leaving = async { tokio::join!(writing, tokio::io::copy(&mut self.reader, &mut nowhere)) };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, leaving).await; // the session stays anyway
    }
}

async fn write(writer: &mut WriteHalf<Box<dyn Stream>>, output: &[u8]) -> io::Result<usize> {
    if output.is_empty() {
        return writer.flush().await.map(|()| 0);
    }
    writer.write(output).await
}

pub(super) fn message_of(publish: &Publish<'_>, now: Time) -> Message {
    // `Publish::forwardable` is for packets of clients, which have no Subscription Identifiers.
    with_parts(publish, Metadata::default(), &codec::forwardable(publish.properties), now)
}

/// A message from a session of this broker. A dead letter has no receipt.
pub(super) fn local_message_of(publish: &Publish<'_>, now: Time) -> (Message, Option<Receipt>) {
    let all = codec::forwardable(publish.properties);
    let (metadata, receipt, properties) = bridge_header::split(&all);
    (with_parts(publish, metadata, properties, now), receipt)
}

fn with_parts(publish: &Publish<'_>, metadata: Metadata<'_>, properties: &[u8], now: Time) -> Message {
    let mut message = Message::from_parts(publish.topic, metadata, properties, publish.payload);
    (message.qos, message.retain) = (publish.qos, publish.retain);
    message.expires_at = publish.expiry.map(|seconds| now.after_secs(seconds.into()));
    message
}

/// Describes a DISCONNECT from a server.
fn disconnect_failure(peer_name: &str, code: u8, text: Option<&str>) -> Failure {
    let reason = ReasonCode::from_byte(code).unwrap_or(ReasonCode::UnspecifiedError);
    let kind = match code {
        // Malformed, protocol error, not authorized, topic, size, payload, RETAIN, QoS.
        0x81 | 0x82 | 0x87 | 0x90 | 0x95 | 0x99..=0x9B => Kind::Refused,
        0x00 | 0x80 | 0x83 | 0x8F | 0x9E | 0xA1 | 0xA2 => Kind::Unclear,
        _ => Kind::Later(None),
    };
    let text = text.map_or_else(|| reason.text().to_owned(), escape_for_log);
    Failure::new(kind, format!("{peer_name} closed the connection: {text}"))
}

fn connack_error(peer_name: &str, version: Version, connected: &Connected<'_>) -> ConnectError {
    let reason = client::connack_reason(version, connected.code);
    let text = connected.reason_string.map_or_else(|| reason.text().to_owned(), escape_for_log);
    let remedy = match reason {
        ReasonCode::UnsupportedProtocolVersion if version == Version::V5 => ": set protocol = \"3.1.1\"",
        _ => "",
    };
    ConnectError::Refused(reason, Failure::later(format!("{peer_name} refuses the connection: {text}{remedy}")))
}

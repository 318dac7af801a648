//! Reads the packets before CONNACK, one at a time. Does not decode them.

use std::io;
use std::io::ErrorKind;

use brokerd_base::metrics::Counter;
use bytes::{Buf, BytesMut};
use mqtt::codec::{Framed, Limits, Violation};
use mqtt::{Version, codec};

use crate::transport::Transport;
use crate::worker::handle::ShardHandle;
use crate::worker::parts::intake::PreConnectMemory;

pub(crate) enum ReadError {
    Closed,
    /// An error of the TLS or WebSocket layer.
    Transport(io::Error),
    Protocol(Violation),
}

impl From<Violation> for ReadError {
    fn from(violation: Violation) -> Self {
        Self::Protocol(violation)
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        if error.kind() == ErrorKind::InvalidData { Self::Transport(error) } else { Self::Closed }
    }
}

/// The read buffer: a packet of `used` bytes, and possibly later bytes.
pub(crate) struct PacketReader {
    bytes: BytesMut,
    used: usize,
    /// Accounts for the buffer in `mqtt.max_partial_bytes`.
    pre_connect_memory: PreConnectMemory,
}

impl PacketReader {
    /// `early` contains bytes that a lower layer has read ahead.
    pub(crate) fn new(early: &[u8], pre_connect_memory: PreConnectMemory) -> Self {
        let mut bytes = BytesMut::with_capacity(512);
        bytes.extend_from_slice(early);
        Self { bytes, used: 0, pre_connect_memory }
    }

    pub(crate) fn packet(&self) -> &[u8] {
        &self.bytes[..self.used]
    }

    pub(crate) fn rest(&self) -> &[u8] {
        &self.bytes[self.used..]
    }

    /// Reads the next complete packet. The buffer grows with received data, never by the length in a header.
    pub(crate) async fn read(
        &mut self,
        shard: &ShardHandle,
        transport: &Transport,
        version: Option<Version>,
        limits: &Limits,
        may_come: impl Fn(u8) -> Result<(), Violation>,
    ) -> Result<&[u8], ReadError> {
        self.bytes.advance(std::mem::take(&mut self.used));
        loop {
            self.bytes.first().map_or(Ok(()), |first| may_come(*first))?;
            if let Framed::Packet { len } = codec::frame(&self.bytes, version, limits)? {
                self.used = len;
                return Ok(self.packet());
            }
            let length = self.bytes.len();
            self.bytes.resize(length + length.max(512), 0);
            let (capacity, pre_connect_memory) = (self.bytes.capacity(), &mut self.pre_connect_memory);
            let mut hold = |held: usize| {
                pre_connect_memory.set_size(capacity + held);
                shard.borrow_mut().evict_partial_packets();
            };
            if length > 0 {
                hold(transport.held());
            }
            let read = transport.read_watched(&mut self.bytes[length..], hold).await?;
            self.bytes.truncate(length + read);
            if read == 0 {
                return Err(ReadError::Closed);
            }
            shard.borrow().counters().add(Counter::BytesReceived, read as u64);
        }
    }
}

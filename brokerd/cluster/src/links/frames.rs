//! Frames on a stream: a big-endian u32 length, then one protobuf message. Checks each length before it allocates
//! memory.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use brokerd_base::legacy::Form;
use bytes::{Buf, BytesMut};
use prost::Message;
use proto::peer::Frame;
use proto::peer::frame::Body;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub(crate) const MAX_CONTROL_FRAME: usize = 8 << 20;
/// The longest request or answer in one frame. The rest of the frame has room for the other fields.
pub(crate) const MAX_BODY: usize = MAX_CONTROL_FRAME - 1024;
/// The longest frame of a messages link: the longest MQTT packet, and the batch before it.
pub(crate) const MAX_MESSAGES_FRAME: usize = (256 << 20) + (1 << 20);
/// The longest frame of a handshake, whose sender is not yet authenticated.
pub(crate) const MAX_HANDSHAKE: usize = 4 << 10;
/// Capacity that a write buffer keeps between frames.
const IDLE_BUFFER_CAPACITY: usize = 512 << 10;

#[derive(Debug)]
pub(crate) struct FrameReader<R> {
    stream: R,
    buffer: BytesMut,
    limit: usize,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(stream: R) -> Self {
        Self { stream, buffer: BytesMut::new(), limit: MAX_HANDSHAKE }
    }

    /// Accepts longer frames once the handshake is complete. Memory grows with the received bytes, not with the
    /// announced length.
    pub(crate) const fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// The next frame, or `None` at the end of the stream. Cancel-safe: bytes already read stay in the buffer.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Frame>> {
        loop {
            if let Some(frame) = self.parse_buffered()? {
                return Ok(Some(frame));
            }
            self.buffer.reserve(16 << 10);
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return if self.buffer.is_empty() { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
            }
        }
    }

    pub(crate) fn parse_buffered(&mut self) -> io::Result<Option<Frame>> {
        let Some(prefix) = self.buffer.first_chunk::<4>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*prefix) as usize;
        if length > self.limit {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a frame of {length} bytes")));
        }
        if self.buffer.len() < 4 + length {
            return Ok(None);
        }
        self.buffer.advance(4);
        let body = self.buffer.split_to(length).freeze();
        Frame::decode(body).map(Some).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// Collects frames and writes them in one flush.
#[derive(Debug)]
pub(crate) struct FrameWriter<W> {
    stream: W,
    buffer: BytesMut,
    /// Whether data was appended since the last complete flush.
    is_dirty: bool,
    /// What the peer reads.
    pub(crate) form: Form,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub(crate) fn new(stream: W) -> Self {
        Self { stream, buffer: BytesMut::new(), is_dirty: false, form: Form::Typed }
    }

    /// Appends a frame for the next flush. Fails if the frame is too long, which is a bug of the caller.
    pub(crate) fn push(&mut self, hlc: u64, body: Body) -> io::Result<()> {
        let frame = Frame { hlc, body: Some(body) };
        let length = frame.encoded_len();
        if length > MAX_MESSAGES_FRAME {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("a frame of {length} bytes")));
        }
        self.is_dirty = true;
        self.buffer.reserve(4 + length);
        self.buffer.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
        frame.encode(&mut self.buffer).map_err(io::Error::other)
    }

    pub(crate) const fn is_flushed(&self) -> bool {
        !self.is_dirty
    }

    pub(crate) fn len(&self) -> usize {
        self.buffer.len()
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_flush(cx)).await
    }

    /// Flushes as much as the kernel takes now.
    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.buffer))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.buffer.advance(written);
        }
        if self.is_dirty {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        }
        self.is_dirty = false;
        if self.buffer.capacity() > IDLE_BUFFER_CAPACITY {
            self.buffer = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Closes the writing half of the stream. The peer still reads everything written before.
    pub(crate) async fn close(&mut self) -> io::Result<()> {
        self.stream.shutdown().await
    }

    pub(crate) async fn send(&mut self, hlc: u64, body: Body) -> io::Result<()> {
        self.push(hlc, body)?;
        self.flush().await
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proto::peer::Probe;

    use super::*;

    #[tokio::test]
    async fn frames_survive_any_split() {
        let mut writer = FrameWriter::new(Vec::new());
        for id in 0..3 {
            writer.push(id, Body::Probe(Probe { id, sent_ms: 0 })).unwrap();
        }
        writer.flush().await.unwrap();
        let bytes = writer.stream;
        for cut in 1..bytes.len() {
            let mut reader = FrameReader::new(&bytes[..cut] as &[u8]);
            while let Ok(Some(frame)) = reader.next().await {
                assert_eq!(frame.body, Some(Body::Probe(Probe { id: frame.hlc, sent_ms: 0 })));
            }
        }
        let mut reader = FrameReader::new(&bytes[..]);
        for id in 0..3 {
            assert_eq!(reader.next().await.unwrap().unwrap().body, Some(Body::Probe(Probe { id, sent_ms: 0 })));
        }
        assert!(reader.next().await.unwrap().is_none());
    }

    #[tokio::test]
    async fn oversized_frame_is_refused_before_allocation() {
        let mut reader = FrameReader::new(&[0, 0, 16, 1, 0][..]);
        assert!(reader.next().await.is_err());
        let mut reader = FrameReader::new(&[0xff; 64][..]);
        reader.set_limit(MAX_CONTROL_FRAME);
        assert!(reader.next().await.is_err());
    }
}

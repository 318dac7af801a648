//! A byte stream in WebSocket frames. Unlike tungstenite's client, it never buffers a whole frame. Memory is thus
//! bounded, and the reader sees the progress of a large packet on a slow connection.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};

use crate::target::Stream;

/// The maximum size of one read, and of one outgoing frame.
const CHUNK_SIZE: usize = 16 << 10;
const MAX_CONTROL_PAYLOAD: u64 = 125;
const NORMAL_CLOSURE: [u8; 2] = 1000_u16.to_be_bytes();

pub(super) struct WebSocket {
    stream: Box<dyn Stream>,
    input: BytesMut,
    reading: ReadState,
    /// The unwritten rest of one frame.
    output: BytesMut,
    /// Only the latest ping needs an answer (RFC 6455, 5.5.3).
    pong: Option<BytesMut>,
    /// A reader also writes, which replaces the waker of a blocked writer in the stream.
    blocked_writer: Option<Waker>,
    has_sent_close: bool,
}

#[derive(Clone, Copy)]
enum ReadState {
    Header,
    /// With the number of bytes that are left, which is not 0.
    Payload(u64),
    Closed,
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the WebSocket server sent {why}"))
}

impl WebSocket {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        let (input, output) = (BytesMut::new(), BytesMut::new());
        let reading = ReadState::Header;
        Self { stream, input, reading, output, pong: None, blocked_writer: None, has_sent_close: false }
    }

    fn queue(&mut self, opcode: OpCode, payload: &[u8]) -> io::Result<()> {
        let mut mask = [0; 4];
        SystemRandom::new().fill(&mut mask).map_err(|_| io::Error::other("the system has no random numbers"))?;
        let header = FrameHeader { opcode, mask: Some(mask), ..FrameHeader::default() };
        header.format(payload.len() as u64, &mut bytes::BufMut::writer(&mut self.output)).map_err(io::Error::other)?;
        let start = self.output.len();
        self.output.extend_from_slice(payload);
        self.output[start..].iter_mut().enumerate().for_each(|(index, byte)| *byte ^= mask[index % 4]);
        Ok(())
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            while !self.output.is_empty() {
                match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.output))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => self.output.advance(count),
                }
            }
            let Some(payload) = self.pong.take() else { return Pin::new(&mut self.stream).poll_flush(cx) };
            self.queue(OpCode::Control(Control::Pong), &payload)?;
        }
    }

    fn poll_send_for_writer(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let sent = self.poll_send(cx);
        self.blocked_writer = sent.is_pending().then(|| cx.waker().clone());
        sent
    }

    /// Sends pongs even if nobody writes. An error is left to the next read or write.
    fn flush_during_read(&mut self, cx: &mut Context<'_>) {
        if self.poll_send(cx).is_ready()
            && let Some(writer) = self.blocked_writer.take()
        {
            writer.wake();
        }
    }

    /// Consumes the header of a data frame, or a whole control frame. Returns false if it needs more input.
    fn parse_header(&mut self) -> io::Result<bool> {
        let mut cursor = Cursor::new(&self.input[..]);
        let parsed = FrameHeader::parse(&mut cursor).map_err(|_| invalid("an invalid frame"))?;
        let Some((header, length)) = parsed else { return Ok(false) };
        let size = cursor.position() as usize;
        if header.mask.is_some() || header.rsv1 || header.rsv2 || header.rsv3 {
            return Err(invalid("a masked or compressed frame"));
        }
        match header.opcode {
            OpCode::Data(Data::Binary | Data::Continue) => {
                self.input.advance(size);
                self.reading = if length == 0 { ReadState::Header } else { ReadState::Payload(length) };
            }
            OpCode::Data(_) => return Err(invalid("text, but MQTT needs binary frames")),
            OpCode::Control(_) if length > MAX_CONTROL_PAYLOAD => {
                return Err(invalid("a control frame that is too long"));
            }
            OpCode::Control(_) if self.input.len() < size + length as usize => return Ok(false),
            OpCode::Control(control) => {
                self.input.advance(size);
                let payload = self.input.split_to(length as usize);
                match control {
                    Control::Ping => self.pong = Some(payload),
                    Control::Close => self.reading = ReadState::Closed,
                    _ => {}
                }
            }
        }
        Ok(true)
    }

    /// Copies the payload that has arrived, from as many frames as fit.
    fn decode(&mut self, buf: &mut ReadBuf<'_>) -> io::Result<()> {
        while buf.remaining() > 0 && !self.input.is_empty() {
            match self.reading {
                ReadState::Header => {
                    if !self.parse_header()? {
                        break;
                    }
                }
                ReadState::Closed => break,
                ReadState::Payload(left) => {
                    let count = left.min(self.input.len().min(buf.remaining()) as u64);
                    buf.put_slice(&self.input[..count as usize]);
                    self.input.advance(count as usize);
                    self.reading = if count == left { ReadState::Header } else { ReadState::Payload(left - count) };
                }
            }
        }
        Ok(())
    }
}

impl AsyncRead for WebSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        loop {
            let decoded = self.decode(buf);
            self.flush_during_read(cx);
            // An invalid frame stays in the input, so the next read reports it.
            if buf.filled().len() > before || buf.remaining() == 0 || matches!(self.reading, ReadState::Closed) {
                return Poll::Ready(Ok(()));
            }
            decoded?;
            let mut chunk = [std::mem::MaybeUninit::uninit(); CHUNK_SIZE];
            let mut chunk = ReadBuf::uninit(&mut chunk);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut chunk))?;
            match chunk.filled() {
                [] => self.reading = ReadState::Closed,
                bytes => self.input.extend_from_slice(bytes),
            }
        }
    }
}

impl AsyncWrite for WebSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_send_for_writer(cx))?;
        let count = buf.len().min(CHUNK_SIZE);
        self.queue(OpCode::Data(Data::Binary), &buf[..count])?;
        // The bytes are accepted even if the stream is full. The next write, flush or read sends the rest.
        let _ = self.poll_send(cx)?;
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_send_for_writer(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !std::mem::replace(&mut self.has_sent_close, true) {
            self.queue(OpCode::Control(Control::Close), &NORMAL_CLOSURE)?;
        }
        ready!(self.poll_send_for_writer(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn ping_between_fragments_is_answered() {
        for capacity in [1, 3, 64] {
            let (near, mut far) = duplex(capacity);
            let server = async {
                far.write_all(b"\x02\x02ab\x89\x01p\x00\x00\x80\x01c").await.unwrap();
                let mut pong = [0; 7];
                far.read_exact(&mut pong).await.unwrap();
                assert_eq!((pong[0], pong[1], pong[6] ^ pong[2]), (0x8a, 0x81, b'p'));
                far.write_all(b"\x88\x00").await.unwrap();
            };
            let (mut socket, mut read) = (WebSocket::new(Box::new(near)), Vec::new());
            tokio::join!(server, socket.read_to_end(&mut read)).1.unwrap();
            assert_eq!(read, b"abc");
        }
    }

    #[tokio::test]
    async fn text_frame_is_an_error_after_earlier_data() {
        let (near, mut far) = duplex(64);
        far.write_all(b"\x82\x01a\x81\x01b").await.unwrap();
        let mut socket = WebSocket::new(Box::new(near));
        assert_eq!(socket.read_u8().await.unwrap(), b'a');
        assert!(socket.read_u8().await.unwrap_err().to_string().contains("binary frames"));
    }

    #[tokio::test(start_paused = true)]
    async fn full_stream_blocks_the_writer() {
        let (near, _far) = duplex(64);
        let (mut socket, bytes) = (WebSocket::new(Box::new(near)), vec![0; 4 * CHUNK_SIZE]);
        assert_eq!(socket.write(&bytes).await.unwrap(), CHUNK_SIZE);
        assert!(timeout(Duration::from_secs(1), socket.write(&bytes)).await.is_err());
    }
}

//! The WebSocket layer of a connection (RFC 6455). MQTT uses it as a byte stream in binary frames with arbitrary
//! boundaries. Payload is unmasked in the read buffer, so the layer never holds a frame or message. Idle connections
//! need no buffer, and a large claimed length costs no memory. Performs no I/O.

use std::io::Cursor;

use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};

/// The longest header from a client: 2 bytes, 8 for the length, 4 for the mask.
const MAX_HEADER: usize = 14;
/// Maximum payload of a control frame (5.5).
const MAX_CONTROL: u64 = 125;
/// Maximum size of waiting pongs. Further pings get no answer, as 5.5.3 allows.
const MAX_PONG_BYTES: usize = 512;

/// The reason for closing a connection, with its status code (7.4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FrameError {
    #[error("invalid WebSocket frame (RFC 6455, 5)")]
    Protocol = 1002,
    #[error("WebSocket text frame: MQTT needs binary frames [MQTT-6.0.0-1]")]
    Unsupported = 1003,
    #[error("WebSocket message larger than any MQTT packet")]
    TooBig = 1009,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Frame {
    #[default]
    Header,
    Data,
    Control(Control),
}

#[derive(Default)]
pub(super) struct WebSocket {
    /// Bytes that arrived together with the upgrade request, not decoded yet.
    pub(super) unread: Vec<u8>,
    header: [u8; MAX_HEADER],
    header_length: u8,
    frame: Frame,
    left: u64,
    mask: [u8; 4],
    is_final: bool,
    is_in_message: bool,
    message_size: u64,
    max_message_size: u64,
    control: Vec<u8>,
    out_header: [u8; 10],
    out_header_left: u8,
    out_left: usize,
    out_control: Vec<u8>,
    pub(super) has_ended: bool,
}

impl WebSocket {
    /// `max_message_size` limits the size of a message. It may be generous, because messages are not buffered.
    pub(super) fn new(unread: Vec<u8>, max_message_size: u64) -> Self {
        Self { unread, max_message_size, is_final: true, ..Self::default() }
    }

    /// Decodes in place. Returns the number of payload bytes, which are now at the start of `bytes`.
    pub(super) fn decode(&mut self, bytes: &mut [u8]) -> Result<usize, FrameError> {
        let decoded = self.decode_frames(bytes);
        if let Err(broken) = decoded {
            self.queue_close(Some(broken as u16));
        }
        decoded
    }

    fn decode_frames(&mut self, bytes: &mut [u8]) -> Result<usize, FrameError> {
        let (mut from, mut to) = (0, 0);
        while from < bytes.len() && !self.has_ended {
            if self.frame == Frame::Header {
                self.push_header_byte(bytes[from])?;
                from += 1;
                continue;
            }
            let left = usize::try_from(self.left).unwrap_or(usize::MAX);
            let count = left.min(bytes.len() - from);
            let payload = &mut bytes[from..from + count];
            unmask(payload, self.mask);
            self.mask.rotate_left(count % 4);
            if self.frame == Frame::Data {
                bytes.copy_within(from..from + count, to);
                to += count;
            } else {
                self.control.extend_from_slice(payload);
            }
            from += count;
            self.left -= count as u64;
            if self.left == 0 {
                self.end_of_frame();
            }
        }
        Ok(to)
    }

    fn push_header_byte(&mut self, byte: u8) -> Result<(), FrameError> {
        self.header[usize::from(self.header_length)] = byte;
        self.header_length += 1;
        if self.header_length < 2 {
            return Ok(());
        }
        let (is_masked, length) = (self.header[1] & 0x80 != 0, self.header[1] & 0x7f);
        if !is_masked {
            return Err(FrameError::Protocol); // 5.1: clients must mask frames
        }
        let wanted = match length {
            126 => 8,
            127 => 14,
            _ => 6,
        };
        if self.header_length < wanted {
            return Ok(());
        }
        let header = &self.header[..usize::from(self.header_length)];
        let Ok(Some((header, length))) = FrameHeader::parse(&mut Cursor::new(header)) else {
            return Err(FrameError::Protocol);
        };
        self.header_length = 0;
        self.begin_payload(&header, length)
    }

    fn begin_payload(&mut self, header: &FrameHeader, length: u64) -> Result<(), FrameError> {
        if header.rsv1 || header.rsv2 || header.rsv3 {
            return Err(FrameError::Protocol); // no extension was negotiated
        }
        self.frame = match header.opcode {
            OpCode::Data(Data::Text) => return Err(FrameError::Unsupported),
            OpCode::Data(data) => {
                if (data == Data::Continue) != self.is_in_message {
                    return Err(FrameError::Protocol);
                }
                self.message_size = self.message_size.saturating_add(length);
                if self.message_size > self.max_message_size {
                    return Err(FrameError::TooBig);
                }
                Frame::Data
            }
            OpCode::Control(control) => {
                if !header.is_final || length > MAX_CONTROL {
                    return Err(FrameError::Protocol);
                }
                Frame::Control(control)
            }
        };
        self.is_final = header.is_final;
        self.mask = header.mask.unwrap_or_default();
        self.left = length;
        if length == 0 {
            self.end_of_frame();
        }
        Ok(())
    }

    fn end_of_frame(&mut self) {
        let control = std::mem::take(&mut self.control);
        match std::mem::replace(&mut self.frame, Frame::Header) {
            Frame::Control(Control::Ping) if self.out_control.len() < MAX_PONG_BYTES => {
                self.queue_control(Control::Pong, &control);
            }
            Frame::Control(Control::Close) => {
                let code = control.first_chunk().map(|code| u16::from_be_bytes(*code));
                self.queue_close(code);
            }
            Frame::Control(_) | Frame::Header => {}
            Frame::Data => {
                self.is_in_message = !self.is_final;
                if self.is_final {
                    self.message_size = 0;
                }
            }
        }
    }

    fn queue_control(&mut self, control: Control, payload: &[u8]) {
        let header = FrameHeader { opcode: OpCode::Control(control), ..FrameHeader::default() };
        let _ = header.format(payload.len() as u64, &mut self.out_control); // writing to a Vec cannot fail
        self.out_control.extend_from_slice(payload);
    }

    pub(super) fn queue_close(&mut self, code: Option<u16>) {
        if !self.has_ended {
            let code = code.map(u16::to_be_bytes);
            self.queue_control(Control::Close, code.as_ref().map_or(&[], |code| code));
            self.has_ended = true;
        }
    }

    /// Control frames to send now. Empty within a data frame.
    pub(super) fn pending_control_frames(&self) -> &[u8] {
        if self.out_left == 0 && self.out_header_left == 0 { &self.out_control } else { &[] }
    }

    pub(super) fn record_control_sent(&mut self, count: usize) {
        self.out_control.drain(..count);
        if self.out_control.is_empty() {
            self.out_control = Vec::new();
        }
    }

    /// Starts a frame of `length` bytes, unless one is unfinished. The caller must then supply all its bytes, because a
    /// frame cannot be withdrawn.
    pub(super) fn begin_frame(&mut self, length: usize) {
        if self.out_left > 0 {
            return;
        }
        let header = FrameHeader { opcode: OpCode::Data(Data::Binary), ..FrameHeader::default() };
        let mut out = Cursor::new(&mut self.out_header[..]);
        let _ = header.format(length as u64, &mut out); // ten bytes hold every unmasked header
        let written = usize::try_from(out.position()).unwrap_or(0);
        self.out_header.copy_within(..written, 10 - written);
        self.out_header_left = u8::try_from(written).unwrap_or(0);
        self.out_left = length;
    }

    pub(super) fn frame_header(&self) -> &[u8] {
        &self.out_header[10 - usize::from(self.out_header_left)..]
    }

    pub(super) const fn unsent_payload_len(&self) -> usize {
        self.out_left
    }

    /// Records that `count` bytes were sent, header first. Returns how many of them were payload.
    pub(super) fn record_sent(&mut self, count: usize) -> usize {
        let of_header = count.min(usize::from(self.out_header_left));
        self.out_header_left -= u8::try_from(of_header).unwrap_or(0);
        let payload = count - of_header;
        self.out_left -= payload;
        payload
    }
}

fn unmask(bytes: &mut [u8], mask: [u8; 4]) {
    for (byte, mask) in bytes.iter_mut().zip(mask.iter().cycle()) {
        *byte ^= mask;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use proptest::prelude::*;

    use super::*;

    fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        let mask = [7, 0, 255, 130];
        let mut bytes = vec![first];
        match payload.len() {
            length @ 0..=125 => bytes.push(0x80 | u8::try_from(length).unwrap()),
            length => bytes.extend([&[0xfe][..], &u16::try_from(length).unwrap().to_be_bytes()].concat()),
        }
        bytes.extend(mask);
        let mut payload = payload.to_vec();
        unmask(&mut payload, mask);
        [bytes, payload].concat()
    }

    /// Decodes the bytes in chunks of these sizes, repeated as needed.
    fn decode(socket: &mut WebSocket, bytes: &[u8], cuts: &[usize]) -> Result<Vec<u8>, FrameError> {
        let (mut rest, mut stream, mut cuts) = (bytes, Vec::new(), cuts.iter().cycle());
        while !rest.is_empty() {
            let (piece, behind) = rest.split_at((*cuts.next().unwrap()).clamp(1, rest.len()));
            let mut piece = piece.to_vec();
            let count = socket.decode(&mut piece)?;
            stream.extend_from_slice(&piece[..count]);
            rest = behind;
        }
        Ok(stream)
    }

    proptest! {
        #[test]
        fn fragmentation_does_not_change_the_stream(
            parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 1..8),
            finals: u8, pings: u8, cuts in prop::collection::vec(1_usize..50, 1..9),
        ) {
            let (mut bytes, mut is_first) = (Vec::new(), true);
            for (at, part) in parts.iter().enumerate() {
                let is_final = finals >> at & 1 == 1 || at + 1 == parts.len();
                bytes.extend(frame(if is_first { 2 } else { 0 } | if is_final { 0x80 } else { 0 }, part));
                is_first = is_final;
                if pings >> at & 1 == 1 {
                    bytes.extend(frame(0x89, b"hi"));
                }
            }
            let mut socket = WebSocket::new(Vec::new(), 1 << 20);
            let stream = decode(&mut socket, &bytes, &cuts);
            prop_assert_eq!(stream, Ok(parts.concat()));
            let pongs = (0..parts.len()).filter(|at| pings >> at & 1 == 1).count();
            prop_assert_eq!(socket.pending_control_frames(), b"\x8a\x02hi".repeat(pongs));
        }

        #[test]
        fn no_bytes_panic_the_decoder(bytes: Vec<u8>, cuts in prop::collection::vec(1_usize..9, 1..9)) {
            let _ = decode(&mut WebSocket::new(Vec::new(), 100), &bytes, &cuts);
        }
    }

    #[test]
    fn invalid_frames_get_their_close_code() {
        for (bytes, broken) in [
            (frame(0x81, b"text"), FrameError::Unsupported),
            (vec![0x82, 1, 0], FrameError::Protocol), // not masked
            (frame(0xc2, b"rsv1: compressed"), FrameError::Protocol),
            (frame(0x83, b"opcode 3"), FrameError::Protocol),
            (frame(0x8b, b"opcode 11"), FrameError::Protocol),
            (frame(0x80, b"continues nothing"), FrameError::Protocol),
            ([frame(0x02, b"a"), frame(0x82, b"begins inside")].concat(), FrameError::Protocol),
            (frame(0x09, b"a ping in pieces"), FrameError::Protocol),
            (frame(0x89, &[0; 126]), FrameError::Protocol),
            (frame(0x82, &[0; 1001]), FrameError::TooBig),
            ([frame(0x02, &[0; 600]), frame(0x80, &[0; 401])].concat(), FrameError::TooBig),
            (vec![0x82, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0], FrameError::TooBig),
        ] {
            let mut socket = WebSocket::new(Vec::new(), 1000);
            assert_eq!(decode(&mut socket, &bytes, &[64]), Err(broken), "{bytes:?}");
            let code = (broken as u16).to_be_bytes();
            assert_eq!(socket.pending_control_frames(), [0x88, 2, code[0], code[1]], "the client is told {broken:?}");
        }
    }

    #[test]
    fn pending_pongs_are_bounded() {
        let mut socket = WebSocket::new(Vec::new(), 1000);
        let pings = frame(0x89, &[1; 125]).repeat(1000);
        decode(&mut socket, &pings, &[4096]).unwrap();
        assert!(socket.pending_control_frames().len() < 1024, "{} bytes wait", socket.pending_control_frames().len());
    }

    #[test]
    fn an_idle_web_socket_holds_no_buffer() {
        let mut socket = WebSocket::new(Vec::new(), 1000);
        decode(&mut socket, &[frame(0x82, b"data"), frame(0x89, b"ping")].concat(), &[3]).unwrap();
        let waiting = socket.pending_control_frames().len();
        socket.record_control_sent(waiting);
        let held = [socket.unread.capacity(), socket.control.capacity(), socket.out_control.capacity()];
        assert_eq!(held, [0; 3]);
    }
}

//! The protocol layers on a socket: TLS, WebSocket, or WebSocket over TLS. Never waits.

use std::io::{self, ErrorKind};

use super::ReadOutcome;
use super::socket::Socket;
use super::tls::Tls;
use super::web_socket::WebSocket;

/// TLS is boxed because its state takes a kilobyte, which plain WebSocket connections do not need.
#[derive(Default)]
pub(super) struct Layers {
    pub(super) tls: Option<Box<Tls>>,
    pub(super) web_socket: Option<WebSocket>,
}

impl Layers {
    pub(super) fn has_input(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.has_input())
            || self.web_socket.as_ref().is_some_and(|web_socket| !web_socket.unread.is_empty() || web_socket.has_ended)
    }

    pub(super) fn wants_write(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
            || self.web_socket.as_ref().is_some_and(|web_socket| !web_socket.pending_control_frames().is_empty())
    }

    pub(super) fn read(&mut self, socket: &Socket, buffer: &mut [u8]) -> io::Result<ReadOutcome> {
        let Some(web_socket) = &mut self.web_socket else {
            return read_stream(&mut self.tls, socket, buffer);
        };
        let taken = if !web_socket.unread.is_empty() {
            let count = web_socket.unread.len().min(buffer.len());
            buffer[..count].copy_from_slice(&web_socket.unread[..count]);
            web_socket.unread.drain(..count);
            ReadOutcome::new(count, buffer.len())?
        } else if web_socket.has_ended {
            return Err(ErrorKind::UnexpectedEof.into());
        } else {
            read_stream(&mut self.tls, socket, buffer)?
        };
        let decoded = web_socket.decode(&mut buffer[..taken.bytes]);
        let _ = self.flush(socket); // a client that no longer reads may still have sent data
        let bytes = decoded.map_err(|broken| io::Error::new(ErrorKind::InvalidData, broken))?;
        Ok(ReadOutcome { bytes, framing: taken.framing + taken.bytes - bytes, ..taken })
    }

    pub(super) fn write(&mut self, socket: &Socket, bytes: &[u8]) -> io::Result<usize> {
        let Some(web_socket) = &mut self.web_socket else {
            return write_stream(&mut self.tls, socket, &[], bytes);
        };
        if web_socket.has_ended {
            return Err(ErrorKind::BrokenPipe.into()); // nothing may follow a close frame
        }
        while !web_socket.pending_control_frames().is_empty() {
            let sent = write_stream(&mut self.tls, socket, &[], web_socket.pending_control_frames())?;
            web_socket.record_control_sent(sent);
        }
        web_socket.begin_frame(bytes.len());
        loop {
            let payload = &bytes[..bytes.len().min(web_socket.unsent_payload_len())];
            let sent = write_stream(&mut self.tls, socket, web_socket.frame_header(), payload)?;
            match web_socket.record_sent(sent) {
                0 if !payload.is_empty() => {}
                count => return Ok(count),
            }
        }
    }

    pub(super) fn flush(&mut self, socket: &Socket) -> io::Result<()> {
        if let Some(web_socket) = &mut self.web_socket {
            while !web_socket.pending_control_frames().is_empty() {
                let sent = write_stream(&mut self.tls, socket, &[], web_socket.pending_control_frames())?;
                web_socket.record_control_sent(sent);
            }
        }
        self.tls.as_mut().map_or(Ok(()), |tls| tls.flush(socket))
    }

    pub(super) fn close(&mut self, socket: &Socket) {
        if let Some(web_socket) = &mut self.web_socket {
            web_socket.queue_close(Some(1000));
        }
        let _ = self.flush(socket);
        if let Some(tls) = &mut self.tls {
            tls.close(socket);
        }
    }
}

fn read_stream(tls: &mut Option<Box<Tls>>, socket: &Socket, buffer: &mut [u8]) -> io::Result<ReadOutcome> {
    match tls {
        Some(tls) => tls.read(socket, buffer),
        None => ReadOutcome::new(socket.try_read(buffer)?, buffer.len()),
    }
}

fn write_stream(tls: &mut Option<Box<Tls>>, socket: &Socket, first: &[u8], second: &[u8]) -> io::Result<usize> {
    match tls {
        Some(tls) => tls.write_vectored(socket, first, second),
        None if first.is_empty() => socket.try_write(second),
        None => socket.try_write_vectored(first, second),
    }
}

//! One connection under load, with its unwritten bytes and its incomplete packet. Never blocks.

use std::io::{Error, ErrorKind, Result};
use std::net::TcpStream;

use super::link::Link;
use super::wire::{Packet, packet_body_range};

#[derive(Debug)]
pub(crate) struct Client {
    link: Link,
    out: Vec<u8>,
    /// Bytes of `out` that the socket has accepted.
    written: usize,
    input: Vec<u8>,
}

impl Client {
    /// `first` holds the first packets to send.
    pub(crate) const fn new(link: Link, first: Vec<u8>) -> Self {
        Self { link, out: first, written: 0, input: vec![] }
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        self.link.socket()
    }

    pub(crate) fn resumed(&self) -> Option<bool> {
        self.link.resumed()
    }

    /// The buffer for packets that [`Client::flush`] writes.
    pub(crate) const fn write_buffer(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    pub(crate) const fn unwritten(&self) -> usize {
        self.out.len() - self.written
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        loop {
            match self.link.write(&self.out[self.written..]) {
                // The TLS buffer stays full until the handshake ends.
                Ok(0) if self.unwritten() > 0 => return Ok(()),
                Ok(written) => self.written += written,
                Err(error) if is_not_ready(&error) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            }
            if self.written == self.out.len() {
                self.out.clear();
                self.written = 0;
                return Ok(());
            }
        }
    }

    /// Reads until the socket is empty and passes each complete packet on. Returns `false` at the end of the stream.
    pub(crate) fn read(
        &mut self,
        scratch: &mut [u8],
        hung_up: bool,
        each: &mut impl FnMut(Packet<'_>, &mut Vec<u8>),
    ) -> Result<bool> {
        loop {
            let read = match self.link.read(scratch) {
                Ok(0) => return Ok(false),
                Ok(read) => read,
                Err(error) if is_not_ready(&error) => return Ok(true),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(false),
                Err(error) => return Err(error),
            };
            if self.input.is_empty() {
                let used = dispatch_packets(&scratch[..read], &mut self.out, each)?;
                self.input.extend_from_slice(&scratch[used..read]);
            } else {
                self.input.extend_from_slice(&scratch[..read]);
                let used = dispatch_packets(&self.input, &mut self.out, each)?;
                self.input.drain(..used);
            }
            // With edge triggers, the end of the stream causes its own event, unless it arrived with these bytes.
            if read < scratch.len() && self.link.short_read_drains_socket() && !hung_up {
                return Ok(true);
            }
        }
    }
}

/// Also true while the socket is still connecting.
fn is_not_ready(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected)
}

/// Passes complete packets on and returns their total length.
fn dispatch_packets(bytes: &[u8], out: &mut Vec<u8>, each: &mut impl FnMut(Packet<'_>, &mut Vec<u8>)) -> Result<usize> {
    let mut at = 0;
    while let Some((start, end)) = packet_body_range(&bytes[at..]).map_err(Error::other)? {
        each(Packet { first: bytes[at], body: &bytes[at + start..at + end] }, out);
        at += end;
    }
    Ok(at)
}

//! The byte stream of one connection, plain or with TLS. Never blocks.

use std::io::{ErrorKind, Read, Result, Write};
use std::net::TcpStream;

use rustls::ClientConnection;

#[derive(Debug)]
pub(crate) enum Link {
    Plain(TcpStream),
    Tls(Box<Tls>),
}

#[derive(Debug)]
pub(crate) struct Tls {
    pub(crate) stream: TcpStream,
    pub(crate) session: ClientConnection,
}

impl Link {
    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(tls) => &tls.stream,
        }
    }

    pub(crate) fn read(&mut self, into: &mut [u8]) -> Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(into),
            Self::Tls(tls) => tls.read(into),
        }
    }

    /// Whether a read that does not fill the buffer has emptied the socket.
    pub(crate) const fn short_read_drains_socket(&self) -> bool {
        matches!(self, Self::Plain(_))
    }

    /// Writes once. An empty slice flushes the buffer of TLS.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        match self {
            Self::Plain(_) if bytes.is_empty() => Ok(0),
            Self::Plain(stream) => stream.write(bytes),
            Self::Tls(tls) => {
                tls.flush()?;
                let taken = tls.session.writer().write(bytes)?;
                match tls.flush() {
                    Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
                    _ => Ok(taken),
                }
            }
        }
    }

    /// Whether the handshake resumed a session. `None` without TLS or before the end of the handshake.
    pub(crate) fn resumed(&self) -> Option<bool> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(tls) => tls.session.handshake_kind().map(|kind| kind == rustls::HandshakeKind::Resumed),
        }
    }
}

impl Tls {
    fn read(&mut self, into: &mut [u8]) -> Result<usize> {
        loop {
            match self.session.reader().read(into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return read,
            }
            if self.session.read_tls(&mut self.stream)? == 0 {
                return Ok(0);
            }
            let processed = self.session.process_new_packets().map_err(std::io::Error::other);
            processed.map_err(|error| std::io::Error::other(files::tls::Keys::new("--tls-ca").describe(&error)))?;
            match self.flush() {
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
    }

    fn flush(&mut self) -> Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(&mut self.stream)?;
        }
        Ok(())
    }
}

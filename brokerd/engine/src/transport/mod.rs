//! Byte streams of connections: TCP or Unix sockets, with optional TLS and WebSocket layers. They are non-blocking,
//! used by one thread at a time, and can move between threads. Knows neither MQTT nor access rules.

pub(crate) mod epoll;
pub mod fuzz;
mod layers;
pub mod proxy;
mod socket;
#[cfg(test)]
mod tests;
mod tls;
mod upgrade;
mod web_socket;

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use mio::Registry;
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;

pub(crate) use self::epoll::{Readiness, SimulatedThread};
pub use self::epoll::{Ready, Sockets};
use self::layers::Layers;
use self::socket::Socket;
pub use self::socket::StdSocket;
use self::tls::Tls;
pub(crate) use self::tls::explain_webpki;
pub(crate) use self::upgrade::Refusal;
pub use self::upgrade::{Origins, RefusedUpgrade};
use self::web_socket::WebSocket;

/// A connection of the current thread. A plain connection consists of the socket only.
pub struct Transport(Kind);

enum Kind {
    Plain(Socket),
    Layered(Box<Layered>),
}

/// A socket with its protocol layers. Each method holds the lock for one step without an await, so it is never
/// contended.
struct Layered {
    socket: Socket,
    layers: Mutex<Layers>,
}

/// The result of a read. TLS and WebSocket frames may contain no data for the reader, but still count as traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadOutcome {
    pub bytes: usize,
    pub framing: usize,
    /// Whether the read reached its limit, so that more data may be available.
    pub is_full: bool,
}

impl ReadOutcome {
    /// `room` is the size of the buffer. 0 bytes mean the end of the stream.
    fn new(bytes: usize, room: usize) -> io::Result<Self> {
        if bytes == 0 {
            Err(ErrorKind::UnexpectedEof.into())
        } else {
            Ok(Self { bytes, framing: 0, is_full: bytes == room })
        }
    }
}

/// A connection on its way to another thread.
pub struct Detached {
    socket: StdSocket,
    layers: Option<Box<Layers>>,
}

impl std::fmt::Debug for Detached {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Detached").field("socket", &self.socket).finish_non_exhaustive()
    }
}

impl Detached {
    /// Moves the connection to the current thread. Never fails: the socket is registered only when a task waits for it.
    pub fn attach(self) -> io::Result<Transport> {
        let socket = self.socket.into_async();
        Ok(Transport(match self.layers {
            None => Kind::Plain(socket),
            Some(layers) => Kind::Layered(Box::new(Layered { socket, layers: Mutex::new(*layers) })),
        }))
    }
}

impl Transport {
    pub fn plain(socket: StdSocket) -> io::Result<Self> {
        Detached { socket, layers: None }.attach()
    }

    /// Removes the connection from the current thread, so that another can take it.
    pub fn detach(self) -> io::Result<Detached> {
        Ok(match self.0 {
            Kind::Plain(socket) => Detached { socket: socket.deregister()?, layers: None },
            Kind::Layered(layered) => {
                let layers = Some(Box::new(layered.layers.into_inner()));
                Detached { socket: layered.socket.deregister()?, layers }
            }
        })
    }

    /// Gives the socket a number, by which epoll reports it to the worker instead of a task.
    pub fn name(&mut self, registry: &Registry, number: u32) -> io::Result<()> {
        self.socket_mut().assign_worker_token(registry, number)
    }

    /// Reports the connection to its worker once the kernel can take more data.
    pub(crate) fn tell_when_writable(&self, registry: &Registry, number: u32) -> io::Result<()> {
        self.socket().watch_writable(registry, number)
    }

    /// Limits unsent data in the kernel, so that slow progress on a large message is visible.
    pub(crate) fn hold_little(&self) {
        self.socket().limit_unsent();
    }

    /// Reverts [`Self::name`]: tasks can wait for the connection again.
    pub(crate) fn unname(&mut self) -> io::Result<()> {
        self.socket_mut().release_worker_token()
    }

    pub const fn is_plain(&self) -> bool {
        matches!(self.0, Kind::Plain(_))
    }

    fn layered(self, add: impl FnOnce(&mut Layers)) -> Self {
        let (socket, mut layers) = match self.0 {
            Kind::Plain(socket) => (socket, Layers::default()),
            Kind::Layered(layered) => (layered.socket, layered.layers.into_inner()),
        };
        add(&mut layers);
        Self(Kind::Layered(Box::new(Layered { socket, layers: Mutex::new(layers) })))
    }

    /// Adds a TLS layer. [`Self::shake_hands`] then performs the handshake. `early` contains bytes that were already
    /// read.
    pub fn secured(self, config: Arc<ServerConfig>, early: Vec<u8>) -> io::Result<Self> {
        let tls = Tls::new(config, early)?;
        Ok(self.layered(|layers| layers.tls = Some(Box::new(tls))))
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.with_tls(Tls::is_handshaking).unwrap_or(false)
    }

    /// Whether the client has sent any TLS data. A socket may be reported as readable before that.
    pub(crate) fn has_begun_handshake(&self) -> bool {
        self.with_tls(Tls::has_received_data).unwrap_or(false)
    }

    pub fn is_resumed(&self) -> bool {
        self.with_tls(Tls::is_resumed).unwrap_or(false)
    }

    /// The client's verified certificate, in DER.
    pub fn certificate(&self) -> Option<Box<[u8]>> {
        self.with_tls(|tls| tls.chain()?.first().map(|own| own.as_ref().into())).flatten()
    }

    /// Whether the client has sent certificates that meet the condition. Its own certificate is the first.
    pub fn has_chain(&self, condition: impl FnOnce(&[CertificateDer<'static>]) -> bool) -> bool {
        self.with_tls(|tls| tls.chain().is_some_and(condition)).unwrap_or(false)
    }

    /// The size of TLS buffers: partial records, unread plaintext and unsent ciphertext.
    pub fn held(&self) -> usize {
        self.with_tls(Tls::buffered).unwrap_or(0)
    }

    fn with_tls<T>(&self, ask: impl FnOnce(&Tls) -> T) -> Option<T> {
        let Kind::Layered(layered) = &self.0 else { return None };
        layered.layers.lock().tls.as_deref().map(ask)
    }

    /// Continues the handshake with the available data. All expensive computation of the handshake happens here.
    ///
    /// # Errors
    /// The client disconnected, or the handshake failed. The client gets an alert if TLS defines one.
    pub(crate) fn shake_hands(&self) -> io::Result<()> {
        match self.try_read(&mut []) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(()),
        }
    }

    /// Waits for a WebSocket upgrade request to `path` and answers it. `pages` has the allowed origins. `bytes`
    /// contains data that was already read, and `most` limits the size of a message.
    ///
    /// # Errors
    /// Returns the refused request after answering it, or `None` if the client disconnected.
    pub async fn upgraded(
        self,
        path: &str,
        pages: Origins<'_>,
        most: u64,
        bytes: Vec<u8>,
    ) -> Result<Self, Option<RefusedUpgrade>> {
        self.upgraded_if(path, pages, most, bytes, |_| Ok(())).await
    }

    /// Like [`Self::upgraded`], but `check` sees the request's headers, and can refuse it.
    pub(crate) async fn upgraded_if(
        self,
        path: &str,
        pages: Origins<'_>,
        most: u64,
        mut bytes: Vec<u8>,
        mut check: impl FnMut(&tungstenite::http::HeaderMap) -> Result<(), Refusal>,
    ) -> Result<Self, Option<RefusedUpgrade>> {
        loop {
            if let Some(answer) = upgrade::respond(&bytes, path, pages, &mut check) {
                self.write_all(&answer.bytes).await.map_err(|_| None)?;
                let unread = match answer.accepted {
                    Ok(length) => bytes.split_off(length),
                    Err(why) => return Err(Some(RefusedUpgrade { transport: self, why })),
                };
                return Ok(self.layered(|layers| layers.web_socket = Some(WebSocket::new(unread, most))));
            }
            let length = bytes.len();
            bytes.resize(length + 1024, 0);
            let read = self.read(&mut bytes[length..]).await.map_err(|_| None)?;
            bytes.truncate(length + read);
            if read == 0 {
                return Err(None);
            }
        }
    }

    /// Reads available data.
    ///
    /// # Errors
    /// Returns `WouldBlock` without data, `UnexpectedEof` at the end of the stream, or the connection's error.
    pub fn try_read(&self, buffer: &mut [u8]) -> io::Result<ReadOutcome> {
        match &self.0 {
            Kind::Plain(socket) => ReadOutcome::new(socket.try_read(buffer)?, buffer.len()),
            Kind::Layered(layered) => layered.layers.lock().read(&layered.socket, buffer),
        }
    }

    /// Writes as much as the kernel takes. The caller must offer the remaining bytes again, because a frame header may
    /// already have announced them.
    ///
    /// # Errors
    /// Returns `WouldBlock` or the connection's error.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match &self.0 {
            Kind::Plain(socket) => socket.try_write(bytes),
            Kind::Layered(layered) => layered.layers.lock().write(&layered.socket, bytes),
        }
    }

    pub fn wants_write(&self) -> bool {
        match &self.0 {
            Kind::Plain(_) => false,
            Kind::Layered(layered) => layered.layers.lock().wants_write(),
        }
    }

    /// Sends the data that the layers hold.
    ///
    /// # Errors
    /// Returns `WouldBlock` until all data is sent, or the connection's error.
    pub fn flush(&self) -> io::Result<()> {
        match &self.0 {
            Kind::Plain(_) => Ok(()),
            Kind::Layered(layered) => layered.layers.lock().flush(&layered.socket),
        }
    }

    /// Sends the closing messages of WebSocket and TLS, as far as the kernel takes them. Dropping the transport closes
    /// the socket.
    pub fn close(&self) {
        if let Kind::Layered(layered) = &self.0 {
            layered.layers.lock().close(&layered.socket);
        }
    }

    /// Shuts down the sending side. The remaining input can still be read.
    pub fn end(&self) {
        self.socket().shutdown_write();
    }

    /// Ready if the closing socket has more input, or has ended.
    pub(crate) fn poll_socket_ready(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_read_ready(cx)
    }

    /// Reads and discards raw bytes. Returns 0 at the end of the stream.
    pub fn skip(&self, scratch: &mut [u8]) -> io::Result<usize> {
        self.socket().try_read(scratch)
    }

    /// Whether a layer holds input, which epoll does not report.
    pub(crate) fn has_input(&self) -> bool {
        match &self.0 {
            Kind::Plain(_) => false,
            Kind::Layered(layered) => layered.layers.lock().has_input(),
        }
    }

    pub(crate) fn poll_read_ready(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        if self.has_input() { Poll::Ready(Ok(())) } else { self.socket().poll_read_ready(cx) }
    }

    pub(crate) fn poll_write_ready(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_write_ready(cx)
    }

    pub(crate) fn has_unread(&self) -> bool {
        self.socket().has_unread()
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.socket().is_closed_by_peer()
    }

    const fn socket(&self) -> &Socket {
        match &self.0 {
            Kind::Plain(socket) => socket,
            Kind::Layered(layered) => &layered.socket,
        }
    }

    fn socket_mut(&mut self) -> &mut Socket {
        match &mut self.0 {
            Kind::Plain(socket) => socket,
            Kind::Layered(layered) => &mut layered.socket,
        }
    }

    /// Waits for data, and flushes buffered output meanwhile. Returns 0 at the end of the stream.
    pub async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_watched(buffer, |_| ()).await
    }

    /// Like [`Self::read`], but calls `note` with [`Self::held`] after each read that brought no data for the reader.
    pub(crate) async fn read_watched(&self, buffer: &mut [u8], mut note: impl FnMut(usize)) -> io::Result<usize> {
        loop {
            self.readable().await?;
            match self.try_read(buffer) {
                Ok(ReadOutcome { bytes: 0, .. }) => note(self.held()),
                Ok(taken) => return Ok(taken.bytes),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until a read may return data, and flushes buffered output meanwhile.
    pub async fn readable(&self) -> io::Result<()> {
        poll_fn(|cx| {
            if self.poll_read_ready(cx)?.is_ready() {
                return Poll::Ready(io::Result::Ok(()));
            }
            while self.wants_write() {
                ready!(self.poll_write_ready(cx))?;
                match self.flush() {
                    Err(error) if error.kind() != ErrorKind::WouldBlock => return Poll::Ready(Err(error)),
                    _ => {}
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Writes all bytes, waiting for the kernel if necessary.
    pub async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() || self.wants_write() {
            let outcome = if bytes.is_empty() { self.flush().map(|()| 0) } else { self.try_write(bytes) };
            match outcome {
                Ok(written) => bytes = &bytes[written..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => poll_fn(|cx| self.poll_write_ready(cx)).await?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

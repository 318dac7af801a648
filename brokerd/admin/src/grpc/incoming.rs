//! Connections to the management API. Limits their number, and closes those that do not start like HTTP/2 in time.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::sockets::Sockets;
use brokerd_engine::listener::Service;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};
use tokio_stream::Stream;
use tonic::transport::server::Connected;

/// Limit for connections. Further ones are closed and counted.
const MAX_CONNECTIONS: usize = 256;
/// The length of HTTP/2's connection preface (RFC 9113, 3.4).
const PREFACE_LEN: usize = 24;
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed accept, for example without free file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) enum Listener {
    Unix(UnixListener),
    Tcp(Sockets),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// A Unix socket: the effective user at connect.
    User(u32),
    Remote(SocketAddr),
}

pub(super) struct Incoming {
    listener: Listener,
    permits: Arc<Semaphore>,
    tls: Option<Arc<Service>>,
    counters: Arc<Counters>,
    retry: Option<Pin<Box<Sleep>>>,
}

impl Incoming {
    pub(super) fn new(listener: Listener, tls: Option<Arc<Service>>, counters: Arc<Counters>) -> Self {
        Self { listener, tls, permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)), counters, retry: None }
    }

    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(CallerStream, Caller)>> {
        Poll::Ready(match &self.listener {
            Listener::Unix(listener) => ready!(listener.poll_accept(context)).and_then(|(stream, _)| {
                let uid = stream.peer_cred()?.uid();
                Ok((CallerStream::Unix(stream), Caller::User(uid)))
            }),
            Listener::Tcp(sockets) => ready!(sockets.poll_accept(context)).and_then(|(stream, from)| {
                stream.set_nodelay(true)?;
                let io = match &self.tls {
                    Some(tls) => CallerStream::Handshaking(Box::new(TlsAcceptor::from(tls.config()).accept(stream))),
                    None => CallerStream::Tcp(stream),
                };
                Ok((io, Caller::Remote(from)))
            }),
        })
    }
}

impl Stream for Incoming {
    type Item = io::Result<Connection>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(retry) = &mut self.retry {
                ready!(retry.as_mut().poll(context));
                self.retry = None;
            }
            let Ok((io, caller)) = ready!(self.poll_accept(context)) else {
                self.retry = Some(Box::pin(tokio::time::sleep(RETRY_DELAY)));
                continue;
            };
            match self.permits.clone().try_acquire_owned() {
                Ok(permit) => return Poll::Ready(Some(Ok(Connection::new(io, caller, permit)))),
                Err(_) => self.counters.inc(Counter::AcceptRefused),
            }
        }
    }
}

enum CallerStream {
    Unix(UnixStream),
    Tcp(TcpStream),
    Handshaking(Box<Accept<TcpStream>>),
    Tls(Box<TlsStream<TcpStream>>),
}

trait Duplex: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Duplex for S {}

impl CallerStream {
    /// The stream, once the TLS handshake is complete.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut dyn Duplex>>> {
        if let Self::Handshaking(accept) = self {
            *self = Self::Tls(Box::new(ready!(Pin::new(&mut **accept).poll(context))?));
        }
        Poll::Ready(Ok(match self {
            Self::Unix(stream) => Pin::new(stream),
            Self::Tcp(stream) => Pin::new(stream),
            Self::Tls(stream) => Pin::new(&mut **stream),
            Self::Handshaking(_) => return Poll::Pending, // unreachable: the handshake is complete
        }))
    }
}

pub(super) struct Connection {
    io: CallerStream,
    caller: Caller,
    /// The missing bytes of the preface and their deadline, until it is complete.
    preface: Option<(usize, Pin<Box<Sleep>>)>,
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    fn new(io: CallerStream, caller: Caller, permit: OwnedSemaphorePermit) -> Self {
        let deadline = Box::pin(tokio::time::sleep(PREFACE_TIMEOUT));
        Self { io, caller, preface: Some((PREFACE_LEN, deadline)), _permit: permit }
    }
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some((_, deadline)) = &mut self.preface
            && deadline.as_mut().poll(context).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let before = buf.filled().len();
        ready!(ready!(self.io.poll_open(context))?.poll_read(context, buf))?;
        let read = buf.filled().len() - before;
        self.preface = self.preface.take().and_then(|(missing, deadline)| {
            let missing = missing.checked_sub(read).filter(|missing| *missing > 0)?;
            Some((missing, deadline))
        });
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.io.poll_open(context))?.poll_write(context, bytes)
    }
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.io.poll_open(context))?.poll_flush(context)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.io.poll_open(context))?.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn connection() -> (Connection, UnixStream) {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        (Connection::new(CallerStream::Unix(ours), Caller::User(0), permit), theirs)
    }

    #[tokio::test(start_paused = true)]
    async fn incomplete_preface_times_out() {
        let (mut connection, mut theirs) = connection();
        theirs.write_all(b"PRI * HTTP/2").await.unwrap();
        let error = connection.read_exact(&mut [0; PREFACE_LEN]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_may_idle_after_preface() {
        let (mut connection, mut theirs) = connection();
        theirs.write_all(&[0; PREFACE_LEN]).await.unwrap();
        connection.read_exact(&mut [0; PREFACE_LEN]).await.unwrap();
        let idle = tokio::time::timeout(PREFACE_TIMEOUT * 3, connection.read_u8()).await;
        assert!(idle.is_err(), "closed while idle: {idle:?}");
    }
}

//! The sockets of listeners. They are bound at the start, but listen only when the node is ready, so early clients are
//! refused instead of kept waiting. Owns the file of a Unix socket.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use brokerd_base::sockets;
use brokerd_config::{self as config, Bind, Kind};
use mio::net::{TcpListener, UnixListener};
use socket2::{Domain, Protocol, SockAddr, SockRef, Socket, TcpKeepalive, Type};

use crate::transport::{Readiness, StdSocket};

/// Closes the connections of vanished clients that use no MQTT Keep Alive, after 15 minutes.
const KEEP_ALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(10 * 60)).with_interval(Duration::from_secs(60)).with_retries(5);

#[derive(Debug, thiserror::Error)]
#[error("`listeners.{}.{name}.{key}` = `{value}`: {why}", kind.name())]
pub struct BindError {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) key: &'static str,
    pub(super) value: String,
    pub(super) why: String,
}

#[derive(Debug)]
pub(super) struct BoundSockets {
    /// Two for `localhost`.
    sockets: Vec<Socket>,
    file: Option<SocketFile>,
}

/// The file of a Unix socket. Dropping it removes the file, unless another socket has replaced it.
#[derive(Debug)]
pub(super) struct SocketFile {
    path: PathBuf,
    device: u64,
    inode: u64,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let is_ours =
            std::fs::symlink_metadata(&self.path).is_ok_and(|it| (it.dev(), it.ino()) == (self.device, self.inode));
        if is_ours {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

#[derive(Debug)]
pub(super) struct ListeningSockets(Vec<(ListenSocket, Readiness)>);

#[derive(Debug)]
enum ListenSocket {
    Tcp(TcpListener),
    Unix(UnixListener, #[allow(dead_code, reason = "removes the file when dropped")] SocketFile),
}

impl AsRawFd for ListenSocket {
    fn as_raw_fd(&self) -> RawFd {
        match self {
            Self::Tcp(socket) => socket.as_raw_fd(),
            Self::Unix(socket, _) => socket.as_raw_fd(),
        }
    }
}

impl ListenSocket {
    /// Accepts without blocking. Clients of a Unix socket get the loopback address with port 0.
    fn accept(&self) -> io::Result<(StdSocket, SocketAddr)> {
        match self {
            Self::Tcp(socket) => socket.accept().map(|(stream, peer)| (StdSocket::Tcp(stream.into()), peer)),
            Self::Unix(socket, _) => {
                let (stream, _) = socket.accept()?;
                Ok((StdSocket::Unix(stream.into()), SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 0)))
            }
        }
    }
}

impl ListeningSockets {
    /// Changes the backlog, and the mode of a socket's file, while the socket listens.
    pub(super) fn reconfigure(&self, config: &config::Listener) -> io::Result<()> {
        let backlog = i32::try_from(config.backlog).unwrap_or(i32::MAX);
        for (socket, _) in &self.0 {
            match socket {
                ListenSocket::Tcp(socket) => SockRef::from(socket).listen(backlog)?,
                ListenSocket::Unix(socket, _) => SockRef::from(socket).listen(backlog)?,
            }
        }
        match &config.bind {
            Bind::Path { path, mode } => std::fs::set_permissions(path, std::fs::Permissions::from_mode(*mode)),
            Bind::Address(_) => Ok(()),
        }
    }

    /// Accepts the next connection of any socket. Must run on a worker's thread.
    pub(super) async fn accept(&self) -> io::Result<(StdSocket, SocketAddr)> {
        poll_fn(|context| {
            let mut polled = self.0.iter().map(|(socket, waits)| poll_accept(socket, waits, context));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }
}

fn poll_accept(
    socket: &ListenSocket,
    waits: &Readiness,
    context: &mut Context<'_>,
) -> Poll<io::Result<(StdSocket, SocketAddr)>> {
    loop {
        match socket.accept() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                waits.clear_readable();
                ready!(waits.poll_readable(socket.as_raw_fd(), context))?;
            }
            accepted => return Poll::Ready(accepted),
        }
    }
}

/// Binds the sockets of `to`. Also returns the bound address with its real port. Warnings name the configuration key
/// `key`.
pub(super) fn bind(key: &str, to: &Bind) -> io::Result<(BoundSockets, Bind)> {
    match to {
        Bind::Address(listen) => {
            let (sockets, bound) = sockets::bind(key, *listen, bind_tcp)?;
            Ok((BoundSockets { sockets, file: None }, Bind::Address(bound)))
        }
        Bind::Path { path, mode } => {
            remove_stale_socket(path)?;
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            socket.set_nonblocking(true)?;
            socket.bind(&SockAddr::unix(path)?)?;
            let metadata = std::fs::symlink_metadata(path)?;
            let file = SocketFile { path: path.clone(), device: metadata.dev(), inode: metadata.ino() };
            // The socket does not listen yet, so nobody can connect before the mode is set.
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(*mode))?;
            Ok((BoundSockets { sockets: vec![socket], file: Some(file) }, to.clone()))
        }
    }
}

fn bind_tcp(address: SocketAddr) -> io::Result<(Socket, SocketAddr)> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&KEEP_ALIVE)?;
    socket.bind(&address.into())?;
    let address = socket.local_addr()?.as_socket().unwrap_or(address);
    Ok((socket, address))
}

fn remove_stale_socket(path: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
        Ok(metadata) if !metadata.file_type().is_socket() => {
            return Err(io::Error::new(ErrorKind::AlreadyExists, "a file exists there that is not a socket"));
        }
        Ok(_) => {}
    }
    let probe = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    probe.set_nonblocking(true)?; // so that a full backlog returns an error
    match probe.connect(&SockAddr::unix(path)?) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => std::fs::remove_file(path),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(error),
        _ => Err(io::Error::new(ErrorKind::AddrInUse, "another process is listening on it")),
    }
}

impl BoundSockets {
    pub(super) fn listen(self, backlog: u32) -> io::Result<ListeningSockets> {
        let mut file = self.file;
        let listen = |socket: Socket| {
            socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
            let socket = match file.take() {
                None => ListenSocket::Tcp(TcpListener::from_std(socket.into())),
                Some(file) => ListenSocket::Unix(UnixListener::from_std(socket.into()), file),
            };
            Ok((socket, Readiness::new()))
        };
        self.sockets.into_iter().map(listen).collect::<io::Result<_>>().map(ListeningSockets)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;
    use crate::transport::epoll::with_epoll;

    fn unix_bind(path: &Path) -> Bind {
        Bind::Path { path: path.to_owned(), mode: 0o600 }
    }

    #[tokio::test]
    async fn accepted_sockets_have_tcp_keepalive() {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let (bound, Bind::Address(listen)) = bind("bind", &Bind::Address(any.into())).unwrap() else {
            unreachable!("it is bound to an address")
        };
        let listener = bound.listen(1).unwrap();
        let client = tokio::net::TcpStream::connect(listen.address()).await.unwrap();
        let (accepted, from) = with_epoll(listener.accept()).await.unwrap();
        assert_eq!(from, client.local_addr().unwrap());
        let StdSocket::Tcp(accepted) = accepted else { unreachable!("it is TCP") };
        let accepted = socket2::SockRef::from(&accepted);
        assert!(accepted.keepalive().unwrap() && accepted.tcp_nodelay().unwrap());
        assert_eq!(accepted.tcp_keepalive_time().unwrap(), Duration::from_secs(600));
        assert_eq!(
            (accepted.tcp_keepalive_interval().unwrap(), accepted.tcp_keepalive_retries().unwrap()),
            (Duration::from_secs(60), 5)
        );
    }

    #[tokio::test]
    async fn only_stale_socket_file_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mqtt.sock");
        // The socket never listens, because a child process of another test may inherit it for a moment.
        let dead = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None).unwrap();
        dead.bind(&socket2::SockAddr::unix(&path).unwrap()).unwrap();
        drop(dead);
        assert!(path.exists(), "the file of a dead process stays");
        let listening = bind("socket", &unix_bind(&path)).unwrap().0.listen(1).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        let error = bind("socket", &unix_bind(&path)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AddrInUse);
        drop(listening);
        assert!(!path.exists(), "a closed listener takes its file along");
        std::fs::write(&path, "precious").unwrap();
        assert_eq!(bind("socket", &unix_bind(&path)).unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "precious");
    }
}

//! A non-blocking TCP or Unix socket.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::task::{Context, Poll};

use mio::Registry;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::ioctl_fionread;
use rustix::net::{Shutdown, shutdown};

use super::epoll::{self, Readiness};

/// Maximum unsent bytes in the kernel. A slow link needs a minute to send them.
const MAX_UNSENT: u32 = 64 << 10;

/// A socket without tasks: detached, or known to its worker by number.
#[derive(Debug)]
pub enum StdSocket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl AsRawFd for StdSocket {
    fn as_raw_fd(&self) -> RawFd {
        self.fd().as_raw_fd()
    }
}

#[derive(Debug)]
pub(super) struct Socket {
    socket: StdSocket,
    readiness: Option<Readiness>,
}

impl StdSocket {
    fn fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(socket) => socket.as_fd(),
            Self::Unix(socket) => socket.as_fd(),
        }
    }

    pub(super) fn into_async(self) -> Socket {
        Socket { socket: self, readiness: Some(Readiness::new()) }
    }
}

impl Socket {
    pub(super) fn deregister(mut self) -> io::Result<StdSocket> {
        if let Some(waits) = self.readiness.take() {
            waits.deregister(self.socket.as_raw_fd())?;
        }
        Ok(self.socket)
    }

    pub(super) fn assign_worker_token(&mut self, registry: &Registry, number: u32) -> io::Result<()> {
        let is_known = self.readiness.as_ref().is_none_or(Readiness::is_registered);
        epoll::register_with_token(registry, self.socket.as_raw_fd(), number, is_known)?;
        self.readiness = None;
        Ok(())
    }

    pub(super) fn watch_writable(&self, registry: &Registry, number: u32) -> io::Result<()> {
        epoll::watch_writable(registry, self.socket.as_raw_fd(), number)
    }

    pub(super) fn release_worker_token(&mut self) -> io::Result<()> {
        self.readiness = Some(Readiness::from_worker_token(self.socket.as_raw_fd())?);
        Ok(())
    }

    /// Reads once. A read that does not fill the buffer has emptied the socket. Noting this saves another read that
    /// would return `WouldBlock`, because epoll reports new data as a new edge.
    pub(super) fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = match &self.socket {
            StdSocket::Tcp(socket) => (&*socket).read(buffer),
            StdSocket::Unix(socket) => (&*socket).read(buffer),
        };
        if let Some(waits) = &self.readiness {
            match &read {
                Ok(read) if *read > 0 && *read < buffer.len() => waits.mark_drained(),
                Err(error) if error.kind() == ErrorKind::WouldBlock => waits.clear_readable(),
                _ => {}
            }
        }
        read
    }

    /// Whether the kernel holds unread data, even if epoll has not reported it yet.
    pub(super) fn has_unread(&self) -> bool {
        ioctl_fionread(self.socket.fd()).is_ok_and(|bytes| bytes > 0)
    }

    /// Whether the other side has closed the connection, even if unread data precedes the end.
    pub(super) fn is_closed_by_peer(&self) -> bool {
        poll(&mut [PollFd::from_borrowed_fd(self.socket.fd(), PollFlags::RDHUP)], Some(&Timespec::default())) == Ok(1)
    }

    /// Limits unsent data in the kernel. Some systems lack this option and buffer more.
    pub(super) fn limit_unsent(&self) {
        if let StdSocket::Tcp(socket) = &self.socket {
            let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(MAX_UNSENT);
        }
    }

    pub(super) fn shutdown_write(&self) {
        let _ = shutdown(self.socket.fd(), Shutdown::Write); // fails if the client has already disconnected
    }

    pub(super) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.record_write(match &self.socket {
            StdSocket::Tcp(socket) => (&*socket).write(bytes),
            StdSocket::Unix(socket) => (&*socket).write(bytes),
        })
    }

    pub(super) fn try_write_vectored(&self, first: &[u8], second: &[u8]) -> io::Result<usize> {
        let both = [IoSlice::new(first), IoSlice::new(second)];
        self.record_write(match &self.socket {
            StdSocket::Tcp(socket) => (&*socket).write_vectored(&both),
            StdSocket::Unix(socket) => (&*socket).write_vectored(&both),
        })
    }

    fn record_write(&self, outcome: io::Result<usize>) -> io::Result<usize> {
        if let (Err(error), Some(waits)) = (&outcome, &self.readiness)
            && error.kind() == ErrorKind::WouldBlock
        {
            waits.clear_writable();
        }
        outcome
    }

    pub(super) fn poll_read_ready(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.readiness.as_ref().map_or(Poll::Ready(Ok(())), |waits| waits.poll_readable(self.socket.as_raw_fd(), cx))
    }

    pub(super) fn poll_write_ready(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.readiness.as_ref().map_or(Poll::Ready(Ok(())), |waits| waits.poll_writable(self.socket.as_raw_fd(), cx))
    }
}

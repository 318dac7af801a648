//! Counts written bytes, to tell a slow network from an unresponsive server.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Stream;

/// Clones share the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress(Arc<AtomicU64>);

impl Progress {
    /// Grows while the bytes of a request are written.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Connects a stream, which a task owns, to the [`Progress`] of the current request.
#[derive(Clone, Default)]
pub(super) struct Meter(Arc<Mutex<Progress>>);

impl Meter {
    pub(super) fn report_to(&self, progress: &Progress) {
        *self.0.lock() = progress.clone();
    }

    pub(super) fn wrap(&self, stream: Box<dyn Stream>) -> MeteredStream {
        MeteredStream { stream, meter: self.clone() }
    }
}

/// For an owner that also reads while it writes.
pub(super) struct MeteredStream {
    stream: Box<dyn Stream>,
    meter: Meter,
}

/// A server may answer and close before it has the whole request, as with HTTP 413. A write error would hide that
/// answer. The reader gets the answer, and then reports the end of the connection.
fn pending_on_reset<T>(result: io::Result<T>) -> Poll<io::Result<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {
            Poll::Pending
        }
        other => Poll::Ready(other),
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, buf));
        if let Ok(count) = written {
            self.meter.0.lock().0.fetch_add(count as u64, Ordering::Relaxed);
        }
        pending_on_reset(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pending_on_reset(ready!(Pin::new(&mut self.stream).poll_flush(cx)))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

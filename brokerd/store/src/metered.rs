//! Limits the bytes that a driver reads for one answer. A driver buffers a whole row before its caller sees it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::lookup::{LookupError, MAX_WIRE_BYTES, Rows};
use crate::stream::Stream;

/// The bytes read since the start of the last query.
#[derive(Clone, Default)]
pub(crate) struct ReadMeter(Arc<AtomicUsize>);

pub(crate) struct MeteredStream(Box<dyn Stream>, ReadMeter);

impl ReadMeter {
    pub(crate) fn wrap(&self, stream: Box<dyn Stream>) -> MeteredStream {
        MeteredStream(stream, self.clone())
    }

    /// Runs a query on the wrapped stream. The connection is unusable after [`LookupError::TooLarge`].
    pub(crate) async fn limit(
        &self,
        query: impl Future<Output = Result<Rows, LookupError>>,
    ) -> Result<Rows, LookupError> {
        self.0.store(0, Relaxed);
        let rows = query.await;
        if self.is_exceeded() { Err(LookupError::TooLarge) } else { rows }
    }

    fn is_exceeded(&self) -> bool {
        self.0.load(Relaxed) > MAX_WIRE_BYTES
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (Self(stream, meter), before) = (self.get_mut(), buf.filled().len());
        if meter.is_exceeded() {
            return Poll::Ready(Err(io::Error::other(LookupError::TooLarge)));
        }
        ready!(Pin::new(stream).poll_read(cx, buf))?;
        meter.0.fetch_add(buf.filled().len() - before, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

//! The writing end of a link, shared by the link's task and the workers. A worker writes at once if no other thread is
//! writing and the kernel accepts the data. Otherwise it wakes the task. Workers never wait here.

use std::io;
use std::task::{Context, Poll, Waker, ready};

use parking_lot::Mutex;
use tokio::io::AsyncWrite;

use super::frames::FrameWriter;

/// Empty without a link, and after a failed write. The link's task then ends the link.
#[derive(Debug)]
pub(crate) struct SharedWriter<W>(Mutex<Option<FrameWriter<W>>>);

pub(crate) struct OpenGuard<'a, W>(&'a SharedWriter<W>);

impl<W> Default for SharedWriter<W> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<W> Drop for OpenGuard<'_, W> {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<W> SharedWriter<W> {
    pub(crate) fn close(&self) {
        *self.0.lock() = None;
    }
}

impl<W: AsyncWrite + Unpin> SharedWriter<W> {
    /// Installs the writer until the returned guard is dropped.
    pub(crate) fn open(&self, writer: FrameWriter<W>) -> OpenGuard<'_, W> {
        *self.0.lock() = Some(writer);
        OpenGuard(self)
    }

    /// Writes the frames that `fill` appends. `fill` returns whether nothing is left to send. On `false`, the caller
    /// must wake the link's task: another thread is writing, or data is left.
    pub(crate) fn send_now(&self, fill: impl FnOnce(&mut FrameWriter<W>) -> io::Result<bool>) -> bool {
        let Some(mut link) = self.0.try_lock() else { return false };
        // Leave unflushed data to the task. Polling the socket here would replace the task's waker.
        let Some(writer) = link.as_mut().filter(|writer| writer.is_flushed()) else { return false };
        let is_all = fill(writer);
        let written = writer.poll_flush(&mut Context::from_waker(Waker::noop()));
        match (is_all, written) {
            (Ok(is_all), Poll::Ready(Ok(()))) => is_all,
            (Ok(_), Poll::Pending) => false,
            _ => {
                *link = None;
                false
            }
        }
    }

    /// Writes what `fill` appends, until `fill` appends nothing. Only for the link's task.
    pub(crate) async fn send(&self, mut fill: impl FnMut(&mut FrameWriter<W>) -> io::Result<()>) -> io::Result<()> {
        std::future::poll_fn(|cx| {
            let mut link = self.0.lock();
            let writer = link.as_mut().ok_or(io::ErrorKind::ConnectionAborted)?;
            loop {
                ready!(writer.poll_flush(cx))?;
                fill(writer)?;
                if writer.is_flushed() {
                    return Poll::Ready(Ok(()));
                }
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proto::peer::Probe;
    use proto::peer::frame::Body;
    use tokio::io::{DuplexStream, duplex};

    use super::super::frames::FrameReader;
    use super::*;

    fn write(writer: &mut FrameWriter<DuplexStream>, id: u64) -> io::Result<bool> {
        writer.push(id, Body::Probe(Probe { id, sent_ms: 0 })).map(|()| true)
    }

    #[tokio::test]
    async fn blocked_write_keeps_frame_order() {
        let (ours, theirs) = duplex(64);
        let outlet = SharedWriter::default();
        assert!(!outlet.send_now(|writer| write(writer, 0)), "there is no link");
        let _opened = outlet.open(FrameWriter::new(ours));
        assert!(outlet.send_now(|writer| write(writer, 1)));
        assert!(!outlet.send_now(|writer| write(writer, 2).map(|_| false)), "more waits");
        assert!(!outlet.send_now(|writer| (3..20).try_for_each(|id| write(writer, id).map(drop)).map(|()| true)));
        assert!(!outlet.send_now(|_| panic!("the link is the task's")));
        let mut rest = 20..25;
        let sending = outlet.send(|writer| rest.next().map_or(Ok(()), |id| write(writer, id).map(drop)));
        let reading = async {
            let mut reader = FrameReader::new(theirs);
            for id in 1..25 {
                assert_eq!(reader.next().await.unwrap().unwrap().hlc, id);
            }
        };
        let (sent, ()) = tokio::join!(sending, reading);
        sent.unwrap();
        assert!(outlet.send_now(|_| Ok(true)), "it is free again");
    }

    #[tokio::test]
    async fn failed_write_ends_the_link() {
        let (ours, theirs) = duplex(64);
        let outlet = SharedWriter::default();
        let _opened = outlet.open(FrameWriter::new(ours));
        drop(theirs);
        assert!(!outlet.send_now(|writer| write(writer, 1)));
        assert!(outlet.send(|_| Ok(())).await.is_err());
    }
}

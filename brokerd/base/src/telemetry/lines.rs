//! Lines for standard output and standard error. A thread writes them, and callers wait only briefly. A stalled reader,
//! such as a log driver or a paused terminal, must not stop the node. If the queue is full, lines are dropped and
//! counted.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Some thousand lines.
const MAX_QUEUED_BYTES: usize = 1 << 20;

/// How long callers wait until their line is written, if the reader keeps up. The process may end next.
const MAX_WRITE_WAIT: Duration = Duration::from_millis(20);

/// A handle for one stream. Cheap to clone.
#[derive(Clone)]
pub(super) struct LineQueue {
    shared: Arc<Shared>,
    /// Whether callers wait until their line is written, if the reader keeps up.
    is_blocking: bool,
}

struct Shared {
    queue: Mutex<QueueState>,
    changed: Condvar,
}

#[derive(Default)]
struct QueueState {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The lines that were dropped since the start, and those not yet reported to the reader.
    dropped: u64,
    unreported: u64,
    is_writing: bool,
}

impl QueueState {
    fn is_done(&self) -> bool {
        self.lines.is_empty() && !self.is_writing
    }
}

impl LineQueue {
    /// Writes to this stream as long as the process lives. If no thread can be started, nothing is written.
    pub(super) fn spawn(stream: impl Write + Send + 'static) -> Self {
        let shared = Arc::new(Shared { queue: Mutex::default(), changed: Condvar::new() });
        let writer = shared.clone();
        let _ = std::thread::Builder::new().name("log".into()).spawn(move || writer.run_writer(stream));
        Self { shared, is_blocking: true }
    }

    pub(super) fn non_blocking(&self) -> Self {
        Self { is_blocking: false, ..self.clone() }
    }

    /// Waits only briefly, and not at all if earlier lines are waiting.
    pub(super) fn push(&self, line: Vec<u8>) {
        let mut waiting = self.shared.queue.lock();
        let keeps_up = self.is_blocking && waiting.is_done();
        if waiting.bytes + line.len() > MAX_QUEUED_BYTES {
            waiting.dropped += 1;
            waiting.unreported += 1;
            return;
        }
        waiting.bytes += line.len();
        waiting.lines.push_back(line);
        self.shared.changed.notify_all();
        if keeps_up {
            self.shared.changed.wait_while_for(&mut waiting, |waiting| !waiting.is_done(), MAX_WRITE_WAIT);
        }
    }

    /// Waits until everything is written, or `patience` is over.
    pub(super) fn flush(&self, patience: Duration) {
        let mut waiting = self.shared.queue.lock();
        self.shared.changed.wait_while_for(&mut waiting, |waiting| !waiting.is_done(), patience);
    }

    pub(super) fn dropped(&self) -> u64 {
        self.shared.queue.lock().dropped
    }
}

impl Shared {
    fn run_writer(&self, mut stream: impl Write) {
        loop {
            let line = self.next();
            // If the reader is gone, the process goes on. There is nowhere to report this.
            let _ = stream.write_all(&line).and_then(|()| stream.flush());
        }
    }

    fn next(&self) -> Vec<u8> {
        let mut waiting = self.queue.lock();
        waiting.is_writing = false;
        self.changed.notify_all();
        self.changed.wait_while(&mut waiting, |waiting| waiting.lines.is_empty() && waiting.unreported == 0);
        waiting.is_writing = true;
        match waiting.lines.pop_front() {
            Some(line) => {
                waiting.bytes -= line.len();
                line
            }
            None => {
                let untold = std::mem::take(&mut waiting.unreported);
                let missing =
                    format!("brokerd: {untold} lines are missing here: nobody read them in time (log.dropped)\n");
                super::format_raw_line(missing).into()
            }
        }
    }
}

/// Each call writes one whole line.
impl Write for LineQueue {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.push(bytes.to_vec());
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::io::{BufRead, BufReader, Read};

    use super::*;

    #[test]
    fn stuck_log_reader_blocks_nobody() {
        let (reader, writer) = std::io::pipe().unwrap();
        let lines = LineQueue::spawn(writer);
        let line = [&[b'x'; 999][..], b"\n"].concat();
        for _ in 0..2_000 {
            lines.push(line.clone());
        }
        let dropped = lines.dropped();
        assert!((500..1_500).contains(&dropped), "{dropped} of 2,000 lines of 1,000 bytes");
        let mut came = BufReader::new(reader).lines().map(Result::unwrap);
        let missing = came.find(|line| !line.starts_with('x')).unwrap();
        assert_eq!(
            missing,
            format!("brokerd: {dropped} lines are missing here: nobody read them in time (log.dropped)")
        );
        lines.push(b"later\n".to_vec());
        assert_eq!(came.next().unwrap(), "later");
    }

    #[test]
    fn flush_ends_when_written_or_timed_out() {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let lines = LineQueue::spawn(writer);
        lines.push(b"last words".to_vec());
        lines.flush(Duration::from_secs(10));
        let mut read = [0; 10];
        reader.read_exact(&mut read).unwrap();
        assert_eq!(&read, b"last words");
        lines.push(vec![b'x'; 500_000]); // more than a pipe holds
        lines.flush(Duration::from_millis(10));
    }
}

//! Lines for standard output and standard error. A thread writes them, and callers wait only briefly. A stalled reader,
//! such as a log driver or a paused terminal, must not stop the node. If the queue is full, lines are dropped and
//! counted.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Some thousand lines.
const LIMIT: usize = 1 << 20;

/// How long callers wait until their line is written, if the reader keeps up. The process may end next.
const MOMENT: Duration = Duration::from_millis(20);

/// A handle for one stream. Cheap to clone.
#[derive(Clone)]
pub(super) struct Lines {
    shared: Arc<Shared>,
    /// Whether callers wait until their line is written, if the reader keeps up.
    is_waited_for: bool,
}

struct Shared {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The lines that were dropped since the start, and those not yet reported to the reader.
    dropped: u64,
    untold: u64,
    is_writing: bool,
}

impl Waiting {
    fn is_done(&self) -> bool {
        self.lines.is_empty() && !self.is_writing
    }
}

impl Lines {
    /// Writes to this stream as long as the process lives. If no thread can be started, nothing is written.
    pub(super) fn to(stream: impl Write + Send + 'static) -> Self {
        let shared = Arc::new(Shared { waiting: Mutex::default(), changed: Condvar::new() });
        let writer = shared.clone();
        let _ = std::thread::Builder::new().name("log".into()).spawn(move || writer.write(stream));
        Self { shared, is_waited_for: true }
    }

    pub(super) fn unwaited(&self) -> Self {
        Self { is_waited_for: false, ..self.clone() }
    }

    /// Waits only briefly, and not at all if earlier lines are waiting.
    pub(super) fn push(&self, line: Vec<u8>) {
        let mut waiting = self.shared.waiting.lock();
        let keeps_up = self.is_waited_for && waiting.is_done();
        if waiting.bytes + line.len() > LIMIT {
            waiting.dropped += 1;
            waiting.untold += 1;
            return;
        }
        waiting.bytes += line.len();
        waiting.lines.push_back(line);
        self.shared.changed.notify_all();
        if keeps_up {
            self.shared.changed.wait_while_for(&mut waiting, |waiting| !waiting.is_done(), MOMENT);
        }
    }

    /// Waits until everything is written, or `patience` is over.
    pub(super) fn flush(&self, patience: Duration) {
        let mut waiting = self.shared.waiting.lock();
        self.shared.changed.wait_while_for(&mut waiting, |waiting| !waiting.is_done(), patience);
    }

    pub(super) fn dropped(&self) -> u64 {
        self.shared.waiting.lock().dropped
    }
}

impl Shared {
    fn write(&self, mut stream: impl Write) {
        loop {
            let line = self.next();
            // If the reader is gone, the process goes on. There is nowhere to report this.
            let _ = stream.write_all(&line).and_then(|()| stream.flush());
        }
    }

    fn next(&self) -> Vec<u8> {
        let mut waiting = self.waiting.lock();
        waiting.is_writing = false;
        self.changed.notify_all();
        self.changed.wait_while(&mut waiting, |waiting| waiting.lines.is_empty() && waiting.untold == 0);
        waiting.is_writing = true;
        match waiting.lines.pop_front() {
            Some(line) => {
                waiting.bytes -= line.len();
                line
            }
            None => {
                let untold = std::mem::take(&mut waiting.untold);
                let missing =
                    format!("brokerd: {untold} lines are missing here: nobody read them in time (log.dropped)\n");
                super::plain(missing).into()
            }
        }
    }
}

/// Each call writes one whole line.
impl Write for Lines {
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
        let lines = Lines::to(writer);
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
    fn a_flush_ends_when_all_is_written_or_after_its_patience() {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let lines = Lines::to(writer);
        lines.push(b"last words".to_vec());
        lines.flush(Duration::from_secs(10));
        let mut read = [0; 10];
        reader.read_exact(&mut read).unwrap();
        assert_eq!(&read, b"last words");
        lines.push(vec![b'x'; 500_000]); // more than a pipe holds
        lines.flush(Duration::from_millis(10));
    }
}

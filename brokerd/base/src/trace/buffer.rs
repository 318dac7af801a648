use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mqtt::MessageId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Detail, EventContext, Fields, Line, Subject, TraceOptions, Value};
use crate::time::{millis, wall_millis};

/// The limit for the lines of one trace.
const MAX_BUFFER_BYTES: usize = 4 << 20;
/// A single larger line is still returned. Lines take less space when transmitted.
const MAX_PAGE_BYTES: usize = 384 << 10;
/// The limit for the messages that one trace follows.
const MAX_FOLLOWED_MESSAGES: usize = 128;

pub struct Trace {
    options: TraceOptions,
    started: Instant,
    since: u64,
    is_running: AtomicBool,
    /// When it was last read, in milliseconds after its start.
    last_read: AtomicU64,
    buffer: Mutex<LineBuffer>,
}

#[derive(Default)]
struct LineBuffer {
    lines: VecDeque<Line>,
    bytes: usize,
    /// The number of the last line. Numbers begin with the start time, so they exceed those of an earlier process.
    last: u64,
    first: u64,
    read: u64,
    /// Lines that were evicted before they were read.
    lost: u64,
    followed: VecDeque<MessageId>,
    ended: Option<(Instant, u64)>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Page {
    pub lines: Vec<Line>,
    /// Continue after this line.
    pub last: u64,
    /// The number of lines missing before these.
    pub lost: u64,
    pub has_more: bool,
    /// Milliseconds since 1970. No later line is older, unless the clock is set.
    pub until: u64,
}

impl Trace {
    pub(super) fn new(options: TraceOptions) -> Self {
        let since = wall_millis();
        let first = since << 20;
        let kept = LineBuffer { last: first, first, read: first, ..LineBuffer::default() };
        Self {
            options,
            started: Instant::now(),
            since,
            is_running: AtomicBool::new(true),
            last_read: AtomicU64::new(0),
            buffer: Mutex::new(kept),
        }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.options.name
    }

    #[must_use]
    pub const fn subject(&self) -> &Subject {
        &self.options.subject
    }

    /// Set if the lines go to the log instead of a reader.
    #[must_use]
    pub const fn log(&self) -> Option<Detail> {
        self.options.log
    }

    /// The start and the end, in milliseconds since 1970. The end may be in the future.
    #[must_use]
    pub fn times(&self) -> (u64, u64) {
        let ended = self.buffer.lock().ended.map(|(_, at)| at);
        (self.since, ended.unwrap_or_else(|| self.since.saturating_add(millis(self.options.lasts))))
    }

    /// The number of lines so far, the buffered bytes, and the number of lost lines.
    #[must_use]
    pub fn figures(&self) -> (u64, u64, u64) {
        let kept = self.buffer.lock();
        (kept.last - kept.first, kept.bytes as u64, kept.lost)
    }

    #[must_use]
    pub fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    pub(super) const fn has_payload(&self) -> bool {
        self.options.has_payload
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        let lasted = now.saturating_duration_since(self.started);
        let heard = Duration::from_millis(self.last_read.load(Ordering::Relaxed));
        let is_unread = self.options.unread.is_some_and(|most| lasted.saturating_sub(heard) >= most);
        self.is_running() && (lasted >= self.options.lasts || is_unread)
    }

    pub(super) fn end(&self) {
        if self.is_running.swap(false, Ordering::Relaxed) {
            self.buffer.lock().ended = Some((Instant::now(), wall_millis()));
        }
    }

    pub(super) fn ended(&self) -> Option<Instant> {
        self.buffer.lock().ended.map(|(at, _)| at)
    }

    pub(super) fn matches_event(&self, about: &EventContext<'_>) -> bool {
        self.is_running()
            && (self.options.subject.matches(about)
                || about.message != MessageId::default() && self.buffer.lock().followed.contains(&about.message))
    }

    pub(super) fn follow_message(&self, message: MessageId) {
        let mut kept = self.buffer.lock();
        if kept.followed.len() == MAX_FOLLOWED_MESSAGES {
            kept.followed.pop_front();
        }
        kept.followed.push_back(message);
    }

    /// Returns whether further lines are accepted.
    pub(super) fn push(&self, event: &'static str, fields: Fields) -> bool {
        if let Some(detail) = self.options.log {
            let is_story = !matches!(event, "received" | "sent" | "routed" | "delivered");
            if detail == Detail::Packets || is_story {
                fields.log(event);
            }
            return true;
        }
        let mut kept = self.buffer.lock();
        if kept.last - kept.first >= self.options.lines {
            return false;
        }
        let line = Line { at: wall_millis(), event, fields: fields.into_list() }; // under the lock, for `Page::until`
        kept.last += 1;
        kept.bytes += line.size();
        kept.lines.push_back(line);
        while kept.bytes > MAX_BUFFER_BYTES
            && let Some(oldest) = kept.lines.pop_front()
        {
            kept.bytes -= oldest.size();
            kept.lost += u64::from(kept.last - kept.lines.len() as u64 > kept.read);
        }
        kept.last - kept.first < self.options.lines
    }

    /// Empties each line that has such a field. The line itself stays, because readers continue after its number.
    pub(super) fn blank_lines(&self, is_forgotten: impl Fn(&str, &str) -> bool) {
        let LineBuffer { lines, bytes, .. } = &mut *self.buffer.lock();
        for line in lines {
            if line.fields.iter().any(|(name, value)| matches!(value, Value::Text(text) if is_forgotten(name, text))) {
                *bytes -= line.size();
                *line = Line { at: line.at, event: "deleted", fields: Vec::new() };
                *bytes += line.size();
            }
        }
    }

    pub fn read(&self, after: u64) -> Page {
        self.last_read.store(millis(self.started.elapsed()), Ordering::Relaxed);
        let mut kept = self.buffer.lock();
        let after = after.clamp(kept.first, kept.last);
        let gone = kept.last - kept.lines.len() as u64;
        let (from, mut bytes) = (after.max(gone), 0);
        let skipped = usize::try_from(from - gone).unwrap_or(usize::MAX);
        let fits = |line: &&Line| {
            bytes += line.size();
            bytes <= MAX_PAGE_BYTES || bytes == line.size()
        };
        let lines: Vec<Line> = kept.lines.iter().skip(skipped).take_while(fits).cloned().collect();
        let last = from + lines.len() as u64;
        kept.read = kept.read.max(last);
        let has_more = last < kept.last;
        let until = lines.last().filter(|_| has_more).map_or_else(wall_millis, |line| line.at);
        Page { lines, last, lost: from - after, has_more, until }
    }
}

//! Finds the Sparkplug birth that was in force for a recorded message. A rebirth may have reassigned the aliases since.

use std::collections::BTreeSet;
use std::ops::Range;
use std::task::Poll;

use brokerd_base::metrics::Counter;
use brokerd_engine::worker::{HistoryError, HistoryHandle};
use mqtt::message::SharedMessage;
use sparkplug::{Kind, Topic};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// About 15 MB. A full index reads no older messages, whose aliases then stay numbers.
const MAX_BIRTHS: usize = 1 << 19;
/// This many new messages are read even after the deadline, or a slow store could keep a search from ever advancing.
const MAX_CATCH_UP: u64 = 8192;

/// The births in one history. Searches for Sparkplug data extend it backwards from the newest message, as far as they need.
#[derive(Default)]
pub(super) struct BirthIndex {
    /// The hash of the topic, and the sequence number.
    births: BTreeSet<(u64, u64)>,
    read: Range<u64>,
}

/// The use of an index by one scan. `Poll::Pending` means that its time is over, and that the next scan continues.
pub(super) struct BirthFinder<'a> {
    pub(super) history: &'a HistoryHandle<'a>,
    pub(super) index: &'a tokio::sync::Mutex<BirthIndex>,
    /// The sequence numbers of the whole history.
    pub(super) present: Range<u64>,
    /// A rebirth may be missing before this message.
    pub(super) last_gap: u64,
    pub(super) deadline: Instant,
}

impl BirthFinder<'_> {
    /// The birth for the message with this topic, sequence number and time.
    pub(super) async fn find(
        &self,
        name: &str,
        seq: u64,
        at: u64,
    ) -> Result<Poll<Option<SharedMessage>>, HistoryError> {
        let Some(topic) = sparkplug::birth_topic(name) else { return Ok(Poll::Ready(None)) };
        let (mut index, hash) = (self.index.lock().await, xxh3_64(topic.as_bytes()));
        // The index begins anew if most of it is about removed messages, or if new births have overfilled it.
        let is_outdated = index.read.start.midpoint(index.read.end) < self.present.start;
        if is_outdated || index.births.len() >= 2 * MAX_BIRTHS {
            *index = BirthIndex { births: BTreeSet::new(), read: self.present.end..self.present.end };
        }
        if !self.extend(&mut index, |index| index.read.start <= seq).await? {
            return Ok(Poll::Pending);
        }
        // The certificate is the last birth, even if the history has dropped or missed it.
        if index.births.range((hash, seq)..=(hash, u64::MAX)).next().is_none()
            && let Some(certificate) = self.history.certificate(name, at).await
        {
            return Ok(Poll::Ready(Some(certificate)));
        }
        let first = if self.last_gap <= seq { self.last_gap } else { 0 };
        let earlier =
            |index: &BirthIndex| index.births.range((hash, first)..(hash, seq)).next_back().map(|(_, seq)| *seq);
        if !self.extend(&mut index, |index| earlier(index).is_some() || index.read.start <= first).await? {
            return Ok(Poll::Pending);
        }
        let Some(seq) = earlier(&index) else { return Ok(Poll::Ready(None)) };
        let birth = self.history.read(seq..seq + 1, false).await?.pop().and_then(|one| one.message);
        Ok(Poll::Ready(birth.filter(|birth| birth.topic() == topic)))
    }

    /// Reads the new messages, and then older ones until the index has enough. Returns false if the time is over.
    async fn extend(
        &self,
        index: &mut BirthIndex,
        is_enough: impl Fn(&BirthIndex) -> bool,
    ) -> Result<bool, HistoryError> {
        let mut has_read = false;
        loop {
            let (older, newer) = (self.present.start..index.read.start, index.read.end..self.present.end);
            let is_backwards = newer.is_empty();
            if is_backwards && (older.is_empty() || is_enough(index)) {
                return Ok(true);
            }
            if is_backwards && index.births.len() >= MAX_BIRTHS {
                Counter::BirthIndexFull.count_in_process(1);
                return Ok(true);
            }
            if has_read && Instant::now() >= self.deadline {
                return Ok(false);
            }
            has_read |= is_backwards || newer.end - newer.start > MAX_CATCH_UP;
            let chunk = self.history.read(if is_backwards { older } else { newer }, is_backwards).await?;
            let last = chunk.last().map(|last| last.seq);
            if is_backwards {
                index.read.start = last.unwrap_or(self.present.start);
            } else {
                index.read.end = last.map_or(self.present.end, |last| last + 1);
            }
            let topics = chunk.iter().filter_map(|one| Some((one.message.as_ref()?.topic(), one.seq)));
            let births = topics.filter(|(name, _)| Topic::parse(name).is_some_and(|it| it.kind == Kind::Birth));
            index.births.extend(births.map(|(name, seq)| (xxh3_64(name.as_bytes()), seq)));
        }
    }
}

//! Reads the sessions that an import has skipped, so that the caller can merge them with the newer ones.

use std::path::Path;

use super::ArchiveError;
use super::frame::Frame;
use super::read::Records;
use crate::backend::Stored;
use crate::op::Body;
use crate::record::SessionRecord;

/// The limits for one page: records, and approximate bytes.
const MAX_RECORDS: usize = 1000;
const MAX_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub enum SkippedPart {
    Session(Box<SessionRecord>),
    /// Messages of the preceding session, except those that its client has received.
    Messages(Vec<Stored>),
}

pub struct SkippedSessions {
    records: Records,
    /// The indexes of the skipped sessions in the archive, ascending.
    pub(super) indexes: Vec<u64>,
    sessions_read: u64,
    is_in_skipped: bool,
}

impl SkippedSessions {
    pub(super) fn open(path: &Path) -> Result<Self, ArchiveError> {
        Ok(Self { records: Records::open(path)?, indexes: Vec::new(), sessions_read: 0, is_in_skipped: false })
    }

    /// The page is empty at the end. Blocks.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn next_page(&mut self) -> Result<Vec<SkippedPart>, ArchiveError> {
        let (mut page, mut count, mut bytes) = (Vec::new(), 0, 0);
        while count < MAX_RECORDS
            && bytes < MAX_BYTES
            && (self.is_in_skipped || self.indexes.last() >= Some(&self.sessions_read))
        {
            match self.records.next()? {
                Some(Frame::Session { record, .. }) => {
                    self.is_in_skipped = self.indexes.binary_search(&self.sessions_read).is_ok();
                    self.sessions_read += 1;
                    count += usize::from(self.is_in_skipped);
                    page.extend(self.is_in_skipped.then_some(SkippedPart::Session(record)));
                }
                Some(Frame::Entry { seq, entry: Some(entry), .. }) if self.is_in_skipped => {
                    let Body::Inline(message) = entry.body.clone() else { continue }; // an archive has no other kind
                    (count, bytes) = (count + 1, bytes + message.heap_size());
                    match (page.last_mut(), Stored { seq, entry, message }) {
                        (Some(SkippedPart::Messages(messages)), stored) => messages.push(stored),
                        (_, stored) => page.push(SkippedPart::Messages(vec![stored])),
                    }
                }
                Some(_) => {}
                None => (self.indexes, self.is_in_skipped) = (Vec::new(), false),
            }
        }
        Ok(page)
    }
}

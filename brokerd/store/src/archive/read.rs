//! Reads the parts of an archive, record by record. Refuses records with a wrong checksum, and archives that lack their
//! end record.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use super::frame::{CHECKSUM_LEN, Frame, MAGIC, PREFIX_LEN};
use super::{ArchiveError, Contents, Head, VERSION};

/// No record reaches this size.
const MAX_RECORD_SIZE: u64 = 1 << 30;

pub(super) struct Records {
    source: BufReader<File>,
    offset: u64,
    /// The head of the current part; `None` between two parts.
    head: Option<Head>,
    parts_read: u16,
    /// The number of parts; 0 while it is unknown.
    parts: u16,
    /// Whether a part of version 2 was read. The number of parts in a later part of version 1 is
    /// then ignored.
    has_v2_part: bool,
    seen: Contents,
    last_seq: Option<u64>,
    buffer: Vec<u8>,
}

impl Records {
    pub(super) fn open(path: &Path) -> Result<Self, ArchiveError> {
        Ok(Self {
            source: BufReader::new(File::open(path)?),
            offset: 0,
            head: None,
            parts_read: 0,
            parts: 0,
            has_v2_part: false,
            seen: Contents::default(),
            last_seq: None,
            buffer: Vec::new(),
        })
    }

    pub(super) fn next(&mut self) -> Result<Option<Frame>, ArchiveError> {
        loop {
            if self.head.is_none() {
                if self.parts > 0 && self.parts_read == self.parts {
                    return self.expect_eof();
                }
                self.read_header()?;
            }
            let offset = self.offset;
            match self.read_frame()? {
                Frame::Head(_) => return Err(ArchiveError::Damaged { at: offset, what: "it begins twice" }),
                Frame::End(contents) if contents == self.seen => {
                    (self.head, self.seen, self.last_seq) = (None, Contents::default(), None);
                    self.parts_read += 1;
                }
                Frame::End(_) => {
                    return Err(ArchiveError::Damaged { at: offset, what: "records are missing before its end" });
                }
                frame => {
                    self.count(&frame, offset)?;
                    return Ok(Some(frame));
                }
            }
        }
    }

    pub(super) const fn damaged(&self, what: &'static str) -> ArchiveError {
        ArchiveError::Damaged { at: self.offset, what }
    }

    fn expect_eof(&mut self) -> Result<Option<Frame>, ArchiveError> {
        match self.source.fill_buf()? {
            [] => Ok(None),
            _ => Err(ArchiveError::Damaged { at: self.offset, what: "there is data after its end" }),
        }
    }

    fn read_header(&mut self) -> Result<(), ArchiveError> {
        let offset = self.offset;
        self.read_up_to(MAGIC.len() as u64 + 1)?;
        let (magic, version) = self.buffer.split_at_checked(MAGIC.len()).unwrap_or_default();
        let version = match version {
            [version @ 1..=VERSION] if magic == MAGIC => *version,
            [version] if magic == MAGIC => return Err(ArchiveError::Version(*version)),
            [] if offset > 0 || !self.buffer.is_empty() && MAGIC.starts_with(&self.buffer) => {
                return Err(ArchiveError::Truncated(self.offset));
            }
            _ => return Err(ArchiveError::Foreign),
        };
        let Frame::Head(head) = self.read_frame()? else {
            return Err(ArchiveError::Damaged { at: offset, what: "its beginning is missing" });
        };
        self.has_v2_part |= version > 1;
        let is_next = head.part == self.parts_read.saturating_add(1);
        let is_counted = match (version, self.has_v2_part) {
            (1, true) => true,
            (1, false) => head.parts >= head.part && (self.parts == 0 || head.parts == self.parts),
            _ => head.parts == 0 || head.parts == head.part,
        };
        if !is_next || !is_counted {
            return Err(ArchiveError::Damaged { at: offset, what: "its parts are out of order" });
        }
        self.parts = if version == 1 && self.has_v2_part { 0 } else { head.parts };
        self.head = Some(head);
        Ok(())
    }

    fn read_frame(&mut self) -> Result<Frame, ArchiveError> {
        let offset = self.offset;
        let prefix: [u8; PREFIX_LEN] = self.read_exact(PREFIX_LEN as u64)?.try_into().unwrap_or_default();
        let [kind, length @ ..] = prefix;
        let length = u64::from(u32::from_be_bytes(length));
        if length > MAX_RECORD_SIZE {
            return Err(ArchiveError::Damaged { at: offset, what: "a record is too long" });
        }
        let rest = self.read_exact(length + CHECKSUM_LEN as u64)?;
        let (content, checksum) = rest.split_at(rest.len() - CHECKSUM_LEN);
        let covered = [&prefix, content].concat();
        if checksum != xxh3_64(&covered).to_be_bytes() {
            return Err(ArchiveError::Damaged { at: offset, what: "a checksum is wrong" });
        }
        Frame::decode(kind, content).map_err(|error| ArchiveError::Record(offset, error))
    }

    fn count(&mut self, frame: &Frame, at: u64) -> Result<(), ArchiveError> {
        match frame {
            Frame::Session { .. } => {
                self.seen.sessions += 1;
                self.last_seq = Some(0);
            }
            Frame::Entry { seq, .. } if self.last_seq.is_some_and(|last| *seq > last) => {
                self.seen.messages += 1;
                self.last_seq = Some(*seq);
            }
            Frame::Entry { .. } => return Err(ArchiveError::Damaged { at, what: "a delivery is out of order" }),
            Frame::Retained(_) => self.seen.retained += 1,
            Frame::Delayed(_) => self.seen.delayed += 1,
            Frame::Identity { .. } => self.seen.identities += 1,
            Frame::Head(_) | Frame::End(_) => {}
        }
        Ok(())
    }

    fn read_exact(&mut self, length: u64) -> Result<&[u8], ArchiveError> {
        self.read_up_to(length)?;
        if (self.buffer.len() as u64) < length { Err(ArchiveError::Truncated(self.offset)) } else { Ok(&self.buffer) }
    }

    /// Reads up to `most` bytes. Allocates memory only for bytes that exist, whatever length the archive claims.
    fn read_up_to(&mut self, most: u64) -> Result<(), ArchiveError> {
        self.buffer.clear();
        (&mut self.source).take(most).read_to_end(&mut self.buffer)?;
        self.offset += self.buffer.len() as u64;
        Ok(())
    }
}

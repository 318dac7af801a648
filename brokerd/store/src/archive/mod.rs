//! Exports a whole store as a stream of bytes, and imports it again. This serves for backups and for changing the kind
//! of store. An archive is read to its end before any of it is applied. Only one record and the data for finding
//! duplicates are in memory.
//!
//! The format is in `docs/contributing/store-format.md`.

mod apply;
mod check;
mod client_data;
mod export;
mod frame;
mod identities;
mod moving_jobs;
mod read;
mod skipped;
mod source;
#[cfg(test)]
mod tests;

pub use apply::{Applied, apply, apply_except};
pub use check::{Checked, check};
pub use client_data::{ClientData, client_data};
pub use export::{ExportChunk, PartRequest, export, export_delayed, export_replica, export_with_segments};
pub use identities::{Identity, export_identities, identities};
pub use moving_jobs::{export_jobs, outbox_rows};
pub use skipped::{SkippedPart, SkippedSessions};

use crate::error::StoreError;
use crate::format::DecodeError;

/// The latest version of archives. Version 1 has no identities, and its first part states the number of parts.
pub const VERSION: u8 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    pub sessions: u64,
    pub messages: u64,
    pub retained: u64,
    pub delayed: u64,
    pub identities: u64,
}

/// The first record of a part. An archive consists of several parts, one after the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// Starts at 1.
    pub part: u16,
    /// The number of parts. In version 2, only the last part states it, and the others have 0.
    pub parts: u16,
    pub node: Box<str>,
}

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("this is not an archive of brokerd")]
    Foreign,
    #[error("archive version {0} is not known")]
    Version(u8),
    #[error("the archive is truncated at byte {0}")]
    Truncated(u64),
    #[error("the archive is damaged at byte {at}: {what}")]
    Damaged {
        /// The start of the record.
        at: u64,
        what: &'static str,
    },
    #[error("the archive is damaged at byte {0}: {1}")]
    Record(u64, DecodeError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store refused a part. Everything written was removed.
    #[error("the store rejected part of the import: {0}")]
    Refused(&'static str),
    #[error("invalid position in an export")]
    Cursor,
}

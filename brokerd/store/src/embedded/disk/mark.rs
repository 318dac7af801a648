//! A secret mark in the first row of every batch. It distinguishes the batches of this directory from data that clients
//! send. It never leaves the directory.

use std::io::{Error, ErrorKind, Result};
use std::path::Path;

use ring::rand::{SecureRandom, SystemRandom};

/// Long enough to be unguessable.
pub(super) type Mark = [u8; 16];

const FILE: &str = "journal.mark";

pub(super) fn of(directory: &Path) -> Result<Mark> {
    let path = directory.join(FILE);
    let known = match std::fs::read(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        known => known.unwrap_or_default(),
    };
    if let Ok(mark) = known.try_into() {
        return Ok(mark);
    }
    let mut mark = Mark::default();
    SystemRandom::new().fill(&mut mark).map_err(|_| Error::other("the system provides no random bytes"))?;
    const OWNER_ALONE: u32 = 0o600;
    super::journal::replace(directory, &path, &mark, OWNER_ALONE)?;
    Ok(mark)
}

/// Follows the mark in each batch, and tells a repair which batches a power cut may have torn.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    pub(super) number: u64,
    /// The last batch that was durable before this one was written.
    pub(super) synced: u64,
}

impl Position {
    pub(super) const ROW: usize = size_of::<Mark>() + 16;

    pub(super) fn row(self, mark: &Mark) -> [u8; Self::ROW] {
        let mut row = [0; Self::ROW];
        row[..16].copy_from_slice(mark);
        row[16..24].copy_from_slice(&self.number.to_be_bytes());
        row[24..].copy_from_slice(&self.synced.to_be_bytes());
        row
    }

    /// `None` for the row of an earlier version, which has only the mark.
    pub(super) fn of(row: &[u8]) -> Option<Self> {
        let (number, synced) = row.get(size_of::<Mark>()..)?.split_first_chunk()?;
        Some(Self { number: u64::from_be_bytes(*number), synced: u64::from_be_bytes(synced.try_into().ok()?) })
    }
}

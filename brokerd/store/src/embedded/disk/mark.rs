//! A secret mark in the first row of every batch. It distinguishes the batches of this directory from data that clients
//! send. It never leaves the directory.

use std::io::{Error, ErrorKind, Result};
use std::path::Path;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};

/// Long enough to be unguessable.
pub(super) type DirectoryMark = [u8; 16];

const FILE: &str = "journal.mark";

pub(super) fn load_or_create(directory: &Path) -> Result<DirectoryMark> {
    let path = directory.join(FILE);
    let known = match std::fs::read(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        known => known.unwrap_or_default(),
    };
    if let Ok(mark) = known.try_into() {
        return Ok(mark);
    }
    let mut mark = DirectoryMark::default();
    SystemRandom::new().fill(&mut mark).map_err(|_| Error::other("the system provides no random bytes"))?;
    const OWNER_ONLY: u32 = 0o600;
    super::journal::replace(directory, &path, &mark, OWNER_ONLY)?;
    Ok(mark)
}

/// Follows the mark in each batch, and tells a repair which batches a power cut may have torn.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BatchPosition {
    /// Counted modulo [`BATCH_NUMBER_MODULUS`], which is far more than a journal holds.
    pub(super) number: u64,
    /// The distance to the last batch that was durable before this one. A capped value makes a repair more cautious.
    unsynced: u8,
}

const BATCH_NUMBER_MODULUS: u64 = 1 << 24;

impl BatchPosition {
    /// The engine needs no allocation for a value of up to 20 bytes.
    pub(super) const ROW_LEN: usize = size_of::<DirectoryMark>() + 4;

    pub(super) fn new(number: u64, synced: u64) -> Self {
        Self {
            number: number % BATCH_NUMBER_MODULUS,
            unsynced: u8::try_from(number.saturating_sub(synced)).unwrap_or(u8::MAX),
        }
    }

    /// Whether no batch between `earlier` and this one was synced.
    pub(super) fn is_unsynced_since(self, earlier: Self) -> bool {
        (1..=u64::from(self.unsynced)).contains(&(self.number.wrapping_sub(earlier.number) % BATCH_NUMBER_MODULUS))
    }

    pub(super) fn encode(self, mark: &DirectoryMark) -> [u8; Self::ROW_LEN] {
        let mut row = [0; Self::ROW_LEN];
        row[..16].copy_from_slice(mark);
        row[16..19].copy_from_slice(&self.number.to_be_bytes()[5..]);
        row[19] = self.unsynced;
        row
    }

    /// `None` for a row that has only the mark.
    pub(super) fn decode(row: &[u8]) -> Option<Self> {
        let &[high, middle, low, unsynced] = row.get(size_of::<DirectoryMark>()..)? else { return None };
        Some(Self { number: u32::from_be_bytes([0, high, middle, low]).into(), unsynced })
    }
}

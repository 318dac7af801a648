//! Repairs the engine's journals before the engine opens them. The engine would drop everything after the first
//! unreadable batch, and refuse to open with a wrong checksum. This module removes only the broken parts, saves them,
//! and logs them. It never changes a batch.
//!
//! A power cut can tear any batch since the last sync. None of these was confirmed, so the journal ends at the first torn
//! one. After any other damage, the intact batches stay. But a message may contain bytes that look like a batch. So after a
//! broken part, only data with this directory's mark counts as a batch.

use std::fs::File;
use std::io::{Read, Result, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

use super::mark::{BatchPosition, DirectoryMark};
use crate::format::Reader;

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
const TRAILER: &[u8] = b"FJL\x03";
/// The bytes before the first item: start byte, number of items, and batch number.
const HEADER_LEN: usize = 13;
/// The bytes before the key of an item.
const ITEM_HEADER: usize = 21;
/// The position of the mark. It is the value of the first item, whose key has one byte.
const MARK_OFFSET: usize = HEADER_LEN + ITEM_HEADER + 1;
/// A disk writes a sector completely or not at all.
const SECTOR: usize = 512;
const QUARANTINE_DIR: &str = "broken";

/// The journals, from the oldest on. The engine numbers them, and syncs one before it begins the next.
pub(super) fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut journals = Vec::new();
    for file in std::fs::read_dir(directory)? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "jnl") {
            journals.push(path);
        }
    }
    journals.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    Ok(journals)
}

pub(super) fn allocated_bytes(directory: &Path) -> Result<u64> {
    list(directory)?.iter().map(|path| Ok(path.metadata()?.blocks() * SECTOR as u64)).sum()
}

/// The size of a batch whose rows have these lengths.
pub(super) fn batch_bytes(rows: impl Iterator<Item = usize>) -> u64 {
    let frame = MARK_OFFSET + BatchPosition::ROW_LEN + HEADER_LEN;
    (frame + rows.map(|len| ITEM_HEADER + len).sum::<usize>()) as u64
}

/// Empties the journals after a flush of all tables. An open engine must have found its journal when it started,
/// because only then does it write in append mode.
pub(super) fn clear(directory: &Path) -> Result<()> {
    let journals = list(directory)?;
    let Some((newest, older)) = journals.split_last() else { return Ok(()) };
    // The replay of a journal without the later ones could restore deleted rows.
    for path in older {
        std::fs::remove_file(path)?;
        File::open(directory)?.sync_all()?;
    }
    truncate(newest, 0)
}

fn truncate(path: &Path, len: usize) -> Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(len as u64)?;
    file.sync_all()
}

/// Returns whether a durable batch is lost. An incomplete last write is saved only if `spare` bytes are plenty for it.
pub(super) fn repair(directory: &Path, mark: &DirectoryMark, spare: u64) -> Result<bool> {
    let journals = list(directory)?;
    let newest = journals.last();
    let mut has_gap = false;
    for path in &journals {
        has_gap |= repair_file(directory, path, mark, Some(path) == newest, spare)?;
    }
    Ok(has_gap)
}

fn repair_file(directory: &Path, path: &Path, mark: &DirectoryMark, is_newest: bool, spare: u64) -> Result<bool> {
    let bytes = read(path)?;
    let (broken, end) = find_damage(&bytes, mark, is_newest);
    if broken.is_empty() {
        return Ok(false);
    }
    let has_gap = broken.iter().any(|part| part.end != end);
    let aside = directory.join(QUARANTINE_DIR);
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    for part in &broken {
        let (from, len) = (part.start, part.len());
        let kept = aside.join(format!("{name}.{from}"));
        let is_last = part.end == end;
        if is_last && 2 * len as u64 > spare {
            tracing::error!(journal = %path.display(), from, len, "dropped an incomplete last write");
            continue;
        }
        std::fs::create_dir_all(&aside)?;
        std::fs::write(&kept, &bytes[part.clone()])?;
        let what = if is_last { "dropped an incomplete last write" } else { "set aside a damaged write" };
        tracing::error!(journal = %path.display(), from, len, kept = %kept.display(), "{what}");
    }
    if !has_gap {
        return truncate(path, broken[0].start).map(|()| false); // a full disk has no space for a copy
    }
    let mut whole = Vec::with_capacity(end);
    let mut from = 0;
    for part in broken {
        whole.extend_from_slice(&bytes[from..part.start]);
        from = part.end;
    }
    whole.extend_from_slice(&bytes[from..end]);
    const JOURNAL_MODE: u32 = 0o666;
    replace(directory, path, &whole, JOURNAL_MODE).map(|()| has_gap)
}

/// Reads a journal up to its unused tail. A new journal is preallocated, and consists mostly of zeros.
fn read(path: &Path) -> Result<Vec<u8>> {
    const CHUNK_SIZE: usize = 1 << 20;
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    loop {
        let before = bytes.len();
        let got = (&mut file).take(CHUNK_SIZE as u64).read_to_end(&mut bytes)?;
        let is_blank = bytes[before..].iter().all(|byte| *byte == 0);
        if got == 0 {
            return Ok(bytes);
        }
        if is_blank && is_hole(&mut file, before as u64)? {
            bytes.truncate(before);
            return Ok(bytes);
        }
    }
}

/// Whether the rest of the file was never written.
fn is_hole(file: &mut File, from: u64) -> Result<bool> {
    let at = file.stream_position()?;
    let data = rustix::fs::seek(&*file, rustix::fs::SeekFrom::Data(from));
    file.seek(SeekFrom::Start(at))?;
    Ok(data == Err(rustix::io::Errno::NXIO))
}

/// Replaces a file. The new file is complete before it gets the old name.
pub(super) fn replace(directory: &Path, path: &Path, bytes: &[u8], mode: u32) -> Result<()> {
    let next: PathBuf = path.with_extension("mended");
    let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(&next)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&next, path)?;
    File::open(directory)?.sync_all()
}

/// The length without trailing zeros. A journal ends with megabytes of them, so this compares whole pages first.
pub(super) fn written_len(mut bytes: &[u8]) -> usize {
    while let Some(rest) = bytes.strip_suffix(&[0; 4096]) {
        bytes = rest;
    }
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Returns the broken parts, and the end of the written data.
fn find_damage(bytes: &[u8], mark: &DirectoryMark, is_newest: bool) -> (Vec<Range<usize>>, usize) {
    let end = written_len(bytes);
    let (mut parts, mut at): (Vec<Range<usize>>, usize) = (Vec::new(), 0);
    // The last batch before the first broken part, and whether a later one may have been confirmed.
    let (mut last_intact, mut is_synced) = (None, !is_newest);
    while at < end {
        if let Some(len) = intact_batch_len(&bytes[at..]) {
            let position = position(&bytes[at..], mark);
            if parts.is_empty() {
                last_intact = position;
            } else {
                let is_unsynced = |(last, this): (BatchPosition, BatchPosition)| this.is_unsynced_since(last);
                is_synced |= !last_intact.zip(position).is_some_and(is_unsynced);
            }
            at += len;
            continue;
        }
        let next = (at + 1..end)
            .find(|from| starts_own_batch(&bytes[*from..], mark) && intact_batch_len(&bytes[*from..]).is_some());
        let next = next.unwrap_or(end);
        parts.push(at..next);
        at = next;
    }
    let end = end.max(at);
    if !is_synced && parts.first().is_some_and(|first| has_unwritten_sector(bytes, first)) {
        parts.truncate(1);
        parts[0].end = end;
    }
    (parts, end)
}

/// A sector that missed its last write has zeros from the end of an earlier write on. Other damage may have hit a confirmed
/// batch, even if no later batch proves that.
fn has_unwritten_sector(bytes: &[u8], part: &Range<usize>) -> bool {
    let mut ends = ((part.start / SECTOR + 1) * SECTOR..=part.end).step_by(SECTOR);
    ends.any(|end| bytes[(end - SECTOR).max(part.start)..end].iter().all(|byte| *byte == 0))
}

fn position(batch: &[u8], mark: &DirectoryMark) -> Option<BatchPosition> {
    let len = from_le(batch.get(HEADER_LEN + ITEM_HEADER - 4..HEADER_LEN + ITEM_HEADER)?);
    BatchPosition::decode(batch.get(MARK_OFFSET..MARK_OFFSET + len).filter(|_| starts_own_batch(batch, mark))?)
}

/// Whether a batch of this directory begins here, complete or not.
fn starts_own_batch(bytes: &[u8], mark: &DirectoryMark) -> bool {
    bytes.first() == Some(&START) && bytes.get(MARK_OFFSET..).is_some_and(|bytes| bytes.starts_with(mark))
}

fn intact_batch_len(bytes: &[u8]) -> Option<usize> {
    let mut reader = Reader::new(bytes);
    if reader.u8().ok()? != START {
        return None;
    }
    let count = from_le(reader.take(4).ok()?);
    reader.take(8).ok()?;
    let mut at = HEADER_LEN;
    for _ in 0..count {
        let mut item = Reader::new(bytes.get(at..)?);
        at += match item.u8().ok()? {
            ITEM => {
                let fixed = item.take(20).ok()?; // type, compression, table, and three lengths
                let len = ITEM_HEADER + from_le(&fixed[10..12]) + from_le(&fixed[16..20]);
                item.take(len - ITEM_HEADER).ok()?;
                len
            }
            CLEAR => item.take(8).ok().map(|_| 9)?,
            _ => return None,
        };
    }
    let mut trailer = Reader::new(bytes.get(at..)?);
    let is_end = trailer.u8().ok()? == END;
    let checksum = trailer.take(8).ok()?;
    let is_whole =
        is_end && checksum == xxh3_64(&bytes[HEADER_LEN..at]).to_le_bytes() && trailer.take(4).ok()? == TRAILER;
    is_whole.then_some(at + 13)
}

pub(super) fn from_le(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |value, byte| value << 8 | usize::from(*byte))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::FileExt;

    use super::super::{Disk, DiskSettings};
    use super::*;
    use crate::embedded::engine::Engine;
    use crate::embedded::keys::{COMMITS, Table};

    /// Writes a batch for each letter: `d` is durable, and `b` only buffered. Then overwrites a sector of the second
    /// batch. Returns the surviving batches, and whether the store is marked stale.
    fn recover_damaged_journal(batches: &str, filling: u8) -> (Vec<u8>, bool) {
        let directory = tempfile::tempdir().unwrap();
        let settings = DiskSettings { reserve: 0, ..DiskSettings::new(directory.path().to_owned()) };
        let disk = Disk::open(&settings).unwrap();
        for (number, kind) in (1..).zip(batches.chars()) {
            let mut batch = disk.batch();
            disk.put(&mut batch, Table::Sessions, &[COMMITS], &[number]);
            disk.put(&mut batch, Table::Bodies, &[number], &[number; 3 * SECTOR]);
            disk.commit(batch, kind == 'd').unwrap();
        }
        drop(disk);
        let path = directory.path().join("0.jnl");
        let sector = read(&path).unwrap().chunks(SECTOR).position(|sector| sector == [2; SECTOR]).unwrap();
        File::options()
            .write(true)
            .open(path)
            .unwrap()
            .write_all_at(&[filling; SECTOR], (sector * SECTOR) as u64)
            .unwrap();
        let disk = Disk::open(&settings).unwrap();
        let left = (1..9).filter(|number| disk.get(Table::Bodies, &[*number]).unwrap().is_some()).collect();
        (left, disk.get(Table::Sessions, &[COMMITS]).unwrap().is_none())
    }

    #[test]
    fn gap_after_the_last_sync_only_ends_the_journal() {
        assert_eq!(recover_damaged_journal("dbb", 0), (vec![1], false));
        assert_eq!(recover_damaged_journal("dbbd", 0), (vec![1], false), "the power failed during the last sync");
    }

    #[test]
    fn gap_in_synced_batches_makes_the_copy_stale() {
        assert_eq!(recover_damaged_journal("ddb", 0), (vec![1, 3], true));
        assert_eq!(recover_damaged_journal("dbdb", 0), (vec![1, 3, 4], true));
        assert_eq!(recover_damaged_journal("dbd", 0x55), (vec![1, 3], true), "no power cut writes such bytes");
    }
}

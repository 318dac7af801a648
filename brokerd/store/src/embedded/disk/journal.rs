//! Repairs the engine's journals before the engine opens them. The engine would drop everything after the first
//! unreadable batch, and refuse to open with a wrong checksum. This module removes only the broken parts, saves them,
//! and logs them. It never changes a batch.
//!
//! Each commit waits until the previous one is durable, so a power cut breaks only the last batch. An intact batch
//! after a broken one was durable, and stays. But a message may contain bytes that look like a batch. So after a broken
//! part, only data with this directory's mark counts as a batch.

use std::fs::File;
use std::io::{Read, Result, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

use super::mark::Mark;
use crate::format::Reader;

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
const TRAILER: &[u8] = b"FJL\x03";
/// The bytes before the first item: start byte, number of items, and batch number.
const HEAD: usize = 13;
/// The bytes before the key of an item.
const ITEM_HEAD: usize = 21;
/// The position of the mark. It is the value of the first item, whose key has one byte.
const MARK_AT: usize = HEAD + ITEM_HEAD + 1;
const ASIDE: &str = "broken";

/// Returns whether a durable batch is lost.
pub(super) fn mend(directory: &Path, mark: &Mark) -> Result<bool> {
    let mut has_gap = false;
    for file in std::fs::read_dir(directory)? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "jnl") {
            has_gap |= mend_one(directory, &path, mark)?;
        }
    }
    Ok(has_gap)
}

fn mend_one(directory: &Path, path: &Path, mark: &Mark) -> Result<bool> {
    let bytes = read(path)?;
    let (broken, end) = broken(&bytes, mark);
    if broken.is_empty() {
        return Ok(false);
    }
    let has_gap = broken.iter().any(|part| part.end != end);
    let aside = directory.join(ASIDE);
    std::fs::create_dir_all(&aside)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    for part in &broken {
        let (from, len) = (part.start, part.len());
        let kept = aside.join(format!("{name}.{from}"));
        std::fs::write(&kept, &bytes[part.clone()])?;
        let is_last = part.end == end;
        let what = if is_last { "dropped an incomplete last write" } else { "set aside a damaged write" };
        tracing::error!(journal = %path.display(), from, len, kept = %kept.display(), "{what}");
    }
    let mut whole = Vec::with_capacity(end);
    let mut from = 0;
    for part in broken {
        whole.extend_from_slice(&bytes[from..part.start]);
        from = part.end;
    }
    whole.extend_from_slice(&bytes[from..end]);
    const AS_THE_ENGINE_DOES: u32 = 0o666;
    replace(directory, path, &whole, AS_THE_ENGINE_DOES).map(|()| has_gap)
}

/// Reads a journal up to its unused rest. A new journal has its full size and consists mostly of zeros.
fn read(path: &Path) -> Result<Vec<u8>> {
    const PIECE: usize = 1 << 20;
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    loop {
        let before = bytes.len();
        let got = (&mut file).take(PIECE as u64).read_to_end(&mut bytes)?;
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

/// Returns the broken parts, and the end of the written data.
fn broken(bytes: &[u8], mark: &Mark) -> (Vec<Range<usize>>, usize) {
    let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let (mut parts, mut at): (Vec<Range<usize>>, usize) = (Vec::new(), 0);
    while at < end {
        if let Some(len) = batch(&bytes[at..]) {
            at += len;
            continue;
        }
        let next = (at + 1..end).find(|from| is_marked(&bytes[*from..], mark) && batch(&bytes[*from..]).is_some());
        let next = next.unwrap_or(end);
        parts.push(at..next);
        at = next;
    }
    (parts, end.max(at))
}

/// Whether a batch of this directory begins here, complete or not.
fn is_marked(bytes: &[u8], mark: &Mark) -> bool {
    bytes.first() == Some(&START) && bytes.get(MARK_AT..).is_some_and(|bytes| bytes.starts_with(mark))
}

fn batch(bytes: &[u8]) -> Option<usize> {
    let mut reader = Reader::new(bytes);
    if reader.u8().ok()? != START {
        return None;
    }
    let count = little(reader.take(4).ok()?);
    reader.take(8).ok()?;
    let mut at = HEAD;
    for _ in 0..count {
        let mut item = Reader::new(bytes.get(at..)?);
        at += match item.u8().ok()? {
            ITEM => {
                let fixed = item.take(20).ok()?; // type, compression, table, and three lengths
                let len = ITEM_HEAD + little(&fixed[10..12]) + little(&fixed[16..20]);
                item.take(len - ITEM_HEAD).ok()?;
                len
            }
            CLEAR => item.take(8).ok().map(|_| 9)?,
            _ => return None,
        };
    }
    let mut trailer = Reader::new(bytes.get(at..)?);
    let is_end = trailer.u8().ok()? == END;
    let checksum = trailer.take(8).ok()?;
    let is_whole = is_end && checksum == xxh3_64(&bytes[HEAD..at]).to_le_bytes() && trailer.take(4).ok()? == TRAILER;
    is_whole.then_some(at + 13)
}

fn little(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |value, byte| value << 8 | usize::from(*byte))
}

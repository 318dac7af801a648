//! Writes the manifest of a table, which lists its files. The engine has no call that replaces chosen files.
//!
//! A manifest consists of named sections, their index and a trailer. Only the section `tables` changes. The file
//! `current` names the valid manifest, so a crash leaves either the old files or the new ones.

use std::io::{Error, Result};

use fjall::{AbstractTree, Keyspace};
use xxhash_rust::xxh3::xxh3_128;

use super::layout::{File, Layout, total_bytes};
use crate::embedded::disk::journal::{from_le, replace};
use crate::format::Reader;

const INDEX_MAGIC: &[u8] = b"TOC!";
/// With version 1, and the checksum type.
const TRAILER_MAGIC: &[u8] = b"SFA!\x01\x00";
const TRAILER_LEN: usize = 38;
const CHECKSUM_TYPE: u8 = 0;
const LEVELS: usize = 7;
/// The engine compacts its whole first level at once, so larger or more runs get a level of their own.
const MAX_FIRST_LEVEL_BYTES: u64 = 256 << 20;
const MAX_FIRST_LEVEL_RUNS: usize = 16;
const FILE_MODE: u32 = 0o666;

/// The engine must be closed before it changes the table again.
pub(super) fn write(table: &Keyspace, layout: &Layout) -> Result<()> {
    let directory = table.path();
    let version = table.tree.current_version();
    let old = std::fs::read(directory.join(format!("v{}", version.id())))?;
    // If another version of the engine has another format, nothing may be written.
    let mut runs = Layout::of(table).runs.into_iter();
    let levels: Vec<Vec<_>> = version.iter_levels().map(|level| runs.by_ref().take(level.len()).collect()).collect();
    let unknown = || Error::other(format!("the manifest in `{}` has an unknown format", directory.display()));
    if levels.len() != LEVELS || with_levels(&old, &levels).as_ref() != Some(&old) {
        return Err(unknown());
    }
    let new = with_levels(&old, &assign_levels(layout)).ok_or_else(unknown)?;
    let id = version.id() + 1;
    replace(directory, &directory.join(format!("v{id}")), &new, FILE_MODE)?;
    let current = [&id.to_le_bytes()[..], &xxh3_128(&new).to_le_bytes(), &[CHECKSUM_TYPE]].concat();
    replace(directory, &directory.join("current"), &current, FILE_MODE)
}

/// Only the first level may have several runs.
fn assign_levels(layout: &Layout) -> Vec<Vec<Vec<File>>> {
    let mut levels = vec![Vec::new(); LEVELS];
    let mut rest = layout.runs.clone();
    for level in levels[1..].iter_mut().rev() {
        level.extend(rest.pop());
        let bytes: u64 = rest.iter().map(|run| total_bytes(run)).sum();
        if bytes <= MAX_FIRST_LEVEL_BYTES && rest.len() <= MAX_FIRST_LEVEL_RUNS {
            break;
        }
    }
    levels[0] = rest;
    levels
}

fn encode_levels(levels: &[Vec<Vec<File>>], out: &mut Vec<u8>) -> Option<()> {
    out.push(u8::try_from(levels.len()).ok()?);
    for level in levels {
        out.push(u8::try_from(level.len()).ok()?);
        for run in level {
            out.extend(u32::try_from(run.len()).ok()?.to_le_bytes());
            for file in run {
                out.extend(file.id.to_le_bytes());
                out.push(CHECKSUM_TYPE);
                out.extend(file.checksum.to_le_bytes());
                out.extend(file.global_seqno.to_le_bytes());
            }
        }
    }
    Some(())
}

/// A copy of a manifest with other files.
fn with_levels(old: &[u8], levels: &[Vec<Vec<File>>]) -> Option<Vec<u8>> {
    let trailer = old.last_chunk::<TRAILER_LEN>()?.strip_prefix(TRAILER_MAGIC)?;
    let mut old_index = Reader::new(old.get(from_le(&trailer[16..24])..)?.strip_prefix(INDEX_MAGIC)?);
    let count = old_index.take(4).ok()?;
    let mut index = [INDEX_MAGIC, count].concat();
    let mut new = Vec::new();
    for _ in 0..from_le(count) {
        let position = from_le(old_index.take(8).ok()?);
        let len = from_le(old_index.take(8).ok()?);
        let name_len = old_index.take(2).ok()?;
        let name = old_index.take(from_le(name_len)).ok()?;
        let start = new.len();
        if name == b"tables" {
            encode_levels(levels, &mut new)?;
        } else {
            new.extend(old.get(position..)?.get(..len)?);
        }
        index.extend((start as u64).to_le_bytes());
        index.extend(((new.len() - start) as u64).to_le_bytes());
        index.extend(name_len);
        index.extend(name);
    }
    let index_position = new.len() as u64;
    new.extend(&index);
    new.extend(TRAILER_MAGIC);
    new.extend(xxh3_128(&index).to_le_bytes());
    new.extend(index_position.to_le_bytes());
    new.extend((index.len() as u64).to_le_bytes());
    Some(new)
}

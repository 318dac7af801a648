//! Rewrites the engine's files after a failed sync. Linux reports such a failure only once, and then treats the pages
//! as written. A later sync would succeed without them, and a power cut could lose acknowledged changes. The content of
//! the files does not change.

use std::fs::File;
use std::io::{Read, Result, Seek, SeekFrom, Write};
use std::path::Path;

/// The tables need no rewrite. The engine never changes them, and uses none whose sync has failed.
const TABLES_DIR: &str = "tables";
const CHUNK_SIZE: usize = 1 << 20;

pub(super) fn rewrite_dir(directory: &Path) -> Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let (path, kind) = (entry.path(), entry.file_type()?);
        if kind.is_file() {
            rewrite_file(&path)?;
        } else if kind.is_dir() && entry.file_name() != TABLES_DIR {
            rewrite_dir(&path)?;
        }
    }
    File::open(directory)?.sync_all()
}

/// Writes each chunk over itself, so that its pages become dirty again. This takes no additional space.
fn rewrite_file(path: &Path) -> Result<()> {
    let mut file = File::options().read(true).write(true).open(path)?;
    let (mut piece, mut at) = (vec![0; CHUNK_SIZE], 0);
    loop {
        let read = file.read(&mut piece)?;
        if read == 0 {
            return file.sync_all();
        }
        // The rest of a journal is a hole, which must remain.
        let written = super::journal::written_len(&piece[..read]);
        if written > 0 {
            file.seek(SeekFrom::Start(at))?;
            file.write_all(&piece[..written])?;
        }
        at += read as u64;
        file.seek(SeekFrom::Start(at))?;
    }
}

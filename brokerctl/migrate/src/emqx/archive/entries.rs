//! Reads the files of a tar.gz one after the other, within limits.

use std::cell::Cell;
use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use flate2::read::MultiGzDecoder;
use tar::EntryType;

pub(super) const META: &str = "META.hocon";
pub(super) const CONFIG: &str = "cluster.hocon";
/// The folder of the tables.
pub(super) const TABLES: &str = "mnesia/";

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const MAX_ENTRIES: usize = 10_000;
const MAX_NAME_LEN: usize = 1024;
/// An archive may unpack to this size, plus [`MAX_RATIO`] times its own. Tables of users shrink to about a third.
const BASE_SIZE: u64 = 256 << 20;
const MAX_RATIO: u64 = 200;
/// The bytes between two files. The crate `tar` holds long names and extended headers in memory.
const MAX_HEADERS: u64 = 1 << 20;
const BLOCK: u64 = 512;

const DAMAGED: &str = "is truncated or damaged: copy it again, or repeat `emqx ctl data export`";
const FOREIGN: &str = "is not an archive of `emqx ctl data export`";

/// Whether the file is compressed with gzip, whatever its name.
pub fn is_archive(path: &Path) -> bool {
    let mut start = [0; 2];
    // Opening a named pipe could block.
    path.is_file() && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == GZIP_MAGIC
}

pub(super) enum ReadError {
    Io(io::Error),
    /// What is wrong with the content.
    Invalid(String),
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Fails when it has read `allowed` bytes.
struct Limited<'a, R> {
    inner: R,
    allowed: &'a Cell<u64>,
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        let rest = self.allowed.get().checked_sub(count as u64).ok_or(io::ErrorKind::InvalidData)?;
        self.allowed.set(rest);
        Ok(count)
    }
}

/// Calls `visit` with the name of each file below the archive's folder, its size and its content. An error is a sentence
/// whose subject is the archive.
pub(super) fn for_each_file(
    path: &Path,
    visit: impl FnMut(&str, u64, &mut dyn Read) -> Result<(), ReadError>,
) -> Result<(), String> {
    read_files(path, visit).map_err(|error| match error {
        ReadError::Io(error) if error.raw_os_error().is_some() => format!("cannot be read: {error}"),
        ReadError::Io(_) => DAMAGED.to_owned(),
        ReadError::Invalid(why) => why,
    })
}

fn read_files(
    path: &Path,
    mut visit: impl FnMut(&str, u64, &mut dyn Read) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let file = File::open(path)?;
    let max_size = file.metadata()?.len().saturating_mul(MAX_RATIO).saturating_add(BASE_SIZE);
    let allowed = Cell::new(MAX_HEADERS);
    let inner = BufReader::with_capacity(64 << 10, MultiGzDecoder::new(file));
    let mut archive = tar::Archive::new(Limited { inner, allowed: &allowed });
    let (mut names, mut total) = (HashSet::new(), 0_u64);
    for (number, entry) in archive.entries()?.enumerate() {
        let mut entry = match entry {
            // The crate reports a bad header with this kind.
            Err(error) if number == 0 && error.kind() == io::ErrorKind::Other => return Err(foreign("it is no tar")),
            entry => entry?,
        };
        let (name, size) = (inner_name(&entry.path_bytes()), entry.size());
        total = total.saturating_add(size).saturating_add(MAX_HEADERS - allowed.get());
        if number == MAX_ENTRIES || name.len() > MAX_NAME_LEN {
            return Err(foreign(&format!("it has more than {MAX_ENTRIES} files, or a very long name")));
        }
        if total > max_size {
            return Err(ReadError::Invalid(format!(
                "is too large: it unpacks to more than {} MiB. Leave out the retained messages, and repeat the export",
                max_size >> 20
            )));
        }
        allowed.set(size);
        let kind = entry.header().entry_type();
        let mut content = (&mut entry).take(size);
        match kind {
            EntryType::Regular if names.insert(name.clone()) => visit(&name, size, &mut content)?,
            EntryType::Regular => return Err(foreign(&format!("it has `{name}` twice"))),
            EntryType::Directory | EntryType::XGlobalHeader => {}
            _ => return Err(foreign(&format!("`{name}` is a link or a special file"))),
        }
        io::copy(&mut content, &mut io::sink())?;
        if content.limit() > 0 {
            return Err(ReadError::Invalid(DAMAGED.into()));
        }
        allowed.set(MAX_HEADERS);
    }
    // A tar ends with two empty blocks, and the checksum of gzip follows them.
    if io::copy(&mut archive.into_inner(), &mut io::sink())? < BLOCK {
        return Err(ReadError::Invalid(DAMAGED.into()));
    }
    if names.contains(META) { Ok(()) } else { Err(foreign(&format!("it has no {META}"))) }
}

fn foreign(why: &str) -> ReadError {
    ReadError::Invalid(format!("{FOREIGN}: {why}"))
}

/// The name without the folder that holds everything. It is only compared and printed.
fn inner_name(path: &[u8]) -> String {
    let path = String::from_utf8_lossy(path);
    let path = path.trim_start_matches("./");
    match path.split_once('/') {
        Some((_, rest)) if !path.starts_with(TABLES) => rest.to_owned(),
        _ => path.to_owned(),
    }
}

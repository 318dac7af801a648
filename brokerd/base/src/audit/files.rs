//! The files of the audit log, with one JSON object per line. The size and the number of files are limited, and the
//! oldest one is deleted. Only the requested page is held in memory.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::Change;

const MAX_FILE_SIZE: u64 = 8 << 20;
const MAX_FILES: usize = 10;
/// No line is that long, because text from users is truncated first.
const PAGE_BYTES: u64 = 256 << 10;
const EXTENSION: &str = "jsonl";

/// A change, with a readable time for people who open the file.
#[derive(Serialize)]
struct Line<'a> {
    time: String,
    #[serde(flatten)]
    change: &'a Change,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// In the order in which they were logged.
    pub rows: Vec<Change>,
    /// Where the next page begins; `None` on the last one.
    pub next: Option<String>,
}

fn file_numbers(directory: &Path) -> io::Result<Vec<u64>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let number = |path: PathBuf| {
        let is_ours = path.extension().is_some_and(|ending| ending == EXTENSION);
        path.file_stem().filter(|_| is_ours)?.to_str()?.parse().ok()
    };
    let mut numbers: Vec<u64> = entries.filter_map(|entry| number(entry.ok()?.path())).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

fn path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:06}.{EXTENSION}"))
}

pub(super) struct Writer {
    directory: PathBuf,
    /// The file, its number and its length.
    open: Option<(File, u64, u64)>,
    max_size: u64,
}

impl Writer {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), open: None, max_size: MAX_FILE_SIZE }
    }

    /// Writes a change to the disk. After an error, the next write opens the file again.
    pub(super) fn write(&mut self, change: &Change) -> io::Result<()> {
        let mut line = serde_json::to_vec(&Line { time: proto::time::rfc3339(change.at), change })?;
        line.push(b'\n');
        let (mut file, number, length) = match self.open.take() {
            Some((_, number, length)) if length + line.len() as u64 > self.max_size => self.open_file(number + 1)?,
            Some(open) => open,
            None => self.open_last()?,
        };
        file.write_all(&line)?;
        file.sync_data()?;
        self.open = Some((file, number, length + line.len() as u64));
        Ok(())
    }

    fn open_last(&self) -> io::Result<(File, u64, u64)> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let last = file_numbers(&self.directory)?.last().copied().unwrap_or(1);
        let (mut file, number, length) = self.open_file(last)?;
        if length == 0 {
            return Ok((file, number, length));
        }
        file.write_all(b"\n")?; // a crash or a full disk may have cut the last line
        Ok((file, number, length + 1))
    }

    fn open_file(&self, number: u64) -> io::Result<(File, u64, u64)> {
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path(&self.directory, number))?;
        let length = file.metadata()?.len();
        let numbers = file_numbers(&self.directory)?;
        for old in numbers.iter().rev().skip(MAX_FILES) {
            fs::remove_file(path(&self.directory, *old))?;
        }
        Ok((file, number, length))
    }
}

pub(super) fn read(directory: &Path, after: Option<&str>, rows: usize) -> io::Result<Page> {
    let wrong = || io::Error::new(io::ErrorKind::InvalidInput, "not a place in this log");
    let place = |text: &str| text.split_once(':').and_then(|(file, at)| Some((file.parse().ok()?, at.parse().ok()?)));
    let (mut number, mut from): (u64, u64) = match after {
        Some(text) => place(text).ok_or_else(wrong)?,
        None => (0, 0),
    };
    let numbers = file_numbers(directory)?;
    let Some(found) = numbers.iter().copied().find(|one| *one >= number) else { return Ok(Page::default()) };
    if found != number {
        (number, from) = (found, 0); // the oldest file was deleted meanwhile
    }
    let mut file = File::open(path(directory, number))?;
    file.seek(SeekFrom::Start(from))?;
    let mut bytes = Vec::new();
    file.take(PAGE_BYTES).read_to_end(&mut bytes)?;
    let (mut page, mut looked) = (Page::default(), 0);
    for line in bytes.split_inclusive(|byte| *byte == b'\n').take_while(|line| line.ends_with(b"\n")) {
        if page.rows.len() == rows {
            break;
        }
        looked += line.len() as u64;
        page.rows.extend(serde_json::from_slice::<Change>(line)); // skips incomplete lines
    }
    if looked == 0 && bytes.len() as u64 == PAGE_BYTES {
        looked = PAGE_BYTES; // none of our lines is that long
    }
    let is_last = numbers.last() == Some(&number);
    page.next = match looked {
        0 if is_last => None,
        0 => Some(format!("{}:0", number + 1)),
        _ => Some(format!("{number}:{}", from.saturating_add(looked))),
    };
    Ok(page)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn change(at: u64) -> Change {
        Change { at, who: "ann \u{2028}\n".into(), action: "clients kick".into(), ..Change::default() }
    }

    fn read_all(directory: &Path, rows: usize) -> Vec<u64> {
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let page = read(directory, after.as_deref(), rows).unwrap();
            found.extend(page.rows.iter().map(|change| change.at));
            after = page.next;
            if after.is_none() {
                return found;
            }
        }
    }

    #[test]
    fn rotated_files_are_read_as_one_log() {
        let home = tempfile::tempdir().unwrap();
        let mut writer = Writer { max_size: 1000, ..Writer::new(home.path()) };
        (0..400).for_each(|at| writer.write(&change(at)).unwrap());
        assert_eq!(file_numbers(home.path()).unwrap().len(), MAX_FILES);
        let kept = read_all(home.path(), 1);
        assert!(kept.len() > 40 && kept.len() < 100, "{}", kept.len());
        assert_eq!(kept, (400 - kept.len() as u64..400).collect::<Vec<_>>());
        assert_eq!(read_all(home.path(), 7), kept);
    }

    #[test]
    fn truncated_line_spares_other_lines() {
        let home = tempfile::tempdir().unwrap();
        Writer::new(home.path()).write(&change(1)).unwrap();
        let path = path(home.path(), 1);
        let mut file = OpenOptions::new().append(true).open(path).unwrap();
        file.write_all(b"{\"at\":7,\"who\":\"an").unwrap();
        assert_eq!(read_all(home.path(), 10), [1]);
        Writer::new(home.path()).write(&change(2)).unwrap();
        assert_eq!(read_all(home.path(), 10), [1, 2]);
    }

    #[test]
    fn invalid_cursor_is_refused() {
        let home = tempfile::tempdir().unwrap();
        for junk in ["", "1", "a:b", "1:-1"] {
            assert!(read(home.path(), Some(junk), 1).is_err(), "{junk}");
        }
        assert_eq!(read(home.path(), Some("18446744073709551615:1"), 1).unwrap(), Page::default());
    }
}

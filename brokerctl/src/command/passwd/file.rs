//! Edits the lines of a password file. Replaces the file atomically, so that a broker never reads half of it. Keeps all
//! other lines, but removes a byte order mark and carriage returns.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::failure::Failure;

/// The broker reads no larger file.
const MAX_FILE_SIZE: u64 = 256 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Change {
    Added,
    Changed,
    Deleted,
}

pub(super) fn edit(path: &Path, user: &str, line: Option<&str>) -> Result<Change, Failure> {
    let failed = |error: io::Error| Failure::Failed(format!("`{}`: {error}", path.display()));
    // Replace the target of a symbolic link, not the link.
    let path = match path.canonicalize() {
        Ok(real) => real,
        Err(error) if error.kind() == io::ErrorKind::NotFound => path.to_owned(),
        Err(error) => return Err(failed(error)),
    };
    let new = TempFile::create(&path).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Failure::Failed(format!(
            "`{}` exists: wait for the other brokerctl to finish, or delete this file if none is running",
            TempFile::path_for(&path).display()
        )),
        _ => failed(error),
    })?;
    let (text, old) = match File::open(&path) {
        Ok(file) => {
            let text = files::read_from(&file, MAX_FILE_SIZE).and_then(files::decode);
            let text = text.map_err(|why| Failure::Failed(format!("`{}` {why}", path.display())))?;
            (text, Some(file.metadata().map_err(failed)?))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => (String::new(), None),
        Err(error) => return Err(failed(error)),
    };
    let (text, change) = apply_edit(&text, user, line)?;
    new.replace(&path, &text, old).map_err(failed)?;
    Ok(change)
}

fn apply_edit(text: &str, user: &str, line: Option<&str>) -> Result<(String, Change), Failure> {
    let is_of_user = |line: &str| line.split_once(':').is_some_and(|(name, _)| name.trim_end() == user);
    let places: Vec<usize> =
        files::lines(text).filter(|(_, line)| is_of_user(line)).map(|(line, _)| line - 1).collect();
    let mut lines: Vec<&str> = text.lines().collect();
    let change = match (places.as_slice(), line) {
        ([], Some(line)) => {
            lines.push(line);
            Change::Added
        }
        ([place], Some(line)) => {
            lines[*place] = line;
            Change::Changed
        }
        ([place], None) => {
            lines.remove(*place);
            Change::Deleted
        }
        ([], None) => return Err(Failure::NotFound(format!("there is no user `{user}`"))),
        ([first, second, ..], _) => {
            let (first, second) = (first + 1, second + 1);
            return Err(Failure::Failed(format!("user `{user}` appears twice, in lines {first} and {second}")));
        }
    };
    Ok((lines.iter().flat_map(|line| [line, "\n"]).collect(), change))
}

/// The new file. Its existence locks out other edits. Deleted on drop.
struct TempFile {
    file: File,
    path: PathBuf,
}

impl TempFile {
    fn path_for(path: &Path) -> PathBuf {
        let mut name = path.as_os_str().to_owned();
        name.push(".new");
        name.into()
    }

    fn create(path: &Path) -> io::Result<Self> {
        let new = Self::path_for(path);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
        Ok(Self { file, path: new })
    }

    /// Keeps owner and mode of the old file, so that the broker can still read it.
    fn replace(mut self, path: &Path, text: &str, old: Option<std::fs::Metadata>) -> io::Result<()> {
        if let Some(old) = old {
            let new = self.file.metadata()?;
            if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
                fchown(&self.file, Some(old.uid()), Some(old.gid()))?;
            }
            self.file.set_permissions(Permissions::from_mode(old.mode() & 0o7777))?;
        }
        self.file.write_all(text.as_bytes())?;
        self.file.sync_all()?;
        std::fs::rename(&self.path, path)?;
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(dir)?.sync_all()
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path); // already gone after the rename
    }
}

//! The new directory for the files. Existing files stay as they are.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::error::Error;

pub(super) struct Directory {
    /// Absolute.
    pub(super) path: PathBuf,
}

impl Directory {
    /// Refuses a directory with content. Does not create it yet.
    pub(super) fn check(path: &Path) -> Result<Self, Error> {
        let failed = |error: io::Error| Error::Failed(format!("`{}`: {error}", path.display()));
        match std::fs::read_dir(path).map(|mut entries| entries.next().is_some()) {
            Ok(true) => {
                let why = "is not empty: choose a new directory";
                return Err(Error::Failed(format!("`{}` {why}", path.display())));
            }
            Ok(false) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(failed(error)),
        }
        Ok(Self { path: std::path::absolute(path).map_err(failed)? })
    }

    pub(super) fn write(&self, name: &str, text: &str, mode: u32) -> Result<(), Error> {
        let path = self.path.join(name);
        let write = || {
            std::fs::create_dir_all(&self.path)?;
            let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        write().map_err(|error: io::Error| Error::Failed(format!("`{}`: {error}", path.display())))
    }
}

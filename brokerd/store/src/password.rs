//! The password of a server. Its file is read for each connection, because rotation replaces it.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;

pub(crate) struct Password {
    file: Option<PathBuf>,
    last: Mutex<Option<String>>,
}

impl Password {
    pub(crate) fn new(first: Option<&str>, file: Option<&Path>) -> Self {
        Self { file: file.map(Path::to_owned), last: first.map(str::to_owned).into() }
    }

    /// Reads the password, which blocks briefly. Uses the last valid one while the file is missing or invalid.
    pub(crate) fn current(&self) -> Option<String> {
        if let Some(path) = &self.file {
            match files::read_secret(path, files::Others::Nothing) {
                Ok(password) => *self.last.lock() = Some(password),
                Err(why) => {
                    tracing::warn!(file = %path.display(), why, "cannot read the store's password: using the last one");
                }
            }
        }
        self.last.lock().clone()
    }
}

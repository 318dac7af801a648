//! Reads the password file and the ACL file. Errors name the key, the file and the line.

use std::path::{Path, PathBuf};

use brokerd_config::printable;
use files::Others;

/// Enough for two million users.
const MAX_PASSWORD_FILE_SIZE: u64 = 256 << 20;
const MAX_ACL_FILE_SIZE: u64 = 16 << 20;

const PASSWORD_FILE_KEY: &str = "auth.password_file";
const ACL_FILE_KEY: &str = "auth.acl_file";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub(super) struct BadLine {
    /// Counted from 1.
    pub(super) line: usize,
    pub(super) why: String,
}

#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("`{key}` = `{}`: {}", printable(&path.to_string_lossy()), printable(why))]
    File {
        /// The key that names the file.
        key: &'static str,
        path: PathBuf,
        /// Includes the line, if one line is invalid.
        why: String,
    },
    #[error("[{section}]: {}", printable(why))]
    Backend { section: &'static str, why: String },
    #[error("the system provides no random numbers")]
    NoRandomness,
}

/// How a reload handles an unusable file.
pub(super) enum OnBadFile {
    Fail,
    /// The source of that file stays unchanged. Holds the first error.
    Skip(Option<AccessError>),
}

impl OnBadFile {
    pub(super) fn or_previous<T>(&mut self, new: Result<T, AccessError>, former: Option<T>) -> Result<T, AccessError> {
        match (new, former, self) {
            (Err(error), Some(former), Self::Skip(first)) => {
                tracing::error!(%error, "cannot reload a file: keeping its old contents");
                first.get_or_insert(error);
                Ok(former)
            }
            (new, ..) => new,
        }
    }
}

pub(super) fn read_passwords<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, BadLine>) -> Result<T, AccessError> {
    read(PASSWORD_FILE_KEY, path, MAX_PASSWORD_FILE_SIZE, Others::Nothing, parse)
}

pub(super) fn read_acl<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, BadLine>) -> Result<T, AccessError> {
    read(ACL_FILE_KEY, path, MAX_ACL_FILE_SIZE, Others::Read, parse)
}

/// An error for a line that is valid on its own, but not in this configuration.
pub(super) fn rule_error(path: &Path, line: usize, why: &str) -> AccessError {
    AccessError::File { key: ACL_FILE_KEY, path: path.to_owned(), why: BadLine { line, why: why.into() }.to_string() }
}

fn read<T>(
    key: &'static str,
    path: &Path,
    largest: u64,
    others: Others,
    parse: impl FnOnce(&str) -> Result<T, BadLine>,
) -> Result<T, AccessError> {
    let text = files::read_text(path, largest, others).map_err(|why| {
        let makes = format!("{why}: create it with `brokerctl passwd {} NAME`", path.display());
        if key == PASSWORD_FILE_KEY && !path.exists() { makes } else { why }
    });
    let parsed = text.and_then(|text| parse(&text).map_err(|bad| bad.to_string()));
    parsed.map_err(|why| AccessError::File { key, path: path.to_owned(), why })
}

//! Reads the password file and the ACL file. Errors name the key, the file and the line.

use std::path::{Path, PathBuf};

use brokerd_config::printable;
use files::Others;

/// Enough for two million users.
const LARGEST_PASSWORDS: u64 = 256 << 20;
const LARGEST_ACL: u64 = 16 << 20;

const PASSWORDS: &str = "auth.password_file";
const ACL: &str = "auth.acl_file";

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
pub(super) enum BadFiles {
    Fail,
    /// The source of that file stays unchanged. Holds the first error.
    Skip(Option<AccessError>),
}

impl BadFiles {
    pub(super) fn or_former<T>(&mut self, new: Result<T, AccessError>, former: Option<T>) -> Result<T, AccessError> {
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
    read(PASSWORDS, path, LARGEST_PASSWORDS, Others::Nothing, parse)
}

pub(super) fn read_acl<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, BadLine>) -> Result<T, AccessError> {
    read(ACL, path, LARGEST_ACL, Others::Read, parse)
}

/// An error for a line that is valid on its own, but not in this configuration.
pub(super) fn wrong_rule(path: &Path, line: usize, why: &str) -> AccessError {
    AccessError::File { key: ACL, path: path.to_owned(), why: BadLine { line, why: why.into() }.to_string() }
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
        if key == PASSWORDS && !path.exists() { makes } else { why }
    });
    let parsed = text.and_then(|text| parse(&text).map_err(|bad| bad.to_string()));
    parsed.map_err(|why| AccessError::File { key, path: path.to_owned(), why })
}

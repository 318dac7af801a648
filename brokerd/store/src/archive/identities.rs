//! The built-in user database in an archive. This crate copies the rows without decoding them.

use std::path::Path;

use super::export::{PartRequest, write_header};
use super::frame::Frame;
use super::read::Records;
use super::{ArchiveError, Contents};

pub type Identity = (Box<str>, Vec<u8>);

/// Returns one chunk of a part that contains only user rows. `count` is the number of rows in earlier chunks; `None`
/// starts the part. `is_last` ends the part.
#[must_use]
pub fn export_identities(wanted: &PartRequest, count: Option<u64>, rows: Vec<Identity>, is_last: bool) -> Vec<u8> {
    let mut out = Vec::new();
    if count.is_none() {
        write_header(wanted, &mut out);
    }
    let identities = count.unwrap_or_default() + rows.len() as u64;
    for (key, row) in rows {
        Frame::Identity { key, row }.encode(&mut out);
    }
    if is_last {
        Frame::End(Contents { identities, ..Contents::default() }).encode(&mut out);
    }
    out
}

/// Reads the rows of a checked archive. Blocks.
///
/// # Errors
/// The file cannot be read.
pub fn identities(path: &Path) -> Result<impl Iterator<Item = Result<Identity, ArchiveError>>, ArchiveError> {
    let mut records = Records::open(path)?;
    Ok(std::iter::from_fn(move || {
        loop {
            match records.next() {
                Ok(Some(Frame::Identity { key, row })) => return Some(Ok((key, row))),
                Ok(Some(_)) => {}
                Ok(None) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
    }))
}

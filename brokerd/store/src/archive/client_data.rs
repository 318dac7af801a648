//! Reads what clients have in an archive, without applying it.

use std::path::Path;

use super::ArchiveError;
use super::frame::Frame;
use super::read::Records;
use crate::{Delayed, Retained, SessionRecord};

pub enum ClientData {
    Session(Box<SessionRecord>),
    Retained(Retained),
    Delayed(Box<Delayed>),
}

/// Reads a checked archive. Blocks.
///
/// # Errors
/// The archive cannot be read.
pub fn client_data(path: &Path) -> Result<impl Iterator<Item = Result<ClientData, ArchiveError>>, ArchiveError> {
    let mut records = Records::open(path)?;
    let select = |frame| match frame {
        Frame::Session { record, .. } => Some(ClientData::Session(record)),
        Frame::Retained(retained) => Some(ClientData::Retained(retained)),
        Frame::Delayed(delayed) => Some(ClientData::Delayed(delayed)),
        Frame::Head(_) | Frame::Entry { .. } | Frame::Identity { .. } | Frame::End(_) => None,
    };
    Ok(std::iter::from_fn(move || records.next().transpose()).filter_map(move |frame| frame.map(select).transpose()))
}

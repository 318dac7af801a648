//! The users and rules parsed from a file of another broker.

use proto::admin::ImportedIdentity;

#[derive(Debug, PartialEq)]
pub(crate) struct One {
    pub(crate) place: String,
    pub(crate) row: ImportedIdentity,
    /// In plain text until it is hashed.
    pub(crate) password: Option<String>,
}

impl One {
    pub(crate) const fn new(place: String, row: ImportedIdentity) -> Self {
        Self { place, row, password: None }
    }
}

#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) users: Vec<One>,
    pub(super) groups: Vec<One>,
    /// Rules of client ids.
    pub(super) clients: Vec<One>,
    pub(super) everybody: Vec<One>,
    /// Each starts with its location in the file.
    pub(super) mistakes: Vec<String>,
    /// Differences from the other broker.
    pub(super) notes: Vec<String>,
}

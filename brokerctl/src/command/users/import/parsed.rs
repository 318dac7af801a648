//! The users and rules parsed from a file of another broker.

use proto::admin::{IdentityAbout, ImportedIdentity};

#[derive(Debug, PartialEq)]
pub(crate) struct ImportEntry {
    pub(crate) place: String,
    pub(crate) row: ImportedIdentity,
    /// In plain text until it is hashed.
    pub(crate) password: Option<String>,
}

impl ImportEntry {
    pub(crate) const fn new(place: String, row: ImportedIdentity) -> Self {
        Self { place, row, password: None }
    }

    /// The bytes of the parts that can be long.
    pub(super) fn size(&self) -> usize {
        let rules = self.row.about.iter().flat_map(|about| &about.rules);
        let password = self.password.as_ref().map_or(0, String::len);
        self.row.name.len() + self.row.hash.len() + password + rules.map(|rule| rule.len() + 3).sum::<usize>()
    }

    /// A group, a client id or all clients, with their rules.
    pub(super) fn with_rules(place: String, name: &str, rules: Vec<String>) -> Self {
        let about = Some(IdentityAbout { rules, ..IdentityAbout::default() });
        Self::new(place, ImportedIdentity { name: name.into(), about, ..ImportedIdentity::default() })
    }
}

#[derive(Debug, Default)]
pub(super) struct ParsedImport {
    pub(super) users: Vec<ImportEntry>,
    /// The location and the name of each user that the file says is no superuser.
    pub(super) ordinary_users: Vec<(String, String)>,
    pub(super) groups: Vec<ImportEntry>,
    /// Rules of client ids.
    pub(super) clients: Vec<ImportEntry>,
    pub(super) all_clients: Vec<ImportEntry>,
    /// Each starts with its location in the file.
    pub(super) errors: Vec<String>,
    /// Differences from the other broker.
    pub(super) notes: Vec<String>,
}

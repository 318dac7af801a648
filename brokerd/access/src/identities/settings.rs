//! The rows of the stored configuration. They have a table of their own, which keeps their secrets out of most
//! people's backups.

use super::{About, Identities, Key, Kind, Row, Stamp, VERSION, table};

/// In an archive, this tells a row from those of the user database. A stored format.
const ARCHIVE_LETTER: char = 'S';
/// All rows have the same, so that the later edit wins even if two nodes have created the row.
const MADE: Stamp = Stamp { hlc: 1, node: 0 };

#[must_use]
pub fn to_archive_key(key: &str) -> Box<str> {
    format!("{ARCHIVE_LETTER}{}", key.strip_prefix(Kind::Setting.letter()).unwrap_or(key)).into()
}

/// `None` for a row of another table.
#[must_use]
pub fn from_archive_key(key: &str) -> Option<Box<str>> {
    Some(format!("{}{}", Kind::Setting.letter(), key.strip_prefix(ARCHIVE_LETTER)?).into())
}

pub fn write(row: &mut Row, stamp: Stamp, definition: String) {
    let about = Some(About { definition, ..About::default() });
    *row = Row { version: VERSION, made: Some(MADE), edited: Some(stamp), about, ..Row::default() };
}

#[must_use]
pub fn read(table: &Identities, name: &str) -> Option<String> {
    Some(table.get(&Key::new(Kind::Setting, name).ok()?)?.about?.definition)
}

/// The names and definitions of the first rows after `after` whose names begin with `prefix`.
#[must_use]
pub fn page(table: &Identities, prefix: &str, after: &str, limit: usize) -> Vec<(String, String)> {
    let text = |name: &str| super::key::key_text(Kind::Setting, "", name);
    let row = |(key, row)| {
        let definition = table::decode(row).about.map(|about| about.definition);
        Some((Key::from_text(key)?.name.into(), definition.unwrap_or_default()))
    };
    table.0.table.read().scan_prefix(&text(prefix), &text(after)).filter_map(row).take(limit).collect()
}

/// Completes when these rows are on the disk.
///
/// # Errors
/// If the disk refuses them. The write is then repeated in the background.
pub async fn persist<'n>(table: &Identities, names: impl Iterator<Item = &'n str>) -> Result<(), store::StoreError> {
    let keys: Vec<String> = names.map(|name| super::key::key_text(Kind::Setting, "", name)).collect();
    table.persist(&keys).await
}

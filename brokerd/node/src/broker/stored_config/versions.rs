//! The row of one unit: its current version, and a few earlier ones.
//! docs/contributing/store-format.md

use brokerd_access::identities::{Identities, settings};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// With values of [`MAX_VALUE_BYTES`], a row still fits into one message between nodes.
const MAX_VERSIONS: usize = 6;
pub(super) const MAX_VALUE_BYTES: usize = 32 << 10;
/// The rows to read while the table is locked.
const PAGE_SIZE: usize = 1000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Version {
    /// Counted from 1. Both sides of a network partition can use the same number.
    pub(super) number: u64,
    /// The time of the hybrid clock, in microseconds.
    pub(super) id: u64,
    pub(super) author: String,
    /// `None` if this version has removed the unit.
    pub(super) value: Option<Json>,
    /// Whether this removal has deleted the messages of the bridge or history too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) deletes_data: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Versions {
    /// The id of the version that has created the unit.
    pub(super) since: u64,
    /// The newest first.
    pub(super) versions: Vec<Version>,
}

impl Versions {
    pub(super) fn read(table: &Identities, unit: &str) -> Self {
        settings::read(table, unit).as_deref().map(Self::parse).unwrap_or_default()
    }

    /// All units with this prefix after `after`, also the removed ones.
    pub(super) fn scan<'t>(
        table: &'t Identities,
        prefix: &'t str,
        after: &str,
    ) -> impl Iterator<Item = (String, Self)> + 't {
        let mut last = after.to_owned();
        let next_page = move || {
            let page = settings::page(table, prefix, &last, PAGE_SIZE);
            last.clone_from(&page.last()?.0);
            Some(page)
        };
        std::iter::from_fn(next_page).flatten().map(|(unit, text)| (unit, Self::parse(&text)))
    }

    /// An unreadable row has a value that no unit accepts, so that an alarm names it and it can be removed.
    pub(super) fn parse(text: &str) -> Self {
        let unreadable = Version { value: Some(Json::Null), ..Version::default() };
        serde_json::from_str(text).unwrap_or(Self { since: 0, versions: vec![unreadable] })
    }

    pub(super) fn value(&self) -> Option<&Json> {
        self.versions.first()?.value.as_ref()
    }

    /// 0 if the unit was never stored.
    pub(super) fn id(&self) -> u64 {
        self.versions.first().map_or(0, |current| current.id)
    }

    pub(super) fn number(&self) -> u64 {
        self.versions.first().map_or(0, |current| current.number)
    }

    /// Whether the unit was removed together with its messages.
    pub(super) fn is_deleted(&self) -> bool {
        self.versions.first().is_some_and(|current| current.deletes_data)
    }

    pub(super) fn etag(&self) -> String {
        format!("{:x}", self.id())
    }

    /// The row with one more version.
    pub(super) fn followed_by(&self, id: u64, author: &str, value: Option<Json>) -> String {
        self.with_version(Version {
            number: self.number() + 1,
            id,
            author: author.to_owned(),
            value,
            deletes_data: false,
        })
    }

    /// The row with a removal that deletes the messages too. A node that has missed the change learns that from the row.
    pub(super) fn followed_by_deletion(&self, id: u64, author: &str) -> String {
        self.with_version(Version {
            number: self.number() + 1,
            id,
            author: author.to_owned(),
            value: None,
            deletes_data: true,
        })
    }

    fn with_version(&self, next: Version) -> String {
        let since = if self.value().is_some() { self.since } else { next.id };
        let versions = std::iter::once(next).chain(self.versions.iter().cloned()).take(MAX_VERSIONS).collect();
        serde_json::to_string(&Self { since, versions }).unwrap_or_default() // only a map without text keys could fail
    }

    /// Whether the current version was written without knowledge of `known`, and has another value.
    pub(super) fn has_overwritten(&self, known: &Version) -> bool {
        let is_too_old = self.versions.last().is_some_and(|oldest| known.number < oldest.number);
        !is_too_old && self.versions.iter().all(|it| it.id != known.id) && self.value() != known.value.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(base: &Versions, id: u64) -> Versions {
        Versions::parse(&base.followed_by(id, "ann", Some(id.into())))
    }

    #[test]
    fn stored_form_does_not_change() {
        let text = r#"{"since":7,"versions":[{"number":1,"id":7,"author":"ann","value":7}]}"#;
        assert_eq!(Versions::default().followed_by(7, "ann", Some(7.into())), text);
        assert_eq!(Versions::parse(&text.replace("\"since\"", "\"later\":1,\"since\"")), Versions::parse(text));
    }

    #[test]
    fn only_a_marked_removal_deletes_messages() {
        let of_0_5 = r#"{"since":7,"versions":[{"number":2,"id":8,"author":"ann","value":null}]}"#;
        assert!(!Versions::parse(of_0_5).is_deleted());
        let deleted = Versions::parse(&after(&Versions::default(), 7).followed_by_deletion(8, "ann"));
        assert!(deleted.is_deleted() && !after(&deleted, 9).is_deleted());
    }

    #[test]
    fn only_a_concurrent_edit_is_a_conflict() {
        let base = after(&Versions::default(), 1);
        let (one, other) = (after(&base, 2), after(&base, 3));
        assert!(other.has_overwritten(&one.versions[0]));
        assert!(!other.has_overwritten(&base.versions[0]));
        let much_later = (10..20).fold(one.clone(), |row, id| after(&row, id));
        assert_eq!(much_later.versions.len(), MAX_VERSIONS);
        assert!(!much_later.has_overwritten(&one.versions[0]));
    }
}

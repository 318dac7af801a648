//! Revokes tokens of external issuers: those issued before a given time are no longer valid.
//!
//! This time has a row of its own, because the name may have none. The row is of kind `Ban` and called `tokens NAME`.
//! The time is its stamp `edited`, so the later time wins every merge. This works even on nodes that do not know this
//! use of the row.

use proto::identities::{About, Row, Stamp};

use super::bans::CREATION_STAMP;
use super::merge::compare_stamps;
use super::{BadName, Identities, Key, Kind, Refusal, VERSION, full_name, key, row_exists};

const PREFIX: &str = "tokens ";

pub fn key(tenant: &str, name: &str) -> Result<Key, BadName> {
    Key::of_tenant(Kind::Identity, tenant, name)?; // rejects a leading space, which would be lost after the prefix
    Key::of_tenant(Kind::Ban, tenant, &format!("{PREFIX}{name}"))
}

/// The [full name](full_name) of the user whose tokens this row revokes.
pub(super) fn token_owner(key: &Key) -> Option<Box<str>> {
    let name = key.name.strip_prefix(PREFIX).filter(|_| key.kind == Kind::Ban)?;
    Some(full_name(&key.tenant, name).into())
}

pub(super) fn is_token_row(key: &str) -> bool {
    let name = key.strip_prefix(Kind::Ban.letter()).and_then(|key| key.split_once('\0'));
    name.is_some_and(|(_, name)| name.starts_with(PREFIX))
}

/// Revokes the tokens issued before this time, in microseconds since 1970. Earlier revocations stay in force.
///
/// # Errors
/// A later version wrote the row.
pub fn revoke_before(row: &mut Row, before: u64) -> Result<(), Refusal> {
    if row.version > VERSION {
        return Err(Refusal::Later);
    }
    let before = Some(Stamp { hlc: before, node: 0 });
    let edited = if compare_stamps(row.edited, before).is_lt() { before } else { row.edited };
    *row =
        Row { version: VERSION, made: Some(CREATION_STAMP), edited, about: Some(About::default()), ..Row::default() };
    Ok(())
}

impl Identities {
    /// The earliest valid issue time of tokens for this [full name](full_name), in microseconds since 1970.
    #[must_use]
    pub fn tokens_before(&self, name: &str) -> u64 {
        let (tenant, name) = key::split_tenant(name);
        let row = self.0.table.read().get(&key::key_text(Kind::Ban, tenant, &format!("{PREFIX}{name}")));
        row.filter(row_exists).and_then(|row| row.edited).map_or(0, |before| before.hlc)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::super::merge::merge;
    use super::*;

    fn row(times: &[u64]) -> Row {
        let mut row = Row::default();
        times.iter().for_each(|before| revoke_before(&mut row, *before).unwrap());
        row
    }

    #[test]
    fn later_revocation_time_wins_in_any_order() {
        assert_eq!(row(&[7, 5]), row(&[7]));
        assert_eq!(merge(row(&[5]), row(&[7])), row(&[7]));
        assert_eq!(merge(row(&[7]), row(&[5])), row(&[7]));
    }

    #[test]
    fn token_row_has_owner_and_is_no_ban() {
        let key = key("acme", "ann of the plant").unwrap();
        assert!(is_token_row(&key.to_text()) && !is_token_row("b\0user tokens ann") && !is_token_row("i\0tokens ann"));
        assert_eq!(token_owner(&key).as_deref(), Some("acme\0ann of the plant"));
        assert_eq!(super::super::Banned::of_name(&key.name), None);
        assert_eq!(token_owner(&Key::new(Kind::Identity, "tokens ann").unwrap()), None);
        assert!(super::key("", " ann").is_err());
    }
}

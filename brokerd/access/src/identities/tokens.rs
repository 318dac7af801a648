//! Revokes tokens of external issuers: those issued before a given time are no longer valid.
//!
//! This time has a row of its own, because the name may have none. The row is of kind `Ban` and called `tokens NAME`.
//! The time is its stamp `edited`, so the later time wins every merge. This works even on nodes that do not know this
//! use of the row.

use proto::identities::{About, Row, Stamp};

use super::bans::MADE;
use super::join::order;
use super::{BadName, Identities, Key, Kind, Refusal, VERSION, is_there, key, known_as};

const PREFIX: &str = "tokens ";

pub fn key(tenant: &str, name: &str) -> Result<Key, BadName> {
    Key::of_tenant(Kind::Identity, tenant, name)?; // rejects a leading space, which would be lost after the prefix
    Key::of_tenant(Kind::Ban, tenant, &format!("{PREFIX}{name}"))
}

/// The [full name](full_name) of the user whose tokens this row revokes.
pub(super) fn holder(key: &Key) -> Option<Box<str>> {
    let name = key.name.strip_prefix(PREFIX).filter(|_| key.kind == Kind::Ban)?;
    Some(known_as(&key.tenant, name).into())
}

pub(super) fn is_one(key: &str) -> bool {
    let name = key.strip_prefix(Kind::Ban.letter()).and_then(|key| key.split_once('\0'));
    name.is_some_and(|(_, name)| name.starts_with(PREFIX))
}

/// Revokes the tokens issued before this time, in microseconds since 1970. Earlier revocations stay in force.
///
/// # Errors
/// A later version wrote the row.
pub fn void(row: &mut Row, before: u64) -> Result<(), Refusal> {
    if row.version > VERSION {
        return Err(Refusal::Later);
    }
    let before = Some(Stamp { hlc: before, node: 0 });
    let edited = if order(row.edited, before).is_lt() { before } else { row.edited };
    *row = Row { version: VERSION, made: Some(MADE), edited, about: Some(About::default()), ..Row::default() };
    Ok(())
}

impl Identities {
    /// The earliest valid issue time of tokens for this [full name](full_name), in microseconds since 1970.
    #[must_use]
    pub fn tokens_before(&self, name: &str) -> u64 {
        let (tenant, name) = name.split_once('\0').unwrap_or(("", name));
        let row = self.0.table.read().get(&key::text(Kind::Ban, tenant, &format!("{PREFIX}{name}")));
        row.filter(is_there).and_then(|row| row.edited).map_or(0, |before| before.hlc)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::super::join::join;
    use super::*;

    fn row(times: &[u64]) -> Row {
        let mut row = Row::default();
        times.iter().for_each(|before| void(&mut row, *before).unwrap());
        row
    }

    #[test]
    fn the_later_time_stands_in_whatever_order_it_is_heard_of() {
        assert_eq!(row(&[7, 5]), row(&[7]));
        assert_eq!(join(row(&[5]), row(&[7])), row(&[7]));
        assert_eq!(join(row(&[7]), row(&[5])), row(&[7]));
    }

    #[test]
    fn a_row_says_whose_tokens_it_means_and_is_no_ban() {
        let key = key("acme", "ann of the plant").unwrap();
        assert!(is_one(&key.to_text()) && !is_one("b\0user tokens ann") && !is_one("i\0tokens ann"));
        assert_eq!(holder(&key).as_deref(), Some("acme\0ann of the plant"));
        assert_eq!(super::super::Banned::of_name(&key.name), None);
        assert_eq!(holder(&Key::new(Kind::Identity, "tokens ann").unwrap()), None);
        assert!(super::key("", " ann").is_err());
    }
}

use proto::identities::credential::{Fate, Kind};
use proto::identities::{Credential, Row};

use super::VERSION;
use super::secret::{secret_id, verify_secret};

/// How long a rotation can be undone after the old credential has ended, in microseconds.
pub(super) const ROLLBACK_WINDOW: u64 = 7 * 24 * 3600 * 1_000_000;

/// Whether the row exists, as far as this version can tell.
#[must_use]
pub fn row_exists(row: &Row) -> bool {
    row.made.is_some() && !row.deleted && row.version <= VERSION
}

#[must_use]
pub fn is_disabled(row: &Row) -> bool {
    row.holds.iter().any(|hold| hold.since > hold.lifted)
}

/// When a credential ends, in microseconds since 1970; `None` if nothing ends it yet.
#[must_use]
pub fn expiry_of(row: &Row, credential: &Credential) -> Option<u64> {
    let replaces =
        |newer: &&Credential| newer.replaces.contains(&credential.id) && newer.fate != Fate::RolledBack as i32;
    let by_newer = row.credentials.iter().filter(replaces).flat_map(|newer| {
        let by_use = (newer.adopted != 0).then(|| newer.adopted.saturating_add(newer.keep_old));
        [by_use, Some(newer.old_until).filter(|until| *until != 0)]
    });
    by_newer.chain([Some(credential.not_after).filter(|end| *end != 0)]).flatten().min()
}

/// Whether a credential is valid at this time. The caller checks that the identity exists and is enabled.
#[must_use]
pub fn is_valid_at(row: &Row, credential: &Credential, now: u64) -> bool {
    credential.fate == Fate::Stands as i32
        && credential.not_before <= now
        && expiry_of(row, credential).is_none_or(|end| now < end)
}

/// Whether a credential can never be valid again, not even after a rollback.
pub(super) fn is_obsolete(row: &Row, credential: &Credential, now: u64) -> bool {
    let is_past = |end: u64| end.saturating_add(ROLLBACK_WINDOW) <= now;
    credential.fate != Fate::Stands as i32 || expiry_of(row, credential).is_some_and(is_past)
}

#[must_use]
pub(crate) fn match_secret<'r>(row: &'r Row, secret: &[u8], now: u64) -> Option<&'r Credential> {
    let id = secret_id(secret)?;
    let named = row.credentials.iter().find(|one| one.id == id && one.kind == Kind::Secret as i32)?;
    (is_valid_at(row, named, now) && verify_secret(&named.check, secret)).then_some(named)
}

/// Whether the next version of a row withdraws a login or a permission that the former version gave.
pub(super) fn reduces_access(former: &Row, next: &Row, now: u64) -> bool {
    let stood = former.credentials.iter().filter(|one| is_valid_at(former, one, now));
    let has_ended =
        |one: &Credential| !next.credentials.iter().any(|other| other.id == one.id && is_valid_at(next, other, now));
    row_exists(former)
        && (former.made != next.made
            || next.deleted
            || is_disabled(next) && !is_disabled(former)
            || former.about != next.about
            || stood.into_iter().any(has_ended))
}

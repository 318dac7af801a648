//! The changes that administrators can make to a row. Each function refuses an invalid change. A removal only adds a
//! tombstone, so that merges keep it. No function reads a clock: the stamp of a change is its time.

use proto::identities::credential::{Fate, Kind};
use proto::identities::{About, Credential, Hold, Row, Stamp};

use super::validity::{expiry_of, is_disabled, is_obsolete, is_valid_at, row_exists};
use super::{VERSION, hash64};

pub(crate) const MAX_CREDENTIALS: usize = 4;
/// Lower than the limit on credentials, because each password costs a slow check.
pub(crate) const MAX_PASSWORDS: usize = 2;
/// The number of ended credentials to remember, so that the other side of a network partition cannot revive them.
const MAX_ENDED_CREDENTIALS: usize = 8;
/// Includes ended credentials, which cannot be dropped while an older one is valid.
const MAX_ROW_CREDENTIALS: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("not found")]
    Unknown,
    #[error("this name is already in use")]
    Taken,
    /// No credential has this id, or it is revoked.
    #[error("it has no active credential `{0}`")]
    NoCredential(String),
    #[error("the limit is {MAX_CREDENTIALS} credentials, of which {MAX_PASSWORDS} may be passwords: revoke one first")]
    TooMany,
    /// There is no earlier credential to return to.
    #[error("no rotation to roll back: the old credential is revoked, or expired more than 7 days ago")]
    NoRotation,
    #[error("it logs in with a certificate, and has no secret to rotate: renew it with `users rotate --certificate`")]
    HasNoSecret,
    /// Somebody else has changed the row since the caller read it.
    #[error("it was changed in the meantime: read it again")]
    Changed,
    /// A later version wrote the row.
    #[error("it was written by a node of a later version: use that node")]
    Later,
    /// Invalid input, such as a hash that no node can check, or an invalid rule.
    #[error("{0}")]
    Wrong(String),
}

#[derive(Clone, Debug, Default)]
pub struct NewCredential {
    /// See [`super::Secret`].
    pub id: String,
    pub kind: Kind,
    /// The stored form: see the protobuf file.
    pub check: Vec<u8>,
    pub label: String,
    /// Valid from then on, in microseconds since 1970; 0 is at once.
    pub not_before: u64,
    /// Valid until then, in microseconds since 1970; 0 is forever.
    pub not_after: u64,
    /// Replaces the valid credentials of its kind after this overlap: secrets, or certificates.
    pub replaces: Option<Overlap>,
}

/// How long the old credentials stay valid beside a new one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overlap {
    /// Microseconds after the first use of the new credential.
    pub keep_old: u64,
    /// The latest end, even if the new credential is unused, in microseconds since 1970; 0 is no limit.
    pub until: u64,
}

pub fn make(row: &mut Row, stamp: Stamp, about: About) -> Result<(), Refusal> {
    if row_exists(row) {
        return Err(Refusal::Taken);
    }
    let after = row.made;
    *row =
        Row { version: VERSION, made: Some(stamp), after, edited: Some(stamp), about: Some(about), ..Row::default() };
    Ok(())
}

pub fn delete(row: &mut Row) -> Result<(), Refusal> {
    check_editable(row)?;
    row.deleted = true;
    Ok(())
}

/// Replaces `about`. Fails if the row was edited after the stamp `seen`. `None` always replaces it.
pub fn edit(row: &mut Row, stamp: Stamp, about: About, seen: Option<Stamp>) -> Result<(), Refusal> {
    check_editable(row)?;
    if seen.is_some() && seen != row.edited {
        return Err(Refusal::Changed);
    }
    (row.edited, row.about) = (Some(stamp), Some(about));
    Ok(())
}

pub fn add(row: &mut Row, stamp: Stamp, new: NewCredential) -> Result<(), Refusal> {
    check_editable(row)?;
    let now = stamp.hlc;
    compact(row, now)?;
    // An expired credential waits for a rollback, but must not keep a leaked one from being replaced.
    let is_open = |one: &&Credential| one.fate() == Fate::Stands && expiry_of(row, one).is_none_or(|end| now < end);
    let standing: Vec<&Credential> = row.credentials.iter().filter(is_open).collect();
    let passwords = standing.iter().filter(|one| one.kind == Kind::Password as i32).count();
    let is_password = new.kind == Kind::Password;
    if standing.len() >= MAX_CREDENTIALS || is_password && passwords >= MAX_PASSWORDS {
        return Err(Refusal::TooMany);
    }
    let overlap = new.replaces.unwrap_or_default();
    let replaces = if new.replaces.is_some() { replaced_by(row, new.kind, now)? } else { Vec::new() };
    row.credentials.push(Credential {
        id: new.id,
        made: now,
        kind: new.kind.into(),
        check: new.check,
        label: new.label,
        not_before: new.not_before,
        not_after: new.not_after,
        replaces,
        keep_old: overlap.keep_old,
        old_until: overlap.until,
        adopted: 0,
        fate: Fate::Stands.into(),
        ..Credential::default()
    });
    Ok(())
}

const fn is_certificate(kind: Kind) -> bool {
    matches!(kind, Kind::Certificate | Kind::PublicKey)
}

/// The ids of the credentials that a rotation ends. A secret never ends a certificate. A user's first certificate ends
/// its secrets, because it moves the device to certificates.
fn replaced_by(row: &Row, kind: Kind, now: u64) -> Result<Vec<String>, Refusal> {
    let valid = row.credentials.iter().filter(|one| is_valid_at(row, one, now));
    let (certificates, secrets): (Vec<_>, Vec<_>) = valid.partition(|one| is_certificate(one.kind()));
    let is_leaving = |secret: &&Credential| certificates.iter().any(|one| one.replaces.contains(&secret.id));
    let replaced = match kind {
        Kind::Secret if !certificates.is_empty() && secrets.iter().all(is_leaving) => return Err(Refusal::HasNoSecret),
        _ if is_certificate(kind) && !certificates.is_empty() => certificates,
        _ => secrets,
    };
    Ok(replaced.into_iter().map(|one| one.id.clone()).collect())
}

/// Revokes the unused credential of an earlier rotation with this label. Its secret may be lost, so the rotation is
/// repeated.
pub fn drop_unused(row: &mut Row, label: &str) {
    let is_unused = |one: &&mut Credential| one.adopted == 0 && one.label == label && !one.replaces.is_empty();
    if !label.is_empty() {
        row.credentials.iter_mut().filter(is_unused).for_each(|one| one.fate = Fate::RolledBack.into());
    }
}

pub fn revoke(row: &mut Row, id: Option<&str>) -> Result<(), Refusal> {
    check_editable(row)?;
    let revoked = Fate::Revoked as i32;
    let Some(id) = id else {
        row.credentials.iter_mut().for_each(|one| one.fate = revoked);
        return Ok(());
    };
    let found = row.credentials.iter_mut().find(|one| one.id == id && one.fate != revoked);
    found.ok_or_else(|| Refusal::NoCredential(id.to_owned()))?.fate = revoked;
    Ok(())
}

/// Undoes the last rotation: the old credentials stay, and the new one is revoked. Returns the id of the new one.
pub fn roll_back(row: &mut Row, stamp: Stamp) -> Result<String, Refusal> {
    check_editable(row)?;
    let is_left = |id: &String| {
        let old = row.credentials.iter().find(|one| one.id == *id);
        old.is_some_and(|old| !is_obsolete(row, old, stamp.hlc))
    };
    let is_last = |one: &Credential| one.fate == Fate::Stands as i32 && one.replaces.iter().any(is_left);
    let place = row.credentials.iter().rposition(is_last).ok_or(Refusal::NoRotation)?;
    row.credentials[place].fate = Fate::RolledBack.into();
    Ok(row.credentials[place].id.clone())
}

pub fn disable(row: &mut Row, stamp: Stamp) -> Result<(), Refusal> {
    check_editable(row)?;
    if is_disabled(row) {
        return Ok(());
    }
    match row.holds.iter_mut().find(|hold| hold.node == stamp.node) {
        Some(hold) => hold.since = stamp.hlc,
        None => row.holds.push(Hold { node: stamp.node, since: stamp.hlc, lifted: 0 }),
    }
    Ok(())
}

/// Undoes every `disable` that this node knows of.
pub fn enable(row: &mut Row) -> Result<(), Refusal> {
    check_editable(row)?;
    row.holds.iter_mut().for_each(|hold| hold.lifted = hold.since);
    Ok(())
}

/// Records the first use of a credential. Returns whether it was the first.
pub(crate) fn record_first_use(row: &mut Row, stamp: Stamp, id: &str) -> bool {
    let found = row.credentials.iter_mut().find(|one| one.id == id && one.adopted == 0);
    let is_news = found.is_some();
    found.into_iter().for_each(|one| one.adopted = stamp.hlc);
    is_news
}

/// Adds our own hash to a password from another broker. Returns whether the row changed. The credential stays the same,
/// so that a concurrent revocation still applies.
pub fn rehash(row: &mut Row, id: &str, hash: Vec<u8>) -> bool {
    let is_it = |one: &&mut Credential| one.id == id && one.kind == Kind::Password as i32 && !one.check.is_empty();
    let Some(one) = row.credentials.iter_mut().find(is_it) else { return false };
    (one.origin, one.rehashed) = (hash64(&[&one.check]), hash);
    true
}

/// Applies an import to an existing row. A repeated import changes nothing, and a disabled identity stays disabled.
pub fn replace(row: &mut Row, stamp: Stamp, about: About, new: Option<NewCredential>) -> Result<(), Refusal> {
    check_editable(row)?;
    if row.about.as_ref() != Some(&about) {
        edit(row, stamp, about, None)?;
    }
    let Some(new) = new else { return Ok(()) };
    let is_it = |one: &Credential| {
        is_valid_at(row, one, stamp.hlc) && (one.check == new.check || one.origin == hash64(&[&new.check]))
    };
    if row.credentials.iter().any(is_it) {
        return Ok(());
    }
    let is_replaced = |one: &&mut Credential| is_certificate(one.kind()) == is_certificate(new.kind);
    row.credentials.iter_mut().filter(is_replaced).for_each(|one| one.fate = Fate::Revoked.into());
    add(row, stamp, new)
}

fn check_editable(row: &Row) -> Result<(), Refusal> {
    if row.version > VERSION {
        return Err(Refusal::Later);
    }
    if row_exists(row) { Ok(()) } else { Err(Refusal::Unknown) }
}

/// Limits the ended credentials in a row. Those older than all valid ones are replaced by one time, `floor`.
fn compact(row: &mut Row, now: u64) -> Result<(), Refusal> {
    let (ended, standing): (Vec<_>, Vec<_>) = row.credentials.iter().partition(|one| is_obsolete(row, one, now));
    let oldest = standing.iter().map(|one| one.made).min();
    let below: Vec<_> = ended.iter().filter(|one| oldest.is_none_or(|oldest| one.made < oldest)).collect();
    if let Some(last) = below.len().checked_sub(MAX_ENDED_CREDENTIALS + 1) {
        row.floor = row.floor.max(below[last].made);
    }
    row.credentials.retain(|one| one.made > row.floor);
    if row.credentials.len() >= MAX_ROW_CREDENTIALS {
        return Err(Refusal::Wrong(format!(
            "the limit of {MAX_ROW_CREDENTIALS} expired credentials is reached while an older one is active: revoke the older one \
             first"
        )));
    }
    Ok(())
}

pub(super) fn next_expiry(row: &Row, now: u64) -> Option<u64> {
    let standing = row.credentials.iter().filter(|one| one.fate == Fate::Stands as i32);
    standing.filter_map(|one| expiry_of(row, one)).filter(|end| *end > now).min()
}

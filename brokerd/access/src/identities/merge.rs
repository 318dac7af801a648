//! Merges two versions of a row. The result does not depend on the order or the number of merges. A deletion or
//! revocation in either version wins.

use std::cmp::Ordering;

use proto::identities::credential::Fate;
use proto::identities::{Credential, Hold, Row, Stamp};

pub(super) fn compare_stamps(one: Option<Stamp>, other: Option<Stamp>) -> Ordering {
    let parts = |stamp: Option<Stamp>| stamp.map(|stamp| (stamp.hlc, stamp.node));
    parts(one).cmp(&parts(other))
}

pub(super) fn merge(one: Row, other: Row) -> Row {
    match compare_stamps(one.made, other.made) {
        Ordering::Less => return normalize(other),
        Ordering::Greater => return normalize(one),
        Ordering::Equal => {}
    }
    let is_edited_later = compare_stamps(one.edited, other.edited).is_lt();
    let (edited, about) = if is_edited_later { (other.edited, other.about) } else { (one.edited, one.about) };
    normalize(Row {
        version: one.version,
        made: one.made,
        deleted: one.deleted || other.deleted,
        after: one.after,
        edited,
        about,
        credentials: merge_credentials(one.credentials, other.credentials),
        floor: one.floor.max(other.floor),
        holds: merge_holds(one.holds, other.holds),
    })
}

/// The canonical form of a row, so that nodes with the same knowledge have the same bytes. A deleted row keeps only its
/// creation stamp.
pub(super) fn normalize(mut row: Row) -> Row {
    if row.deleted {
        return Row { version: row.version, made: row.made, deleted: true, ..Row::default() };
    }
    row.credentials.retain(|one| one.made > row.floor);
    for one in &mut row.credentials {
        if one.fate != Fate::Stands as i32 {
            one.rehashed.clear();
            one.check.clear();
        } else if !one.rehashed.is_empty() {
            one.check.clear();
        }
    }
    row.credentials.sort_unstable_by(|a, b| (a.made, &a.id).cmp(&(b.made, &b.id)));
    row.holds.sort_unstable_by_key(|hold| hold.node);
    row
}

fn merge_credentials(mut all: Vec<Credential>, others: Vec<Credential>) -> Vec<Credential> {
    for other in others {
        match all.iter_mut().find(|one| one.id == other.id && one.made == other.made) {
            Some(one) => {
                one.fate = one.fate.max(other.fate);
                // Two nodes may have hashed the same password. Both hashes are valid, but all nodes must choose the
                // same one.
                one.rehashed = std::mem::take(&mut one.rehashed).max(other.rehashed);
                one.check = std::mem::take(&mut one.check).max(other.check);
                one.origin = one.origin.max(other.origin);
                one.adopted = match (one.adopted, other.adopted) {
                    (0, adopted) | (adopted, 0) => adopted,
                    (one, other) => one.min(other),
                };
            }
            None => all.push(other),
        }
    }
    all
}

fn merge_holds(mut all: Vec<Hold>, others: Vec<Hold>) -> Vec<Hold> {
    for other in others {
        match all.iter_mut().find(|one| one.node == other.node) {
            Some(one) => (one.since, one.lifted) = (one.since.max(other.since), one.lifted.max(other.lifted)),
            None => all.push(other),
        }
    }
    all
}

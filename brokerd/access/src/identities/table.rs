//! The rows in memory, in their stored form, and the digests by which nodes compare their tables.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use brokerd_base::retain::{Buckets, Digests};
use prost::Message;
use proto::identities::{Entry, Row};
use tokio::sync::watch;

use super::bans::{self, Bans};
use super::certificate::fingerprints;
use super::key::Kind;
use super::merge::{compare_stamps, merge, normalize};
use super::orders::next_expiry;
use super::tenants::TenantCounts;
use super::validity::{reduces_access, row_exists};
use super::{VERSION, hash64, tokens};

/// The number of rows to read while the lock is held.
pub(super) const MAX_ROWS_PER_LOCK: usize = 2048;

/// The limit on remembered names that were created twice.
const MAX_DUPLICATES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Table {
    rows: BTreeMap<Box<str>, Box<[u8]>>,
    pub(super) digests: Digests,
    /// When credentials end, and their keys. Entries may be stale; those whose expiry changed are skipped.
    expiries: BTreeSet<(u64, Box<str>)>,
    /// Rows that allow less than before. The clients that they admitted must be checked.
    pub(super) needs_review: BTreeSet<Box<str>>,
    /// Names created on both sides of a network partition, and when this node learned of it.
    pub(super) duplicates: BTreeMap<Box<str>, u64>,
    /// The digests of certificates and public keys, and the keys of their rows.
    certificates: BTreeSet<(Box<[u8]>, Box<str>)>,
    pub(super) groups_version: u64,
    /// Whether there are, or were, rules for client ids, for user names or for everybody.
    pub(super) has_client_rules: bool,
    pub(super) serial: u64,
    pub(super) bans: Bans,
    pub(super) tenants: TenantCounts,
    /// The stamp of the latest creation or edit. Bans do not count, because nodes forget them.
    pub(super) newest: watch::Sender<u64>,
}

pub(super) fn decode(bytes: &[u8]) -> Row {
    // An unreadable row counts as one of a later version.
    Row::decode(bytes).unwrap_or_else(|_| Row { version: u32::MAX, ..Row::default() })
}

/// A row with its decoded form and digest. They take time, so they are computed before the table is locked.
pub(super) struct PreparedRow {
    bytes: Box<[u8]>,
    row: Row,
    digest: u64,
}

impl PreparedRow {
    pub(super) fn new(key: &str, bytes: impl Into<Box<[u8]>>) -> Self {
        let bytes = bytes.into();
        Self { row: decode(&bytes), digest: digest(key, &bytes), bytes }
    }
}

/// Merges two versions of a row. A row of a later version is not understood here, so it stays as it came.
fn merge_encoded(own: &[u8], other: &[u8]) -> Vec<u8> {
    let (mine, theirs) = (decode(own), decode(other));
    if mine.version.max(theirs.version) <= VERSION {
        return merge(mine, theirs).encode_to_vec();
    }
    let later = (theirs.version, other) > (mine.version, own);
    if later { other.to_vec() } else { own.to_vec() }
}

/// Whether two nodes created the same name without knowing of each other.
fn is_duplicate(one: &Row, other: &Row) -> bool {
    let (former, next) = if compare_stamps(one.made, other.made).is_lt() { (one, other) } else { (other, one) };
    row_exists(one) && row_exists(other) && former.made != next.made && next.after != former.made
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn bytes(&self, key: &str) -> Option<&[u8]> {
        self.rows.get(key).map(|row| &**row)
    }

    pub(super) fn get(&self, key: &str) -> Option<Row> {
        self.bytes(key).map(decode)
    }

    /// Sets a row. Returns whether that changed it.
    pub(super) fn put(&mut self, key: &str, row: Row, now: u64) -> bool {
        let row = normalize(row);
        let bytes: Box<[u8]> = row.encode_to_vec().into();
        self.put_prepared(key, PreparedRow { digest: digest(key, &bytes), row, bytes }, now)
    }

    /// Merges a row of another node or of an earlier process. Returns whether that changed anything.
    pub(super) fn merge_row(&mut self, key: &str, ready: PreparedRow, now: u64) -> bool {
        let ready = match self.bytes(key) {
            Some(known) if *known == *ready.bytes => return false,
            Some(known) => {
                let joined = merge_encoded(known, &ready.bytes);
                if is_duplicate(&decode(known), &ready.row) && self.duplicates.len() < MAX_DUPLICATES {
                    self.duplicates.insert(key.into(), now);
                }
                PreparedRow::new(key, joined)
            }
            // Do not add a ban again that other nodes have not forgotten yet.
            None if bans::purge_at(key, &ready.row).is_some_and(|at| at <= now) => return false,
            None => ready,
        };
        self.put_prepared(key, ready, now)
    }

    fn put_prepared(&mut self, key: &str, ready: PreparedRow, now: u64) -> bool {
        let PreparedRow { bytes, row: next, digest: sum } = ready;
        if let Some(former) = self.rows.insert(key.into(), bytes) {
            let former_sum = digest(key, &former);
            if former_sum == sum {
                return false;
            }
            self.digests.subtract(key.as_bytes(), former_sum);
            let former = decode(&former);
            self.tenants.subtract(key, &former);
            if reduces_access(&former, &next, now) {
                self.needs_review.insert(key.into());
            }
            for check in fingerprints(&former) {
                self.certificates.remove(&(check.into(), key.into()));
            }
        }
        self.certificates.extend(fingerprints(&next).map(|check| (check.into(), key.into())));
        self.digests.add(key.as_bytes(), sum);
        self.tenants.add(key, &next);
        let edited = next.edited.filter(|_| !key.starts_with(Kind::Ban.letter())).map_or(0, |stamp| stamp.hlc);
        if edited > *self.newest.borrow() {
            self.newest.send_replace(edited);
        }
        self.groups_version += u64::from(key.starts_with([Kind::Group.letter(), Kind::Everybody.letter()]));
        if key.starts_with(Kind::Group.letter()) {
            self.needs_review.insert(key.into()); // tokens and users can name a group before it exists
        }
        if key.starts_with([Kind::Client, Kind::UserName, Kind::Everybody].map(Kind::letter)) {
            self.has_client_rules = true;
            self.needs_review.insert(key.into()); // even the first such rules can affect connected clients
        }
        self.schedule_expiry(key, &next, now);
        if self.bans.update(key, Some(&next), now) || tokens::is_token_row(key) || is_followed(key) {
            self.needs_review.insert(key.into());
        }
        true
    }

    fn schedule_expiry(&mut self, key: &str, row: &Row, now: u64) {
        if let Some(end) = bans::next_deadline(key, row, now).or_else(|| next_expiry(row, now)) {
            self.expiries.insert((end, key.into()));
        }
    }

    /// The keys of the rows with a certificate or public key of this digest.
    pub(super) fn keys_by_fingerprint<'t>(&'t self, check: &'t [u8]) -> impl Iterator<Item = &'t str> {
        let from = self.certificates.range((Box::from(check), Box::from(""))..);
        from.take_while(move |(other, _)| **other == *check).map(|(_, key)| &**key)
    }

    /// Finds the rows whose credentials have ended since the last call. Returns the keys of bans that are old enough to
    /// delete.
    pub(super) fn process_expiries(&mut self, now: u64) -> Vec<String> {
        let later = self.expiries.split_off(&(now.saturating_add(1), "".into()));
        let ended = std::mem::replace(&mut self.expiries, later);
        let mut forgotten = Vec::new();
        for (_, key) in &ended {
            if self.purge_ban(key, now) {
                forgotten.push(key.to_string());
                continue;
            }
            let Some(row) = self.get(key) else { continue };
            self.bans.update(key, Some(&row), now);
            self.schedule_expiry(key, &row, now);
        }
        self.needs_review
            .extend(ended.into_iter().map(|(_, key)| key).filter(|key| !key.starts_with(Kind::Ban.letter())));
        forgotten
    }

    fn purge_ban(&mut self, key: &str, now: u64) -> bool {
        let row = self.get(key).filter(|row| bans::purge_at(key, row).is_some_and(|at| at <= now));
        let Some(row) = row.and_then(|_| self.rows.remove(key)) else { return false };
        self.digests.subtract(key.as_bytes(), digest(key, &row));
        self.bans.update(key, None, now);
        true
    }

    /// The rows after `after` whose key begins with `prefix`, ordered by key.
    pub(super) fn scan_prefix<'t>(&'t self, prefix: &'t str, after: &str) -> impl Iterator<Item = (&'t str, &'t [u8])> {
        let from = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let range = self.rows.range::<str, _>((from, Bound::Unbounded));
        range.take_while(move |(key, _)| key.starts_with(prefix)).map(|(key, row)| (&**key, &**row))
    }

    /// Rows of some buckets after `after`, up to about `bytes` bytes, and where to continue.
    pub(super) fn scan_buckets(&self, buckets: &Buckets, after: &str, bytes: usize) -> (Vec<Entry>, Option<Box<str>>) {
        let (mut entries, mut size) = (Vec::new(), 0);
        for (steps, (key, row)) in self.scan_prefix("", after).enumerate() {
            if buckets.has(key.as_bytes()) {
                size += key.len() + row.len();
                entries.push(Entry { key: key.to_owned(), row: row.to_vec() });
            }
            if size >= bytes || steps >= MAX_ROWS_PER_LOCK {
                return (entries, Some(key.into()));
            }
        }
        (entries, None)
    }
}

/// Whether every change of this row has to be applied.
fn is_followed(key: &str) -> bool {
    super::rules::is_rule(key) || key.starts_with(super::Kind::Setting.letter())
}

fn digest(key: &str, row: &[u8]) -> u64 {
    hash64(&[key.as_bytes(), &[0xff], row]) // 0xff never occurs in UTF-8
}

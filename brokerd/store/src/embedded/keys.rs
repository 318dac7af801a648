//! The keys of rows. Numbers are big-endian, so that byte order equals numeric order.

use aws_lc_rs::digest::{SHA256, digest};

use crate::record::Sid;

/// The longest key in bytes. The disk engine panics with a longer one.
pub(crate) const MAX_LENGTH: usize = 65_535;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Table {
    /// Key `sid seq`: queue entries.
    Queue,
    /// Keys with a tag: [`SESSION`], [`OWNER`], [`CLIENT`], [`GARBAGE`], [`BATCH`].
    Sessions,
    /// Key `sid 0 seq`: sent and not finished. Key `sid 1 packet-id`: received and not released.
    Flight,
    /// Key: message id. Messages that several entries refer to.
    Bodies,
    Retained,
    /// Key: message id. Delayed messages.
    Delayed,
    /// Key: table number and old key. Unreadable records.
    Quarantine,
    /// The latest changes to the rows of messages. See [`super::write_back`].
    Log,
}

pub(crate) const TABLES: [(Table, &str); 8] = [
    (Table::Queue, "queue"),
    (Table::Sessions, "sessions"),
    (Table::Flight, "flight"),
    (Table::Bodies, "bodies"),
    (Table::Retained, "retained"),
    (Table::Delayed, "delayed"),
    (Table::Quarantine, "quarantine"),
    (Table::Log, "log"),
];

/// `s sid`: the saved session.
pub(crate) const SESSION: u8 = b's';
/// `o sid`: owner, epoch and client.
pub(crate) const OWNER: u8 = b'o';
/// `c client-id`: the sid. See [`client_key`].
pub(crate) const CLIENT: u8 = b'c';
/// `g sid`: a removed session with remaining rows.
pub(crate) const GARBAGE: u8 = b'g';
/// `b`: the first row of every batch on disk. Only the search for batches in a journal reads it.
pub(crate) const BATCH: u8 = b'b';

/// `u`: only in a replica. The messages that were moved to its importer.
pub(crate) const MOVED_MESSAGES: u8 = b'u';
/// Only in a replica whose import has left segments in it.
pub(crate) const HAS_SEGMENTS: u8 = b't';
/// `v`: replaces [`COMMITS`] in a replica with moved messages, which must not pass for a complete copy.
pub(crate) const MOVED_COMMITS: u8 = b'v';
/// `y`: the number of durable commits, if the store is replicated. Of two copies, the higher count is newer.
pub(crate) const COMMITS: u8 = b'y';
/// `z`: only in a complete replica. How far the wall clock of its source node is ahead of the local clock.
pub(crate) const COMPLETE: u8 = b'z';

/// The tags after the `sid` in the keys of [`Table::Flight`].
pub(crate) const SENT: u8 = 0;
pub(crate) const RECEIVED: u8 = 1;

pub(crate) fn row_key(sid: Sid, seq: u64) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&sid.0.to_be_bytes());
    key[8..].copy_from_slice(&seq.to_be_bytes());
    key
}

/// The session and sequence number in the key of an entry; zeros if the key is invalid.
pub(crate) fn parse_row(key: &[u8]) -> (Sid, u64) {
    let number = |at: usize| key.get(at..at + 8).and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes);
    (Sid(number(0)), number(8))
}

pub(crate) fn tagged_key(tag: u8, sid: Sid) -> [u8; 9] {
    let mut key = [tag; 9];
    key[1..].copy_from_slice(&sid.0.to_be_bytes());
    key
}

pub(crate) fn parse_tagged_key(key: &[u8]) -> Sid {
    Sid(key.get(1..9).and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes))
}

/// The key of a client. If a client identifier is too long for the tag, the key has its SHA-256 instead, after a byte
/// that no identifier contains.
pub(crate) fn client_key(client_id: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + client_id.len());
    key.push(CLIENT);
    if client_id.len() < MAX_LENGTH {
        key.extend_from_slice(client_id.as_bytes());
    } else {
        key.push(0);
        key.extend_from_slice(digest(&SHA256, client_id.as_bytes()).as_ref());
    }
    key
}

/// The key for an unreadable record. The longest keys lose their last byte.
pub(crate) fn quarantine_key(table: Table, key: &[u8]) -> Vec<u8> {
    let mut quarantine_key = vec![table as u8];
    quarantine_key.extend_from_slice(&key[..key.len().min(MAX_LENGTH - 1)]);
    quarantine_key
}

pub(crate) fn sent_key(sid: Sid, seq: u64) -> [u8; 17] {
    let mut key = [SENT; 17];
    key[..8].copy_from_slice(&sid.0.to_be_bytes());
    key[9..].copy_from_slice(&seq.to_be_bytes());
    key
}

pub(crate) fn received_key(sid: Sid, packet_id: u16) -> [u8; 11] {
    let mut key = [RECEIVED; 11];
    key[..8].copy_from_slice(&sid.0.to_be_bytes());
    key[9..].copy_from_slice(&packet_id.to_be_bytes());
    key
}

//! Encodes keys and small values for the scripts. `format` encodes the records.

use crate::record::{Sid, UnixMillis};

/// 16 digits whose text order equals the numeric order.
pub(super) fn sid(sid: Sid) -> String {
    format!("{:016x}", sid.0)
}

pub(super) fn read_sid(text: &[u8]) -> Option<Sid> {
    u64::from_str_radix(std::str::from_utf8(text).ok()?, 16).ok().map(Sid)
}

/// 20 digits whose text order equals the numeric order. Lua numbers are exact only up to 2^53.
pub(super) fn epoch(epoch: u64) -> String {
    format!("{epoch:020}")
}

pub(super) fn score(at: Option<UnixMillis>) -> String {
    at.map(|at| at.to_string()).unwrap_or_default()
}

/// The lower end of a range of members, directly after those that begin with `key`.
pub(super) fn lower_bound(key: &[u8]) -> Vec<u8> {
    [b"(", key, &[0xFF]].concat()
}

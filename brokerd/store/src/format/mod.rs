//! Encodes the records of all backends: a version, then fields in a fixed order. Decoding a truncated, overlong or
//! unknown record returns an error, and never panics.

pub(crate) mod delayed_file;
mod details;
mod entry;
mod in_flight;
mod message;
mod note;
mod retained_delayed;
mod session;
mod wire;

pub use entry::{decode_entry, encode_entry, encode_entry_as};
pub(crate) use entry::{entry_header, expiry, shared_message_id};
pub(crate) use in_flight::{InFlight, decode_in_flight, encode_in_flight};
pub(crate) use message::{decode_id, encode_id};
pub use message::{decode_message, encode_message, encode_message_as};
pub(crate) use note::{NOTE_KEY_PREFIX, decode_note, encode_note, encode_note_key};
pub(crate) use retained_delayed::{decode_delayed, decode_retained, encode_delayed, encode_retained, retained_stamp};
pub use session::{decode_session, encode_session, encode_session_as};
pub(crate) use wire::{Reader, put_bytes, put_varint, put_version};

/// The version of all records but messages, entries and sessions, whose version is their [`Form`](crate::legacy::Form).
/// The next version means that a client address is the first field. All other fields are the same.
pub(crate) const VERSION: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("unsupported record version {0}")]
    Version(u8),
    /// The record ends too early, or a field is invalid.
    #[error("the record is malformed")]
    Malformed,
}

#[cfg(test)]
mod tests;

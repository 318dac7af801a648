//! Stores everything that outlives a process: sessions with their queues and QoS state, retained and delayed messages.
//! The broker selects the receivers of a message. The clock serves only for measurements. [`Store::submit`] never
//! blocks.
//!
//! Each kind of store implements [`Backend`]: `memory` and `disk` in this process, `redis`, `postgres` and `mysql` on a
//! server. The broker uses a [`Store`], which is a backend with a bounded queue and a committer.
//! `docs/contributing/store-format.md` describes the format of the records.

pub mod archive;
mod backend;
pub mod backoff;
mod details;
mod drops;
mod embedded;
mod error;
mod fan_out;
mod format;
mod front;
pub mod legacy;
pub mod lookup;
#[cfg(any(feature = "postgres", feature = "redis"))]
mod metered;
#[cfg(feature = "mysql")]
mod mysql;
mod new_sessions;
mod note;
mod op;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "redis"))]
mod password;
#[cfg(feature = "postgres")]
mod postgres;
mod record;
#[cfg(feature = "redis")]
mod redis;
mod reserve;
mod segments;
#[cfg(feature = "sql")]
mod sql;
mod stats;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "redis"))]
mod stream;

#[cfg(feature = "contract")]
pub mod contract;

#[cfg(feature = "redis")]
pub use self::redis::{RedisSettings, redis};
pub use backend::{
    Backend, Caps, Claim, Claimed, Delayed, Expired, Opening, Page, Retained, SessionHead, Stored, Survives, Waiting,
};
pub use details::{FullQueueTimes, Membership, RetainedCursor, SessionDetails, SessionTimes};
pub use drops::{DropCause, Drops};
pub use embedded::replica::{
    ChunkAck, DiskReplicas, MovedMessages, Next, Outgoing, Progress, ReplicaStore, Replicas, RowChunk,
};
pub use embedded::{DiskSettings, disk};
pub use embedded::{copied_memory, memory, shared_memory};
pub use error::{State, StoreError};
pub use front::{Batch, Coming, Commit, Done, Settings, Store};
#[cfg(feature = "mysql")]
pub use mysql::mysql;
pub use new_sessions::NewSessions;
pub use note::{Groups, Label, Missed, Note, NoteKey, Receipts, Receiver, Unsettled};
pub use op::{Body, Entry, Op, Outcome};
#[cfg(feature = "postgres")]
pub use postgres::{Insertion, Login, NotInserted, postgres};
pub use record::{SessionRecord, Sid, Stamp, UnixMillis};
#[cfg(feature = "sql")]
pub use sql::{ServerSettings, Tls};
pub use stats::{BackendStats, SYNC_BOUNDS_MICROS, Stats};

pub use backend::QueuedId;
pub use embedded::replica::set_aside::{SET_ASIDE_MARK, SetAsideReason, SetAsideStore, set_aside};
pub use fan_out::{FAN_OUT_END, cursor_note, early_note, fan_out_position, session_has};
pub use format::delayed_file::{decode_delayed_file, encode_delayed_file};
pub use format::{
    DecodeError, decode_entry, decode_message, decode_session, encode_entry, encode_entry_as, encode_message,
    encode_message_as, encode_session, encode_session_as,
};
pub use front::queued_ids::{QueuedIds, REPEATS_NOTE};
pub use record::{HISTORY_PREFIX, successor_id, superseded_id};
#[doc(hidden)]
pub use segments::{KeptReplicas, SegmentPage, SegmentReader, segment_client_id, segment_id};

/// The log message after changes went to another server than before.
#[cfg(any(feature = "redis", feature = "sql"))]
const SERVER_CHANGED: &str =
    "the store is now another server, or the same one after a restart: changes that it does not have are lost";

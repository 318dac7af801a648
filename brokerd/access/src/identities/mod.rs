//! The built-in user database: who may connect to any node of the cluster, with which credentials and permissions. Each
//! node has a replica in memory and on its disk. There is no external database and no leader. Slow password checks
//! belong to `auth`.
//!
//! # Rows
//!
//! A [`Row`] has all data of one [`Key`]: kind ([`Kind::Identity`], `Group`, `Ban` and others), tenant and name. The
//! fields are in `proto/proto/identities.proto`. `about` is edited as a whole, and has the fields of all kinds. Rows
//! are *merged*, never replaced. So nodes that know the same writes have the same rows, whatever the order of the
//! writes:
//!
//! - `made`: if a name was created twice, the later row wins. The data of the earlier row is discarded.
//! - `deleted`, revoked credentials and `floor` only grow. A write of a node that missed a revocation cannot undo it.
//! - `about` is replaced as a whole by the later edit.
//!
//! # Reading and writing
//!
//! ```ignore
//! let key = Key::new(Kind::Identity, "sensor-17")?;
//! identities.get(&key);                                  // the row, unless it was deleted
//! identities.page(Kind::Identity, "", "", 1000);         // many rows, ordered by name
//! let told = identities.change(&key, |row, stamp| {      // one row: memory, disk, the other nodes
//!     orders::make(row, stamp, About::default())?;
//!     orders::add(row, stamp, New { id, kind, check, ..New::default() })
//! }).await?;
//! identities.change_all(keys, |key, row, stamp| ...).await; // many rows: pass 1,000 at a time
//! ```
//!
//! Only the functions of [`orders`] change a row. If a closure returns an error, nothing changes. [`NodeResults`] has
//! the result of each node that is up: a node without an error has stored the change.
//!
//! A ban is a row of kind `Ban`. Its name is its target (`ip 203.0.113.0/24`), and it uses `about.until` and
//! `about.reason`. [`bans`] has its functions, and the check at each connection. [`tokens`] uses this kind too, for the
//! earliest valid issue time of a user's tokens.

pub mod admins;
mod auto_bans;
mod backup;
mod banned;
pub mod bans;
mod certificate;
mod changes;
mod compare;
mod disk;
mod key;
mod lag;
mod merge;
pub mod orders;
mod peers;
mod restricted;
mod review;
pub mod rules;
mod salts;
mod secret;
pub mod settings;
mod table;
mod tenants;
#[cfg(test)]
pub(crate) mod tests;
mod thread;
pub mod tokens;
mod unwritten;
mod usage;
mod validity;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

pub use backup::{BackupRow, Restoring, is_key};
pub use banned::Banned;
use brokerd_base::registry::Clock;
pub use certificate::{Fingerprints, LENGTH as FINGERPRINT};
pub(crate) use key::plain_name;
pub(crate) use key::split_tenant;
pub use key::{BadName, EVERYBODY, Key, Kind, MAX_NAME_LEN, full_name};
pub use orders::{NewCredential, Overlap, Refusal};
use parking_lot::RwLock;
pub use peers::{Peers, disabled_response};
pub use proto::identities::{About, Credential, Row, Stamp, credential};
pub use restricted::{groups, is_restricted, mark_restricted};
pub use review::Review;
pub use secret::{Secret, new_id, secret_id};
use store::Store;
use table::Table;
pub use tenants::TenantCount;
use tokio::sync::Notify;
use usage::UsageQueue;
pub(crate) use validity::match_secret;
pub use validity::{expiry_of, is_disabled, is_valid_at, row_exists};

pub const VERSION: u32 = 1;
/// How long to report that a name was created twice, in microseconds.
const DUPLICATE_REPORT_MICROS: u64 = 24 * 3600 * 1_000_000;

/// The table of this node. Cheap to clone.
#[derive(Clone)]
pub struct Identities(Arc<Shared>);

struct Shared {
    /// Identifies this node in stamps.
    node: u64,
    name: String,
    clock: Arc<Clock>,
    table: RwLock<Table>,
    store: OnceLock<Store>,
    /// The directory of a store that the first write creates, and the lock for that.
    lazy_directory: OnceLock<std::path::PathBuf>,
    opening: tokio::sync::Mutex<()>,
    unwritten: unwritten::UnwrittenRows,
    /// See [`Identities::wait_until_used`].
    used: Notify,
    thread: OnceLock<brokerd_base::BackgroundThread>,
    usage: UsageQueue,
    queued_bans: auto_bans::QueuedBans,
    peers: OnceLock<Arc<dyn Peers>>,
    missed: peers::MissedRows,
    is_synced: AtomicBool,
    is_behind: AtomicBool,
    compared: Notify,
    /// Allows one review of the connections at a time. When a caller gets the lock, the previous review has closed its
    /// connections.
    reviewer: tokio::sync::Mutex<Option<Arc<dyn Review>>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeResult {
    pub node: String,
    /// Why the node has not stored the change; `None` if it has.
    pub error: Option<String>,
    pub closed: u64,
}

/// The results of a change: this node first, then the others that were up.
pub type NodeResults = Vec<NodeResult>;

/// The first 8 bytes of the SHA-256 of these parts. Nodes store and compare it, so every version must compute the same.
fn hash64(parts: &[&[u8]]) -> u64 {
    let mut context = aws_lc_rs::digest::Context::new(&aws_lc_rs::digest::SHA256);
    parts.iter().for_each(|part| context.update(part));
    u64::from_be_bytes(context.finish().as_ref().first_chunk::<8>().copied().unwrap_or_default())
}

impl std::fmt::Debug for Identities {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identities").field("rows", &self.len()).finish_non_exhaustive()
    }
}

impl Identities {
    #[must_use]
    pub fn new(name: &str, clock: Arc<Clock>) -> Self {
        Self(Arc::new(Shared {
            node: hash64(&[name.as_bytes()]),
            name: name.to_owned(),
            clock,
            table: RwLock::default(),
            store: OnceLock::new(),
            lazy_directory: OnceLock::new(),
            opening: tokio::sync::Mutex::default(),
            unwritten: unwritten::UnwrittenRows::default(),
            used: Notify::new(),
            thread: OnceLock::new(),
            usage: UsageQueue::default(),
            queued_bans: auto_bans::QueuedBans::default(),
            peers: OnceLock::new(),
            missed: peers::MissedRows::default(),
            is_synced: AtomicBool::new(true),
            is_behind: AtomicBool::new(false),
            compared: Notify::new(),
            reviewer: tokio::sync::Mutex::default(),
        }))
    }

    /// Sends changes to these nodes from now on. Call this once, before the first change.
    pub fn share_with(&self, peers: Arc<dyn Peers>) {
        self.mark_unsynced();
        let _ = self.0.peers.set(peers);
    }

    /// The hybrid clock, in microseconds since 1970. It is never behind a time that this node has received.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.0.clock.now()
    }

    /// The number of rows, including deleted ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.table.read().len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// `None` if the row is missing or deleted.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<Row> {
        self.0.table.read().get(&key.to_text()).filter(row_exists)
    }

    /// Increases with every change of a group, or of the rules for all clients.
    #[must_use]
    pub(crate) fn version_of_groups(&self) -> u64 {
        self.0.table.read().groups_version
    }

    /// Whether there may be rules for client ids, for user names or for everybody.
    #[must_use]
    pub(crate) fn has_client_rules(&self) -> bool {
        self.0.table.read().has_client_rules
    }

    /// Names that were recently created on both sides of a network partition, for operators. The earlier identity is
    /// discarded.
    #[must_use]
    pub fn made_twice(&self) -> Vec<String> {
        let since = self.now().saturating_sub(DUPLICATE_REPORT_MICROS);
        let mut table = self.0.table.write();
        table.duplicates.retain(|_, heard| *heard > since);
        table.duplicates.keys().filter_map(|text| Key::from_text(text)).map(|key| key.name.into()).collect()
    }

    #[must_use]
    pub fn identity(&self, name: &str) -> Option<Row> {
        self.named(Kind::Identity, name)
    }

    /// The row with this [full name](full_name).
    #[must_use]
    pub fn named(&self, kind: Kind, name: &str) -> Option<Row> {
        let (tenant, name) = split_tenant(name);
        self.0.table.read().get(&key::key_text(kind, tenant, name)).filter(row_exists)
    }

    /// A page of rows after the name `after`, and the name to continue after; `None` on the last page. A page with
    /// fewer rows need not be the last.
    #[must_use]
    pub fn page(&self, kind: Kind, tenant: &str, after: &str, limit: usize) -> (Vec<(Key, Row)>, Option<String>) {
        self.page_by_prefix(&key::key_text(kind, tenant, ""), after, limit)
    }

    /// Like [`Self::page`], for all keys with this prefix.
    fn page_by_prefix(&self, prefix: &str, after: &str, limit: usize) -> (Vec<(Key, Row)>, Option<String>) {
        let (table, mut rows) = (self.0.table.read(), Vec::new());
        for (steps, (text, row)) in table.scan_prefix(prefix, &format!("{prefix}{after}")).enumerate() {
            let row = table::decode(row);
            rows.extend(Key::from_text(text).filter(|_| row_exists(&row)).map(|key| (key, row)));
            if rows.len() >= limit.max(1) || steps >= table::MAX_ROWS_PER_LOCK {
                return (rows, text.get(prefix.len()..).map(str::to_owned));
            }
        }
        (rows, None)
    }
}

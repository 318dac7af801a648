//! The embedded stores `memory` and `disk`. Both share the same rules over ordered tables, and differ only in the
//! storage engine. Call them only from threads that may block.

mod admission;
mod apply;
mod backend;
mod claim;
mod disk;
mod drive;
mod engine;
mod expire;
mod index;
mod insert;
pub(crate) mod keys;
mod maintain;
mod memory;
pub(crate) mod read;
mod reopen;
pub(crate) mod replica;
mod seen_clients;
mod unfinished;
mod write_back;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use crate::backend::{Backend, Caps, Survives};
use crate::error::StoreError;
use engine::Engine;
use index::MemIndex;
use keys::Table;
use memory::Memory;
use replica::ReplicatingEngine;

pub use disk::DiskSettings;

const MAX_CORRUPT_KEYS: usize = 1024;

#[derive(Debug)]
struct Embedded<E> {
    engine: E,
    caps: Caps,
    index: Mutex<MemIndex>,
    corrupt_keys: Mutex<Vec<(Table, Box<[u8]>)>>,
    corrupt: AtomicU64,
    /// The number of shared messages after the last change. It has its own field, because `index` may be locked for a
    /// whole fsync.
    shared_messages: AtomicU64,
}

#[must_use]
pub fn memory() -> Arc<dyn Backend> {
    let caps = Caps { name: "memory", survives: Survives::Nothing, is_shared: false, is_atomic: true };
    Arc::new(Embedded::new(Memory::default(), caps, MemIndex::default()))
}

/// Like [`memory()`], with a replica on another node from which a restarted node recovers its data.
#[must_use]
pub fn copied_memory() -> Arc<dyn Backend> {
    let caps = Caps { name: "memory", survives: Survives::Nothing, is_shared: false, is_atomic: true };
    Arc::new(Embedded::new(ReplicatingEngine::new(Memory::default(), Arc::default()), caps, MemIndex::default()))
}

/// Like [`memory()`], but several nodes of one process can share it. For tests of shared stores.
#[must_use]
pub fn shared_memory() -> Arc<dyn Backend> {
    let caps = Caps { name: "memory", survives: Survives::Node, is_shared: true, is_atomic: true };
    Arc::new(Embedded::new(Memory::default(), caps, MemIndex::default()))
}

const DISK_CAPS: Caps = Caps { name: "disk", survives: Survives::PowerCut, is_shared: false, is_atomic: true };

/// Opens the store in a directory, or creates it. This takes as long as reading the journal. After a failure, the store
/// reopens itself.
///
/// # Errors
/// Another process uses the directory, it is not writable, or its files are damaged.
pub fn disk(settings: &DiskSettings) -> Result<Arc<dyn Backend>, StoreError> {
    Ok(Arc::new(reopen::ReopeningDisk::open(settings)?))
}

impl<E: Engine> Embedded<E> {
    fn new(engine: E, caps: Caps, live: MemIndex) -> Self {
        Self {
            engine,
            caps,
            index: Mutex::new(live),
            corrupt_keys: Mutex::default(),
            corrupt: AtomicU64::new(0),
            shared_messages: AtomicU64::new(0),
        }
    }

    fn update_stats(&self, live: &MemIndex) {
        self.shared_messages.store(live.references.len() as u64, Relaxed);
    }

    /// Counts an unreadable record, and schedules its quarantine.
    fn report_corrupt(&self, table: Table, key: &[u8]) {
        let mut suspects = self.corrupt_keys.lock();
        let is_new = !suspects.iter().any(|known| known.0 == table && *known.1 == *key);
        if is_new && suspects.len() < MAX_CORRUPT_KEYS {
            tracing::error!(?table, key = %hex(key), "set aside a record that cannot be read");
            self.corrupt.fetch_add(1, Relaxed);
            suspects.push((table, key.into()));
        }
    }
}

fn hex(key: &[u8]) -> String {
    key.iter().take(32).fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

#[cfg(test)]
mod tests;

//! How much space each kind of work may take. All amounts scale with the file system, so that small ones work too.

const MIB: u64 = 1 << 20;
/// Two journals of normal mode, the memtables, and one large commit.
const NORMAL_MODE_BYTES: u64 = 256 * MIB;
/// The engine compacts about 50 files of 64 MiB at most.
const MAX_ENGINE_COMPACTION_BYTES: u64 = 4096 * MIB;

#[derive(Clone, Copy, Debug)]
pub(in crate::embedded::disk) struct Sizes {
    /// The usual size of the journal, and of a new file.
    pub(in crate::embedded::disk) unit: u64,
}

impl Sizes {
    pub(in crate::embedded::disk) fn new(file_system: u64, memtable: u64) -> Self {
        Self { unit: (file_system / 128).max(MIB / 4).min(memtable).clamp(4096, 8 * MIB) }
    }

    /// The engine deletes the input of a compaction only at its next flush, so a second one may begin before that.
    /// Low-space mode also begins before the store is full, because only it frees the space of all deleted rows.
    pub(in crate::embedded::disk) fn low_space_below(stored: u64, full_below: u64) -> u64 {
        (2 * stored.min(MAX_ENGINE_COMPACTION_BYTES) + NORMAL_MODE_BYTES).max(full_below.saturating_add(128 * MIB))
    }

    /// Enough to rewrite any file, beside the journal, its flush and the tombstones.
    pub(in crate::embedded::disk) fn working_space(self, stored: u64, largest_file: u64) -> u64 {
        (largest_file + 3 * self.unit).min(stored) + MIB
    }

    pub(in crate::embedded::disk) fn ballast(self, stored: u64) -> u64 {
        (stored + MIB / 4).next_power_of_two().max(MIB / 2).min(4 * self.unit)
    }

    /// A longer journal gets a checkpoint.
    pub(in crate::embedded::disk) fn journal_limit(self, free: u64) -> u64 {
        (free / 8).max(MIB / 16).min(self.unit)
    }

    /// The bytes that a compaction may write. The rest is for commits and manifests.
    pub(super) fn compaction_budget(self, free: u64) -> u64 {
        free.saturating_sub(2 * self.journal_limit(free) + MIB / 16)
    }

    /// A large table gets larger files, because each reopening reads the indexes of all.
    pub(super) fn file_bytes(self, table: u64) -> u64 {
        (table / 1024).clamp(self.unit, 64 * MIB)
    }
}

//! The memory of the server. Messages that nobody would repeat may exceed `maxmemory` by a reserve.

use super::guarantees::info_number;
use crate::op::Op;
use crate::reserve::{added_bytes, may_use_reserve, may_use_whole_reserve};

const MIN_RESERVE: u64 = 16 << 20;

pub(super) struct Memory {
    used: u64,
    limit: u64,
}

impl Memory {
    /// Reads the answer to `INFO memory`.
    pub(super) fn from_info(info: &str) -> Self {
        let used = info_number(info, "used_memory").unwrap_or(u64::MAX);
        Self { used, limit: info_number(info, "maxmemory").unwrap_or(0) }
    }

    pub(super) const fn is_full(&self) -> bool {
        self.limit > 0 && self.used >= self.limit
    }

    pub(super) const fn spare_bytes(&self) -> u64 {
        if self.limit == 0 { u64::MAX } else { self.limit.saturating_sub(self.used) }
    }

    fn reserve(&self) -> u64 {
        MIN_RESERVE.max(self.limit / 10)
    }

    fn free_reserve(&self) -> u64 {
        let excess = if self.is_full() { self.used - self.limit } else { 0 };
        self.reserve().saturating_sub(excess)
    }

    /// Delayed messages and jobs can wait. They leave half of the reserve to wills, and to the commits of other nodes.
    pub(super) fn space_for_due_messages(&self) -> u64 {
        if self.limit == 0 {
            return u64::MAX;
        }
        self.limit.saturating_add(self.reserve() / 2).saturating_sub(self.used)
    }

    /// For each batch, whether a full server takes all its additions. The backlogs of peers are acknowledged, and have
    /// limits of their own. So they may exceed the reserve.
    pub(super) fn admit(&self, batches: &[&[Op]]) -> Vec<bool> {
        let mut free = self.free_reserve();
        let mut admitted = Vec::with_capacity(batches.len());
        for ops in batches {
            let bytes = added_bytes(ops);
            let is_admitted = may_use_whole_reserve(ops) || bytes <= free && may_use_reserve(ops);
            if is_admitted {
                free = free.saturating_sub(bytes);
            }
            admitted.push(is_admitted);
        }
        admitted
    }
}

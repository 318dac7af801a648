//! What each tenant has in the queue of a bridge. A queue has an account from its first message of a tenant on.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use brokerd_base::Shares;
use platform::hash::HashMap;
use store::Stored;

use crate::worker::sessions::table::Slot;

/// A tenant gives up this part of its messages, before the next bearer is chosen.
const BORNE_PART: usize = 8;

pub(crate) type QueueShares = HashMap<Slot, QueueAccount>;

#[derive(Default)]
pub(crate) struct QueueAccount {
    pub(crate) bytes: Shares,
    /// The tenant and the size for each sequence number.
    messages: BTreeMap<u64, (Arc<str>, usize)>,
    by_tenant: BTreeMap<Arc<str>, BTreeSet<u64>>,
    /// The sizes of the messages whose tenants are still to be read from the store.
    unread: BTreeMap<u64, usize>,
    unread_bytes: usize,
    /// The rows in the index for each tenant whose messages the queue refuses.
    pub(crate) refused: BTreeMap<Arc<str>, Vec<Arc<str>>>,
}

impl QueueAccount {
    pub(crate) fn add(&mut self, seq: u64, size: usize, tenant: &str) {
        let tenant = self.bytes.add(tenant, size).unwrap_or_default();
        self.by_tenant.entry(tenant.clone()).or_default().insert(seq);
        self.messages.insert(seq, (tenant, size));
    }

    pub(crate) fn add_unread(&mut self, seq: u64, size: usize) {
        self.unread.insert(seq, size);
        self.unread_bytes += size;
    }

    pub(crate) const fn unread_bytes(&self) -> usize {
        self.unread_bytes
    }

    /// The sequence numbers from the first unread message to the last one.
    pub(crate) fn unread(&self) -> Option<RangeInclusive<u64>> {
        Some(*self.unread.first_key_value()?.0..=*self.unread.last_key_value()?.0)
    }

    /// Assigns the unread messages with these numbers to their tenants. One that the page lacks has no tenant.
    pub(crate) fn add_page(&mut self, seqs: RangeInclusive<u64>, page: &[Stored]) {
        let read: Vec<(u64, usize)> = self.unread.extract_if(seqs, |_, _| true).collect();
        for (seq, size) in read {
            let found = page.binary_search_by_key(&seq, |stored| stored.seq).ok();
            self.unread_bytes -= size;
            self.add(seq, size, found.map_or("", |index| page[index].message.tenant()));
        }
    }

    pub(crate) fn remove(&mut self, seq: u64) {
        self.unread_bytes -= self.unread.remove(&seq).unwrap_or(0);
        let Some((tenant, size)) = self.messages.remove(&seq) else { return };
        self.bytes.remove(&tenant, size);
        let Some(seqs) = self.by_tenant.get_mut(&tenant) else { return };
        seqs.remove(&seq);
        if seqs.is_empty() {
            self.by_tenant.remove(&tenant);
        }
    }

    /// Removes the oldest messages of large tenants from `first` on, until they have this many bytes. Returns their sorted
    /// numbers. All messages without a tenant count as those of one tenant.
    pub(crate) fn take_oldest(&mut self, sender: &str, first: u64, bytes: usize, usage: (usize, usize)) -> Vec<u64> {
        let (queued, limit) = usage;
        let (mut taken, mut sum) = (Vec::new(), 0);
        while sum < bytes {
            let bearer = self.bytes.bearer(sender, queued.saturating_sub(sum), limit);
            let end = bytes.min(sum + (self.bytes.held_by(bearer) / BORNE_PART).max(1));
            let before = taken.len();
            for seq in self.by_tenant.get(bearer).into_iter().flat_map(|seqs| seqs.range(first..)) {
                if sum >= end {
                    break;
                }
                sum += self.messages.get(seq).map_or(0, |(_, size)| *size);
                taken.push(*seq);
            }
            if taken.len() == before {
                break;
            }
            taken[before..].iter().for_each(|seq| self.remove(*seq));
        }
        taken.sort_unstable();
        taken
    }
}

//! What each tenant has in the queue of a bridge. A queue has an account from its first message of a tenant on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use brokerd_base::internal::Shares;
use mqtt::Message;
use mqtt::internal::tenant_of;
use platform::hash::HashMap;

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
    /// The size of the messages whose bodies are only in the store. Their tenants are unknown until the bridge reads them.
    pub(crate) unread_bytes: usize,
    /// The rows in the index for each tenant whose messages the queue refuses.
    pub(crate) refused: BTreeMap<Arc<str>, Vec<Arc<str>>>,
}

impl QueueAccount {
    pub(crate) fn add(&mut self, seq: u64, size: usize, message: &Message) {
        let Some(tenant) = self.bytes.add(tenant_of(message), size) else { return };
        self.by_tenant.entry(tenant.clone()).or_default().insert(seq);
        self.messages.insert(seq, (tenant, size));
    }

    pub(crate) fn remove(&mut self, seq: u64) {
        let Some((tenant, size)) = self.messages.remove(&seq) else { return };
        self.bytes.remove(&tenant, size);
        let Some(seqs) = self.by_tenant.get_mut(&tenant) else { return };
        seqs.remove(&seq);
        if seqs.is_empty() {
            self.by_tenant.remove(&tenant);
        }
    }

    /// Removes the oldest messages of large tenants from `first` on, until they have this many bytes. Returns their sorted
    /// numbers. It ends early at a bearer without a tenant.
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

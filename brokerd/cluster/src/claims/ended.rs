//! Remembers ended sessions. If a node later reports an older session of the same id, that session is lost too.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::Arc;

use brokerd_base::registry::{Epoch, Holder, Owned, Recent};

use super::view::View;

/// Limit for departed nodes that may return. Replaced machines get new names, so the list would grow forever.
const MAX_DEPARTED: usize = 64;

#[derive(Default)]
pub(super) struct EndedSessions {
    /// The latest ended epoch, by the hash of the id, for ids of which this node is or was the registrar.
    latest: Recent<u64, Epoch>,
    /// The latest epoch with which a client began a clean session, by the hash of the id.
    clean_since: Recent<u64, Epoch>,
    hasher: platform::hash::QualityState,
    /// Nodes that have left the view and not returned.
    departed: VecDeque<String>,
    /// Sessions of this node that ended while nodes were missing. A returning node may be their registrar, with an
    /// older session.
    to_resend: Recent<Arc<str>, Epoch>,
}

impl EndedSessions {
    /// Records a clean start with this epoch. It ends the client's earlier sessions, including those on nodes that are
    /// down.
    pub(super) fn record_clean_start(&mut self, client_id: &str, epoch: Epoch) {
        let since = self.last_clean_start(client_id).max(epoch);
        if since > Epoch(0) {
            self.clean_since.note(self.hasher.hash_one(client_id), since);
        }
    }

    pub(super) fn last_clean_start(&self, client_id: &str) -> Epoch {
        self.clean_since.get(&self.hasher.hash_one(client_id)).copied().unwrap_or_default()
    }

    /// Records a clean start granted without the registrar, which may have failed. Any member may import the session.
    pub(super) fn record_local_clean_start(&mut self, client_id: &str, epoch: Epoch) {
        self.record_clean_start(client_id, epoch);
        self.record(client_id, epoch);
    }

    /// Like [`Self::last_clean_start`], without grants that their claimant may never have received.
    pub(super) fn last_confirmed_clean_start(&self, client_id: &str) -> Epoch {
        self.last_clean_start(client_id).min(self.last_epoch(client_id))
    }

    pub(super) fn record(&mut self, client_id: &str, epoch: Epoch) {
        let latest = self.last_epoch(client_id).max(epoch);
        self.latest.note(self.hasher.hash_one(client_id), latest);
    }

    pub(super) fn last_epoch(&self, client_id: &str) -> Epoch {
        self.latest.get(&self.hasher.hash_one(client_id)).copied().unwrap_or_default()
    }

    pub(super) fn record_local(&mut self, owned: &[Owned]) {
        if !self.departed.is_empty() {
            owned.iter().for_each(|owned| self.to_resend.note(owned.client_id.clone(), owned.epoch));
        }
    }

    /// Returns the ended sessions to report again, because returning nodes have missed them.
    pub(super) fn on_view(&mut self, before: &View, now: &View) -> Vec<Owned> {
        self.departed.extend(before.names().filter(|name| !now.contains(name)).map(str::to_owned));
        self.departed.drain(..self.departed.len().saturating_sub(MAX_DEPARTED));
        let count = self.departed.len();
        self.departed.retain(|name| !now.contains(name));
        if self.departed.len() == count {
            return Vec::new();
        }
        let holder = Holder::default();
        let owned = |(id, epoch): (&Arc<str>, &Epoch)| Owned { client_id: id.clone(), epoch: *epoch, holder };
        let again = self.to_resend.iter().map(owned).collect();
        if self.departed.is_empty() {
            self.to_resend = Recent::default();
        }
        again
    }
}

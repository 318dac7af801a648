//! The content of the file `view`. Pure.

use brokerd_base::registry::Holder;
use serde::{Deserialize, Serialize};

use super::proof::{Acknowledged, Takeover};
use super::raft::{Group, PersistentState, ViewDecision};
use super::view::View;
use super::wire::MergedCluster;

/// The last field. It covers the text before it.
const CHECKSUM: &str = r#","checksum":"#;
/// The file of a voter has the view, a snapshot, about two log entries, and their voters.
const RESERVED_VIEWS: usize = 6;
/// Each failed join adds one. A forgotten store is merged instead of deleted.
const MAX_OWN_STORES: usize = 32;
/// Each status report has them. For a forgotten one, the views are the only proof.
const MAX_TAKEOVERS: usize = 16;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ViewFile {
    pub(super) directory: u64,
    pub(super) view: Option<View>,
    /// The cluster that this node has left for the one of `view`, until it is a member there.
    pub(super) merged: Option<MergedCluster>,
    /// Whether the node has stopped with jobs that its replica may lack, and has not served since. See `last_jobs`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_unreplicated_jobs: bool,
    /// The last stores that the views in this file have given to this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) own_stores: Vec<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) acknowledged: Option<Acknowledged>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) takeovers: Vec<Takeover>,
    #[serde(serialize_with = "PersistentState::serialize_purged")]
    pub(super) raft: Option<PersistentState>,
}

/// The nodes that have sessions according to the text of a file `view`.
#[must_use]
pub fn nodes_with_stores(text: &str) -> Option<Vec<String>> {
    Some(ViewFile::decode(text)?.view?.stores.into_iter().map(|store| store.node).collect())
}

impl ViewFile {
    /// `None` if the text is damaged.
    pub(super) fn decode(text: &str) -> Option<Self> {
        let mut saved: Self = serde_json::from_str(text).ok()?;
        let is_intact = match text.trim_end().rsplit_once(CHECKSUM) {
            Some((content, rest)) => rest == format!("{}}}", Holder::of(content).0),
            None => saved.raft.is_none(),
        };
        if saved.raft.is_none()
            && let Some(decision) = store::legacy::last_decision(text)
        {
            let adopt = |_| View::deserialize(&decision).map(ViewDecision::adopt);
            saved.set_decision(ViewDecision::deserialize(&decision).or_else(adopt).ok()?);
        }
        (is_intact && saved.decision().is_none_or(|decision| decision.is_valid())).then_some(saved)
    }

    pub(super) fn encode(&self) -> String {
        let text = serde_json::to_string(self).unwrap_or_default();
        let content = text.strip_suffix('}').unwrap_or_default();
        format!("{content}{CHECKSUM}{}}}", Holder::of(content).0)
    }

    /// The size that the file should have, so that this node can vote with a full disk.
    pub(super) fn reserved_size(&self) -> usize {
        let takeovers = serde_json::to_vec(&self.takeovers).map_or(0, |all| all.len());
        RESERVED_VIEWS * serde_json::to_vec(&self.view).map_or(0, |view| view.len()) + takeovers
    }

    pub(super) fn group(&self) -> Option<&Group> {
        self.raft.as_ref().map(PersistentState::group)
    }

    pub(super) fn decision(&self) -> Option<ViewDecision> {
        Some(ViewDecision { view: self.view.clone()?, group: self.group()?.clone() })
    }

    pub(super) fn set_decision(&mut self, ViewDecision { view, group }: ViewDecision) {
        if self.group() != Some(&group) {
            self.raft = Some(PersistentState::new(group));
        }
        self.view = Some(view);
    }

    /// `labelled` is the store that the directory has so far.
    pub(super) fn add_own_store(&mut self, store: u64, labelled: Option<u64>) {
        if self.own_stores.is_empty() {
            self.own_stores.extend(labelled);
        }
        if !self.own_stores.contains(&store) {
            self.own_stores.push(store);
        }
        if self.own_stores.len() > MAX_OWN_STORES {
            self.own_stores.remove(0);
        }
    }

    pub(super) fn add_takeover(&mut self, takeover: Takeover) {
        if self.takeovers.iter().all(|known| known.replica != takeover.replica) {
            self.takeovers.push(takeover);
        }
        if self.takeovers.len() > MAX_TAKEOVERS {
            self.takeovers.remove(0);
        }
    }

    /// Whether this file is from before a store. Its views then cannot tell who has the sessions of that store.
    pub(super) fn is_older_than(&self, store: u64) -> bool {
        !self.own_stores.is_empty() && !self.own_stores.contains(&store)
    }

    /// Whether a node has a vote or a store, so that an operator can remove it.
    pub(super) fn knows_node(&self, node: &str) -> bool {
        let has_vote = |view: &View| self.raft.as_ref().is_some_and(|raft| raft.has_voter(node, view.number));
        self.view.as_ref().is_some_and(|view| view.has_vote_or_store(node) || has_vote(view))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Member, StoreEntry};

    #[test]
    fn every_changed_byte_is_noticed() {
        let members = vec![Member { is_voter: true, ..Member::default() }];
        let mut saved = ViewFile::default();
        saved.set_decision(ViewDecision::first(View {
            members,
            stores: vec![StoreEntry::default()],
            ..View::default()
        }));
        let text = saved.encode();
        assert_eq!(ViewFile::decode(&text).and_then(|read| read.decision()), saved.decision());
        for place in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[place] ^= 1;
            assert!(ViewFile::decode(&String::from_utf8_lossy(&bytes)).is_none(), "byte {place} of {text}");
        }
    }
}

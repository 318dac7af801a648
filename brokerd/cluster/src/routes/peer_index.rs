//! The part of the index that belongs to one peer.

use std::sync::Arc;

use brokerd_base::router::{Fingerprint, GroupFlags, Index, PeerSlot, Weight};
use mqtt::topic::is_shared;
use platform::hash::HashSet;

pub(crate) struct PeerIndex<'a> {
    pub(crate) global: &'a Index,
    pub(crate) peer: PeerSlot,
}

impl PeerIndex<'_> {
    /// `None` for a filter that is kept as text.
    pub(crate) fn fingerprint(&self, filter: &str) -> Option<Fingerprint> {
        if is_shared(filter) { None } else { self.global.fingerprint(filter) }
    }

    /// Sets or removes a filter that is kept as text.
    pub(crate) fn set(&self, filter: &str, weight: Option<Weight>) {
        let Self { global: index, peer } = *self;
        match (weight, is_shared(filter)) {
            (Some(_), false) => index.add_remote(filter, peer),
            (None, false) => index.remove_remote(filter, peer),
            (Some(weight), true) => index.groups().set_remote(filter, peer, weight),
            (None, true) => index.groups().remove_remote(filter, peer),
        }
    }

    pub(crate) fn set_group(&self, group: &str, weight: Weight, flags: GroupFlags) {
        self.global.groups().apply_remote(group, self.peer, weight, flags);
    }

    /// The filters of the peer whose text is known here or in `names`. The last line counts the others.
    pub(crate) fn describe_filters(&self, names: &[Arc<str>]) -> Vec<Arc<str>> {
        let held: HashSet<Fingerprint> = self.global.fingerprints(self.peer).into_iter().collect();
        let (mut texts, mut named) = (self.global.remote_texts(self.peer), HashSet::default());
        for name in names {
            if let Some(fingerprint) = self.fingerprint(name).filter(|fingerprint| held.contains(fingerprint)) {
                named.insert(fingerprint);
                texts.push(name.clone());
            }
        }
        if held.len() > named.len() {
            texts.push(format!("(filters without a subscriber: {})", held.len() - named.len()).into());
        }
        texts
    }
}

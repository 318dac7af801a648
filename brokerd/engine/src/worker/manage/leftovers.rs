//! Deletes the wills and delayed messages of revoked logins at once. A revocation may be forgotten before they are
//! due, as when a list drops an expired certificate.

use std::sync::Arc;

use brokerd_access::auth::{Identity, Rules};
use brokerd_base::metrics::Metric;
use platform::hash::HashMap;

use crate::worker::shard::Shard;

pub(super) fn drop_will(shard: &mut Shard, slot: u32) {
    let Some(entry) = shard.sessions.at(slot).filter(|entry| entry.session.will().is_some()) else { return };
    if entry.conn.is_none() && shard.rules.is_revoked_for_good(entry.session.client_id(), &entry.identity) {
        shard.delete_will(slot);
        shard.save(slot);
        shard.counters.inc(Metric::PublishAuthError);
    }
}

pub(super) fn drop_delayed(shard: &mut Shard, is_meant: &dyn Fn(&Rules, &str, &Identity) -> bool) {
    let (mut checked, mut dropped) = (HashMap::<Arc<str>, (Identity, bool)>::default(), Vec::new());
    shard.delayed.heap.retain(|held| {
        let (client_id, identity) = (&held.client_id, &held.identity);
        let is_revoked = match checked.get(client_id) {
            Some((last, is_revoked)) if last == identity => *is_revoked,
            _ if !is_meant(&shard.rules, client_id, identity) => false,
            _ => {
                let is_revoked = shard.rules.is_revoked_for_good(client_id, identity);
                checked.insert(client_id.clone(), (identity.clone(), is_revoked));
                is_revoked
            }
        };
        dropped.extend(is_revoked.then(|| (held.message.id, held.message.heap_size())));
        !is_revoked
    });
    for (id, size) in dropped {
        shard.shared.delayed.give_back(size);
        shard.forget_delayed(id);
        shard.counters.inc(Metric::PublishAuthError);
    }
}

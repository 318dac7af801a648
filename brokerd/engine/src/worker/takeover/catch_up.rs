//! Messages that other nodes kept for the first node of a session, which is gone. A returning client gets them before later ones.

use std::sync::Arc;

use mqtt::message::SharedMessage;
use store::{Sid, Store};

use super::relay::identities;
use super::serve::settled;
use crate::router::Matches;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::handle::Handle;

/// Brings these messages to a session that is about to get its client.
pub(super) async fn catch_up(shard: &Handle, store: &Arc<Store>, client_id: &Arc<str>) {
    let lacking = shard.borrow().lacking(client_id);
    let Some((session, sid, node, filters)) = lacking else { return };
    let elsewhere = shard.borrow().shared.elsewhere.clone();
    let messages = elsewhere.kept(node.to_string(), filters).await;
    if settled(shard, store).await.is_err() {
        return; // they come later
    }
    let Ok(known) = identities(store, sid).await else { return };
    let mut shard = shard.borrow_mut();
    if let Some(arrival) = shard.arrival_mut(session.slot) {
        arrival.has_read(known);
    }
    shard.take_kept(session, &messages);
}

impl Shard {
    /// A session whose own node is gone, with that node and the filters of the session.
    fn lacking(&self, client_id: &str) -> Option<(SessionHandle, Sid, Arc<str>, Vec<String>)> {
        let slot = self.sessions.find(client_id)?;
        let entry = self.sessions.at(slot).filter(|entry| entry.conn.is_none() && !entry.is_departing)?;
        let node = self.arrival(slot)?.lacking.clone()?;
        let filters = entry.session.subscriptions().map(|granted| &*granted.filter);
        let filters = filters.filter(|filter| mqtt::topic::parse_share(filter).is_none());
        let plain = |filter: &str| filter.strip_prefix("$exclusive/").unwrap_or(filter).to_owned();
        Some((entry.handle(slot), entry.sid()?, node, filters.map(plain).collect()))
    }

    fn take_kept(&mut self, session: SessionHandle, messages: &[SharedMessage]) {
        self.begin_turn();
        if self.sessions.get(session).is_none() {
            return;
        }
        self.turn.is_rematch = true;
        for message in messages {
            let mut matches = Matches::default();
            self.shared.index.matches(message.topic(), &mut matches);
            matches.local.retain(|one| one.worker == self.worker && one.session == session.slot);
            matches.local.sort_unstable_by_key(|one| one.serial);
            self.deliver_here(message, &matches.local, None, true);
        }
        self.turn.is_rematch = false;
        if let Some(arrival) = self.arrival_mut(session.slot) {
            arrival.lacking = None;
            messages.iter().for_each(|message| arrival.caught_up.hear(message.id));
        }
    }
}

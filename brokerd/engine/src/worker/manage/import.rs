//! The workers' part in the import of an archive: they pause, and add archived queues to sessions that already exist.

use std::sync::Arc;

use mqtt::session::Granted;
use store::{SessionRecord, Stored};

use crate::worker::journal::records;
use crate::worker::manage::superseded::Successor;
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::history::LocalHistory;
use crate::worker::shard::{Shard, ended_members, restore};
use crate::worker::shared::Shared;
use crate::worker::workers::{POLL_INTERVAL, Workers};
use store::SessionDetails;

/// While this value exists, the workers accept no CONNECT, read no client and run no timer. So no message, will or delayed
/// message can miss a session or rule that is not loaded yet.
#[must_use]
pub struct ImportPause(Workers);

impl Drop for ImportPause {
    fn drop(&mut self) {
        for worker in self.0.worker_ids() {
            drop(self.0.call_paced(worker, |shard| shard.set_importing(false)));
        }
    }
}

impl Workers {
    /// Keeps the QoS 2 identifiers of the imported sessions from hiding new messages.
    pub async fn mark_archived_ids(&self) {
        self.call_all(restore::mark_archived_ids).await;
    }

    /// Also returns the client ids of all sessions, including those of bridges.
    pub async fn pause_for_import(&self) -> (ImportPause, Vec<Arc<str>>) {
        let pause = ImportPause(self.clone());
        self.call_all(|shard| shard.set_importing(true)).await;
        self.quiesce().await;
        while self.has_arriving().await {
            tokio::time::sleep(POLL_INTERVAL).await; // each CONNECT has its own deadline
        }
        self.call_all(Shard::stop_reading).await;
        (pause, self.all_client_ids(true).await)
    }

    /// Publishes `disconnected` for the restored sessions that had a connection, without waiting for their clients.
    pub async fn publish_missed_disconnects(&self) {
        while self.call_all(Shard::publish_missed_disconnects).await.contains(&true) {
            self.commit().await; // limits the rate to that of the store
        }
        self.quiesce().await;
    }

    /// Gives a session the subscriptions of its archived predecessor, as far as its client may have them. Returns false if the
    /// session is not a successor: it belongs to another user, or began with a clean start.
    pub async fn merge_subscriptions(&self, record: SessionRecord) -> bool {
        // An added subscription gets all its retained messages, and merged messages count as not sent.
        let SessionDetails { former_groups: former, user_stamp, .. } = record.details;
        let SessionRecord { client_id, principal, mut subscriptions, .. } = record;
        if self.find_successor(&client_id, principal.clone(), user_stamp, u64::MAX).await == Successor::Unrelated {
            return false;
        }
        let missing = move |entry: &Entry, _: &Shared| {
            let present: platform::hash::HashSet<_> = entry.session.subscriptions().map(|it| &it.filter).collect();
            // The configuration decides on the subscriptions of a bridge.
            subscriptions.retain(|granted| !entry.is_bridge() && !present.contains(&granted.filter));
            (!entry.clean_start && records::principal(&entry.identity) == principal).then_some(subscriptions)
        };
        let Some(missing) = self.with_entry(&client_id, missing).await.flatten() else { return false };
        if !former.is_empty() {
            self.with_session(&client_id, |shard, slot| ended_members::add_former_groups(shard, slot, former)).await;
        }
        for Granted { filter, options, .. } in missing {
            self.add_subscription(&client_id, filter.to_string(), options.qos as u8, true).await; // logs and counts a refusal
        }
        true
    }

    /// Queues archived messages after [`Self::merge_subscriptions`]. Returns how many were queued.
    pub async fn merge_messages(&self, client_id: &str, messages: Vec<Stored>) -> u64 {
        let merge = |shard: &mut Shard, slot| {
            let (clock, count) = (shard.shared().clock(), messages.len() as u64);
            let Some(mut history) = LocalHistory::at(shard, slot) else { return shard.merge_messages(slot, messages) };
            let archived = messages.into_iter().map(|stored| records::to_delivery(stored, clock));
            history.append_archived(archived, 0).map_or(0, |()| count)
        };
        self.with_session(client_id, merge).await.unwrap_or(0)
    }
}

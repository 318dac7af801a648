//! The workers' part in the import of an archive: they pause, and add archived queues to sessions that already exist.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Metric;
use mqtt::session::{Delivery, Granted, Session};
use mqtt::topic;
use store::{SessionRecord, Stored};

use crate::worker::deliver::after_crash::AT_ONCE;
use crate::worker::journal::records;
use crate::worker::shard::workers::Workers;
use crate::worker::shard::{Entry, Shard, Shared};

const POLL_INTERVAL: Duration = Duration::from_millis(2);
const PAGE: usize = 4096;

/// While this value exists, the workers accept no CONNECT, read no client and run no timer. So no message, will or delayed
/// message can miss a session or rule that is not loaded yet.
#[must_use]
pub struct ImportPause(Workers);

impl Drop for ImportPause {
    fn drop(&mut self) {
        for worker in self.0.numbers() {
            drop(self.0.ask_a_piece(worker, |shard| {
                (shard.wakeup.is_importing, shard.wakeup.interrupted) = (false, Vec::new());
            }));
        }
    }
}

impl Workers {
    /// Also returns the client ids of all sessions, with those of bridges.
    pub async fn pause_for_import(&self) -> (ImportPause, Vec<Arc<str>>) {
        let pause = ImportPause(self.clone());
        self.on_each(|shard| shard.wakeup.is_importing = true).await;
        self.quiesce().await;
        while self.has_arriving().await {
            tokio::time::sleep(POLL_INTERVAL).await; // each CONNECT has its own deadline
        }
        self.on_each(stop_reading).await;
        let (mut client_ids, mut from) = (Vec::new(), None);
        loop {
            let row = |entry: &Entry, _: &Shared, rows: &mut Vec<_>| rows.push(entry.session.client_id().clone());
            let (page, next) = self.page(from, PAGE, row).await;
            client_ids.extend(page);
            if next.is_none() {
                return (pause, client_ids);
            }
            from = next;
        }
    }

    /// Publishes `disconnected` for the restored sessions that had a connection, without waiting for their clients.
    pub async fn publish_interrupted(&self) {
        let publish = |shard: &mut Shard| {
            let rest = shard.wakeup.interrupted.len().saturating_sub(AT_ONCE);
            for (client_id, epoch) in shard.wakeup.interrupted.split_off(rest) {
                shard.tell_failure_of(&client_id, epoch);
            }
            rest > 0
        };
        while self.on_each(publish).await.contains(&true) {
            self.commit().await; // the store sets the pace
        }
        self.quiesce().await;
    }

    /// Gives a session the subscriptions of its archived predecessor, as far as its client may have them. Returns false if the
    /// session is not a successor: it belongs to another user, or began with a clean start.
    pub async fn merge_subscriptions(&self, record: SessionRecord) -> bool {
        let SessionRecord { client_id, principal, mut subscriptions, .. } = record;
        let missing = move |shard: &mut Shard, slot: u32| {
            let entry = shard.sessions.at(slot)?;
            let present: platform::hash::HashSet<_> = entry.session.subscriptions().map(|it| &it.filter).collect();
            // The configuration decides on the subscriptions of a bridge.
            subscriptions.retain(|granted| !entry.is_bridge() && !present.contains(&granted.filter));
            (!entry.clean_start && records::principal(&entry.identity) == principal).then_some(subscriptions)
        };
        let Some(missing) = self.on_session(&client_id, missing).await.flatten() else { return false };
        for Granted { filter, options, .. } in missing {
            self.add_subscription(&client_id, filter.to_string(), options.qos as u8, true).await; // logs and counts a refusal
        }
        true
    }

    /// Queues archived messages after [`Self::merge_subscriptions`]. Returns how many the session has got.
    pub async fn merge_messages(&self, client_id: &str, messages: Vec<Stored>) -> u64 {
        self.on_session(client_id, |shard, slot| merge(shard, slot, messages)).await.unwrap_or(0)
    }
}

/// The timers that end these pauses are due at once, but wait for the import.
fn stop_reading(shard: &mut Shard) {
    for slot in shard.slots_where(|entry| entry.conn.as_ref().is_some_and(|conn| !conn.is_paced)) {
        let Some(entry) = shard.sessions.at_mut(slot) else { continue };
        entry.conn.iter_mut().for_each(|conn| conn.is_paced = true);
        shard.intake.paced.until.set(shard.turn.now, entry.handle(slot));
    }
}

fn merge(shard: &mut Shard, slot: u32, messages: Vec<Stored>) -> u64 {
    shard.begin_turn();
    let Some(entry) = shard.sessions.at(slot) else { return 0 };
    let (clock, all, is_offline) = (shard.shared.clock(), messages.len(), entry.conn.is_none());
    let mut deliveries: Vec<_> = messages.into_iter().map(|stored| records::delivery(stored, clock)).collect();
    deliveries.retain_mut(|delivery| entry.is_bridge() || assign_subscriptions(delivery, &entry.session));
    for metric in [Metric::DeliveryDropped, Metric::DeliveryDroppedForbidden] {
        shard.counters.add(metric, (all - deliveries.len()) as u64);
    }
    deliveries.iter_mut().for_each(|delivery| shard.identify(Arc::make_mut(&mut delivery.message)));
    shard.step(slot, |session, limits, now, out| {
        // Each of the two queues was within its limits, and nobody could take messages meanwhile.
        let mut limits = limits.clone();
        (limits.queue.depth, limits.queue.bytes, limits.queue.flowing_bytes) = (usize::MAX, usize::MAX, 0);
        deliveries.iter().for_each(|delivery| session.deliver(delivery, &limits, now, out));
        out.fills = true;
    });
    if is_offline {
        crate::worker::deliver::redistribute::note_member(shard, slot, false);
    }
    deliveries.len() as u64
}

/// Returns false if no subscription matches. Nothing shows then that the client may have the message.
fn assign_subscriptions(delivery: &mut Delivery, session: &Session) -> bool {
    let brings = |granted: &&Granted| {
        let filter = topic::parse_share(granted.plain()).map_or(granted.plain(), |(_, inner)| inner);
        granted.is_shared() == delivery.shared.is_some() && topic::matches(filter, delivery.message.topic())
    };
    let most = if delivery.shared.is_some() { 1 } else { usize::MAX };
    let matching: Vec<_> = session.subscriptions().filter(brings).take(most).collect();
    let Some(first) = matching.first() else { return false };
    delivery.shared = delivery.shared.and(NonZeroU32::new(first.serial));
    delivery.subscription_ids = matching.iter().map(|granted| granted.id).filter(|id| *id != 0).collect();
    true
}

//! Keeps the states of this worker's group members current in the index, from where they reach all nodes.

use std::time::Duration;

use brokerd_base::router::MemberState;
use mqtt::Qos;
use mqtt::session::{Granted, QueueLimits};
use store::{State, Store};

use crate::worker::mailbox::command::Command;
use crate::worker::parts::groups::members::is_queue_full;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, refusals};
use crate::worker::shared::Shared;

/// Milliseconds between checks of a member with waiting messages, if `persistence.queue_wait` is 0.
const CHECK_INTERVAL: u64 = 1_000;

pub(super) fn queue_limits<'s>(shared: &'s Shared, entry: &Entry) -> &'s QueueLimits {
    &shared.settings.limits_of(&entry.session).queue
}

/// An offline member would drop the jobs of a subscription at QoS 0.
pub(super) fn state_at_qos(state: MemberState, qos: Qos, limits: &QueueLimits) -> MemberState {
    if state.is_offline() && qos == Qos::AtMostOnce && !limits.qos0 { MemberState::OfflineFull } else { state }
}

/// The bytes of jobs that may move while the store refuses new messages. A backlog may be what fills the disk, so its jobs
/// use the reserve. `None` if the store refuses nothing.
pub(super) fn space_for_moves(shard: &mut Shard) -> Option<usize> {
    shard.store_refusal()?;
    let store = shard.shared.store.as_ref()?;
    let has_reserve = store.is_out_of_room() && !matches!(store.state(), State::Down(_));
    Some(if has_reserve { space_in(store) } else { 0 })
}

/// The bytes of jobs that one commit can take. With replicas, a job is in the outbox and in its new queue.
pub(super) fn space_in(store: &Store) -> usize {
    usize::try_from(store.space_for_due_messages() / 2).unwrap_or(usize::MAX)
}

impl Shard {
    /// Call this after a change of a session's queue or connection. Returns `None` if the session is no member.
    pub(super) fn update_member(&mut self, slot: Slot) -> Option<MemberState> {
        if self.members.is_empty() {
            return None;
        }
        let space = space_for_moves(self);
        let entry = self.sessions.at(slot)?;
        let limits = queue_limits(&self.shared, entry);
        let lacks_store = space.is_some_and(|bytes| match entry.sid() {
            // Only a connected member can free the reserve of a full disk again.
            Some(_) => bytes == 0 || entry.conn.is_none(),
            None => bytes < self.job_copies.needed_space(),
        });
        let update = self.members.update(slot, entry, limits, lacks_store)?;
        if update.has_changed {
            for Granted { filter, options, .. } in entry.session.shared_subscriptions() {
                let state = state_at_qos(update.state, options.qos, limits);
                let announce = |weight, flags| self.shared.forward.members_changed(filter, weight, flags);
                self.shared.index.groups().set_state(filter, (self.worker, slot.0), state, announce);
            }
        }
        if update.needs_check {
            let wait = Some(self.shared.settings.queue_wait).filter(|wait| *wait > 0).unwrap_or(CHECK_INTERVAL);
            self.schedule(Duration::from_millis(wait), Command::CheckMember(entry.handle(slot)));
        }
        if lacks_store {
            announce_groups(self, slot);
        }
        Some(update.state)
    }
}

/// Other members drop no job while this one has capacity that only its store denies.
#[cold]
fn announce_groups(shard: &mut Shard, slot: Slot) {
    let has_capacity = |entry: &&Entry| !is_queue_full(&entry.session, queue_limits(&shard.shared, entry));
    let Some(entry) = shard.sessions.at(slot).filter(has_capacity) else { return };
    let serials: Vec<u32> = entry.session.shared_subscriptions().map(|granted| granted.serial).collect();
    for serial in serials {
        refusals::announce(shard, slot, serial);
    }
}

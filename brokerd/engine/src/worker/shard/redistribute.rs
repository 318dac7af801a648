//! Moves the jobs of slow and offline members to members with short queues. The other jobs stay where they are.
//!
//! Each node moves one batch of a group at a time, and waits for its confirmation. A short queue has capacity for a batch of
//! every node.

use std::sync::{Arc, Weak};

use brokerd_base::router::{MemberState, OnDelivered, SelectionInput, Target};
use mqtt::session::Reclaim;
use mqtt::{Message, Time};
use store::State;

use crate::worker::mailbox::command::{Command, Task};
use crate::worker::parts::groups::job_key;
use crate::worker::parts::groups::redistribution::{Activity, BATCH_TIMEOUT, Batch};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::member_state::{space_for_moves, space_in};
use crate::worker::shard::reassign::{self, Undelivered};
use crate::worker::shard::{Shard, ended_members, handover};
use crate::worker::shared::Shared;
use store::Membership;

/// Groups, sessions and jobs in one turn, because other clients wait meanwhile.
const MAX_WORK_PER_TURN: usize = 2048;
/// Milliseconds for a peer to announce the states of its members, after it has confirmed a batch.
const ANNOUNCEMENT_DELAY: u64 = 5;

/// What the current batch may still take.
struct Budget {
    jobs: usize,
    bytes: usize,
    /// See [`space_in`]. The last job may exceed `bytes`, but not this.
    space: usize,
    /// See [`MAX_WORK_PER_TURN`].
    work: usize,
}

impl Budget {
    const fn is_spent(&self) -> bool {
        self.jobs == 0 || self.bytes == 0 || self.work == 0
    }
}

/// Remembers a current or former member whose jobs may move. With `lacks_bodies`, they have to be read from the store first.
pub(crate) fn add_source(shard: &mut Shard, slot: Slot, lacks_bodies: bool) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let (in_flight, _, queued, _) = entry.session.depths();
    if in_flight + queued == 0 {
        return;
    }
    let mut is_new = false;
    for granted in entry.session.shared_subscriptions() {
        is_new |= shard.redistribution.add_source(&granted.filter, slot);
    }
    for former in shard.members.former.of(entry.handle(slot)) {
        is_new |= shard.redistribution.add_source(&former.group, slot);
    }
    if lacks_bodies && ended_members::may_have_jobs(shard, slot) {
        shard.redistribution.add_unloaded(slot);
        shard.members.set_unread_jobs(entry.handle(slot), true);
        is_new = true;
    }
    if is_new {
        schedule(shard, Activity::Waiting);
    }
}

/// Like [`add_source`] for one group.
#[cold]
pub(super) fn add_source_of(shard: &mut Shard, group: &Arc<str>, slot: Slot) {
    if shard.redistribution.add_source(group, slot) {
        schedule(shard, Activity::Waiting);
    }
}

/// Like [`add_source`], but moves the first batch at once, so that few newer jobs overtake it.
pub(super) fn begin(shard: &mut Shard, slot: Slot) {
    add_source(shard, slot, false);
    if !may_move(shard) {
        return;
    }
    let mut work = MAX_WORK_PER_TURN;
    for Membership { group, .. } in reassign::all_memberships(shard, slot) {
        if move_batch(shard, &group, Some(slot), &mut work) == Activity::Moved {
            schedule(shard, Activity::Moved);
        }
    }
}

/// Handles the timer: moves the next batch of each group.
pub(super) fn run_pass(shard: &mut Shard, due: Time) {
    if !shard.redistribution.end_timer(due) {
        return;
    }
    shard.begin_turn();
    let now = shard.turn.now;
    let groups = shard.shared.index.groups();
    for group in shard.redistribution.take_confirmed_batches(shard.outbox.lowest_open_number(), now) {
        let delay = if groups.holders(&group).1.is_empty() { 0 } else { ANNOUNCEMENT_DELAY };
        groups.end_redistribution(&group, now.after_millis(delay));
    }
    let mut activity = handover::continue_waiting(shard, MAX_WORK_PER_TURN);
    let is_store_down = shard.shared.store.as_ref().is_some_and(|store| matches!(store.state(), State::Down(_)));
    if shard.wakeup.runs_timers() && shard.turn.service.is_serving() && !is_store_down {
        activity = activity.min(load_bodies(shard));
    }
    if may_move(shard) {
        let mut work = MAX_WORK_PER_TURN;
        while let Some(group) = shard.redistribution.next_group() {
            work -= 1;
            activity = activity.min(move_batch(shard, &group, None, &mut work));
            if work == 0 {
                activity = activity.min(Activity::Waiting);
                break;
            }
        }
    }
    schedule(shard, activity);
}

/// A stopping worker would miss the confirmations, so its stored sessions keep their jobs.
fn may_move(shard: &mut Shard) -> bool {
    shard.wakeup.runs_timers()
        && !shard.is_stopping
        && shard.turn.service.is_serving()
        && space_for_moves(shard) != Some(0)
}

pub(super) fn schedule(shard: &mut Shard, activity: Activity) {
    let has_waiting = !shard.handovers.waiting.is_empty();
    if let Some((delay, due)) = shard.redistribution.next_timer(activity, has_waiting, shard.turn.now) {
        shard.schedule(delay, Command::Redistribute(due));
    }
}

/// Starts a task that reads the jobs of offline members from the store.
fn load_bodies(shard: &mut Shard) -> Activity {
    let members =
        shard.redistribution.take_members_to_load(&shard.sessions, |entry| shard.takeovers.is_moving_or_claimed(entry));
    if members.is_empty() {
        return Activity::Idle;
    }
    shard.shared.mailboxes.get(shard.worker).spawn(Task::LoadMembers(members));
    Activity::Waiting
}

/// Whether a member in this state takes moved jobs. Even a slow member is better than an offline one.
fn takes_jobs(state: MemberState, is_source_offline: bool) -> bool {
    state == MemberState::Ready || state == MemberState::Behind && is_source_offline
}

/// Moves jobs of the member `only`, or of all sources of the group.
fn move_batch(shard: &mut Shard, group: &Arc<str>, only: Option<Slot>, work: &mut usize) -> Activity {
    let now = shard.turn.now;
    let groups = shard.shared.index.groups();
    let (members_here, peers) = groups.holders(group);
    if members_here == 0 && only.is_none() {
        let has_left = |slot| {
            let former = shard.sessions.handle(slot).map_or(&[][..], |session| shard.members.former.of(session));
            former.iter().any(|it| it.group == *group)
        };
        shard.redistribution.retain_sources(group, has_left);
        if shard.redistribution.source_count(group) == 0 {
            return Activity::Idle;
        }
    }
    let Some(best) = shard.best_member_state(group, None).filter(|best| takes_jobs(*best, true)) else {
        return Activity::Idle;
    };
    if !groups.begin_redistribution(group, now, BATCH_TIMEOUT) {
        return Activity::Waiting;
    }
    // A short queue is at least half empty. All nodes together use half of that.
    let parts = 4 * (1 + peers.len() as usize);
    let space = shard.shared.store.as_deref().map_or(usize::MAX, space_in);
    let limits = &shard.limits.queue;
    let mut budget =
        Budget { jobs: (limits.depth / parts).max(1), bytes: (limits.bytes / parts).max(1), space, work: *work };
    let mut confirmations = Vec::new();
    for _ in 0..only.map_or_else(|| shard.redistribution.source_count(group), |_| 1) {
        if budget.is_spent() {
            break;
        }
        budget.work -= 1;
        let Some(slot) = only.or_else(|| shard.redistribution.next_source(group)) else { break };
        confirmations.extend(move_jobs(shard, group, slot, best, &mut budget));
    }
    *work = budget.work;
    if confirmations.is_empty() {
        shard.shared.index.groups().end_redistribution(group, now);
        return Activity::Idle;
    }
    let last_row = shard.outbox.last_number();
    shard.redistribution.add_batch(Batch { group: group.clone(), confirmations, last_row, sent_at: now });
    Activity::Moved
}

/// Moves those jobs of one member that another member takes. `best` is the best state in the group.
fn move_jobs(
    shard: &mut Shard,
    group: &Arc<str>,
    slot: Slot,
    best: MemberState,
    budget: &mut Budget,
) -> Option<Weak<OnDelivered>> {
    let memberships = reassign::memberships_in(shard, slot, group);
    let offers_jobs = |entry: &&mut Entry| entry.conn.is_none() || shard.members.offers_jobs(entry.handle(slot));
    let Some(entry) = shard.sessions.at_mut(slot).filter(|_| !memberships.is_empty()).filter(offers_jobs) else {
        shard.redistribution.remove_source(group, slot);
        return None;
    };
    let is_offline = entry.conn.is_none();
    // The jobs of a moving session move with it, and its other node may have them too.
    if shard.takeovers.is_moving_or_claimed(entry) || !takes_jobs(best, is_offline) {
        return None;
    }
    let kept_size = shard.members.kept_size(entry.handle(slot), shard.turn.now);
    // The next check of a connected member offers its own share again.
    let mut has_more = is_offline && budget.is_spent();
    let mut decide = |job: &Message| {
        if budget.is_spent() {
            return Reclaim::Stop;
        }
        budget.work -= 1;
        let receiver = state_of_receiver(&shard.shared, group, job, (shard.worker, slot));
        has_more |= is_offline || receiver.is_some();
        if job.payload().len() >= kept_size || !receiver.is_some_and(|state| takes_jobs(state, is_offline)) {
            return Reclaim::Keep;
        }
        let Some(space) = budget.space.checked_sub(job.heap_size()) else { return Reclaim::Keep };
        budget.space = space;
        budget.jobs -= 1;
        budget.bytes = budget.bytes.saturating_sub(job.heap_size());
        Reclaim::Take
    };
    let mut by_group = Vec::new();
    for membership in memberships {
        let jobs = entry.session.reclaim_where(membership.serial, is_offline, &mut decide, &mut shard.out);
        by_group.push((membership, jobs));
    }
    let left = Undelivered::new(by_group, &mut shard.out);
    let confirmation = shard.reassign(slot, Some(left));
    if !has_more {
        shard.redistribution.remove_source(group, slot);
        reassign::update_former_groups(shard, slot, Vec::new());
    }
    confirmation
}

/// The state of the member that would get a job. `None` if the hash selects the job's `source` itself.
fn state_of_receiver(shared: &Shared, group: &str, job: &Message, source: (u16, Slot)) -> Option<MemberState> {
    let groups = shared.index.groups();
    let peers = shared.forward.up();
    if !groups.goes_by_key() {
        return groups.best_state(group, Some(job.topic()), peers, true);
    }
    let terms = SelectionInput { topic: job.topic(), key: job_key::read(job), peers, here: true };
    match groups.choose_with_state(group, &terms)? {
        (Target::Here(member), _) if (member.worker, Slot(member.session)) == source => None,
        (_, state) => Some(state),
    }
}

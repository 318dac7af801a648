//! Keeps the jobs of a session that ends. The store has them in a placeholder until other members do.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqtt::message::SharedMessage;
use mqtt::session::{Delivery, MessageMeta, Stage};
use mqtt::{PacketId, Qos};
use store::{SessionHead, SessionRecord, Sid};

use crate::worker::journal::records;
use crate::worker::mailbox::command::Task;
use crate::worker::parts::groups::handovers::{Handover, StoredJobs, UnreadJobs};
use crate::worker::parts::groups::reassignments::ReassignmentId;
use crate::worker::sessions::entry::MoveState;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, handover, reassign};
use store::Membership;

/// Whether the session is or was a member, and the store may have jobs of it.
pub(crate) fn may_have_jobs(shard: &Shard, slot: Slot) -> bool {
    let Some(entry) = shard.sessions.at(slot) else { return false };
    entry.session.shared_subscriptions().next().is_some() || !shard.members.former.of(entry.handle(slot)).is_empty()
}

/// Takes the jobs of a session that is about to end. Send them once the session has left its groups.
pub(super) fn take_jobs(shard: &mut Shard, slot: Slot) -> Option<Handover> {
    let groups = reassign::all_memberships(shard, slot);
    if groups.is_empty() {
        return None;
    }
    if let Some(entry) = shard.sessions.at(slot).filter(|_| has_unread_jobs(shard, slot))
        && let Some(sid) = entry.sid()
    {
        let unsent = entry.session.unsent_ids().into_iter().collect();
        let unread = entry.session.messages().filter(|(_, body)| body.is_none()).map(|(message, _)| message);
        let unread: Vec<_> = unread.filter(|message| may_move(message, &unsent)).collect();
        read_later(shard, sid, unread.into_iter(), groups.clone(), entry.is_departing);
    }
    let is_from_store = shard
        .sessions
        .at(slot)
        .is_some_and(|entry| entry.history.last_connection().is_none() && entry.session.is_over(shard.turn.now));
    let left = shard.take_undelivered(slot, groups, true);
    Some(Handover { is_from_store, ..reassign::prepare(shard, slot, left)? })
}

/// Whether some jobs of the session may be only in this node's store.
pub(crate) fn has_unread_jobs(shard: &Shard, slot: Slot) -> bool {
    shard.sessions.at(slot).is_some_and(|entry| {
        let is_complete = matches!(entry.move_state, MoveState::Settled | MoveState::Loaded);
        is_complete && reassign::owns_stored_queue(shard, entry) && shard.members.has_unread_jobs(entry.handle(slot))
    })
}

/// How many messages would end with the session, apart from unread ones. Its jobs do not.
pub(super) fn count_own_messages(shard: &Shard, slot: Slot) -> u64 {
    let Some(entry) = shard.sessions.at(slot) else { return 0 };
    let has_unread_jobs = has_unread_jobs(shard, slot);
    let unsent = entry.session.unsent_ids().into_iter().collect();
    let is_own = |message: &MessageMeta, body: Option<&Delivery>| match body {
        Some(body) => body.shared.is_none() || !may_move(message, &unsent),
        None => !has_unread_jobs || !may_move(message, &unsent),
    };
    entry.session.count_where(is_own) as u64
}

/// The client may have a QoS 2 message that was sent.
fn may_move(message: &MessageMeta, unsent: &BTreeSet<PacketId>) -> bool {
    match message.stage {
        Stage::Queued => true,
        Stage::Sent(id) => message.qos != Qos::ExactlyOnce || unsent.contains(&id),
        Stage::Released(_) => false,
    }
}

/// Ends a stored session that no worker has. Returns false if it has no jobs, and the caller must delete it.
pub(crate) fn end_orphan(shard: &mut Shard, head: &SessionHead) -> bool {
    let Some(record) = &head.record else { return false };
    let clock = shard.shared.clock();
    let messages = head.queue.iter().map(|waiting| records::to_message_meta(*waiting, clock));
    let unsent = records::unsent_jobs(record, &head.queue).into_iter().collect();
    let messages = messages.filter(|message| may_move(message, &unsent));
    read_later(shard, head.sid, messages, record.memberships(), false);
    let has_jobs = shard.reassignments.has_open(head.sid);
    if has_jobs {
        let next_seq = record.next_seq.max(head.last_seq() + 1);
        shard.keep_as_placeholder(head.sid, head.epoch, SessionRecord { next_seq, ..record.clone() });
    }
    has_jobs
}

fn read_later(
    shard: &mut Shard,
    sid: Sid,
    messages: impl Iterator<Item = MessageMeta>,
    groups: Vec<Membership>,
    is_superseded: bool,
) {
    let mut seqs: Vec<u64> = messages.map(|message| message.seq).collect();
    if seqs.is_empty() || groups.is_empty() {
        return;
    }
    seqs.sort_unstable();
    let id = shard.reassignments.begin(sid, seqs.clone(), groups.clone());
    shard.shared.mailboxes.get(shard.worker).spawn(Task::HandOverStored(UnreadJobs {
        id,
        seqs,
        groups,
        is_superseded,
    }));
}

/// Whether this node still has to hand these jobs over. Otherwise its store has another owner.
pub(crate) fn is_responsible(shard: &Shard, id: ReassignmentId) -> bool {
    shard.reassignments.is_open(id)
}

/// Gives the jobs that were read from a placeholder to their groups.
pub(crate) fn hand_over_stored(shard: &mut Shard, id: ReassignmentId, jobs: Vec<(&Membership, SharedMessage)>) {
    shard.begin_turn();
    let jobs: Vec<_> = jobs.into_iter().map(|(of, job)| handover::begin_move(shard, of.group.clone(), job)).collect();
    let lacks_space = handover::lacks_space(shard, &jobs);
    handover::send(
        shard,
        Handover { lacks_space, is_from_store: true, ..Handover::new(StoredJobs::InQueue(id), jobs) },
    );
}

fn group_of<'a>(delivery: &Delivery, groups: &'a [Membership]) -> Option<&'a Membership> {
    groups.iter().find(|it| delivery.shared.is_some_and(|serial| serial.get() == it.serial))
}

/// The jobs that a crash would lose, such as those of clean sessions, with their groups.
pub(crate) fn jobs_in_memory(shard: &mut Shard) -> Vec<(Arc<str>, SharedMessage)> {
    let mut jobs = handover::unstored_jobs(shard);
    let safe = shard.job_copies.safe_jobs();
    let is_unstored = |delivery: &&Delivery| delivery.qos != Qos::AtMostOnce && !safe.contains(&delivery.message);
    let unstored = shard.sessions.slots_where(|entry| entry.sid().is_none());
    for slot in unstored.into_iter().filter(|slot| may_have_jobs(shard, *slot)) {
        let Some(entry) = shard.sessions.at(slot) else { continue };
        let groups = reassign::all_memberships(shard, slot);
        for delivery in entry.session.undelivered().filter(is_unstored) {
            jobs.extend(group_of(delivery, &groups).map(|it| (it.group.clone(), delivery.message.clone())));
        }
    }
    jobs
}

/// Takes the jobs that have reached a moving member late, and that its new node may lack.
pub(super) fn take_unfetched_jobs(shard: &mut Shard, slot: Slot) -> Option<Handover> {
    let entry = shard.sessions.at(slot).filter(|_| may_have_jobs(shard, slot))?;
    let fetched = shard.takeovers.fetched_seq(entry.session.client_id())?;
    let groups = reassign::all_memberships(shard, slot);
    let mut seqs = Vec::new();
    let mut jobs = Vec::new();
    let late = entry.session.waiting().filter(|(seq, ..)| *seq > fetched);
    let mut late: Vec<_> =
        late.filter_map(|(seq, _, body)| Some((seq, group_of(body?, &groups)?, body?.message.clone()))).collect();
    late.sort_unstable_by_key(|(seq, ..)| *seq);
    for (seq, membership, job) in late {
        seqs.push(seq);
        jobs.push(handover::begin_move(shard, membership.group.clone(), job));
    }
    if jobs.is_empty() {
        return None;
    }
    let stored = match entry.sid() {
        Some(sid) => StoredJobs::InQueue(shard.reassignments.begin(sid, seqs, groups)),
        None => StoredJobs::Nowhere,
    };
    Some(Handover { lacks_space: handover::lacks_space(shard, &jobs), ..Handover::new(stored, jobs) })
}

/// Gives archived jobs to the groups that their session had left. Returns the other messages.
pub(super) fn merge_former_jobs(shard: &mut Shard, slot: Slot, messages: Vec<Delivery>) -> Vec<Delivery> {
    let Some(session) = shard.sessions.handle(slot) else { return messages };
    let mut others = Vec::new();
    let mut jobs = Vec::new();
    for delivery in messages {
        match group_of(&delivery, shard.members.former.of(session)) {
            Some(it) => jobs.push(handover::begin_move(shard, it.group.clone(), delivery.message)),
            None => others.push(delivery),
        }
    }
    if !jobs.is_empty() {
        handover::send(shard, Handover::new(StoredJobs::Nowhere, jobs));
    }
    others
}

/// Lets [`merge_former_jobs`] recognize the jobs of an archived session's former groups.
pub(crate) fn add_former_groups(shard: &mut Shard, slot: Slot, mut groups: Vec<Membership>) {
    let Some(session) = shard.sessions.handle(slot) else { return };
    groups.extend_from_slice(shard.members.former.of(session));
    shard.members.former.set(session, groups);
}

//! Messages that a failure has left in doubt, from the round that finds them to the round in which all stores have them.

use std::collections::BTreeMap;
use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Audience, Replayed};
use brokerd_base::router::{Outbound, Outcome, Share, Ticket};
use brokerd_base::time::Reading;
use store::{Groups, Missed, Note, Op, StoreError};
use tokio::task::JoinSet;

use super::node::Handoff;
use super::view::View;

/// Limit for the messages that wait for offline stores.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// The notes in one write.
const NOTES_PER_WRITE: usize = 256;

/// A message that some receivers may lack.
#[derive(Clone)]
pub(super) struct InDoubt {
    pub(super) replayed: Replayed,
    pub(super) groups: Groups,
    /// The ticket for which the publisher waits.
    ticket: Option<Ticket>,
    pub(super) has_failed: bool,
    /// Whether the local store has a [`Note::Missed`] for the message.
    is_stored: bool,
    /// The former member that has not acknowledged it, if this node has published it. [`persist_unstored`] adds a space
    /// and the generation of the process that has it in memory.
    receiver: Option<Arc<str>>,
}

impl InDoubt {
    const fn new(replayed: Replayed, groups: Groups) -> Self {
        Self { replayed, groups, ticket: None, has_failed: false, is_stored: false, receiver: None }
    }

    /// A message of this node that a former member has not acknowledged.
    pub(super) fn unacknowledged((node, Outbound { message, ticket, share, .. }): (Arc<str>, Outbound)) -> Self {
        let share = share.as_deref().cloned().unwrap_or_default();
        let audience = if share.only_groups { Audience::Nobody } else { Audience::Recovered };
        // That member may also have had groups that this node did not know.
        let groups = if share.flooded.is_empty() { Groups::Only(share.serve) } else { Groups::AllBut(share.served) };
        let replayed = Replayed { message, publisher: share.key, retained_at: 0, audience };
        Self { ticket, receiver: Some(node), ..Self::new(replayed, groups) }
    }

    /// A message that a worker has routed, and stored, while a store was offline.
    pub(super) fn for_offline_store((replayed, served): (Replayed, Vec<Arc<str>>)) -> Self {
        Self { is_stored: true, ..Self::new(replayed, Groups::AllBut(served)) }
    }

    /// Whether an offline store may lack the message, or may have its receipt.
    pub(super) fn awaits_store(&self, view: &View) -> bool {
        let receiver = self.holder().map(|(name, _)| name).or(self.receiver.as_deref());
        view.offline().any(|store| receiver.is_none_or(|receiver| receiver == store.node))
    }

    fn holder(&self) -> Option<(&str, u64)> {
        let (name, generation) = self.receiver.as_deref()?.split_once(' ')?;
        Some((name, generation.parse().ok()?))
    }

    /// Whether a member still has the message in memory, so that a replay would only add duplicates.
    pub(super) fn is_held(&self, view: &View) -> bool {
        self.holder().is_some_and(|holder| view.members.iter().any(|it| (&*it.name, it.generation) == holder))
    }

    pub(super) fn is_only_for_recovered(&self) -> bool {
        self.replayed.audience == Audience::Recovered
            && matches!(&self.groups, Groups::Only(groups) if groups.is_empty())
    }

    fn to_note(&self, clock: Reading) -> Op {
        let Self { replayed, groups, receiver, .. } = self;
        Op::PutNote(Box::new(Note::Missed(Missed {
            message: replayed.message.clone(),
            expires_at: replayed.message.expires_at.map(|at| clock.to_wall(at)),
            publisher: replayed.publisher,
            is_only_for_groups: replayed.audience == Audience::Nobody,
            groups: groups.clone(),
            node: receiver.clone(),
        })))
    }

    fn into_outbound(self) -> Outbound {
        let Replayed { message, publisher, audience, .. } = self.replayed;
        let serve = if let Groups::Only(groups) = self.groups { groups } else { Vec::new() };
        let share = Share { serve, key: publisher, only_groups: audience == Audience::Nobody, ..Share::default() };
        Outbound { message, ticket: None, share: Some(Arc::new(share)), retained_at: 0 }
    }

    fn deletion(&self) -> Option<Op> {
        self.is_stored.then(|| Op::DropNote(Missed::key(self.replayed.message.id, self.receiver.as_deref())))
    }
}

impl Handoff {
    /// Stores the messages that other members have not stored, because these members may be stopping too.
    /// The next load of this store replays them, unless these processes are still members.
    ///
    /// # Errors
    /// The store is full or has failed.
    pub async fn persist_unstored(&self, messages: Vec<(Arc<str>, u64, Outbound)>) -> Result<(), StoreError> {
        let (store, clock) = (&self.parts.store, self.parts.time.read());
        let convert =
            |(name, generation, message)| InDoubt::unacknowledged((format!("{name} {generation}").into(), message));
        let mut messages: Vec<InDoubt> = messages.into_iter().map(convert).collect();
        if self.parts.host.is_stopping() {
            // This round may never settle.
            let is_only_here =
                |one: &&mut InDoubt| !one.is_stored && one.receiver.is_some() && one.replayed.message.is_unrepeatable();
            for one in self.state.lock().round.in_doubt.iter_mut().filter(is_only_here) {
                one.is_stored = true;
                messages.push(one.clone());
            }
        }
        // The store never refuses a note, and so could run out of its working space.
        let mut space = Some(store.space_for_due_messages());
        // No page waits for an earlier one, because the replica may be silent.
        let mut writes = JoinSet::new();
        for page in messages.chunks(NOTES_PER_WRITE) {
            let bytes: usize = page.iter().map(|one| one.replayed.message.heap_size()).sum();
            space = space.and_then(|space| space.checked_sub(bytes as u64));
            if space.is_none() {
                break;
            }
            // The replay also reaches the sessions of this store, whose queues may have the messages.
            let expects_repeats = Op::PutNote(Box::new(store::REPEATS_NOTE));
            let ops = page.iter().map(|one| one.to_note(clock)).chain([expects_repeats]).collect();
            let store = store.clone();
            writes.spawn(async move { store.write(ops).await });
        }
        let mut errors = writes.join_all().await.into_iter().filter_map(Result::err);
        match errors.find(|error| !error.only_lacks_replica()) {
            Some(error) => Err(error),
            None if space.is_none() => Err(StoreError::Full),
            None => Ok(()),
        }
    }

    /// The message in a note of a store that this node has loaded, if the note has one.
    pub(super) fn in_doubt_from_note(&self, note: Note, is_of_own_store: bool) -> Option<InDoubt> {
        let replayed = |message, expires_at: Option<u64>, publisher, retained_at, audience| {
            let mut message: mqtt::Message = Arc::unwrap_or_clone(message);
            message.expires_at = expires_at.map(|at| self.parts.time.read().to_time(at));
            Replayed { message: Arc::new(message), publisher, retained_at, audience }
        };
        match note {
            Note::Outbox(row) => {
                let (audience, groups) = match row.group {
                    Some(group) => (Audience::Nobody, Groups::Only(vec![group.into()])),
                    None => (Audience::Everybody, Groups::AllBut(Vec::new())),
                };
                let message = replayed(row.message, row.expires_at, row.publisher, row.retained_at, audience);
                Some(InDoubt::new(message, groups))
            }
            Note::Missed(Missed { message, expires_at, publisher, is_only_for_groups, groups, node }) => {
                // The store that lacks the message may have returned before the one that has kept it.
                let audience = if is_only_for_groups { Audience::Nobody } else { Audience::Newcomers };
                let one = InDoubt::new(replayed(message, expires_at, publisher, 0, audience), groups);
                Some(InDoubt { is_stored: is_of_own_store, receiver: node, ..one })
            }
            Note::Label(_) | Note::Receipt(..) | Note::Watermark(..) => None,
        }
    }

    /// Stores the messages that will wait for an offline store. When the round has settled, their publishers get
    /// acknowledgements and their outboxes are deleted, so only this node has them. `None` if the store has failed.
    pub(super) async fn persist_for_offline_stores(&self, view: &View) -> Option<()> {
        let clock = self.parts.time.read();
        let note = |one: &InDoubt| one.to_note(clock);
        let is_due = |one: &InDoubt| !one.is_stored && one.awaits_store(view);
        let notes: Vec<Op> = self.state.lock().round.in_doubt.iter().filter(|one| is_due(one)).map(note).collect();
        for page in notes.chunks(NOTES_PER_WRITE) {
            self.parts.store.write(page.to_vec()).await.ok()?;
        }
        self.state.lock().round.in_doubt.iter_mut().for_each(|one| one.is_stored |= is_due(one));
        Some(())
    }

    /// Answers the publishers. A refusal would make them repeat a message that the other receivers have. So a message for
    /// an offline store counts as delivered, and waits here. Returns the deletions of the notes that are no longer needed.
    pub(super) fn settle_in_doubt(&self, view: &View) -> Vec<Op> {
        let in_doubt = std::mem::take(&mut self.state.lock().round.in_doubt);
        let (mut tickets, mut kept, mut deletions, mut bytes, mut dropped) = (Vec::new(), Vec::new(), Vec::new(), 0, 0);
        let mut unstored: BTreeMap<Arc<str>, Vec<Outbound>> = BTreeMap::new();
        for mut one in in_doubt {
            let must_wait = one.awaits_store(view);
            bytes += if must_wait { one.replayed.message.heap_size() } else { 0 };
            // The workers keep a job that their store has refused.
            let was_refused = std::mem::take(&mut one.has_failed);
            let is_over_limit = must_wait && bytes > MAX_WAITING_BYTES;
            let has_failed = was_refused || is_over_limit;
            dropped += u64::from(is_over_limit || was_refused && one.replayed.audience != Audience::Nobody);
            tickets.extend(one.ticket.take().map(|it| (it, if has_failed { Outcome::Full } else { Outcome::Done })));
            if !must_wait || bytes > MAX_WAITING_BYTES {
                deletions.extend(one.deletion());
                if let Some((member, _)) = one.holder() {
                    unstored.entry(member.into()).or_default().push(one.into_outbound());
                }
                continue;
            }
            if one.replayed.audience != Audience::Nobody {
                one.replayed.audience = Audience::Recovered; // all present sessions have it now
            }
            kept.push(one);
        }
        self.state.lock().round.in_doubt = kept;
        for (member, messages) in unstored {
            self.parts.network.keep_until_stored(&member, messages);
        }
        self.add_to_metric(Counter::DroppedPeerDown, dropped);
        self.parts.host.settle_tickets(tickets);
        deletions
    }

    /// Refuses the messages whose publishers wait, because this process is no longer a member. The stored messages pass
    /// to the next owner of the store. Returns their deletions, for a node that takes its store out of the cluster.
    pub(super) fn fail_in_doubt(&self, unacknowledged: Vec<Outbound>) -> Vec<Op> {
        let in_doubt = std::mem::take(&mut self.state.lock().round.in_doubt);
        let tickets = unacknowledged.iter().map(|one| one.ticket).chain(in_doubt.iter().map(|one| one.ticket));
        self.parts.host.settle_tickets(tickets.flatten().map(|ticket| (ticket, Outcome::Full)).collect());
        in_doubt.iter().filter_map(InDoubt::deletion).collect()
    }
}

//! Imports the replica of a failed node into the local store, and cleans up after an import that has not settled.

mod plan;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use brokerd_base::registry::{Candidate, Epoch};
use plan::{Batch, PendingWrites, Planner};
use platform::hash::HashSet;
use store::{Delayed, Missed, MovedMessages, Note, Op, ReplicaStore, SessionHead, StoreError, Unsettled};
use tokio::time::Instant;
use transfer::{Transfer, anchor_client_id, import_owner_name, is_moved, moved_sessions};

use super::client_filter;
use super::load::StoreContents;
use super::node::{Handoff, State};
use super::read_ahead::{PAGE_SESSIONS, SessionPages, read_replica};
use super::timeouts;
use super::view::{StoreEntry, View};

/// Returns a predicate for complete sessions. An interrupted move or import leaves incomplete ones behind.
pub(super) fn complete_session_filter(view: &View) -> impl Fn(&SessionHead) -> bool + use<> {
    let marks: BTreeSet<Box<str>> = view.stores.iter().map(|store| import_owner_name(view.cluster, store.id)).collect();
    move |head| head.record.is_some() && !marks.contains(&head.node)
}

/// The sessions that an import has yet to copy.
struct Source<'a> {
    pages: SessionPages,
    held: &'a Arc<dyn ReplicaStore>,
    view: &'a View,
    /// The hashes of the clients on this node, if the workers can list them. No stored session begins during a round.
    local_clients: Option<HashSet<u64>>,
    /// The id of the replica, if the ends of long queues stay in it as segments.
    kept_as: Option<u64>,
}

impl Handoff {
    /// Copies a replica into the local store. `contents` collects what has been imported. Only the end of the process
    /// may cancel this, because the replica may be releasing messages on another thread.
    pub(super) async fn import(
        &self,
        store: &StoreEntry,
        held: &Arc<dyn ReplicaStore>,
        view: &View,
        contents: &mut StoreContents,
    ) -> Result<(), StoreError> {
        let contacts = self.parts.network.contacts();
        let mut members = contacts.iter().filter(|contact| view.member(&contact.name).is_some());
        if members.all(|member| member.form.has_segments()) {
            match self.import_parts(store, held, view, contents, true).await {
                // Only an import of whole queues can free the replica as it goes.
                Err(StoreError::Full) if held.moved().is_none() => {
                    let StoreContents { sessions, delayed, .. } = std::mem::take(contents);
                    self.delete(&sessions, &delayed, std::iter::empty()).await?;
                }
                result => return result,
            }
        }
        self.import_parts(store, held, view, contents, false).await
    }

    async fn import_parts(
        &self,
        store: &StoreEntry,
        held: &Arc<dyn ReplicaStore>,
        view: &View,
        contents: &mut StoreContents,
        may_leave_tails: bool,
    ) -> Result<(), StoreError> {
        let (mut transfer, mut planner) =
            Transfer::begin(&self.parts.store, held, view.cluster, store.id, may_leave_tails).await?;
        let kept_as = store.replica.as_ref().map(|replica| replica.id).filter(|_| transfer.leaves_tails());
        let local_clients = self.parts.host.client_hashes(client_filter::hash).await.map(HashSet::from_iter);
        self.parts.host.commit().await; // the store may still have sessions that the workers have ended
        let source = Source { pages: self.take_sessions(store, held).await, held, view, local_clients, kept_as };
        let copy = async {
            transfer.copy_bodies().await?;
            self.import_sessions(&mut transfer, &mut planner, source, &mut contents.sessions).await?;
            import_delayed_and_notes(&mut transfer, held, contents).await
        };
        let result = copy.await;
        let result = transfer.end(planner, result).await;
        let mut state = self.state.lock();
        if let Some(held) = store.replica.as_ref().and_then(|replica| state.replicas.get_mut(&replica.id)) {
            held.is_parked = result.is_err();
        }
        result
    }

    async fn import_sessions(
        &self,
        transfer: &mut Transfer<'_>,
        planner: &mut Planner,
        mut source: Source<'_>,
        imported: &mut Vec<Vec<SessionHead>>,
    ) -> Result<(), StoreError> {
        let (mut batch, mut writes) = (self.read_batch(&mut source, planner).await?, PendingWrites::default());
        while !batch.is_empty() {
            // Three batches are in flight, because each stage mostly waits for another thread or for the replica node.
            let (copied, sids, next) = tokio::join!(
                biased;
                transfer.copy_sessions(writes),
                self.parts.store.insert_sessions(batch.new),
                self.read_batch(&mut source, planner),
            );
            writes = planner.plan(batch.heads, sids?, imported)?;
            batch = copied.and(next)?;
        }
        imported.push(planner.take_placeholders());
        transfer.copy_sessions(writes).await
    }

    /// The batch is empty at the end of the replica.
    async fn read_batch(&self, source: &mut Source<'_>, planner: &Planner) -> Result<Batch, StoreError> {
        let (is_whole, mut batch) = (complete_session_filter(source.view), planner.new_batch());
        while !batch.is_full()
            && let Some(mut page) = source.pages.next(source.held).await?
        {
            page.retain(&is_whole);
            let mut page = self.resolve_tails(page, source).await?;
            page.retain_mut(|head| planner.prepare(head));
            self.resolve_conflicts(&mut page, source).await;
            planner.add(&mut batch, page);
            tokio::task::yield_now().await; // a page that was read ahead takes no wait
        }
        Ok(batch)
    }

    /// Turns the end of each long queue into a segment of its session, or lists it for the copy.
    async fn resolve_tails(
        &self,
        mut page: Vec<SessionHead>,
        source: &Source<'_>,
    ) -> Result<Vec<SessionHead>, StoreError> {
        if let Some(id) = source.kept_as {
            let left = page.iter_mut().filter_map(|head| plan::leave_tail(head, id)).count();
            let kept = self.parts.store.kept_replicas();
            if left > 0 && !kept.ids().contains(&id) {
                read_replica(source.held, |held| held.keep_segments()).await?;
                kept.insert(id, source.held.clone());
            }
        }
        if page.iter().all(|head| head.tail.is_none()) {
            return Ok(page);
        }
        read_replica(source.held, |held| page.iter_mut().try_for_each(|head| held.list_tail(head)).map(|()| page)).await
    }

    /// A store holds one session for each client, so conflicts with local sessions are resolved before the import.
    async fn resolve_conflicts(&self, heads: &mut Vec<SessionHead>, source: &Source<'_>) {
        let may_conflict = |head: &&SessionHead| {
            source.local_clients.as_ref().is_none_or(|local| local.contains(&client_filter::hash(&head.client_id)))
        };
        let candidate = |head: &SessionHead| Candidate {
            client_id: (*head.client_id).into(),
            epoch: Epoch(head.epoch),
            queued: head.queue.len() as u64 + plan::count_in_segments(head),
        };
        let candidates: Vec<_> = heads.iter().filter(may_conflict).map(candidate).collect();
        if candidates.is_empty() {
            return;
        }
        let losers = self.parts.host.contest(candidates, true, source.view.is_merge).await;
        let losers: BTreeMap<&str, u64> = losers.iter().map(|loser| (&*loser.client_id, loser.queued)).collect();
        heads.retain(|head| match losers.get(&*head.client_id) {
            None => true,
            // The load ends this session, and gives its messages to the other members of its groups.
            Some(&Candidate::ENDED_BY_CLEAN_START) => !head.queue.is_empty(),
            Some(_) => false,
        });
        self.parts.host.commit().await; // a deletion that fails here fails the import too
    }

    /// The store goes offline, unless it has another copy. This node offers the replica again later.
    pub(super) async fn abandon_import(&self, store: &StoreEntry, contents: StoreContents, cause: &StoreError) {
        let _ = self.delete(&contents.sessions, &contents.delayed, std::iter::empty()).await; // else the next load does
        self.update(|state| {
            if let Some(held) = store.replica.as_ref().and_then(|replica| state.replicas.get_mut(&replica.id)) {
                let pause = held.backoff.map_or(*timeouts::REPLICA_BACKOFF.start() * 5, |(_, pause)| {
                    (pause * 2).min(*timeouts::REPLICA_BACKOFF.end())
                });
                held.backoff = Some((Instant::now() + pause, pause));
                held.may_import_later = matches!(cause, StoreError::Full | StoreError::Unavailable(_));
            }
        });
    }

    /// Sets a local session aside if a replica of the view has moved messages into it, and returns whether it did. Such
    /// a session is part of that replica, so it is neither loaded nor deleted.
    pub(super) fn set_aside_for_replica(&self, head: &SessionHead) -> bool {
        let State { saved, replicas, .. } = &mut *self.state.lock();
        let is_named = |store, id| {
            let named = saved.view.as_ref().and_then(|view| view.store(store)?.replica.as_ref());
            named.is_some_and(|replica| replica.id == id)
        };
        for (id, replica) in replicas {
            if replica.data.moved().is_some_and(|moved| is_moved(head, replica.store, moved))
                && is_named(replica.store, *id)
            {
                replica.is_parked = true;
                return true;
            }
        }
        false
    }

    /// Deletes the part of an unneeded replica that is in the local store: after a settled import, only the anchor.
    pub(super) fn delete_moved(&self, store: u64, moved: MovedMessages, is_parked: bool) {
        let (own, anchor) = (self.parts.store.clone(), anchor_client_id(store));
        // After a failure, the next load finds what is left.
        tokio::spawn(brokerd_base::boxed(async move {
            let mut sessions = moved_sessions(&own, store, moved, false).await.unwrap_or_default();
            sessions.retain(|head| is_parked || head.client_id == anchor);
            for page in sessions.chunks(PAGE_SESSIONS) {
                let ops = page.iter().map(|head| Op::DropSession { sid: head.sid, epoch: head.epoch }).collect();
                let _ = own.write(ops).await;
            }
        }));
    }
}

/// Copies the delayed messages, and reads the notes.
async fn import_delayed_and_notes(
    transfer: &mut Transfer<'_>,
    held: &Arc<dyn ReplicaStore>,
    contents: &mut StoreContents,
) -> Result<(), StoreError> {
    let mut after = None;
    loop {
        let (page, mut ops) = (read_replica(held, move |held| held.delayed(after, PAGE_SESSIONS)).await?, Vec::new());
        for one in page.items {
            let expires_at = one.expires_at.map(|at| transfer.local_time(at));
            let one = Delayed { due: transfer.local_time(one.due), expires_at, ..one };
            contents.delayed.push(one.clone());
            ops.push(Op::PutDelayed(Box::new(one)));
        }
        transfer.write(ops).await?;
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    contents.notes = read_replica(held, |held| held.notes()).await?;
    for note in &mut contents.notes {
        if let Note::Outbox(Unsettled { expires_at, .. }) | Note::Missed(Missed { expires_at, .. }) = note {
            *expires_at = expires_at.map(|at| transfer.local_time(at));
        }
    }
    Ok(())
}

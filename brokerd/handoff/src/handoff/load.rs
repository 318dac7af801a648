//! Gives the sessions of a store to the workers: those of the own store after a start, or those of a replica after a
//! failure. A replica is first copied into the own store, and stays until the round has settled.

use std::collections::BTreeSet;
use std::sync::Arc;

use platform::hash::HashSet;
use store::{Body, Claim, Delayed, Held, Label, Missed, Note, Op, Receipts, SessionHead, Sid, StoreError, Unsettled};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::node::{Handoff, Role};
use super::timeouts;
use super::view::{Member, StoreEntry, View};
use crate::metrics::Metric;
use crate::registry::{Candidate, Epoch};

const PAGE: usize = 1000;
/// The messages that are read, and the changes that are written, at a time.
const PAGE_BYTES: usize = 2 << 20;

/// What a store has, with times in this node's calendar.
#[derive(Default)]
struct Contents {
    sessions: Vec<SessionHead>,
    delayed: Vec<Delayed>,
    notes: Vec<Note>,
}

/// A replica that was copied into the own store.
pub(super) struct Imported {
    store: StoreEntry,
    contents: Contents,
}

/// Stands for the node in the sessions that are imported from a store. While that store is in the view, they do not count.
/// The mark names the cluster, because the store may live on in another one that this node joins after a partition.
fn import_mark(view: &View, store: u64) -> Box<str> {
    format!("import/{:x}/{store:x}", view.cluster).into()
}

/// Returns the test whether a stored session is whole. An interrupted move or import leaves others behind.
fn is_whole(view: &View) -> impl Fn(&SessionHead) -> bool + use<> {
    let marks: BTreeSet<Box<str>> = view.stores.iter().map(|store| import_mark(view, store.id)).collect();
    move |head| head.record.is_some() && !marks.contains(&head.node)
}

pub(super) async fn read<T: Send + 'static>(
    held: &Arc<dyn Held>,
    read: impl FnOnce(&dyn Held) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let held = held.clone();
    crate::blocking(move || read(&*held)).await.map_err(|aborted| StoreError::Down(aborted.to_string()))?
}

impl Handoff {
    /// Loads what the view assigns to this node. It is not interrupted by another round, which would need the same.
    pub(super) async fn load(self: &Arc<Self>, view: &View, own: &Member) -> Option<()> {
        if self.state.lock().label.is_none_or(|label| label.store != own.store) || !self.state.lock().is_loaded {
            self.load_own(view, own)
                .await
                .inspect_err(|error| tracing::error!(%error, "cannot load the sessions of this node"))
                .ok()?;
        }
        let is_own = |store: &&StoreEntry| store.importer.as_ref() == Some(&own.name);
        let (early, mut outbox) = (self.state.lock().round.imported.take(), Vec::new());
        match early {
            Some(imported) if view.stores.iter().filter(is_own).any(|it| it.id == imported.store.id) => {
                outbox = self.outbox_in(&imported.contents.notes, 0);
                self.adopt(imported).await;
            }
            Some(Imported { store, contents }) => self.abandon_import(&store, contents).await,
            None => {}
        }
        for store in view.stores.iter().filter(is_own) {
            if !self.state.lock().round.loaded.contains_key(&store.id) {
                self.adopt(self.copy_replica(store, view).await?).await;
            }
        }
        // The messages that were held during an early import are newer, and all members replay at once.
        self.parts.host.replay(outbox.into_iter().map(|one| one.replayed).collect()).await;
        Some(())
    }

    /// The step Import. The workers get the sessions only in the step Load, when no member routes.
    pub(super) async fn import_early(&self, view: &View) -> Option<()> {
        if let Some(store) = self.store_to_import(view) {
            let imported = self.copy_replica(store, view).await?;
            self.state.lock().round.imported = Some(imported);
        }
        Some(())
    }

    /// `None` for some time after a failed import.
    pub(super) fn replica_of(&self, store: &StoreEntry) -> Option<Arc<dyn Held>> {
        let state = self.state.lock();
        let held = state.held.get(&store.replica.as_ref()?.id)?;
        held.unfit.is_none_or(|(until, _)| until <= Instant::now()).then(|| held.held.clone())
    }

    async fn copy_replica(&self, store: &StoreEntry, view: &View) -> Option<Imported> {
        let (held, began, mut contents) = (self.replica_of(store)?, Instant::now(), Contents::default());
        if let Err(error) = self.import(store, &held, view, &mut contents).await {
            tracing::error!(%error, node = store.node, "cannot import the replica of a failed node");
            self.abandon_import(store, contents).await;
            return None;
        }
        tracing::info!(node = store.node, sessions = contents.sessions.len(), took = ?began.elapsed(), "imported the replica of a failed node");
        Some(Imported { store: store.clone(), contents })
    }

    async fn adopt(&self, Imported { store, contents }: Imported) {
        self.count(Metric::SessionAdopted, contents.sessions.len() as u64);
        self.count(Metric::DelayedAdopted, contents.delayed.len() as u64);
        self.hand_to_workers(store.id, false, contents).await;
    }

    /// Works as a node without replicas, because a peer has none.
    pub(super) async fn serve_unreplicated(self: &Arc<Self>) {
        let _stepping = self.stepping.lock().await;
        if !self.state.lock().is_loaded {
            let Ok(contents) = self.read_own(&View::default()).await else { return };
            self.hand_to_workers(0, true, contents).await;
            self.parts.host.resume(None).await;
        }
        self.update(|state| {
            state.is_loaded = true;
            if state.saved.view.is_none() && state.role == Role::Joining {
                tracing::warn!(
                    "another node has no replicas or an earlier version: this node works without replicas too"
                );
                state.role = Role::Unreplicated;
            }
        });
    }

    async fn load_own(self: &Arc<Self>, view: &View, own: &Member) -> Result<(), StoreError> {
        let (is_loaded, is_superseded) = {
            let state = self.state.lock();
            let is_own = state.label.is_some_and(|label| label.store == own.store);
            (state.is_loaded, !is_own && Self::is_superseded(&state, view))
        };
        self.outgoing.count_commits();
        self.parts.host.begin_tenure(own.generation).await;
        if is_superseded && !is_loaded {
            self.clear(view).await?;
        }
        let contents = if is_loaded { None } else { Some(self.read_own(view).await?) };
        self.set_label(Label { cluster: view.cluster, store: own.store }).await?;
        if let Some(contents) = contents {
            tracing::info!(
                sessions = contents.sessions.len(),
                delayed = contents.delayed.len(),
                "restored sessions and messages from the store"
            );
            let stays = |note: &Note| matches!(note, Note::Label(_) | Note::Missed(_));
            let old_notes = contents.notes.iter().filter(|note| !stays(note)).map(Note::key);
            self.state.lock().round.old_notes = old_notes.collect();
            self.hand_to_workers(own.store, true, contents).await;
        }
        self.state.lock().is_loaded = true;
        Ok(())
    }

    async fn set_label(&self, label: Label) -> Result<(), StoreError> {
        if self.state.lock().label != Some(label) {
            self.parts.store.write(vec![Op::PutNote(Box::new(Note::Label(label)))]).await?;
            self.state.lock().label = Some(label);
        }
        Ok(())
    }

    /// Deletes the sessions that other nodes have taken over from the replica.
    pub(super) async fn clear(&self, view: &View) -> Result<(), StoreError> {
        self.set_label(Label { cluster: view.cluster, store: 0 }).await?; // half a store must not count as a copy
        let Contents { sessions, delayed, notes } = self.read_own(view).await?;
        tracing::info!(
            sessions = sessions.len(),
            "other nodes have the sessions of this node: deleting their earlier state here"
        );
        let notes = notes.iter().filter(|note| !matches!(note, Note::Label(_))).map(|note| Op::DropNote(note.key()));
        self.delete(&sessions, &delayed, notes).await
    }

    async fn delete(
        &self,
        sessions: &[SessionHead],
        delayed: &[Delayed],
        more: impl Iterator<Item = Op>,
    ) -> Result<(), StoreError> {
        let sessions = sessions.iter().map(|head| Op::DropSession { sid: head.sid, epoch: head.epoch });
        let ops: Vec<Op> = sessions.chain(delayed.iter().map(|one| Op::DropDelayed(one.id))).chain(more).collect();
        for ops in ops.chunks(PAGE) {
            self.parts.store.write(ops.to_vec()).await?;
        }
        Ok(())
    }

    /// Reads the own store, and deletes what an interrupted move or import has left there.
    async fn read_own(&self, view: &View) -> Result<Contents, StoreError> {
        let store = &self.parts.store;
        let is_whole = is_whole(view);
        let mut contents = Contents { notes: store.notes().await?, ..Contents::default() };
        // Clean sessions may publish while this node joins. Their messages must be neither replayed nor deleted.
        let waiting: HashSet<_> = self.parts.host.outbox_rows().await.into_iter().collect();
        contents.notes.retain(|note| !matches!(note, Note::Outbox(row) if waiting.contains(&row.message.id)));
        let mut page = store.scan_sessions(None, PAGE, true).await?;
        loop {
            let (whole, left): (Vec<_>, Vec<_>) = page.items.into_iter().partition(&is_whole);
            self.delete(&left, &[], std::iter::empty()).await?;
            contents.sessions.extend(whole);
            let Some(after) = page.next else { break };
            page = store.scan_sessions(Some(after), PAGE, true).await?;
        }
        let mut page = store.scan_delayed(None, PAGE).await?;
        loop {
            contents.delayed.extend(page.items);
            let Some(after) = page.next else { return Ok(contents) };
            page = store.scan_delayed(Some(after), PAGE).await?;
        }
    }

    async fn hand_to_workers(&self, store: u64, is_own: bool, Contents { mut sessions, delayed, notes }: Contents) {
        let receipts = Arc::new(Receipts::of(&notes));
        while !sessions.is_empty() {
            let page = sessions.split_off(sessions.len().saturating_sub(PAGE));
            self.parts.host.load_sessions(page, receipts.clone()).await;
        }
        self.parts.host.load_delayed(delayed).await;
        let in_doubt: Vec<_> = notes.into_iter().filter_map(|note| self.in_doubt_of(note, is_own)).collect();
        let round = &mut self.state.lock().round;
        round.loaded.insert(store, receipts);
        round.in_doubt.extend(in_doubt);
    }

    /// Copies a replica into the own store. `contents` has what is there so far.
    async fn import(
        &self,
        store: &StoreEntry,
        held: &Arc<dyn Held>,
        view: &View,
        contents: &mut Contents,
    ) -> Result<(), StoreError> {
        let ahead = read(held, |held| held.seal()).await?;
        let here = move |at: u64| at.saturating_add_signed(ahead.saturating_neg());
        let (own, mut ops, mut after) = (&self.parts.store, Vec::new(), None);
        let is_whole = is_whole(view);
        loop {
            let mut page = read(held, move |held| held.sessions(after, PAGE)).await?;
            page.items.retain(&is_whole);
            let heads = self.without_losers(page.items, view.is_merge).await;
            let first = contents.sessions.len();
            let sources = self.claim_all(&import_mark(view, store.id), heads, &mut contents.sessions).await?;
            let heads = &mut contents.sessions[first..];
            let mut queues: Vec<Unread> = heads.iter().zip(sources).filter_map(Unread::of).rev().collect();
            while !queues.is_empty() {
                // The whole cluster waits, so a page is read while the one before is written.
                let next = read(held, move |held| Ok((copy_messages(held, &mut queues, here)?, queues)));
                let (next, written) = tokio::join!(biased; next, own.write(ops));
                (ops, queues) = written.and(next)?;
            }
            for head in heads {
                copy_state(head, here, &mut ops);
                if ops.len() > 4 * PAGE {
                    own.write(std::mem::take(&mut ops)).await?;
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        let mut after = None;
        loop {
            let page = read(held, move |held| held.delayed(after, PAGE)).await?;
            for one in page.items {
                let one = Delayed { due: here(one.due), expires_at: one.expires_at.map(here), ..one };
                contents.delayed.push(one.clone());
                ops.push(Op::PutDelayed(Box::new(one)));
            }
            own.write(std::mem::take(&mut ops)).await?;
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        contents.notes = read(held, |held| held.notes()).await?;
        for note in &mut contents.notes {
            if let Note::Outbox(Unsettled { expires_at, .. }) | Note::Missed(Missed { expires_at, .. }) = note {
                *expires_at = expires_at.map(here);
            }
        }
        Ok(())
    }

    /// A store has one place for each client, so the sessions of this node are compared before the import.
    async fn without_losers(&self, mut heads: Vec<SessionHead>, counts_loss: bool) -> Vec<SessionHead> {
        let candidate = |head: &SessionHead| Candidate {
            client_id: (*head.client_id).into(),
            epoch: Epoch(head.epoch),
            queued: head.queue.len() as u64,
        };
        let losers = self.parts.host.contest(heads.iter().map(candidate).collect(), true, counts_loss).await;
        let losers: BTreeSet<&str> = losers.iter().map(|loser| &*loser.client_id).collect();
        heads.retain(|head| !losers.contains(&*head.client_id));
        self.parts.host.commit().await; // a deletion that fails here fails the import too
        heads
    }

    /// Adds sessions to `claimed` under their numbers in the own store. Returns their numbers in the replica.
    async fn claim_all(
        &self,
        mark: &str,
        heads: Vec<SessionHead>,
        claimed: &mut Vec<SessionHead>,
    ) -> Result<Vec<Sid>, StoreError> {
        let mut claims = JoinSet::new();
        for head in heads {
            let claim = Claim {
                client_id: head.client_id.clone(),
                epoch: head.epoch,
                node: mark.into(),
                is_clean: true,
                held: None,
            };
            let store = self.parts.store.clone();
            claims.spawn(crate::boxed(async move { (store.claim(claim).await, head) }));
        }
        let mut sources = Vec::new();
        for (result, head) in claims.join_all().await {
            let sid = result?.sid; // a session without a record is deleted at the next load
            sources.push(head.sid);
            claimed.push(SessionHead { sid, ..head });
        }
        Ok(sources)
    }

    /// The store goes offline, unless it has another copy. This node offers the replica again later.
    async fn abandon_import(&self, store: &StoreEntry, contents: Contents) {
        let _ = self.delete(&contents.sessions, &contents.delayed, std::iter::empty()).await; // else the next load does
        self.update(|state| {
            if let Some(held) = store.replica.as_ref().and_then(|replica| state.held.get_mut(&replica.id)) {
                let pause = held
                    .unfit
                    .map_or(*timeouts::UNFIT.start() * 5, |(_, pause)| (pause * 2).min(*timeouts::UNFIT.end()));
                held.unfit = Some((Instant::now() + pause, pause));
            }
        });
    }
}

/// The part of a queue that an import has not read yet.
struct Unread {
    /// The session's number in the replica, and in the own store.
    source: Sid,
    sid: Sid,
    epoch: u64,
    after: u64,
    last: u64,
}

impl Unread {
    fn of((head, source): (&SessionHead, Sid)) -> Option<Self> {
        let last = head.queue.iter().filter(|waiting| !waiting.is_released).map(|waiting| waiting.seq).max()?;
        Some(Self { source, sid: head.sid, epoch: head.epoch, after: 0, last })
    }
}

/// The changes that copy the next page of messages. It spans many queues, because a thread wakes for each page.
fn copy_messages(held: &dyn Held, queues: &mut Vec<Unread>, here: impl Fn(u64) -> u64) -> Result<Vec<Op>, StoreError> {
    let (mut ops, mut bytes) = (Vec::new(), 0);
    while bytes < PAGE_BYTES
        && let Some(queue) = queues.last_mut()
    {
        let page = held.fetch(queue.source, queue.after, PAGE, PAGE_BYTES)?;
        queue.after = page.last().map_or(queue.last, |stored| stored.seq);
        for store::Stored { seq, mut entry, message } in page {
            bytes += message.heap_size();
            if let Body::Shared(id, _) = entry.body {
                ops.push(Op::PutMessage(id, message));
            }
            entry.expires_at = entry.expires_at.map(&here);
            ops.push(Op::Enqueue { sid: queue.sid, epoch: queue.epoch, seq, entry });
        }
        queues.pop_if(|queue| queue.after >= queue.last);
    }
    Ok(ops)
}

/// Adds the changes that complete a session whose messages are copied.
fn copy_state(head: &mut SessionHead, here: impl Fn(u64) -> u64, ops: &mut Vec<Op>) {
    let (sid, epoch) = (head.sid, head.epoch);
    for waiting in &mut head.queue {
        waiting.expires_at = waiting.expires_at.map(&here);
        ops.extend(waiting.packet_id.map(|packet_id| match waiting.is_released {
            true => Op::Released { sid, epoch, seq: waiting.seq, packet_id },
            false => Op::Sent { sid, epoch, seq: waiting.seq, packet_id },
        }));
    }
    ops.extend(head.received.iter().map(|packet_id| Op::Received { sid, epoch, packet_id: *packet_id }));
    if let Some(record) = &mut head.record {
        record.detached_at = record.detached_at.map(&here);
        ops.push(Op::SaveSession { sid, epoch, record: Box::new(record.clone()) });
    }
}

//! Gives the sessions of a store to the workers: those of the local store after a start, or those of a replica after a
//! failure. A replica is first copied into the local store, and stays until the round has settled.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use platform::hash::HashSet;
use store::{Delayed, Label, Note, Op, REPEATS_NOTE, Receipts, ReplicaStore, SessionHead, StoreError};
use tokio::time::Instant;

use super::import::complete_session_filter;
use super::last_jobs;
use super::node::{Handoff, Role};
use super::pipeline::pipelined;
use super::proof::Takeover;
use super::view::{Member, StoreEntry, View};

const PAGE_SIZE: usize = 1000;

/// The contents of a store, with times on this node's wall clock.
#[derive(Default)]
pub(super) struct StoreContents {
    /// In pages, which go to the workers without another copy.
    pub(super) sessions: Vec<Vec<SessionHead>>,
    pub(super) delayed: Vec<Delayed>,
    pub(super) notes: Vec<Note>,
}

/// A replica that was copied into the local store.
pub(super) struct ImportedReplica {
    store: StoreEntry,
    contents: StoreContents,
}

impl Handoff {
    /// Loads what the view assigns to this node. Another round does not interrupt this: it would need the same work.
    pub(super) async fn load_stores(self: &Arc<Self>, view: &View, own: &Member) -> Option<()> {
        if self.state.lock().label.is_none_or(|label| label.store != own.store) || !self.state.lock().is_loaded {
            let loaded = self.load_local(view, own).await;
            self.state.lock().needs_check = loaded.is_err();
            if let Err(error) = loaded {
                if let Some(count) = self.logs.load.record() {
                    tracing::error!(count, %error, "cannot load the sessions of this node");
                }
                return None;
            }
        }
        let is_own = |store: &&StoreEntry| store.importer.as_ref() == Some(&own.name);
        let (early, mut outbox) = (self.state.lock().round.imported.take(), Vec::new());
        match early {
            Some(imported) if view.stores.iter().filter(is_own).any(|it| it.id == imported.store.id) => {
                outbox = self.outbox_messages(&imported.contents.notes, 0);
                self.adopt(imported).await;
            }
            // The store has another owner now. After a failure here, the next load deletes the rest.
            Some(ImportedReplica { contents, .. }) => {
                drop(self.delete(&contents.sessions, &contents.delayed, std::iter::empty()).await)
            }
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
    pub(super) fn replica_of(&self, store: &StoreEntry) -> Option<Arc<dyn ReplicaStore>> {
        let state = self.state.lock();
        let held = state.replicas.get(&store.replica.as_ref()?.id)?;
        held.is_offered().then(|| held.data.clone())
    }

    async fn copy_replica(&self, store: &StoreEntry, view: &View) -> Option<ImportedReplica> {
        let (held, began, mut contents) = (self.replica_of(store)?, Instant::now(), StoreContents::default());
        if let Err(error) = self.import(store, &held, view, &mut contents).await {
            if let Some(count) = self.logs.import.record() {
                tracing::error!(count, %error, node = store.node, "cannot import the replica of a failed node");
            }
            self.abandon_import(store, contents, &error).await;
            return None;
        }
        tracing::info!(node = store.node, sessions = count(&contents.sessions), took = ?began.elapsed(), "imported the replica of a failed node");
        Some(ImportedReplica { store: store.clone(), contents })
    }

    async fn adopt(&self, ImportedReplica { store, contents }: ImportedReplica) {
        self.add_to_metric(Counter::SessionAdopted, count(&contents.sessions) as u64);
        self.add_to_metric(Counter::DelayedAdopted, contents.delayed.len() as u64);
        self.note_import(&store);
        self.hand_to_workers(store.id, false, contents).await;
    }

    fn note_import(&self, store: &StoreEntry) -> Option<()> {
        let mut state = self.state.lock();
        let replica = store.replica.as_ref()?.id;
        let held = state.replicas.get(&replica)?;
        let (commits, is_reopened) = (held.data.commits()?, held.is_reopened);
        let is_forced = state.saved.view.as_ref().is_some_and(View::is_newly_forced);
        let import = Takeover { store: store.id, replica, commits, is_import: true, is_reopened, is_forced };
        state.round.imports.push(import);
        Some(())
    }

    /// Lets the node with the last replica compare it with the local store.
    fn note_local_takeover(&self) -> Option<()> {
        let mut state = self.state.lock();
        let commits = self.outgoing.commits();
        let (store, replica) = (state.label?.store, state.last_replica?);
        let takeover = Takeover { store, replica, commits, is_import: false, is_reopened: false, is_forced: false };
        state.saved.add_takeover(takeover);
        Some(())
    }

    /// Works as a node without replicas, because a peer has none.
    pub(super) async fn serve_unreplicated(self: &Arc<Self>) {
        let _stepping = self.step_lock.lock().await;
        if !self.state.lock().is_loaded {
            let Ok(contents) = self.read_local(&View::default()).await else { return };
            self.hand_to_workers(0, true, contents).await;
            self.parts.host.resume(None).await;
        }
        self.update(|state| {
            state.is_loaded = true;
            if state.saved.view.is_none() && state.role == Role::Joining {
                tracing::warn!("another node has no replicas: this node works without replicas too");
                state.role = Role::Unreplicated;
            }
        });
    }

    async fn load_local(self: &Arc<Self>, view: &View, own: &Member) -> Result<(), StoreError> {
        let (is_loaded, is_superseded) = {
            let state = self.state.lock();
            let is_own = state.label.is_some_and(|label| label.store == own.store);
            (state.is_loaded, !is_own && Self::is_superseded(&state, view))
        };
        if is_superseded && !is_loaded {
            self.copy_store_without_proof().await?;
        }
        self.outgoing.count_commits();
        self.parts.host.begin_tenure(own.generation).await;
        if is_superseded && !is_loaded {
            self.clear_local_store(view).await?;
        } else if !is_loaded {
            self.note_local_takeover();
        }
        let contents = if is_loaded { None } else { Some(self.read_local(view).await?) };
        self.set_label(Label { cluster: view.cluster, store: own.store }).await?;
        if let Some(contents) = contents {
            tracing::info!(
                sessions = count(&contents.sessions),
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

    /// A node that has not joined has no majority, so its commits report that no replica has them.
    async fn write_local(&self, ops: Vec<Op>) -> Result<(), StoreError> {
        match self.parts.store.write(ops).await {
            Err(error) if error.only_lacks_replica() && self.state.lock().role == Role::Joining => Ok(()),
            result => result.map(drop),
        }
    }

    async fn set_label(&self, label: Label) -> Result<(), StoreError> {
        if self.state.lock().label != Some(label) {
            self.write_local(vec![Op::PutNote(Box::new(Note::Label(label)))]).await?;
            self.state.lock().label = Some(label);
        }
        Ok(())
    }

    /// Deletes the sessions that other nodes have taken over from the replica.
    pub(super) async fn clear_local_store(&self, view: &View) -> Result<(), StoreError> {
        let is_retry = self.state.lock().label.is_some_and(|label| label.store == 0);
        self.set_label(Label { cluster: view.cluster, store: 0 }).await?; // half a store must not count as a copy
        let mut outdated = self.read_local(view).await?;
        // A stopping worker may just have stored its last jobs.
        if self.state.lock().saved.has_unreplicated_jobs || self.parts.host.is_stopping() {
            last_jobs::exclude_from(&mut outdated);
        }
        let StoreContents { sessions, delayed, notes } = outdated;
        if !is_retry {
            tracing::info!(
                sessions = count(&sessions),
                "other nodes have the sessions of this node: deleting their earlier state here"
            );
        }
        let notes = notes.iter().filter(|note| !matches!(note, Note::Label(_))).map(|note| Op::DropNote(note.key()));
        self.delete(&sessions, &delayed, notes).await
    }

    /// Reads everything that a load reads. It changes nothing, because commits would make a stale store look current.
    pub(super) async fn check_local_store(&self) -> Result<(), StoreError> {
        let store = &self.parts.store;
        store.flush().await?;
        store.notes().await?;
        let mut after = None;
        while let Some(next) = store.scan_sessions(after, PAGE_SIZE, true).await?.next {
            after = Some(next);
        }
        let mut after = None;
        while let Some(next) = store.scan_delayed(after, PAGE_SIZE).await?.next {
            after = Some(next);
        }
        Ok(())
    }

    /// Deletes these items, except sessions that are part of a replica: see [`Self::set_aside_for_replica`].
    pub(super) async fn delete(
        &self,
        sessions: &[Vec<SessionHead>],
        delayed: &[Delayed],
        more: impl Iterator<Item = Op>,
    ) -> Result<(), StoreError> {
        let sessions = sessions.iter().flatten().filter(|head| !self.set_aside_for_replica(head));
        let sessions = sessions.map(|head| Op::DropSession { sid: head.sid, epoch: head.epoch });
        let ops: Vec<Op> = sessions.chain(delayed.iter().map(|one| Op::DropDelayed(one.id))).chain(more).collect();
        for ops in ops.chunks(PAGE_SIZE) {
            self.write_local(ops.to_vec()).await?;
        }
        Ok(())
    }

    /// Reads the local store, and deletes what an interrupted move or import has left there.
    async fn read_local(&self, view: &View) -> Result<StoreContents, StoreError> {
        let store = &self.parts.store;
        let is_whole = complete_session_filter(view);
        let mut contents = StoreContents { notes: store.notes().await?, ..StoreContents::default() };
        // Clean sessions may publish while this node joins. Their messages must be neither replayed nor deleted.
        let waiting: HashSet<_> = self.parts.host.outbox_rows().await.into_iter().collect();
        contents.notes.retain(|note| !matches!(note, Note::Outbox(row) if waiting.contains(&row.message.id)));
        let mut page = store.scan_sessions(None, PAGE_SIZE, true).await?;
        loop {
            let (whole, left): (Vec<_>, Vec<_>) =
                page.items.into_iter().partition(|head| is_whole(head) && !self.set_aside_for_replica(head));
            self.delete(&[left], &[], std::iter::empty()).await?;
            contents.sessions.push(whole);
            let Some(after) = page.next else { break };
            page = store.scan_sessions(Some(after), PAGE_SIZE, true).await?;
        }
        let mut page = store.scan_delayed(None, PAGE_SIZE).await?;
        loop {
            contents.delayed.extend(page.items);
            let Some(after) = page.next else { return Ok(contents) };
            page = store.scan_delayed(Some(after), PAGE_SIZE).await?;
        }
    }

    async fn hand_to_workers(&self, store: u64, is_own: bool, contents: StoreContents) {
        let StoreContents { sessions, delayed, notes } = contents;
        if notes.contains(&REPEATS_NOTE) {
            self.parts.store.index_queues(sessions.iter().flatten().collect()).await;
        }
        let receipts = Arc::new(Receipts::of(&notes));
        pipelined(sessions.into_iter().filter(|page| !page.is_empty()), |page| async {
            self.parts.host.load_sessions(page, receipts.clone()).await;
            Some(())
        })
        .await;
        self.parts.host.load_delayed(delayed).await;
        let in_doubt: Vec<_> = notes.into_iter().filter_map(|note| self.in_doubt_from_note(note, is_own)).collect();
        let round = &mut self.state.lock().round;
        round.loaded.insert(store, receipts);
        round.in_doubt.extend(in_doubt);
    }
}

fn count(pages: &[Vec<SessionHead>]) -> usize {
    pages.iter().map(Vec::len).sum()
}

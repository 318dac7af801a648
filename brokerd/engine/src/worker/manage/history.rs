//! The message histories on this node. Each call visits a limited number of messages per turn.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use brokerd_base::router::{ANY_HISTORY_FILTER, Matches, OnDelivered, PeerSet};
use brokerd_base::time::Reading;
use brokerd_config::History;
use mqtt::message::SharedMessage;
use mqtt::session::Recorded;
use mqtt::{Message, Qos};
use store::{StoreError, UnixMillis};
use tokio::sync::oneshot;

use crate::worker::Published;
use crate::worker::journal::records;
use crate::worker::mailbox::command::Task;
use crate::worker::sessions::message_history::{MARKER_PREFIX, SESSION_PREFIX};
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::history::{HistoryStatus, LocalHistory, recorded_time};
use crate::worker::shard::history_replay::{self, Replayed, ReplayedMessage};
use crate::worker::shard::{Shard, observe};
use crate::worker::workers::Workers;

const FETCH_BYTES: usize = 2 << 20;

#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    #[error("it is moving to another node, or being copied after a failover")]
    NotHere,
    #[error("its store fails: {0}")]
    Store(#[from] StoreError),
}

/// Where a history is, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryLocation {
    /// On this node or a live peer, or in a failover.
    Running,
    /// Possibly on one of these nodes, which are down and may return with their sessions.
    Down(Vec<String>),
    Nowhere,
}

#[derive(Clone, Debug)]
pub struct HistoryMessage {
    pub seq: u64,
    pub at: UnixMillis,
    /// `None` if the store has lost it, as on a full disk.
    pub message: Option<SharedMessage>,
    pub receipt: Option<mqtt::Receipt>,
}

/// A handle to one history, whether or not this node has it.
pub struct HistoryHandle<'a> {
    workers: &'a Workers,
    client_id: Arc<str>,
}

impl Workers {
    /// Call this before [`Self::start`] or [`Self::reconfigure`], so that recorded messages name their publishers.
    pub fn configure_histories(&self, histories: &[History]) {
        *self.histories.configured.lock() = histories.to_vec();
    }

    #[must_use]
    pub fn configured_histories(&self) -> Vec<History> {
        self.histories.configured.lock().clone()
    }

    #[must_use]
    pub fn history(&self, name: &str) -> HistoryHandle<'_> {
        HistoryHandle { workers: self, client_id: format!("{SESSION_PREFIX}{name}").into() }
    }

    /// Whether a history has missed a message since the last call, because the store was down or full.
    #[must_use]
    pub fn take_history_drops(&self) -> bool {
        self.histories.has_dropped.swap(false, Ordering::Relaxed)
    }

    /// Makes all histories show a gap if one has missed a message of this node. Call this while no store is offline.
    pub async fn report_gap_of_offline_histories(&self) {
        let has_skipped = &self.histories.has_skipped_offline;
        if has_skipped.swap(false, Ordering::Relaxed) {
            let mut notice = Message::new(ANY_HISTORY_FILTER, &[], &[]);
            notice.qos = Qos::AtLeastOnce;
            let is_refused =
                matches!(self.publish(ANY_HISTORY_FILTER, notice, None).await, Some(Published::Refused(_)));
            has_skipped.fetch_or(is_refused, Ordering::Relaxed);
        }
    }

    /// Wakes no worker.
    #[must_use]
    pub fn peers_with_histories(&self) -> PeerSet {
        self.histories.index.get().map(|index| index.holders(ANY_HISTORY_FILTER).1).unwrap_or_default()
    }

    /// Makes this node name the publishers for the histories of other nodes, whose sections it may lack.
    pub async fn follow_history_filters(&self, filters: Vec<String>) {
        self.call_all(move |shard| shard.follow_history_filters(filters.clone())).await;
    }

    /// Gives recorded messages to a session on this node, or to a group. Completes when the receivers have stored them.
    pub async fn replay_history(&self, to: &str, messages: Vec<ReplayedMessage>, is_dry_run: bool) -> Replayed {
        let (outcome_tx, outcome) = oneshot::channel();
        let done =
            (!is_dry_run && !messages.is_empty()).then(|| OnDelivered::patient(move |it| _ = outcome_tx.send(it)));
        let (worker, to) = (self.worker_of(to), to.to_owned());
        let step = move |shard: &mut Shard| history_replay::replay(shard, &to, messages, done.as_ref());
        let replayed = self.call_paced(worker, step).await.unwrap_or(Replayed::NotNow);
        if outcome.await.is_ok_and(|outcome| outcome.is_refusal()) { Replayed::Failed } else { replayed }
    }

    /// Commands for clients must leave such a session alone.
    pub(crate) async fn is_history(&self, client_id: &str) -> bool {
        client_id.starts_with(SESSION_PREFIX)
            && self.with_entry(client_id, |entry, _| entry.session.is_history()).await == Some(true)
    }

    /// Makes the histories of this node give way as soon as a burst fills the store. It never returns.
    pub async fn shrink_histories_in_bursts(&self) {
        let store = self.call(0, |shard| shard.shared().store.clone()).await.flatten();
        let Some(store) = store else { return std::future::pending().await };
        loop {
            store.spare_space_shrinks().await;
            let names = self.histories.present.lock().clone();
            for name in names {
                let history = self.history(&name);
                let mut has_more = history.step(|it| it.shrink()).await == Some(true);
                while has_more {
                    has_more = history.trim().await;
                }
            }
        }
    }

    /// The histories on this node, except those that are moving. Without any, no worker wakes up.
    pub async fn local_histories(&self) -> Vec<HistoryStatus> {
        let (names, mut found) = (self.histories.present.lock().clone(), Vec::new());
        for name in names {
            let client_id = self.history(&name).client_id;
            let worker = self.worker_of(&client_id);
            let status = move |shard: &mut Shard| match shard.sessions().find(&client_id) {
                Some(slot) => LocalHistory::at(shard, slot)?.status(),
                None => shard.shared().histories.present.lock().take(&name).and(None),
            };
            found.extend(self.call(worker, status).await.flatten());
        }
        found
    }
}

impl HistoryHandle<'_> {
    #[must_use]
    pub const fn client_id(&self) -> &Arc<str> {
        &self.client_id
    }

    async fn step<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut LocalHistory<'_>) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let client_id = self.client_id.clone();
        let step = move |shard: &mut Shard| step(&mut LocalHistory::at(shard, shard.sessions().find(&client_id)?)?);
        self.workers.call_paced(self.workers.worker_of(&self.client_id), step).await.ok()?
    }

    pub async fn locate(&self) -> HistoryLocation {
        let marker = self.client_id.replacen(SESSION_PREFIX, MARKER_PREFIX, 1);
        let locate = move |shard: &mut Shard| {
            let (forward, mut routes) = (&shard.shared().forward, Matches::default());
            shard.shared().index.matches(&marker, &mut routes);
            let down = routes.remote.union(forward.unmet()).intersection(forward.away());
            if !routes.local.is_empty() || !routes.remote.intersection(forward.up()).is_empty() {
                HistoryLocation::Running
            } else if down.is_empty() {
                HistoryLocation::Nowhere
            } else {
                HistoryLocation::Down(forward.names(down))
            }
        };
        self.workers.call(0, locate).await.unwrap_or(HistoryLocation::Running) // a stopping node must not begin it
    }

    /// Begins the history on this node. It records nothing before [`Self::configure`]. With `is_before_join`, it will not
    /// replace an older history of other nodes, and the caller must announce the session.
    ///
    /// # Errors
    /// Why this node cannot have the session now.
    pub async fn open(&self, is_before_join: bool) -> Result<(), String> {
        let (done, result) = oneshot::channel();
        let mailbox = self.workers.mailboxes.get(self.workers.worker_of(&self.client_id));
        mailbox.spawn(Task::OpenHistory { client_id: self.client_id.clone(), is_before_join, done });
        result.await.unwrap_or_else(|_| Err("the node is stopping".to_owned()))
    }

    /// Completes when all nodes send the history its messages.
    pub async fn configure(&self, wanted: History) {
        let routes_known = self.step(move |it| {
            let version = it.configure(&wanted).filter(|version| *version > 0)?;
            it.shard().when_routes_known(version)
        });
        if let Some(known) = routes_known.await {
            let _ = known.await; // a peer that does not answer gets the routes later
        }
    }

    /// The sequence number of the first message after its last gap. Removed messages count as a gap.
    pub async fn last_gap(&self) -> Option<u64> {
        self.step(|it| it.first_seq_after_gap()).await
    }

    /// Records that messages before now may be missing.
    pub async fn mark_gap(&self) {
        self.step(|it| it.mark_gap()).await;
    }

    /// Removes some messages that are too old or do not fit, at the pace of the store. Returns whether more are left.
    pub async fn trim(&self) -> bool {
        self.step(|it| it.trim()).await == Some(true) && self.commit().await
    }

    /// It changes when the history moves, because the sequence numbers may change then.
    pub(crate) async fn session_handle(&self) -> Option<SessionHandle> {
        self.step(|it| it.handle()).await
    }

    /// Removes messages from anywhere in the history. `seqs` is sorted.
    pub(crate) async fn remove(&self, session: SessionHandle, seqs: Vec<u64>) -> Option<()> {
        self.step(move |it| (it.handle()? == session).then(|| it.remove(&seqs))).await?;
        self.commit().await.then_some(())
    }

    async fn commit(&self) -> bool {
        let step =
            self.step(|it| Some((it.sid().and(it.shard().shared().store.clone())?, it.shard().when_committed())));
        match step.await {
            // With `persistence.commit = "none"`, a commit is reported before it is written.
            Some((store, committed)) => committed.await == Ok(true) && store.flush().await.is_ok(),
            None => true,
        }
    }

    /// The sequence numbers of the messages between these times, and of a few around them.
    pub async fn seqs_between(&self, since: UnixMillis, until: UnixMillis) -> Option<Range<u64>> {
        self.step(move |it| it.seqs_between(since, until)).await
    }

    /// Reads some messages from one end of `seqs`, beginning at that end. Returns none only if `seqs` has none.
    ///
    /// # Errors
    /// If the history is not on this node, or its store fails.
    pub async fn read(&self, seqs: Range<u64>, from_newest: bool) -> Result<Vec<HistoryMessage>, HistoryError> {
        let (mut chunk, clock) = self.read_chunk(seqs, from_newest).await?;
        if from_newest {
            chunk.reverse();
        }
        let convert = |Recorded { seq, arrived_at, body, .. }| {
            let at = body.as_ref().map_or(clock.to_wall(arrived_at), |body| recorded_time(arrived_at, body, clock));
            let receipt = body.as_ref().and_then(|body| body.tags.receipt());
            HistoryMessage { seq, at, message: body.map(|body| body.message), receipt }
        };
        Ok(chunk.into_iter().map(convert).collect())
    }

    async fn read_chunk(&self, seqs: Range<u64>, from_newest: bool) -> Result<(Vec<Recorded>, Reading), HistoryError> {
        loop {
            let seqs = seqs.clone();
            let step = self.step(move |it| Some((it.chunk(&seqs, from_newest)?, it.clock())));
            let (mut chunk, clock) = step.await.ok_or(HistoryError::NotHere)?;
            if self.load_bodies(&mut chunk).await? {
                return Ok((chunk, clock));
            }
            // The newest messages may not be committed yet, and the oldest may have been removed meanwhile.
            let is_committed = self.commit().await;
            self.load_bodies(&mut chunk).await?;
            let present = self.seqs_between(0, UnixMillis::MAX).await.ok_or(HistoryError::NotHere)?;
            chunk.retain(|one| one.body.is_some() || one.seq >= present.start);
            if let Some(lost) = chunk.iter().rfind(|one| one.body.is_none()).cloned() {
                if !is_committed && self.step(|it| Some(it.is_store_down())).await != Some(false) {
                    return Err(StoreError::Unavailable("the newest messages are not stored yet".into()).into());
                }
                self.step(move |it| it.mark_lost(&lost)).await;
            }
            if !chunk.is_empty() {
                return Ok((chunk, clock));
            }
        }
    }

    /// Returns whether all messages have their bodies now.
    async fn load_bodies(&self, chunk: &mut [Recorded]) -> Result<bool, HistoryError> {
        let Some(mut next) = chunk.iter().position(|one| one.body.is_none()) else { return Ok(true) };
        let place = self.step(|it| Some((it.sid()?, it.shard().shared().store.clone()?, it.shard().shared().clock())));
        let (sid, store, clock) = place.await.ok_or(HistoryError::NotHere)?;
        while let Some(first) = chunk.get(next) {
            let page = store.fetch(sid, first.seq.saturating_sub(1), chunk.len() - next, FETCH_BYTES).await?;
            let last = page.last().map_or(u64::MAX, |stored| stored.seq);
            for stored in page {
                if let Ok(at) = chunk.binary_search_by_key(&stored.seq, |one| one.seq) {
                    chunk[at].body = Some(records::to_delivery(stored, clock));
                }
            }
            next = chunk.partition_point(|one| one.seq <= last);
        }
        Ok(chunk.iter().all(|one| one.body.is_some()))
    }

    /// The Sparkplug certificate for the aliases on a topic, unless it is newer than `at`.
    pub async fn certificate(&self, topic: &str, at: UnixMillis) -> Option<SharedMessage> {
        let (certificates, now) =
            self.step(|it| Some((observe::births(it.shard()).certificates()?, it.clock().now))).await?;
        let (birth, micros) = certificates.get(&sparkplug::Topic::parse(topic)?, now)?;
        (micros / 1000 <= at).then_some(birth)
    }

    /// Ends the import of an archive. The messages before `first_archived` are newer, so they move to the end. It is 0
    /// if the archive has added nothing to an existing history.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn finish_import(&self, first_archived: u64) -> Result<(), HistoryError> {
        self.step(move |it| if first_archived > 0 { it.mark_end_of_archive() } else { it.mark_gap() }).await;
        loop {
            let (newer, _) = self.read_chunk(0..first_archived, false).await?;
            let Some(next) = newer.last().map(|last| last.seq + 1) else { break };
            let bodies = newer.into_iter().filter_map(|one| one.body);
            self.step(move |it| it.append_archived(bodies, next)).await;
            self.commit().await;
        }
        self.step(|it| it.repair_times()).await.ok_or(HistoryError::NotHere)
    }
}

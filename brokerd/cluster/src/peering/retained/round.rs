//! Compares retained messages with a peer, whenever a link opens and periodically. Sends one request at a time, so that
//! at most one answer is in transit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::retain::{BUCKETS, Buckets, Change, Content, Head, Stamp};
use bytes::Bytes;
use platform::hash::HashMap;
use prost::Message as _;
use proto::peer::{
    Call, RetainedAnswer, RetainedAsk, RetainedCompare, RetainedFetch, RetainedHead, RetainedList, RetainedPage,
    RetainedState, retained_answer, retained_ask,
};
use tokio::time::Instant;

use super::answer::{MAX_ANSWER_BYTES, MAX_TOPICS};
use crate::AskError;
use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::messages::inbound;
use crate::messages::replica::{RetainedReplica, SyncPoint, change};

/// The time until the next comparison with a peer after a success.
const PERIOD: Duration = Duration::from_secs(10);
/// The shortest time between periodic comparisons with any peers, so that their cost does not grow with the cluster.
const MIN_SPACING: Duration = Duration::from_millis(2_500);
/// The time until the next comparison after a failure.
const FAILURE_DELAY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
/// A full node stops a comparison after fetching this many messages of known topics that it could not store.
const MAX_UNSTORED_FETCHES: usize = 16;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RoundError {
    #[error(transparent)]
    NoAnswer(#[from] AskError),
    #[error("its answer is invalid")]
    Invalid,
}

/// Compares with every peer that is up, one after the other. Runs until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut due: HashMap<Arc<str>, Instant> = HashMap::default();
    loop {
        let up = core.hot.up_peers();
        let peers: Vec<_> = core.all_peers().into_iter().filter(|peer| up.contains(peer.slot)).collect();
        due.retain(|name, _| peers.iter().any(|peer| peer.name == *name));
        for peer in peers {
            let is_linked = peer.is_linked();
            let is_due = due.get(&peer.name).is_none_or(|at| *at <= Instant::now());
            let is_new = peer.has_new_link.swap(false, Ordering::AcqRel);
            if !is_linked {
                due.remove(&peer.name); // the next link wakes this task
            }
            if !is_linked || !(is_due || is_new) {
                continue;
            }
            let next = match round(&core, &peer).await {
                Ok(()) => {
                    let (now, others) = (Instant::now(), due.iter().filter(|(name, _)| **name != peer.name));
                    let after_all = others.map(|(_, at)| *at + MIN_SPACING).max().unwrap_or(now);
                    after_all.min(now + MIN_SPACING * up.len()).max(now + PERIOD)
                }
                Err(error) => {
                    tracing::debug!(peer = %peer.name, "cannot compare retained messages: {error}");
                    Instant::now() + FAILURE_DELAY
                }
            };
            due.insert(peer.name.clone(), next);
        }
        let next = due.values().min().copied();
        let pause = next.map_or(PERIOD, |at| at.saturating_duration_since(Instant::now()));
        tokio::select! {
            biased;
            () = core.replica.wake.notified() => {}
            () = tokio::time::sleep(pause.max(Duration::from_millis(10))) => {}
        }
    }
}

pub(crate) async fn round(core: &Core, peer: &Peer) -> Result<(), RoundError> {
    let replica = &core.replica;
    let is_first = !replica.has_synced(&peer.name);
    let (own, serial) = replica.store.digests();
    let state = compare(peer, own.total).await?;
    let differing = match state.buckets.len() {
        0 if state.total == own.total => Buckets::default(),
        BUCKETS => own.differing(&state.buckets),
        _ => return Err(RoundError::Invalid),
    };
    let first_missing = serial.saturating_add(1);
    let mut round = Round { core, peer, replica, state: &state, first_missing, refused: 0, is_full: false, wasted: 0 };
    // On first contact, fetch all deletions. Another node may still send an older message.
    let deletions = if is_first { Buckets::all() } else { differing.clone() };
    round.sync_deletions(&deletions).await?;
    round.sync_messages(&differing).await?;
    if round.refused == 0 {
        let agreement = SyncPoint { serial: (round.first_missing - 1).min(serial), at: state.now };
        replica.set_synced(&peer.name, agreement, state.since, state.horizon);
    }
    if !peer.is_retained_synced.swap(true, Ordering::AcqRel) {
        core.changed.notify_one();
    }
    Ok(())
}

struct Round<'a> {
    core: &'a Core,
    peer: &'a Peer,
    replica: &'a RetainedReplica,
    state: &'a RetainedState,
    /// The first change of this node that the peer may lack.
    first_missing: u64,
    refused: usize,
    is_full: bool,
    /// Fetched messages that did not fit into the store. See [`MAX_UNSTORED_FETCHES`].
    wasted: usize,
}

impl Round<'_> {
    async fn sync_deletions(&mut self, buckets: &Buckets) -> Result<(), RoundError> {
        let mut after = None;
        while !buckets.is_empty() {
            let page = self.list(buckets, after, true).await?;
            let deleted =
                |head: RetainedHead| Change { stamp: stamp(&head), topic: head.topic.into(), what: Content::Deleted };
            self.apply(page.heads.into_iter().map(deleted).collect());
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn apply(&mut self, changes: Vec<Change>) {
        let taken = self.replica.apply(changes, None);
        self.refused += taken.refused;
        self.wasted += if self.is_full { taken.store_full } else { 0 };
        self.is_full |= taken.store_full > 0;
    }

    async fn sync_messages(&mut self, buckets: &Buckets) -> Result<(), RoundError> {
        let mut after = None;
        while !buckets.is_empty() {
            let RetainedPage { heads, next } = self.list(buckets, after.clone(), false).await?;
            let theirs: HashMap<Arc<str>, Stamp> =
                heads.iter().map(|head| (Arc::from(head.topic.as_str()), stamp(head))).collect();
            let is_later =
                |head: &RetainedHead| self.replica.store.stamp(&head.topic).is_none_or(|known| known < stamp(head));
            let later = heads.iter().filter(|head| is_later(head));
            let (unfit, later): (Vec<_>, Vec<_>) =
                later.partition(|head| self.replica.is_rejected(&head.topic, stamp(head)));
            let mut wanted: Vec<String> = later.into_iter().map(|head| head.topic.clone()).collect();
            self.refused += unfit.len();
            self.skip_new_if_full(&mut wanted);
            self.check_local_only(buckets, (after.as_deref(), next.as_deref()), &theirs).await;
            self.fetch(wanted).await?;
            after = next;
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// A full node skips new topics. Otherwise every comparison would fetch and refuse them again.
    fn skip_new_if_full(&mut self, wanted: &mut Vec<String>) {
        let store = &self.replica.store;
        self.is_full |= store.is_full();
        if self.is_full {
            let before = wanted.len();
            wanted.retain(|topic| store.stamp(topic).is_some());
            self.refused += before - wanted.len();
        }
    }

    /// Checks messages that this node has and the peer lacks. Normally the peer fetches them itself. But the peer may
    /// have had a message, deleted it, and forgotten the deletion. Then this node deletes the message too.
    async fn check_local_only(
        &mut self,
        buckets: &Buckets,
        (after, until): (Option<&str>, Option<&str>),
        theirs: &HashMap<Arc<str>, Stamp>,
    ) {
        let state = self.state;
        let agreed = self.replica.sync_point(&self.peer.name);
        let agreed = agreed.filter(|agreed| agreed.at < state.horizon && state.since <= agreed.at && !state.full);
        let mut after = after.map(str::to_owned);
        loop {
            let store = &self.replica.store;
            let list = store.beyond(buckets, (after.as_deref(), until), theirs, self.core.time());
            let mut deleted = Vec::new();
            for head in &list.heads {
                let is_old = agreed.is_some_and(|agreed| head.serial <= agreed.serial);
                if is_old && !theirs.contains_key(&head.topic) {
                    deleted.extend(store.bury(head, self.core.parts.clock.now()));
                } else {
                    self.first_missing = self.first_missing.min(head.serial);
                }
            }
            self.persist_deleted(&list.heads, deleted);
            after = list.next;
            if after.is_none() {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    fn persist_deleted(&self, looked_at: &[Head], deleted: Vec<Change>) {
        if deleted.is_empty() {
            return;
        }
        let (count, of) = (deleted.len(), looked_at.len());
        tracing::warn!(peer = %self.peer.name, count, of, "deleted retained messages that this peer deleted long ago");
        self.replica.counters.add(Counter::RetainedBuried, count as u64);
        if let Some(keeper) = &self.replica.keeper {
            keeper.keep(deleted, Box::new(|_| ()));
        }
    }

    async fn fetch(&mut self, wanted: Vec<String>) -> Result<(), RoundError> {
        let (core, mut wanted) = (self.core, &wanted[..]);
        while !wanted.is_empty() {
            if self.wasted >= MAX_UNSTORED_FETCHES {
                self.refused += wanted.len();
                return Ok(());
            }
            let mut bytes = 0;
            let fits = |topic: &&String| {
                bytes += topic.len();
                bytes <= MAX_ANSWER_BYTES
            };
            let topics: Vec<String> = wanted.iter().take(MAX_TOPICS).take_while(fits).cloned().collect();
            let asked = topics.len();
            let fetch = retained_ask::What::Fetch(RetainedFetch { topics });
            let retained_answer::What::Messages(answer) = send_request(self.peer, fetch).await? else {
                return Err(RoundError::Invalid);
            };
            let answered = answer.answered as usize;
            if answered == 0 || answered > asked || answer.messages.len() > answered {
                return Err(RoundError::Invalid);
            }
            let now = core.time();
            let mut changes = Vec::with_capacity(answer.messages.len());
            for sent in &answer.messages {
                match inbound::decode(sent, now) {
                    Ok(message) => changes.push(change(&Arc::new(message), sent.stamp)),
                    Err(bad) => {
                        self.replica.reject(&self.peer.name, sent, &bad);
                        core.parts.counters.add(Counter::PublishError, 1);
                        self.refused += 1;
                    }
                }
            }
            self.replica.counters.add(Counter::RetainedReceived, changes.len() as u64);
            self.apply(changes);
            wanted = &wanted[answered..];
        }
        Ok(())
    }

    async fn list(
        &self,
        buckets: &Buckets,
        after: Option<String>,
        deletions: bool,
    ) -> Result<RetainedPage, RoundError> {
        let buckets = Bytes::copy_from_slice(buckets.as_bytes());
        let list = retained_ask::What::List(RetainedList { buckets, after, deletions });
        match send_request(self.peer, list).await? {
            retained_answer::What::Page(page) => Ok(page),
            _ => Err(RoundError::Invalid),
        }
    }
}

const fn stamp(head: &RetainedHead) -> Stamp {
    Stamp { hlc: head.stamp, node: head.origin }
}

async fn compare(peer: &Peer, total: u64) -> Result<RetainedState, RoundError> {
    match send_request(peer, retained_ask::What::Compare(RetainedCompare { total })).await? {
        retained_answer::What::State(state) => Ok(state),
        _ => Err(RoundError::Invalid),
    }
}

async fn send_request(peer: &Peer, what: retained_ask::What) -> Result<retained_answer::What, RoundError> {
    let call = Call::Retained(RetainedAsk { what: Some(what) });
    let answer = peer.pending_requests.request(&peer.name, call, TIMEOUT).await?;
    RetainedAnswer::decode(answer).ok().and_then(|answer| answer.what).ok_or(RoundError::Invalid)
}

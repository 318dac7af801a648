//! Compares retained messages with a peer, whenever a link opens and periodically. Sends one request at a time, so that
//! at most one answer is in transit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::metrics::Metric;
use brokerd_base::retain::{BUCKETS, Buckets, Change, Head, Stamp, What};
use bytes::Bytes;
use platform::hash::HashMap;
use prost::Message as _;
use proto::peer::{
    RetainedAnswer, RetainedAsk, RetainedCompare, RetainedFetch, RetainedHead, RetainedList, RetainedPage,
    RetainedState, retained_answer, retained_ask,
};
use tokio::time::Instant;

use super::answer::{ANSWER, TOPICS};
use crate::AskError;
use crate::links::asks::Kind;
use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::messages::inbound;
use crate::messages::replica::{Agreement, Replica, change};

/// The time until the next comparison with a peer after a success.
const PERIOD: Duration = Duration::from_secs(10);
/// The shortest time between periodic comparisons with any peers, so that their cost does not grow with the cluster.
const RETRY_DELAY: Duration = Duration::from_millis(2_500);
/// The time until the next comparison after a failure.
const RETRY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
/// A full node stops a comparison after fetching this many messages of known topics that it could not store.
const IN_VAIN: usize = 16;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RoundError {
    #[error(transparent)]
    NoAnswer(#[from] AskError),
    #[error("its answer is invalid")]
    Nonsense,
}

/// Compares with every peer that is up, one after the other. Runs until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut due: HashMap<Arc<str>, Instant> = HashMap::default();
    loop {
        let up = core.hot.up();
        let peers: Vec<_> = core.all_peers().into_iter().filter(|peer| up.contains(peer.slot)).collect();
        due.retain(|name, _| peers.iter().any(|peer| peer.name == *name));
        for peer in peers {
            let is_linked = peer.status.lock().gone_since.is_none();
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
                    let after_all = others.map(|(_, at)| *at + RETRY_DELAY).max().unwrap_or(now);
                    after_all.min(now + RETRY_DELAY * up.len()).max(now + PERIOD)
                }
                Err(error) => {
                    tracing::debug!(peer = %peer.name, "cannot compare retained messages: {error}");
                    Instant::now() + RETRY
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
    let is_first = !replica.has_agreed(&peer.name);
    let (own, serial) = replica.store.digests();
    let state = compare(peer, own.total).await?;
    let differing = match state.buckets.len() {
        0 if state.total == own.total => Buckets::default(),
        BUCKETS => own.differing(&state.buckets),
        _ => return Err(RoundError::Nonsense),
    };
    let mut round = Round {
        core,
        peer,
        replica,
        state: &state,
        lacking: serial.saturating_add(1),
        refused: 0,
        is_full: false,
        in_vain: 0,
    };
    // On first contact, fetch all deletions. Another node may still send an older message.
    let deletions = if is_first { Buckets::all() } else { differing.clone() };
    round.take_deletions(&deletions).await?;
    round.take_messages(&differing).await?;
    if round.refused == 0 {
        let agreement = Agreement { serial: (round.lacking - 1).min(serial), at: state.now };
        replica.agreed(&peer.name, agreement, state.since, state.horizon);
    }
    if !peer.is_compared.swap(true, Ordering::AcqRel) {
        core.changed.notify_one();
    }
    Ok(())
}

struct Round<'a> {
    core: &'a Core,
    peer: &'a Peer,
    replica: &'a Replica,
    state: &'a RetainedState,
    /// The first change of this node that the peer may lack.
    lacking: u64,
    refused: usize,
    is_full: bool,
    /// Fetched messages that did not fit into the store. See [`MAX_WASTED`].
    in_vain: usize,
}

impl Round<'_> {
    async fn take_deletions(&mut self, buckets: &Buckets) -> Result<(), RoundError> {
        let mut after = None;
        while !buckets.is_empty() {
            let page = self.list(buckets, after, true).await?;
            let deleted = |head: RetainedHead| {
                let stamp = Stamp { hlc: head.stamp, node: head.origin };
                Change { topic: head.topic.into(), stamp, what: What::Deleted }
            };
            let changes: Vec<Change> = page.heads.into_iter().map(deleted).collect();
            self.take(changes);
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn take(&mut self, changes: Vec<Change>) {
        let taken = self.replica.take(changes, None);
        self.refused += taken.refused;
        self.in_vain += if self.is_full { taken.without_room } else { 0 };
        self.is_full |= taken.without_room > 0;
    }

    async fn take_messages(&mut self, buckets: &Buckets) -> Result<(), RoundError> {
        let mut after = None;
        while !buckets.is_empty() {
            let RetainedPage { heads, next } = self.list(buckets, after.clone(), false).await?;
            let stamp = |head: &RetainedHead| Stamp { hlc: head.stamp, node: head.origin };
            let theirs: HashMap<Arc<str>, Stamp> =
                heads.iter().map(|head| (Arc::from(head.topic.as_str()), stamp(head))).collect();
            let is_later =
                |head: &RetainedHead| self.replica.store.stamp(&head.topic).is_none_or(|known| known < stamp(head));
            let later = heads.iter().filter(|head| is_later(head));
            let (unfit, later): (Vec<_>, Vec<_>) =
                later.partition(|head| self.replica.is_unfit(&head.topic, stamp(head)));
            let mut wanted: Vec<String> = later.into_iter().map(|head| head.topic.clone()).collect();
            self.refused += unfit.len();
            self.leave_out_what_has_no_room(&mut wanted);
            self.look_beyond(buckets, (after.as_deref(), next.as_deref()), &theirs).await;
            self.fetch(wanted).await?;
            after = next;
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// A full node skips new topics. Otherwise every comparison would fetch and refuse them again.
    fn leave_out_what_has_no_room(&mut self, wanted: &mut Vec<String>) {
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
    async fn look_beyond(
        &mut self,
        buckets: &Buckets,
        (after, until): (Option<&str>, Option<&str>),
        theirs: &HashMap<Arc<str>, Stamp>,
    ) {
        let state = self.state;
        let agreed = self.replica.agreement(&self.peer.name);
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
                    self.lacking = self.lacking.min(head.serial);
                }
            }
            self.note_deleted(&list.heads, deleted);
            after = list.next;
            if after.is_none() {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    fn note_deleted(&self, looked_at: &[Head], deleted: Vec<Change>) {
        if deleted.is_empty() {
            return;
        }
        let (count, of) = (deleted.len(), looked_at.len());
        tracing::warn!(peer = %self.peer.name, count, of, "deleted retained messages that this peer deleted long ago");
        self.replica.tally.add(Metric::RetainedBuried, count as u64);
        if let Some(keeper) = &self.replica.keeper {
            keeper.keep(deleted, Box::new(|_| ()));
        }
    }

    async fn fetch(&mut self, wanted: Vec<String>) -> Result<(), RoundError> {
        let (core, mut wanted) = (self.core, &wanted[..]);
        while !wanted.is_empty() {
            if self.in_vain >= IN_VAIN {
                self.refused += wanted.len();
                return Ok(());
            }
            let mut bytes = 0;
            let fits = |topic: &&String| {
                bytes += topic.len();
                bytes <= ANSWER
            };
            let topics: Vec<String> = wanted.iter().take(TOPICS).take_while(fits).cloned().collect();
            let asked = topics.len();
            let fetch = retained_ask::What::Fetch(RetainedFetch { topics });
            let retained_answer::What::Messages(answer) = self.ask(fetch).await? else {
                return Err(RoundError::Nonsense);
            };
            let answered = answer.answered as usize;
            if answered == 0 || answered > asked || answer.messages.len() > answered {
                return Err(RoundError::Nonsense);
            }
            let now = core.time();
            let mut changes = Vec::with_capacity(answer.messages.len());
            for sent in &answer.messages {
                match inbound::decode(sent, now, core.parts.max_packet_size()) {
                    Ok(message) => changes.push(change(&Arc::new(message), sent.stamp)),
                    Err(bad) => {
                        self.replica.cannot_take(&self.peer.name, sent, &bad);
                        core.parts.tally.add(Metric::DeliveryDroppedTooLarge, 1);
                        self.refused += 1;
                    }
                }
            }
            self.replica.tally.add(Metric::RetainedReceived, changes.len() as u64);
            self.take(changes);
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
        match self.ask(list).await? {
            retained_answer::What::Page(page) => Ok(page),
            _ => Err(RoundError::Nonsense),
        }
    }

    async fn ask(&self, what: retained_ask::What) -> Result<retained_answer::What, RoundError> {
        ask(self.peer, what).await
    }
}

async fn compare(peer: &Peer, total: u64) -> Result<RetainedState, RoundError> {
    match ask(peer, retained_ask::What::Compare(RetainedCompare { total })).await? {
        retained_answer::What::State(state) => Ok(state),
        _ => Err(RoundError::Nonsense),
    }
}

async fn ask(peer: &Peer, what: retained_ask::What) -> Result<retained_answer::What, RoundError> {
    let body = RetainedAsk { what: Some(what) }.encode_to_vec().into();
    let answer = peer.pending_requests.ask(&peer.name, Kind::Retained, body, TIMEOUT).await?;
    RetainedAnswer::decode(answer).ok().and_then(|answer| answer.what).ok_or(RoundError::Nonsense)
}

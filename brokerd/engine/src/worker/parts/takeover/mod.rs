//! What a worker knows about sessions that change their owner: claims of client ids, and moves to and from other nodes.
//! The tasks in `transfer` do the moving.

pub(crate) mod arrivals;
pub(crate) mod claims;
pub(crate) mod connect_queue;
pub(crate) mod gaps;
pub(crate) mod late_messages;
pub(crate) mod recovered;
pub(crate) mod seen;
pub(crate) mod watermarks;

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{Epoch, Fetch, Loss, Owned};
use bytes::Bytes;
use mqtt::Time;
use platform::hash::HashMap;
use tokio::time::Instant;

use crate::worker::parts::takeover::claims::{ClaimKind, PendingClaims};
use crate::worker::parts::takeover::connect_queue::ConnectQueues;
use crate::worker::parts::takeover::late_messages::LateMessages;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::SessionHandle;

/// A session has several fetchers only if it changes owners faster than they can fetch it.
const MAX_FETCHERS: usize = 8;
/// The maximum number of unfinished transfers to remember. Their clients try again.
const MAX_UNFINISHED: usize = 1024;

#[derive(Default)]
pub(crate) struct Takeovers {
    /// Grows while long queues move to other nodes.
    pages_sent: u64,
    /// Claims for connecting clients, and for sessions that another node offers.
    pending: PendingClaims,
    /// Claims for sessions of a failed node.
    adopting: PendingClaims,
    connect_queues: ConnectQueues,
    /// Claims without an answer. Their epochs may turn out lower than any other.
    unanswered: HashMap<Arc<str>, Vec<u64>>,

    /// The epochs under which this node is fetching each session.
    incoming: HashMap<Arc<str>, Vec<Epoch>>,
    departures: HashMap<Arc<str>, Departure>,
    /// Sessions whose transfer did not end in time.
    unfinished: HashMap<Arc<str>, UnfinishedMove>,
    /// Sessions that their new owners did not fetch in time.
    unclaimed: Vec<SessionHandle>,
    /// Whether a task is deciding about them.
    is_resolving: bool,
    late: LateMessages,
}

#[derive(Clone, Debug)]
pub(crate) struct UnfinishedMove {
    /// The node that has the session.
    pub(crate) node: String,
    /// When its client was refused for the first time.
    pub(crate) since: Instant,
}

/// A session that another node owns now.
#[derive(Debug, Default)]
struct Departure {
    since: Time,
    /// Later messages do not count as progress, because a queue may grow faster than it moves.
    last_counted_seq: u64,
    /// When the new owner last requested a page.
    last_fetch: Option<Time>,
    /// The epochs under which other nodes have requested it.
    fetchers: Vec<Epoch>,
    /// The highest epoch under which a node has searched for it.
    search_epoch: Epoch,
    /// The new owner has the messages up to this number, because it has asked for later ones.
    fetched_seq: u64,
    /// Whether the session is live on its new owner.
    is_confirmed: bool,
    /// Whether it began with replicas or a database. Otherwise the later session may lack the messages of this one.
    is_copied: bool,
    /// The encoded record, kept while it is sent in chunks. Encoding it again could give a different result.
    record: Bytes,
    /// The number and the encoding of a message that is sent in chunks. Reading it for each would take quadratic time.
    split_message: Option<(u64, Bytes)>,
}

impl Takeovers {
    pub(crate) fn new(workers: usize) -> Self {
        Self { connect_queues: ConnectQueues::new(workers), ..Self::default() }
    }

    pub(crate) const fn connect_queues(&mut self) -> &mut ConnectQueues {
        &mut self.connect_queues
    }

    pub(crate) const fn late_message_sources(&self) -> &LateMessages {
        &self.late
    }

    pub(crate) const fn late_message_sources_mut(&mut self) -> &mut LateMessages {
        &mut self.late
    }

    pub(crate) fn record_unfinished(&mut self, client_id: &Arc<str>, transfer: UnfinishedMove) {
        if self.unfinished.len() >= MAX_UNFINISHED {
            // The registrar still knows the claims of these clients, so their next attempts search all nodes.
            let oldest = self.unfinished.values().map(|one| one.since).min();
            self.unfinished.retain(|_, one| Some(one.since) != oldest);
        }
        self.unfinished.insert(client_id.clone(), transfer);
    }

    pub(crate) fn take_unfinished(&mut self, client_id: &str) -> Option<UnfinishedMove> {
        self.unfinished.remove(client_id)
    }

    /// Returns whether the caller must start the task that decides about unclaimed sessions.
    pub(crate) fn push_unclaimed(&mut self, session: SessionHandle) -> bool {
        self.unclaimed.push(session);
        !std::mem::replace(&mut self.is_resolving, true)
    }

    pub(crate) fn pop_unclaimed(&mut self) -> Option<SessionHandle> {
        self.unclaimed.pop()
    }

    pub(crate) const fn end_resolving(&mut self) {
        self.is_resolving = false;
    }

    #[cfg(test)]
    pub(crate) const fn is_resolving(&self) -> bool {
        self.is_resolving
    }

    /// Whether an earlier owner on this node is still fetching the session.
    pub(crate) fn has_earlier_transfer(&self, client_id: &str, epoch: Epoch) -> bool {
        self.incoming.get(client_id).is_some_and(|epochs| epochs.iter().any(|one| *one < epoch))
    }

    /// Whether a claim with a number up to `last` has no answer yet.
    pub(crate) fn is_claiming(&self, client_id: &str, last: u64) -> bool {
        self.unanswered.get(client_id).is_some_and(|claims| claims.iter().any(|one| *one <= last))
    }

    /// Whether an earlier owner on this node is fetching the session, or may be about to.
    pub(crate) fn is_busy(&self, client_id: &str, epoch: Epoch) -> bool {
        self.has_earlier_transfer(client_id, epoch) || self.unanswered.contains_key(client_id)
    }

    pub(crate) fn begin_transfer(&mut self, client_id: &Arc<str>, epoch: Epoch) {
        self.incoming.entry(client_id.clone()).or_default().push(epoch);
    }

    pub(crate) fn end_transfer(&mut self, client_id: &str, epoch: Epoch) {
        let Some(epochs) = self.incoming.get_mut(client_id) else { return };
        epochs.retain(|one| *one != epoch);
        if epochs.is_empty() {
            self.incoming.remove(client_id);
        }
    }

    pub(crate) fn begin_departure(&mut self, client_id: &Arc<str>, now: Time, last_counted_seq: u64, is_copied: bool) {
        let departure = Departure { since: now, last_counted_seq, is_copied, ..Departure::default() };
        self.departures.insert(client_id.clone(), departure);
    }

    /// Whether a session began to depart while this node had its only copy.
    pub(crate) fn is_only_copy(&self, client_id: &str) -> bool {
        self.departures.get(client_id).is_some_and(|departure| !departure.is_copied)
    }

    pub(crate) fn has_unfetched_only_copies(&self) -> bool {
        self.departures.values().any(|departure| !departure.is_copied && departure.fetchers.is_empty())
    }

    pub(crate) fn has_only_copies(&self) -> bool {
        self.departures.values().any(|departure| !departure.is_copied)
    }

    /// Records a request for a page. Returns the milliseconds since the departure began. A request with `is_drained`
    /// shows that the session is live on its new owner.
    pub(crate) fn record_fetch(&mut self, fetch: &Fetch, now: Time) -> u64 {
        let Some(leaving) = self.departures.get_mut(&fetch.client_id) else { return 0 };
        leaving.last_fetch = Some(now);
        self.pages_sent += u64::from((1..leaving.last_counted_seq).contains(&fetch.after));
        // A search is no fetch: this session is no part of the later one. Its messages would arrive a second time.
        if fetch.after == Fetch::NO_MESSAGE {
            leaving.search_epoch = leaving.search_epoch.max(fetch.epoch);
        } else if !leaving.fetchers.contains(&fetch.epoch) {
            leaving.fetchers.truncate(MAX_FETCHERS - 1);
            leaving.fetchers.insert(0, fetch.epoch);
        }
        leaving.is_confirmed |= fetch.is_drained;
        if leaving.is_confirmed && fetch.after != Fetch::NO_MESSAGE {
            leaving.fetched_seq = leaving.fetched_seq.max(fetch.after);
        }
        if !fetch.is_head {
            leaving.record = Bytes::new(); // the new owner has the whole record
        }
        now.since(leaving.since)
    }

    /// The new owner has asked for the deletion of the session, so it has also stored the last page.
    pub(crate) fn confirm_last_page(&mut self, client_id: &str, epoch: Epoch) {
        if let Some(leaving) = self.departures.get_mut(client_id)
            && leaving.is_confirmed
            && leaving.fetchers.contains(&epoch)
        {
            leaving.fetched_seq = u64::MAX;
        }
    }

    pub(crate) fn fetched_seq(&self, client_id: &str) -> Option<u64> {
        self.departures.get(client_id).map(|leaving| leaving.fetched_seq)
    }

    /// The highest epoch under which a node has begun to fetch the session. That node may have a later state of it.
    pub(crate) fn last_fetcher(&self, client_id: &str) -> Option<Epoch> {
        self.departures.get(client_id)?.fetchers.iter().copied().max()
    }

    /// Whether a request may begin a transfer. A second fetcher must search first, or the session could fork. A search
    /// waits for the earlier fetchers, and finds their copies.
    pub(crate) fn may_begin_fetch(&self, fetch: &Fetch) -> bool {
        let has_searched =
            self.departures.get(&fetch.client_id).is_some_and(|leaving| leaving.search_epoch == fetch.epoch);
        self.last_fetcher(&fetch.client_id).is_none_or(|taker| {
            taker == fetch.epoch || taker < fetch.epoch && (has_searched || fetch.after == Fetch::NO_MESSAGE)
        })
    }

    /// Whether a node has begun to fetch the session under this epoch.
    pub(crate) fn has_fetch_begun(&self, client_id: &str, epoch: Epoch) -> bool {
        self.departures.get(client_id).is_some_and(|leaving| leaving.fetchers.contains(&epoch))
    }

    /// Returns the session's record from `offset` on. Offset 0 encodes the record again.
    pub(crate) fn encoded_record(&mut self, client_id: &str, offset: usize, write: impl FnOnce() -> Bytes) -> Bytes {
        let record = match self.departures.get_mut(client_id) {
            None => write(),
            Some(leaving) => {
                if offset == 0 {
                    leaving.record = write();
                }
                leaving.record.clone()
            }
        };
        record.slice(offset.min(record.len())..)
    }

    pub(crate) fn take_split_message(&mut self, client_id: &str) -> Option<(u64, Bytes)> {
        self.departures.get_mut(client_id)?.split_message.take()
    }

    pub(crate) fn keep_split_message(&mut self, client_id: &str, seq: u64, entry: Bytes) {
        if let Some(leaving) = self.departures.get_mut(client_id) {
            leaving.split_message = Some((seq, entry));
        }
    }

    /// The time since the last request, or `None` without any request.
    pub(crate) fn idle_time(&self, client_id: &str, now: Time) -> Option<Duration> {
        self.departures.get(client_id)?.last_fetch.map(|asked| Duration::from_millis(now.since(asked)))
    }

    pub(crate) const fn pages_sent(&self) -> u64 {
        self.pages_sent
    }

    pub(crate) fn has_departures(&self) -> bool {
        !self.departures.is_empty()
    }

    pub(crate) fn end_departure(&mut self, client_id: &str) {
        self.departures.remove(client_id);
    }

    /// Whether the session is live on its new owner.
    pub(crate) fn is_move_confirmed(&self, client_id: &str) -> bool {
        self.departures.get(client_id).is_some_and(|leaving| leaving.is_confirmed)
    }

    /// Returns the number of the claim. A claim for a client is open until [`Self::answer_claim`].
    pub(crate) fn begin_claim(&mut self, client_id: &Arc<str>, by: ClaimKind, now: Time) -> u64 {
        if by == ClaimKind::Adoption {
            return self.adopting.begin(client_id, now);
        }
        let number = self.pending.begin(client_id, now);
        self.unanswered.entry(client_id.clone()).or_default().push(number);
        number
    }

    /// Records the registrar's answer to a client's claim. The caller must register a grant before its next await.
    pub(crate) fn answer_claim(&mut self, client_id: &str, number: u64, granted: Option<Owned>) {
        if self.unanswered.get_mut(client_id).is_some_and(|claims| {
            claims.retain(|one| *one != number);
            claims.is_empty()
        }) {
            self.unanswered.remove(client_id);
        }
        granted.into_iter().for_each(|owned| self.pending.record_grant(number, owned));
    }

    /// # Errors
    /// Another node has got the id since `granted`.
    pub(crate) fn end_claim(
        &mut self,
        client_id: &Arc<str>,
        by: ClaimKind,
        number: u64,
        granted: Option<Epoch>,
    ) -> Result<(), Loss> {
        let claims = if by == ClaimKind::Client { &mut self.pending } else { &mut self.adopting };
        match claims.end(client_id, number, granted) {
            epoch if granted.is_some_and(|granted| epoch > granted) => Err(Loss { epoch, ..Loss::default() }),
            _ => Ok(()),
        }
    }

    pub(crate) const fn pending_claims(&self) -> &PendingClaims {
        &self.pending
    }

    pub(crate) const fn adoption_claims(&self) -> &PendingClaims {
        &self.adopting
    }

    /// Whether a session is about to get a connection, or another node may have its messages too.
    pub(crate) fn is_moving_or_claimed(&self, entry: &Entry) -> bool {
        entry.is_moving() || self.pending.has(entry.session.client_id())
    }

    /// Records a later claim of another node, for the clients that are connecting here.
    pub(crate) fn supersede(&mut self, client_id: &str, epoch: Epoch) {
        self.pending.supersede(client_id, epoch);
    }

    pub(crate) fn record_clean_start(&mut self, client_id: &str, epoch: Epoch) {
        self.pending.record_clean_start(client_id, epoch);
    }

    /// Records that another node owns the client id now.
    pub(crate) fn record_ownership_loss(&mut self, client_id: &str, loss: Loss) {
        self.supersede(client_id, loss.epoch);
        self.adopting.supersede(client_id, loss.epoch);
        if loss.is_clean {
            self.record_clean_start(client_id, loss.epoch);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferResult {
    /// The session, or a later one, is on this node.
    Arrived,
    NotFound,
    NoResponse,
    /// The session exists, but its transfer did not end in time.
    Unfinished,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_fetcher_needs_search_and_later_epoch() {
        let (mut takeovers, client_id, now) = (Takeovers::new(1), Arc::<str>::from("pump"), Time::default());
        let take = |epoch| {
            let (client_id, epoch) = (client_id.clone(), Epoch(epoch));
            Fetch { client_id, epoch, after: 0, is_head: true, is_drained: false, offset: 0, form: <_>::default() }
        };
        let search = |epoch| Fetch { after: Fetch::NO_MESSAGE, ..take(epoch) };
        takeovers.begin_departure(&client_id, now, 0, false);
        takeovers.record_fetch(&search(4), now);
        assert!(takeovers.may_begin_fetch(&take(3)) && takeovers.may_begin_fetch(&take(5)), "a search takes nothing");
        takeovers.record_fetch(&take(5), now);
        assert!(takeovers.may_begin_fetch(&take(5)), "a record may have several pages");
        assert!(!takeovers.may_begin_fetch(&take(4)) && !takeovers.may_begin_fetch(&search(4)));
        assert!(!takeovers.may_begin_fetch(&take(6)) && takeovers.may_begin_fetch(&search(6)));
        takeovers.record_fetch(&search(6), now);
        assert!(takeovers.may_begin_fetch(&take(6)) && !takeovers.may_begin_fetch(&take(7)));
    }

    #[test]
    fn claim_fails_after_later_owner() {
        let (mut takeovers, client_id) = (Takeovers::new(1), Arc::<str>::from("pump"));
        let [client, adoption] =
            [ClaimKind::Client, ClaimKind::Adoption].map(|by| takeovers.begin_claim(&client_id, by, Time(0)));
        assert!(takeovers.is_busy("pump", Epoch(1)));
        takeovers.answer_claim("pump", client, None);
        assert!(!takeovers.is_busy("pump", Epoch(1)) && takeovers.pending_claims().has("pump"));
        takeovers.record_ownership_loss("pump", Loss { epoch: Epoch(7), is_clean: true, ..Loss::default() });
        assert!(takeovers.pending_claims().has_ended("pump", Epoch(6)));
        assert!(takeovers.end_claim(&client_id, ClaimKind::Client, client, Some(Epoch(8))).is_ok());
        assert!(
            takeovers
                .end_claim(&client_id, ClaimKind::Adoption, adoption, Some(Epoch(6)))
                .is_err_and(|loss| loss.epoch == Epoch(7))
        );
    }
}

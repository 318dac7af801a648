//! The workers' part in a change of the view: they pause, load sessions, take replayed messages, and resume. The crate
//! `handoff` calls these steps in order.

use std::sync::Arc;

use brokerd_base::registry::{Candidate, Epoch, Loss, Replayed};
use brokerd_base::router::{GroupDelivery, Mailboxes, Outcome, SelectionInput, Ticket};
use mqtt::MessageId;
use mqtt::message::SharedMessage;
use store::{Receipts, SessionHead};

use crate::worker::shard::failover::to_candidate;
use crate::worker::shard::groups::FIRST_HOP_OF_MOVE;
use crate::worker::shard::{Shard, ended_members, repeats};
use crate::worker::workers::{POLL_INTERVAL, Workers};

impl Workers {
    /// Acts on a new `Service`.
    pub fn follow_service(&self) {
        self.worker_ids().for_each(|worker| drop(self.call_paced(worker, Shard::apply_service_state)));
    }

    /// Completes when no persistent session is about to begin or move, and all routed messages are in their queues.
    pub async fn quiesce(&self) {
        while self.call_all(|shard| shard.takeovers_mut().connect_queues().has_in_progress()).await.contains(&true) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.call_all(Shard::flush).await; // what the other workers have just handed over
    }

    /// Takes the messages that offline stores have missed, each with the shared groups that have received it.
    pub async fn take_missed(&self) -> Vec<(Replayed, Vec<Arc<str>>)> {
        self.call_all(|shard| shard.outbox_mut().take_missed()).await.into_iter().flatten().collect()
    }

    /// The stored messages that the workers still have in their outboxes, and will route themselves.
    pub async fn outbox_rows(&self) -> Vec<MessageId> {
        self.call_all(|shard| shard.outbox_mut().open_rows()).await.into_iter().flatten().collect()
    }

    /// Returns whether everything that the workers have changed is committed.
    pub async fn commit(&self) -> bool {
        let mut is_committed = true;
        for committed in self.call_all(Shard::when_committed).await {
            is_committed &= committed.await == Ok(true);
        }
        is_committed
    }

    /// Sets the id of this node's ownership of its store. Call this before anything is loaded.
    pub async fn begin_tenure(&self, tenure: u64) {
        self.call_all(move |shard| shard.begin_tenure(tenure)).await;
    }

    /// Loads stored sessions. They receive messages, but do nothing else before [`Self::resume`].
    pub async fn load_sessions(&self, heads: Vec<SessionHead>, receipts: Arc<Receipts>) {
        let load = move |shard: &mut Shard, heads: Vec<SessionHead>| {
            heads.into_iter().for_each(|head| shard.load_session(head, &receipts));
        };
        self.call_sharded(heads, |head| &head.client_id, load).await;
    }

    pub async fn load_delayed(&self, delayed: Vec<store::Delayed>) {
        if !delayed.is_empty() {
            super::export::count_unrecorded_move(self);
        }
        self.call_sharded(delayed, |kept| &kept.client_id, Shard::load_delayed).await;
    }

    /// Returns whether every peer knows the current routes of this node, or sends it all messages.
    pub async fn await_routes(&self, version: u64) -> bool {
        let Some(Some(known)) = self.call(0, move |shard| shard.when_routes_known(version)).await else { return true };
        known.await != Ok(Outcome::TimedOut)
    }

    /// The stored sessions that another store may have too: those that were loaded or moving, or else `all`.
    pub async fn candidates(&self, all: bool) -> Vec<Candidate> {
        let list = move |shard: &mut Shard| {
            let mut found = Vec::new();
            shard.sessions().visit_page(0, usize::MAX, |_, entry| {
                found.extend((entry.sid().is_some() && (all || entry.is_moving())).then(|| to_candidate(entry)));
            });
            found
        };
        self.call_all(list).await.into_iter().flatten().collect()
    }

    /// The hashes of the client ids of all sessions.
    pub async fn client_hashes(&self, hash: fn(&str) -> u64) -> Vec<u64> {
        let list = move |shard: &mut Shard| {
            let mut hashes = Vec::with_capacity(shard.sessions().len());
            shard.sessions().visit_page(0, usize::MAX, |_, entry| hashes.push(hash(entry.session.client_id())));
            hashes
        };
        self.call_all(list).await.concat()
    }

    /// Compares sessions of another store with local ones. Deletes the local losers, and returns the remote losers.
    pub async fn contest(&self, theirs: Vec<Candidate>, wins_ties: bool, counts_loss: bool) -> Vec<Candidate> {
        let contest = move |shard: &mut Shard, theirs| shard.resolve_conflicts(theirs, wins_ties, counts_loss);
        self.call_sharded(theirs, |candidate| &candidate.client_id, contest).await.into_iter().flatten().collect()
    }

    /// Deletes sessions that have lost against those of another store.
    pub async fn concede(&self, losers: Vec<Candidate>, counts_loss: bool) {
        let concede = move |shard: &mut Shard, losers: Vec<Candidate>| {
            for Candidate { client_id, epoch, queued } in losers {
                let Some(slot) = shard.sessions().find_if(&client_id, |entry| entry.epoch == epoch) else { continue };
                if queued == Candidate::ENDED_BY_CLEAN_START && ended_members::has_unread_jobs(shard, slot) {
                    let loss = Loss { epoch: Epoch(epoch.0 + 1), is_clean: true, is_awaited: false, is_alone: false };
                    shard.handle_superseded(&client_id, loss, tokio::sync::oneshot::channel().0);
                } else {
                    shard.drop_superseded(slot, counts_loss && queued != Candidate::ENDED_BY_CLEAN_START);
                }
            }
        };
        self.call_sharded(losers, |candidate| &candidate.client_id, concede).await;
    }

    /// Delivers messages to the plain subscribers that lack them. Returns the shared groups that have received them
    /// here, as the index of the message and the hash of the group.
    pub async fn replay(&self, messages: Arc<[Replayed]>) -> Vec<(usize, u64)> {
        self.call_all(move |shard| shard.replay_messages(&messages)).await.into_iter().flatten().collect()
    }

    /// The shared groups that match a topic and have a member on any node.
    pub async fn groups(&self, messages: Vec<SharedMessage>) -> Vec<Vec<Arc<str>>> {
        let list = move |shard: &mut Shard| {
            let groups = |message: &SharedMessage| {
                let terms =
                    SelectionInput { topic: message.topic(), key: 0, peers: shard.shared().forward.up(), here: true };
                let mut chosen = Vec::new();
                shard.shared().index.groups().choose(&terms, &mut chosen);
                chosen.into_iter().map(|chosen| chosen.group).collect()
            };
            messages.iter().map(groups).collect()
        };
        self.call(0, list).await.unwrap_or_default()
    }

    /// Puts messages into an outbox, each for one member of a group. The last value is the key of the publisher.
    pub async fn pass_to_groups(&self, messages: Vec<(SharedMessage, Arc<str>, u64)>) {
        let pass = move |shard: &mut Shard| {
            shard.begin_turn();
            for (message, group, key) in messages {
                repeats::record_job(shard, &message, &group); // the outbox gives it a new id
                shard.redispatch(&message, &GroupDelivery { group, key, hops: FIRST_HOP_OF_MOVE, floor: 0 }, None);
            }
        };
        self.call(0, pass).await;
    }

    /// Ends the waits for messages that a former member did not acknowledge.
    pub fn settle_tickets(&self, tickets: Vec<(Ticket, Outcome)>) {
        for worker in self.worker_ids() {
            let own = tickets.iter().filter(|(ticket, _)| ticket.worker == worker);
            self.mailboxes.settled(worker, own.map(|(ticket, outcome)| (ticket.token, *outcome)).collect());
        }
    }

    /// Ends a change of the view. Outboxes that are not in `origins` never route a message again. `None` means that any
    /// may, because a store is offline.
    pub async fn resume(&self, origins: Option<Vec<u64>>) {
        let origins: Option<Arc<[u64]>> = origins.map(Into::into);
        self.call_all(move |shard| shard.resume_after_round(origins.as_deref())).await;
    }

    /// Closes all connections, and removes the stored sessions from memory, because this node has been fenced. The store
    /// keeps them.
    pub async fn evict(&self) {
        self.call_all(Shard::close_all).await;
        self.quiesce().await;
        self.call_all(Shard::evict_sessions).await;
    }
}

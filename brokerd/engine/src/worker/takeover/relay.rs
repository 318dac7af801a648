//! Forwards messages for sessions that have moved to another node, after the shared store has refused them here. Their
//! publishers wait meanwhile. Also accepts such messages from other nodes.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::{Reception, Relayed, Service};
use brokerd_base::router::{Matches, OnDelivered, Outcome, Subscriber};
use brokerd_base::time::Reading;
use bytes::Bytes;
use mqtt::ReasonCode;
use mqtt::message::SharedMessage;
use mqtt::session::{CopyId, Delivery};
use platform::hash::HashMap;
use store::{Body, Sid, Store, StoreError};
use tokio::sync::oneshot;

use crate::worker::journal::batches::Kept;
use crate::worker::journal::moves::Answer;
use crate::worker::journal::records;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::handle::Handle;
use crate::worker::shard::mailbox::Mail;
use crate::worker::shard::workers::Workers;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Shard {
    /// Handles sessions that another node owns, according to the store. Releases them here, and forwards their messages
    /// of this batch. Returns how many forwards are pending.
    fn relay_fenced(&mut self, batch: u64, fenced: &[Sid]) -> usize {
        if !self.journal.moves.is_store_shared {
            return 0;
        }
        let copies = self.journal.moves.copies_of(batch);
        let mut relays: HashMap<Sid, Relayed> = HashMap::default();
        for copy in copies.into_iter().filter(|copy| fenced.contains(&copy.sid)) {
            let relayed = relays.entry(copy.sid).or_insert_with(|| Relayed {
                client_id: copy.client_id.clone(),
                sid: copy.sid.0,
                entries: Vec::new(),
            });
            relayed.entries.push(encode(&copy.entry));
        }
        for sid in fenced {
            if !self.journal.moves.came_after(*sid, batch) {
                self.lost_to_another(*sid);
            }
        }
        let count = relays.len();
        for (_, relayed) in relays {
            self.counters.add(Metric::MessagesRelayed, relayed.entries.len() as u64);
            self.relay(batch, relayed);
        }
        count
    }

    fn relay(&self, batch: u64, relayed: Relayed) {
        let (shared, worker) = (self.shared.clone(), self.worker);
        drop(self.runtime.spawn(brokerd_base::boxed(async move {
            let is_done = shared.elsewhere.relay(relayed).await;
            let tell = move |shard: &mut Self| {
                shard.begin_turn();
                shard.journal.moves.relayed(batch, is_done);
                shard.finish_answers();
            };
            shared.boxes.of(worker).post(Mail::Ask(Box::new(tell)));
        })));
    }

    /// Releases a session that turned out to belong to another node. This node was not told, because it was
    /// disconnected or suspended.
    pub(crate) fn lost_to_another(&mut self, sid: Sid) {
        let Some(slot) = self.sessions.find_kept(sid) else { return };
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| !entry.is_departing) else { return };
        let session = entry.handle(slot);
        entry.session.cancel_will(); // only the new owner may publish it
        self.counters.inc(Metric::SessionFenced);
        tracing::info!(
            client = &*self.sessions.client_id(slot),
            "this node no longer owns the session in the store: another node has it, or it was lost in a failover"
        );
        let is_connected = self.sessions.at(slot).is_some_and(|entry| entry.conn.is_some());
        if is_connected {
            self.say_and_drop(slot, ReasonCode::SessionTakenOver);
        }
        if self.sessions.get(session).is_some() {
            self.depart(slot);
        }
    }

    /// Accepts messages that another node had for a session of this one. `done` is dropped when they are stored.
    fn take_relayed(&mut self, relayed: &Relayed, done: Arc<OnDelivered>) -> Option<Reception> {
        self.begin_turn();
        let is_claimed = self.claims.pending.has(&relayed.client_id);
        let slot = self.sessions.find(&relayed.client_id);
        let Some((slot, entry)) = slot.and_then(|slot| Some((slot, self.sessions.at(slot)?))) else {
            return Some(Reception::NotHere);
        };
        if entry.is_departing || (is_claimed && entry.sid() != Some(Sid(relayed.sid))) {
            return Some(Reception::NotHere);
        }
        if entry.sid() != Some(Sid(relayed.sid)) {
            return Some(Reception::Gone);
        }
        let clock = self.shared.clock();
        for bytes in &relayed.entries {
            let Some(delivery) = read(bytes, clock) else {
                tracing::warn!(client = &*relayed.client_id, "cannot read an entry from another node");
                continue;
            };
            let is_wanted = self.was_subscribed(slot, delivery.message.topic());
            if is_wanted && !self.is_second_copy(slot, delivery.copy_id()) {
                self.step(slot, |session, limits, now, out| session.deliver(&delivery, limits, now, out));
            }
        }
        self.receipt(Some(done));
        None
    }
}

impl Shard {
    /// Whether the session still has a subscription that moved with it and matches the topic. The client may have
    /// unsubscribed or resubscribed since the message was routed.
    pub(super) fn was_subscribed(&self, slot: u32, topic: &str) -> bool {
        let matches = |filter: &str| {
            let inner = mqtt::topic::parse_share(filter).map_or(filter, |(_, inner)| inner);
            mqtt::topic::matches(inner.strip_prefix("$exclusive/").unwrap_or(inner), topic)
        };
        let Some(entry) = self.sessions.at(slot) else { return false };
        let mut granted = entry.session.subscriptions();
        granted.any(|one| matches(&one.filter) && self.accepts_forwarded(slot, one.serial))
    }
}

pub(crate) fn read(bytes: &[u8], clock: Reading) -> Option<Delivery> {
    let entry = store::decode_entry(bytes).ok()?;
    let Body::Inline(message) = &entry.body else { return None };
    let message = message.clone();
    Some(records::delivery(store::Stored { seq: 0, entry, message }, clock))
}

impl Shard {
    /// Recently arrived sessions that match these messages, and whose queued messages have not been read for comparison
    /// yet.
    fn unread(&mut self, messages: &[SharedMessage]) -> Vec<(SessionHandle, Sid)> {
        let mut slots: Vec<u32> = Vec::new();
        for message in messages {
            let mut matches = Matches::default();
            self.shared.index.matches(message.topic(), &mut matches);
            slots.extend(matches.local.iter().filter(|one| one.worker == self.worker).map(|one| one.session));
        }
        slots.sort_unstable();
        slots.dedup();
        let unread = |slot: u32| {
            let entry = self.sessions.at(slot)?;
            let is_unread = self.arrival(slot).is_some_and(|arrival| !arrival.is_read());
            Some((entry.handle(slot), entry.sid()?)).filter(|_| is_unread)
        };
        slots.into_iter().filter_map(unread).collect()
    }

    /// Delivers these messages to recently arrived sessions that lack them.
    fn rematch(&mut self, messages: &[SharedMessage], done: Arc<OnDelivered>) {
        self.begin_turn();

        for message in messages {
            let mut matches = Matches::default();
            self.shared.index.matches(message.topic(), &mut matches);
            let came = |one: &Subscriber| {
                let is_here = one.worker == self.worker && self.arrival(one.session).is_some();
                is_here && self.accepts_forwarded(one.session, one.serial)
            };
            matches.local.retain(came);
            matches.local.sort_unstable_by_key(|one| (one.session, one.serial));
            self.deliver_here(message, &matches.local, None, true);
        }

        self.receipt(Some(done));
    }

    /// Handles the store's answer to a batch. If the store refused messages because their session has moved, they are
    /// forwarded first.
    pub(crate) fn kept(&mut self, kept: Kept) {
        self.begin_turn();
        let Kept { number, result, receipts, transactions, unreceived } = kept;
        let failure = match &result {
            Ok(outcome) if outcome.is_full => Some(ReasonCode::QuotaExceeded),
            Ok(_) => None,
            Err(StoreError::Full) => Some(ReasonCode::QuotaExceeded),
            // A fenced node has lost its replica. It closes all other connections with this code too.
            Err(_) if self.turn.service == Service::Refusing => Some(ReasonCode::ServerBusy),
            Err(_) => Some(ReasonCode::ImplementationSpecificError),
        };
        let fenced = result.map(|outcome| outcome.fenced).unwrap_or_default();
        let relays = self.relay_fenced(number, &fenced);
        self.journal.moves.answered(Answer {
            number,
            failure,
            receipts,
            relays,
            transactions,
            unreceived,
            after: None,
        });
        self.finish_answers();
    }
}

/// Delivers messages that were meant for a lost node. Some may have reached it and be in the store already. Sessions
/// that are arriving here right now are awaited, because no other node has them.
pub(crate) async fn rematch(shard: Handle, messages: Vec<SharedMessage>, kept: oneshot::Sender<bool>) {
    let store = shard.borrow().shared.store.clone();
    let (connecting, adopted) = {
        let claims = &shard.borrow().claims;
        (claims.pending.last(), claims.adopting.last())
    };
    // Later claims do not count: a client that connects again and again would hold everybody's messages back.
    let is_arriving = || {
        let claims = &shard.borrow().claims;
        claims.pending.has_earlier(connecting) || claims.adopting.has_earlier(adopted)
    };
    while is_arriving() {
        tokio::time::sleep(POLL_INTERVAL).await; // the caller has its own deadline
    }
    let unread = shard.borrow_mut().unread(&messages);
    for (session, sid) in unread {
        let Some(store) = &store else { return }; // only stored sessions are unread
        let Ok(known) = identities(store, sid).await else { return };
        let mut shard = shard.borrow_mut();
        // The session has moved on, possibly to a node that was asked before it arrived there. The caller must ask all
        // nodes again.
        if shard.sessions.get(session).is_none() {
            return;
        }
        if let Some(arrival) = shard.arrival_mut(session.slot) {
            arrival.note_read(known);
        }
    }
    let done = OnDelivered::new(move |outcome| {
        let _ = kept.send(outcome == Outcome::Done); // the caller may have given up
    });
    shard.borrow_mut().rematch(&messages, done);
}

pub(super) async fn identities(store: &Store, sid: Sid) -> Result<Vec<CopyId>, StoreError> {
    const PAGE: usize = 256;
    const PAGE_BYTES: usize = 1 << 20;
    let (mut known, mut after) = (Vec::new(), 0);
    loop {
        let page = store.fetch(sid, after, PAGE, PAGE_BYTES).await?;
        let Some(last) = page.last() else { return Ok(known) };
        after = last.seq;
        known.extend(page.iter().map(|stored| (stored.message.id, stored.entry.shared)));
    }
}

impl Workers {
    pub(crate) async fn rematch_all(&self, messages: Vec<SharedMessage>) -> bool {
        let mut waits = Vec::new();
        for mailbox in self.boxes.iter() {
            let (kept, is_kept) = oneshot::channel();
            mailbox.post(Mail::Rematch(messages.clone(), kept));
            waits.push(is_kept);
        }
        let mut is_kept = true;
        for wait in waits {
            is_kept &= wait.await.unwrap_or(false);
        }
        is_kept
    }

    pub(crate) async fn take_relayed(&self, relayed: Relayed) -> Reception {
        let worker = self.boxes.worker_of(&relayed.client_id);
        let (done_tx, done) = oneshot::channel();
        let handle = OnDelivered::new(move |outcome| {
            let _ = done_tx.send(outcome); // a worker that has ended has already answered
        });
        match self.ask(worker, move |shard| shard.take_relayed(&relayed, handle)).await {
            Some(Some(reception)) => reception,
            Some(None) => match done.await {
                Ok(Outcome::Done) => Reception::Kept,
                _ => Reception::NotHere, // the sender tries again, or refuses the message
            },
            None => Reception::NotHere,
        }
    }
}

pub(crate) fn encode(entry: &store::Entry) -> Bytes {
    let mut bytes = Vec::new();
    store::encode_entry(entry, &mut bytes);
    bytes.into()
}

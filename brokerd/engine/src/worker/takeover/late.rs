//! Collects messages for a session that has moved here, but that reached its previous node. Then that node deletes the
//! session.

use mqtt::session::Delivery;
use tokio::time::Instant;

use super::fetch::{Taking, TransferResult};
use super::relay;
use super::serve::settled;
use crate::metrics::Metric;
use crate::registry::{Fetch, MovingPage};
use crate::time::Reading;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;

impl Taking {
    /// Collects messages that reached the previous node before all nodes knew the new route. Returns the node that had them. `None`
    /// if it did not answer: it keeps them until it is asked again.
    pub(super) async fn collect(
        &self,
        node: &str,
        session: SessionHandle,
        mut after: u64,
        until: Instant,
    ) -> Option<String> {
        let mut holder = node.to_owned();
        let is_done = self.deliver_rest(&mut holder, session, &mut after, until, true).await.is_ok();
        let mut shard = self.shard.borrow_mut();
        // The owner of a replica has all of its messages and later ones. It is asked when it answers again.
        let apart = shard.claims.takeovers.apart.get(&self.client_id);
        let awaits_owner = apart.is_some_and(|apart| apart.copied == Some(self.epoch));
        if !is_done && !awaits_owner {
            shard.counters.inc(Metric::TakeoverFailed);
            tracing::warn!(
                client = &*self.client_id,
                node,
                "the previous node did not transfer the latest changes of a session yet: asking again"
            );
            shard.is_apart(&self.client_id, node.into(), after, None);
        }
        shard.has_collected(session);
        shard.is_here(session);
        is_done.then_some(holder)
    }

    /// Fetches the messages that the first node of a session has accepted since it was cut off. False if that node does not answer.
    /// `after` becomes the number of the last one.
    pub(super) async fn bring_late(&self, node: &str, session: SessionHandle, after: &mut u64, until: Instant) -> bool {
        let mut node = node.to_owned();
        match self.deliver_rest(&mut node, session, after, until, false).await {
            Ok(()) => self.release(vec![node], None).await,
            Err(outcome) => return outcome == TransferResult::Gone, // it has the session no more
        }
        true
    }

    /// Delivers the messages that `node` has for the session after number `after`, and raises that. With `has_copy`, its copy replaces
    /// a node that does not answer, and `node` becomes the holder.
    async fn deliver_rest(
        &self,
        node: &mut String,
        session: SessionHandle,
        after: &mut u64,
        until: Instant,
        has_copy: bool,
    ) -> Result<(), TransferResult> {
        let mut next = Fetch { is_drained: true, ..self.first(*after) };
        let mut piece = Vec::new();
        loop {
            let page = match self.page(node, next.clone(), until).await {
                Err(_) if has_copy => self.page_of_copy(node, session, &next, until).await?,
                page => page?,
            };
            next.is_drained = false;
            let is_last = page.is_last;
            (next.after, next.offset) =
                self.shard.borrow_mut().deliver_late_messages(session, page, &mut piece, next.after);
            *after = next.after;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Lets other nodes delete their parts of the session, once everything is stored here and on the node with the copy.
    pub(super) async fn release(&self, nodes: Vec<String>, incoming: Option<store::Coming>) {
        if let Some(store) = &self.store
            && let Err(error) = settled(&self.shard, store).await
        {
            return tracing::warn!(%error, client = &*self.client_id, "a transferred session is not stored yet");
        }
        drop(incoming); // before the previous node deletes the session
        // The client does not wait for this.
        for node in nodes {
            let elsewhere = self.shard.borrow().shared.elsewhere.clone();
            let copies = self.store.as_ref().and_then(|store| store.copies().cloned());
            let (client_id, epoch) = (self.client_id.clone(), self.epoch);
            drop(tokio::task::spawn_local(async move {
                if let Some(copies) = copies {
                    copies.copied().await;
                }
                elsewhere.collect(node, client_id, epoch).await;
            }));
        }
    }

    /// The next page from the copy of a node that has died while it handed the session over. `node` becomes the holder.
    async fn page_of_copy(
        &self,
        node: &mut String,
        session: SessionHandle,
        next: &Fetch,
        until: Instant,
    ) -> Result<MovingPage, TransferResult> {
        let elsewhere = self.shard.borrow().shared.elsewhere.clone();
        let Some(own) = elsewhere.own_copies() else { return Err(TransferResult::Late) };
        if let Some(arrival) = self.shard.borrow_mut().arrival_mut(session.slot) {
            arrival.lacking.get_or_insert_with(|| node.as_str().into());
        }
        for holder in elsewhere.others().into_iter().chain([own]).filter(|holder| holder != node) {
            let fetch = Fetch { is_drained: false, ..next.clone() };
            if let Ok(page) = self.page(&holder, fetch, until).await {
                *node = holder;
                return Ok(page);
            }
        }
        Err(TransferResult::Late)
    }
}

impl Shard {
    /// Delivers late messages from the previous node, unless the client has unsubscribed here. Returns the number of the last complete message, and the received
    /// bytes of the next one.
    pub(super) fn deliver_late_messages(
        &mut self,
        session: SessionHandle,
        page: MovingPage,
        piece: &mut Vec<u8>,
        mut after: u64,
    ) -> (u64, usize) {
        self.begin_turn();
        let clock = Reading { now: self.turn.now, wall: page.wall };
        // No other member of the group has this copy.
        let is_wanted = |shard: &Self, one: &Delivery| {
            one.shared.is_some() || shard.was_subscribed(session.slot, one.message.topic())
        };
        for message in page.messages {
            piece.extend_from_slice(&message.entry);
            if message.missing > 0 {
                return (after, piece.len());
            }
            let delivery = relay::read(piece, clock);
            piece.clear();
            after = message.seq;
            let is_there = self.sessions.get_mut(session).is_some();
            if let Some(delivery) = delivery.filter(|_| is_there)
                && is_wanted(self, &delivery)
                && !self.is_second_copy(session.slot, delivery.copy_id())
            {
                self.step(session.slot, |session, limits, now, out| session.deliver(&delivery, limits, now, out));
            }
        }
        (after.max(page.up_to), 0)
    }

    /// Completes a transfer. If another node owns the session by now, its messages keep their numbers, because that
    /// node requests them by number.
    pub(crate) fn is_here(&mut self, session: SessionHandle) {
        self.counters.inc(Metric::SessionFollowed);
        let Some(entry) = self.sessions.get_mut(session).filter(|entry| !entry.is_departing) else { return };
        if entry.sid().is_none() {
            entry.session.unnumber();
        }
        self.claim_exclusives(session.slot);
    }
}

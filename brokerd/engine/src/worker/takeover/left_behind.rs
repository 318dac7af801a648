//! A session may have moved to a node that died before it had everything. Its copy then lacks what the owner before that
//! node still has. That owner may be any node, this one included.

use std::time::Duration;

use mqtt::session::{Delivery, KeptMessage};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::fetch::Taking;
use super::relay::{self, identities};
use super::serve::{hand_over, settled};
use crate::registry::{Epoch, Fetch, Fetched, MovingMessage, MovingPage};
use crate::worker::journal::records;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::takeovers::NO_MESSAGE;

#[derive(Default)]
pub(super) struct LeftBehind {
    pages: Vec<MovingPage>,
    /// The other nodes that can delete their part of the session afterwards.
    pub(super) nodes: Vec<String>,
    /// The node of the copy and the epoch there, if other nodes may have a part.
    copy: Option<(String, Epoch)>,
    /// The last message that was read from the part on this node.
    here: Option<u64>,
}

impl Taking {
    /// Reads what this node still has as an owner before. Does nothing unless `page` begins a copy, or `node` has restarted with
    /// the session.
    pub(super) async fn left_behind(&self, node: &str, page: &MovingPage, until: Instant) -> LeftBehind {
        let mut left = LeftBehind::default();
        if page.lacking.is_empty() || !page.marks.is_empty() && page.lacking != node {
            return left; // it comes from its owner, who has everything
        }
        left.copy = Some((page.lacking.clone(), page.epoch));
        self.shard.borrow_mut().hold_outdated(&self.client_id);
        self.read_left(None, page.epoch, &mut left.pages, until).await;
        left.here = left.pages.iter().map(|page| page.up_to).max();
        left
    }

    /// Adds what the part on this node has got since. Its session must take the place of that part without an await between.
    pub(super) fn read_rest_here(&self, left: &mut LeftBehind) {
        if let Some(after) = left.here {
            left.pages.extend(self.shard.borrow().collected_since(&self.client_id, after));
        }
    }

    /// Brings what the other nodes still have to the session. All nodes must know its route: later messages reach it directly.
    pub(super) async fn gather_left_behind(&self, session: SessionHandle, left: &mut LeftBehind, until: Instant) {
        if let Some((owner, epoch)) = left.copy.take() {
            self.read_left_elsewhere(&owner, epoch, left, until).await;
        }
        self.take_left_behind(session, left).await;
    }

    /// The same for a session that this node has restarted with.
    pub(super) async fn complete_restored(&self, until: Instant) {
        let found = self.shard.borrow().first_use(&self.client_id);
        let Some(epoch) = found else { return };
        let mut left = LeftBehind::default();
        self.read_left_elsewhere("", epoch, &mut left, until).await;
        if left.pages.is_empty() {
            return;
        }
        let found = self.shard.borrow_mut().expects_late(&self.client_id, 0);
        let Some((session, _)) = found else { return };
        self.take_left_behind(session, &mut left).await;
        self.release(left.nodes, None).await;
    }

    async fn read_left_elsewhere(&self, owner: &str, epoch: Epoch, left: &mut LeftBehind, until: Instant) {
        let mut others = self.shard.borrow().shared.elsewhere.others();
        others.retain(|node| node != owner);
        let ask = |taking: Self, node: String| async move { taking.has_part(&node, epoch, until).await };
        for (node, mut has_part) in self.ask_each(&others, ask).await {
            while has_part {
                if self.read_left(Some(&node), epoch, &mut left.pages, until).await {
                    left.nodes.push(node);
                    break;
                }
                has_part = self.has_part(&node, epoch, until).await;
            }
        }
    }

    /// Asks without messages, to find out whether the node has a part that is not outdated.
    async fn has_part(&self, node: &str, epoch: Epoch, until: Instant) -> bool {
        self.page(node, Fetch { epoch, ..self.first(NO_MESSAGE) }, until).await.is_ok()
    }

    /// False if a page is missing.
    async fn read_left(&self, node: Option<&str>, copied: Epoch, pages: &mut Vec<MovingPage>, until: Instant) -> bool {
        // Another node first waits for the messages that are on their way to it.
        let mut next = Fetch { epoch: copied, is_drained: node.is_some(), ..self.first(0) };
        loop {
            let page = match node {
                Some(node) => self.page(node, next.clone(), until).await.ok(),
                None => self.page_here(next.clone()).await,
            };
            let Some(page) = page else { return false };
            next.is_drained = false;
            let cut = page.messages.last().filter(|message| message.missing > 0).map(|message| message.entry.len());
            next.offset = cut.map_or(0, |part| next.offset + part);
            next.after = next.after.max(page.up_to);
            let is_last = page.is_last;
            pages.push(page);
            if is_last {
                return true;
            }
        }
    }

    async fn page_here(&self, fetch: Fetch) -> Option<MovingPage> {
        let (answer, page) = oneshot::channel();
        hand_over(self.shard.clone(), fetch, answer).await;
        match page.await {
            Ok(Fetched::Page(page)) => Some(*page),
            _ => None,
        }
    }

    /// Adds these messages to the session, except those that it has.
    pub(super) async fn take_left_behind(&self, session: SessionHandle, left: &mut LeftBehind) {
        let (Some(store), false) = (&self.store, left.pages.is_empty()) else { return };
        let sid = self.shard.borrow_mut().sessions.get(session).and_then(|entry| entry.sid());
        if let (Some(sid), Ok(())) = (sid, settled(&self.shard, store).await)
            && let Ok(known) = identities(store, sid).await
            && let Some(arrival) = self.shard.borrow_mut().arrival_mut(session.slot)
        {
            arrival.has_read(known);
            arrival.after = 0; // all messages are sorted
        }
        let mut piece = Vec::new();
        for page in left.pages.drain(..) {
            self.shard.borrow_mut().deliver_late_messages(session, page, &mut piece, 0);
        }
    }
}

impl Shard {
    /// The outdated session of a client on this node.
    fn outdated(&self, client_id: &str) -> Option<u32> {
        self.sessions.find(client_id).filter(|slot| self.sessions.at(*slot).is_some_and(|entry| entry.is_departing))
    }

    /// From now on, an outdated session keeps the messages that it gets in memory.
    fn hold_outdated(&mut self, client_id: &str) {
        if let Some(entry) = self.outdated(client_id).and_then(|slot| self.sessions.at_mut(slot)) {
            entry.session.number();
        }
    }

    /// Frees the place of an outdated session in the store. It goes on collecting messages until the later session is live.
    pub(super) fn free_place(&mut self, client_id: &str) {
        let Some(slot) = self.outdated(client_id) else { return };
        self.forget(slot);
        if let Some(entry) = self.sessions.at_mut(slot) {
            entry.session.keep(true); // its messages keep their numbers
        }
    }

    /// What an outdated session has got after a message.
    fn collected_since(&self, client_id: &str, after: u64) -> Option<MovingPage> {
        let entry = self.sessions.at(self.outdated(client_id)?)?;
        let clock = self.shared.clock();
        let message = |(message, body): (KeptMessage, Option<Delivery>)| {
            let entry = relay::encode(&records::entry(body?, clock));
            Some(MovingMessage { seq: message.seq, packet_id: 0, is_released: false, entry, missing: 0 })
        };
        let (collected, _) = entry.session.page(after, usize::MAX / 2, usize::MAX);
        let messages = collected.into_iter().filter_map(message).collect();
        Some(MovingPage { wall: clock.wall, messages, ..MovingPage::default() })
    }

    /// Whether a session may lack what its previous owner still has: this node died before it had fetched everything, and has
    /// restarted with the session. Previous owners keep such sessions for a short time.
    pub(super) fn may_lack_messages(&self, epoch: Epoch) -> bool {
        let age = Duration::from_micros(self.shared.hybrid.now().saturating_sub(self.shared.started.0));
        epoch < self.shared.started && age < self.shared.settings.arrival
    }

    /// Whether another node may have a later session: this one has restarted, or was told so.
    pub(super) fn may_be_outdated(&self, client_id: &str) -> bool {
        let entry = self.sessions.find(client_id).and_then(|slot| self.sessions.at(slot));
        entry.is_some_and(|entry| entry.is_departing) || self.first_use(client_id).is_some()
    }

    /// The epoch of such a session if its client has not connected since.
    fn first_use(&self, client_id: &str) -> Option<Epoch> {
        let entry = self.sessions.at(self.sessions.find(client_id)?).filter(|entry| !entry.is_departing)?;
        Some(entry.epoch).filter(|epoch| self.may_lack_messages(*epoch))
    }
}

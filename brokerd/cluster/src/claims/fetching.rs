//! Moves sessions between nodes without a shared store. The new owner fetches the session from the previous one, page
//! by page. Pages are not interpreted here. A node without a link counts as having no session.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Epoch, Fetch, Fetched, Holder, MovingMessage, MovingPage, Owned, Unfetched};
use proto::claims::page::How;
use proto::claims::{self as pb, Done, reply, request};
use tokio::time::{Instant, sleep, timeout_at};

use super::Claims;
use super::moving::DRAIN_TIMEOUT;
use super::wire::{decode_message_id, encode_message_id};

/// The deadline for another node to take over a session.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a lost link to reopen. The wait is short, because the peer may be dead.
const LINK_WAIT: Duration = Duration::from_millis(100);
/// The longer wait for the link to the node that has the session. The client and its will depend on that node.
const SESSION_LINK_WAIT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(20);

impl Claims {
    pub(super) async fn fetch_from(&self, from: String, fetch: Fetch) -> Option<Fetched> {
        let (patience, reopens) =
            if fetch.is_drained { (DRAIN_TIMEOUT, DRAIN_TIMEOUT) } else { (self.timeout(), SESSION_LINK_WAIT) };
        let what = request::What::Fetch(encode_fetch(&fetch));
        let until = Instant::now() + patience;
        let reopened = until.min(Instant::now() + reopens);
        let Some(answer) = self.call_raw_when_linked(&from, &what, until, reopened).await else {
            // A search without a result starts an empty session. A late answer must not cause that.
            return (fetch.after == Fetch::NO_MESSAGE && self.peers.is_linked(&from)).then_some(Fetched::Busy);
        };
        match self.filter_refusal(&from, answer) {
            Some(reply::What::Page(page)) => decode_page(page),
            _ => None,
        }
    }

    /// Sends a request even if the link is closed at the moment. Waits briefly for the link to reopen, and until
    /// `until` for an answer.
    pub(super) async fn call_retrying(&self, node: &str, what: &request::What, until: Instant) -> Option<reply::What> {
        let reopens = if self.peers.has_ended(node) { Duration::ZERO } else { LINK_WAIT };
        self.call_when_linked(node, what, until, until.min(Instant::now() + reopens)).await
    }

    /// Like [`Self::call_retrying`], with a separate deadline for the link to reopen. A refusal is final.
    pub(super) async fn call_when_linked(
        &self,
        node: &str,
        what: &request::What,
        until: Instant,
        reopened: Instant,
    ) -> Option<reply::What> {
        self.filter_refusal(node, self.call_raw_when_linked(node, what, until, reopened).await?)
    }

    async fn call_raw_when_linked(
        &self,
        node: &str,
        what: &request::What,
        until: Instant,
        reopened: Instant,
    ) -> Option<reply::What> {
        loop {
            if let Some(answer) = self.call_raw(node, what.clone(), until).await {
                return Some(answer);
            }
            if !self.engine.lock().view().contains(node) || Instant::now() + RETRY_DELAY >= reopened {
                return None;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    pub(super) async fn on_fetch(self: &Arc<Self>, fetch: pb::Fetch) -> reply::What {
        if fetch.drained && !Box::pin(self.drain_peers_together(DRAIN_TIMEOUT / 2)).await {
            return encode_page(Fetched::Busy); // messages for the session may still be on their way here
        }
        let Some(owners) = self.owners.get() else { return encode_page(Fetched::NotHere) };
        let may_miss_messages = fetch.drained && self.peers.is_partitioned();
        match owners.fetched(decode_fetch(fetch)).await {
            Fetched::NotHere if self.may_miss_sessions() => encode_page(Fetched::Busy),
            page @ Fetched::Page(_) if may_miss_messages => {
                self.increment_metric(Counter::MovedInPartition);
                encode_page(page)
            }
            fetched => encode_page(fetched),
        }
    }

    pub(super) async fn hand_session_to(&self, owned: Owned, session_expiry: u32, to: String) -> bool {
        let Owned { client_id, epoch, holder } = owned;
        let client_id = client_id.to_string();
        let take = pb::Take { client_id, holder: holder.0, epoch: epoch.0, session_expiry, orphan: false };
        let answer = self.call(&to, request::What::Take(take), Instant::now() + HANDOVER_TIMEOUT).await;
        matches!(answer, Some(reply::What::Done(Done { held: 1 })))
    }

    pub(super) async fn on_session_offer(&self, from: &str, take: pb::Take) -> reply::What {
        let pb::Take { client_id, holder, epoch, session_expiry, orphan } = take;
        let owned = Owned { client_id: client_id.into(), epoch: Epoch(epoch), holder: Holder(holder) };
        let until = Instant::now() + HANDOVER_TIMEOUT;
        let is_taken = match self.owners.get() {
            // Version 0.2 offers orphans from its replicas.
            Some(_) if orphan || self.peers.is_draining() => Ok(false),
            Some(owners) => timeout_at(until, owners.taken(owned, session_expiry, from.to_owned())).await,
            None => Ok(false),
        };
        reply::What::Done(Done { held: u64::from(is_taken.unwrap_or(false)) })
    }
}

pub(super) fn encode_fetch(fetch: &Fetch) -> pb::Fetch {
    pb::Fetch {
        legacy_records: false,
        client_id: fetch.client_id.to_string(),
        epoch: fetch.epoch.0,
        after: fetch.after,
        head: fetch.is_head,
        drained: fetch.is_drained,
        offset: u32::try_from(fetch.offset).unwrap_or(u32::MAX),
    }
}

pub(super) fn decode_fetch(fetch: pb::Fetch) -> Fetch {
    Fetch {
        form: brokerd_base::legacy::form_of_fetch(&fetch),
        client_id: fetch.client_id.into(),
        epoch: Epoch(fetch.epoch),
        after: fetch.after,
        is_head: fetch.head,
        is_drained: fetch.drained,
        offset: usize::try_from(fetch.offset).unwrap_or(usize::MAX),
    }
}

pub(super) fn decode_page(page: pb::Page) -> Option<Fetched> {
    match page.how() {
        How::NotHere => return Some(Fetched::NotHere),
        How::Busy => return Some(Fetched::Busy),
        How::Page => {}
    }
    let message = |waiting: pb::Waiting| {
        Some(MovingMessage {
            seq: waiting.seq,
            packet_id: u16::try_from(waiting.packet_id).ok()?,
            is_released: waiting.released,
            entry: waiting.entry.into(),
            missing: usize::try_from(waiting.missing).ok()?,
        })
    };
    Some(Fetched::Page(Box::new(MovingPage {
        wall: page.wall,
        record: page.record.into(),
        record_missing: usize::try_from(page.record_missing).ok()?,
        received: page.received.into_iter().map(|id| u16::try_from(id).ok()).collect::<Option<_>>()?,
        messages: page.messages.into_iter().map(message).collect::<Option<_>>()?,
        is_last: page.last,
        up_to: page.up_to,
        marks: page.marks.into_iter().map(decode_message_id).collect::<Option<_>>()?,
        epoch: Epoch(page.epoch),
        unfetched: page.unfetched.map(|pb::Unfetched { node, after, .. }| Unfetched { node, after }),
    })))
}

pub(super) fn encode_page(fetched: Fetched) -> reply::What {
    let empty = |how: How| pb::Page { how: how.into(), ..pb::Page::default() };
    let page = match fetched {
        Fetched::NotHere => empty(How::NotHere),
        Fetched::Busy => empty(How::Busy),
        Fetched::Page(page) => pb::Page {
            how: How::Page.into(),
            wall: page.wall,
            record: page.record.to_vec(),
            record_missing: u32::try_from(page.record_missing).unwrap_or(u32::MAX),
            received: page.received.into_iter().map(u32::from).collect(),
            messages: page.messages.into_iter().map(encode_message).collect(),
            last: page.is_last,
            up_to: page.up_to,
            marks: page.marks.into_iter().map(encode_message_id).collect(),
            epoch: page.epoch.0,
            unfetched: page.unfetched.map(|Unfetched { node, after }| pb::Unfetched { node, after }),
        },
    };
    reply::What::Page(page)
}

fn encode_message(message: MovingMessage) -> pb::Waiting {
    pb::Waiting {
        seq: message.seq,
        packet_id: message.packet_id.into(),
        released: message.is_released,
        entry: message.entry.to_vec(),
        missing: u32::try_from(message.missing).unwrap_or(u32::MAX),
    }
}

//! Builds a session from the pages of another node, and stores them on this node page by page. The session becomes
//! visible only when complete.

use std::sync::Arc;

use brokerd_base::registry::{Epoch, Fetch, MovingMessage, MovingPage, is_sent_once};
use brokerd_base::time::Reading;
use mqtt::PacketId;
use mqtt::session::{MessageMeta, Session, Stage};
use store::{Batch, Coming, Op, SessionRecord, Sid, Store};
use tokio::sync::oneshot;

use crate::worker::handle::ShardHandle;
use crate::worker::journal::records;
use crate::worker::parts::takeover::arrivals::leading_watermarks;
use crate::worker::parts::takeover::seen::DuplicateFilter;
use crate::worker::parts::takeover::watermarks::Watermarks;
use crate::worker::sessions::message_history;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::arrival::FetchedSession;
use crate::worker::shard::departure::end_outdated_member;
use crate::worker::transfer::resume;

/// A session that is being received.
pub(crate) struct SessionBuilder<'a> {
    shard: &'a ShardHandle,
    store: Option<Arc<Store>>,
    client_id: Arc<str>,
    epoch: Epoch,
    session: Option<PartialSession>,
    /// The received part of a record or message that spans several pages.
    chunk: Vec<u8>,
}

struct PartialSession {
    fetched: FetchedSession,
    record: SessionRecord,
    incoming: Option<Coming>,
    /// The bodies up to this number are only in the store.
    unloaded: u64,
}

impl<'a> SessionBuilder<'a> {
    pub(crate) fn new(shard: &'a ShardHandle, store: Option<Arc<Store>>, client_id: Arc<str>, epoch: Epoch) -> Self {
        Self { shard, store, client_id, epoch, session: None, chunk: Vec::new() }
    }

    pub(crate) fn next_fetch(&self) -> Fetch {
        Fetch {
            form: <_>::default(),
            client_id: self.client_id.clone(),
            epoch: self.epoch,
            after: self.last_seq(),
            is_head: self.session.is_none(),
            is_drained: false,
            offset: self.chunk.len(),
        }
    }

    pub(crate) fn last_seq(&self) -> u64 {
        self.session.as_ref().map_or(0, |begun| begun.fetched.last_seq)
    }

    /// Adds a page. Returns the reason if that fails.
    pub(crate) async fn add_page(&mut self, page: MovingPage, may_use_reserve: bool) -> Result<(), &'static str> {
        let clock = Reading { wall: page.wall, ..self.shard.borrow().shared().clock() };
        let mut ops = Vec::new();
        if self.session.is_none() {
            self.chunk.extend_from_slice(&page.record);
            if page.record_missing > 0 {
                return Ok(());
            }
            let record = std::mem::take(&mut self.chunk);
            let mut begun = self.begin(&record, &page.received, None, clock, &mut ops).await?;
            leading_watermarks(&page.marks).for_each(|id| begun.fetched.watermarks.advance(id));
            begun.fetched.page_watermarks = page.marks;
            begun.fetched.unfetched =
                page.unfetched.filter(|earlier| *earlier.node != *self.shard.borrow().shared().node);
            self.session = Some(begun);
        }
        let PartialSession { fetched, record, unloaded, .. } =
            self.session.as_mut().ok_or("its beginning is missing")?;
        for message in page.messages {
            self.chunk.extend_from_slice(&message.entry);
            if message.missing > 0 {
                return self.commit_page(ops, may_use_reserve).await;
            }
            let shard = self.shard.borrow();
            fetched.append(&message, &std::mem::take(&mut self.chunk), clock, &shard, &mut ops)?;
            fetched.last_seq = message.seq;
        }
        fetched.last_seq = fetched.last_seq.max(page.up_to);
        if fetched.sid.is_some() && fetched.session.is_history() {
            fetched.session.history().unload_older();
        } else if fetched.sid.is_some() {
            *unloaded = fetched.session.unload_older(*unloaded, &self.shard.borrow().shared().settings.session);
        }
        let is_complete = page.is_last && !self.shard.borrow().service().is_replicated();
        if let (true, Some(sid)) = (is_complete, fetched.sid) {
            // With the last page, the session becomes one of this node's.
            ops.push(Op::SaveSession { sid, epoch: self.epoch.0, record: Box::new(record.clone()) });
        }
        self.commit_page(ops, may_use_reserve).await
    }

    async fn commit_page(&self, mut ops: Vec<Op>, may_use_reserve: bool) -> Result<(), &'static str> {
        if may_use_reserve && !ops.is_empty() {
            ops.push(Op::use_reserve());
        }
        commit(self.shard, self.store.as_deref(), ops).await
    }

    /// Adds the only page of a session in a batch. The caller commits `ops`. A batch has no watermarks, so the
    /// duplicate filter records all messages of the page.
    pub(crate) async fn add_only_page(
        &mut self,
        page: MovingPage,
        sid: Option<Sid>,
        ops: &mut Vec<Op>,
    ) -> Result<(), &'static str> {
        let clock = Reading { wall: page.wall, ..self.shard.borrow().shared().clock() };
        let begun = self.begin(&page.record, &page.received, sid, clock, ops).await?;
        let (fetched, shard) = (&mut self.session.insert(begun).fetched, self.shard.borrow());
        (fetched.is_in_batch, fetched.last_seq) = (true, page.up_to);
        page.messages.iter().try_for_each(|message| fetched.append(message, &message.entry, clock, &shard, ops))
    }

    /// For a session in a batch, `reserved` is the number that the store has reserved.
    async fn begin(
        &self,
        record: &[u8],
        received: &[u16],
        reserved: Option<Sid>,
        clock: Reading,
        ops: &mut Vec<Op>,
    ) -> Result<PartialSession, &'static str> {
        let mut record = store::decode_session(record).map_err(|_| "its record is unreadable")?;
        if *record.client_id != *self.client_id {
            return Err("it belongs to another client");
        }
        let here = self.shard.borrow().shared().clock();
        let (identity, kept, details) = records::from_record(record.clone(), clock);
        record.detached_at = Some(kept.detached_at.map_or(here.wall, |at| here.to_wall(at)));
        let received: Vec<PacketId> = received.iter().filter_map(|id| PacketId::new(*id)).collect();
        let mut session = Session::restore(self.client_id.clone(), kept, received.iter().copied(), [], clock.now);
        session.number();
        message_history::recognize(&mut session, &identity);
        let has_ended = end_outdated_member(&mut self.shard.borrow_mut(), &self.client_id, self.epoch);
        if has_ended {
            // The claim would delete the jobs, unless they are in their placeholder.
            resume::await_submitted(self.shard).await;
        }
        self.shard.borrow_mut().delete_outdated_from_store(&self.client_id);
        let mut incoming = None;
        let sid = match &self.store {
            Some(store) => {
                let claimed = match reserved {
                    Some(sid) => Ok(sid),
                    None => resume::reserve_sid(self.shard, store, &self.client_id, self.epoch).await,
                };
                let (sid, epoch) = (claimed.map_err(|_| "the store cannot create the session")?, self.epoch.0);
                incoming = Some(store.coming(sid));
                ops.extend(received.into_iter().map(|packet_id| Op::Received { sid, epoch, packet_id }));
                Some(sid)
            }
            None => None,
        };
        let fetched = FetchedSession {
            session,
            details,
            identity,
            sid,
            epoch: self.epoch,
            detached_at: record.detached_at.unwrap_or_default(),
            last_seq: 0,
            watermarks: Watermarks::default(),
            seen: DuplicateFilter::default(),
            page_watermarks: Vec::new(),
            unfetched: None,
            is_in_batch: false,
        };
        Ok(PartialSession { fetched, record, incoming, unloaded: 0 })
    }

    pub(crate) fn abort(self) {
        let Some(begun) = self.session else { return };
        let mut shard = self.shard.borrow_mut();
        shard.drop_departing(&self.client_id); // it has lost its stored messages
        if let Some(sid) = begun.fetched.sid {
            shard.push_op(Op::DropSession { sid, epoch: self.epoch.0 });
        }
    }

    /// Makes the complete session live, unless a later one exists. Returns its handle, the version of its routes, and a
    /// guard to hold until everything is in the store.
    pub(crate) fn activate(self) -> Option<(SessionHandle, u64, Option<Coming>)> {
        let PartialSession { fetched, incoming, .. } = self.session?;
        self.shard.borrow_mut().insert_fetched(fetched).map(|(session, version)| (session, version, incoming))
    }
}

impl FetchedSession {
    fn append(
        &mut self,
        message: &MovingMessage,
        bytes: &[u8],
        clock: Reading,
        shard: &Shard,
        ops: &mut Vec<Op>,
    ) -> Result<(), &'static str> {
        let (seq, id, limits) = (message.seq, PacketId::new(message.packet_id), &shard.shared().settings.session);
        let delivery = if message.is_released { None } else { Some(records::decode_delivery(bytes, clock)?) };
        let stage = match id {
            None => Stage::Queued,
            Some(id) if message.is_released => Stage::Released(id),
            Some(id) => Stage::Sent(id),
        };
        // A retained message may have come by way of another node, ahead of earlier messages.
        let is_late = |one: &mqtt::session::Delivery| {
            !one.retain && one.shared.is_none() && !self.watermarks.covers(one.message.id)
        };
        if let Some(delivery) =
            delivery.as_ref().filter(|one| self.is_in_batch || is_sent_once(one.message.id) || is_late(one))
        {
            self.seen.insert(delivery.copy_id());
        }
        // Only QoS 2 messages can be released.
        let qos = delivery.as_ref().map_or(mqtt::Qos::ExactlyOnce, |delivery| delivery.qos);
        if let Some(sid) = self.sid.filter(|_| qos != mqtt::Qos::AtMostOnce) {
            let (epoch, here) = (self.epoch.0, shard.shared().clock());
            let entry = delivery.clone().map(|delivery| records::to_entry(delivery, || here));
            ops.extend(entry.map(|entry| Op::Enqueue { sid, epoch, seq, entry }));
            match stage {
                Stage::Queued => {}
                Stage::Sent(packet_id) => ops.push(Op::Sent { sid, epoch, seq, packet_id }),
                Stage::Released(packet_id) => ops.push(Op::Released { sid, epoch, seq, packet_id }),
            }
        }
        let expires_at = delivery.as_ref().and_then(|delivery| delivery.message.expires_at);
        let kept = MessageMeta { seq, qos, size: 0, expires_at, stage };
        self.session.append(kept, delivery, limits);
        Ok(())
    }
}

/// Waits for the store, so that at most one page is on its way to it.
pub(crate) async fn commit(shard: &ShardHandle, store: Option<&Store>, ops: Vec<Op>) -> Result<(), &'static str> {
    let Some(store) = store.filter(|_| !ops.is_empty()) else { return Ok(()) };
    let (answer, answered) = oneshot::channel();
    let done = Box::new(move |result| drop(answer.send(result)));
    store.submit(Batch { ops, done }).map_err(|_| "the store is overloaded")?;
    match resume::with_timeout(shard, answered).await {
        Ok(Ok(Ok(outcome))) if outcome.is_full => Err("the store is full"),
        Ok(Ok(Ok(outcome))) if outcome.fenced.is_empty() => Ok(()),
        _ => Err("the store has not saved it"),
    }
}

//! Builds a session from the pages of another node, and stores them on this node page by page. The session becomes
//! visible only when complete.

use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::registry::{Epoch, Fetch, MovingMessage, MovingPage, Unfetched, is_sent_once};
use brokerd_base::time::Reading;
use mqtt::session::{MessageMeta, Session, Stage};
use mqtt::{MessageId, PacketId};
use store::{Batch, Body, Coming, Entry, Op, SessionRecord, Sid, Store};
use tokio::sync::oneshot;

use crate::worker::handle::Handle;
use crate::worker::journal::records;
use crate::worker::parts::takeover::arrivals::watermarks_among;
use crate::worker::parts::takeover::seen::DuplicateFilter;
use crate::worker::parts::takeover::watermarks::Watermarks;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::arrival::FetchedSession;
use crate::worker::transfer::resume;

/// A session that is being received.
pub(crate) struct SessionBuilder<'a> {
    shard: &'a Handle,
    store: Option<Arc<Store>>,
    client_id: Arc<str>,
    epoch: Epoch,
    session: Option<PartialSession>,
    last_seq: u64,
    /// The watermarks of the first page.
    watermarks: Vec<MessageId>,
    unfetched: Option<Unfetched>,
    /// The received part of a record or message that spans several pages.
    chunk: Vec<u8>,
    /// For a session in a batch: the number that the store has reserved, if the node has a store.
    reserved: Option<Sid>,
    is_in_batch: bool,
}

struct PartialSession {
    session: Session,
    identity: Identity,
    record: SessionRecord,
    sid: Option<Sid>,
    incoming: Option<Coming>,
    watermarks: Watermarks,
    /// Its messages that no watermark covers, such as wills. They may still be on their way to this node.
    seen: DuplicateFilter,
    records_all_ids: bool,
}

impl<'a> SessionBuilder<'a> {
    pub(crate) fn new(shard: &'a Handle, store: Option<Arc<Store>>, client_id: Arc<str>, epoch: Epoch) -> Self {
        Self {
            shard,
            store,
            client_id,
            epoch,
            session: None,
            last_seq: 0,
            watermarks: Vec::new(),
            unfetched: None,
            chunk: Vec::new(),
            reserved: None,
            is_in_batch: false,
        }
    }

    pub(crate) fn next_fetch(&self) -> Fetch {
        Fetch {
            client_id: self.client_id.clone(),
            epoch: self.epoch,
            after: self.last_seq,
            is_head: self.session.is_none(),
            is_drained: false,
            offset: self.chunk.len(),
        }
    }

    pub(crate) const fn last_seq(&self) -> u64 {
        self.last_seq
    }

    /// Adds a page. Returns the reason if that fails.
    pub(crate) async fn add_page(&mut self, page: MovingPage) -> Result<(), &'static str> {
        let clock = Reading { wall: page.wall, ..self.shard.borrow().shared().clock() };
        let (mut ops, is_first) = (Vec::new(), self.session.is_none());
        if is_first {
            self.chunk.extend_from_slice(&page.record);
            if page.record_missing > 0 {
                return Ok(());
            }
            let record = std::mem::take(&mut self.chunk);
            ops = self.begin(&record, &page.received, clock).await?;
            self.watermarks = page.marks;

            self.unfetched = page.unfetched.filter(|earlier| *earlier.node != *self.shard.borrow().shared().node);
        }
        let Some(begun) = &mut self.session else { return Err("its beginning is missing") };
        if is_first {
            watermarks_among(&self.watermarks).for_each(|id| begun.watermarks.advance(id));
        }
        for message in page.messages {
            self.chunk.extend_from_slice(&message.entry);
            if message.missing > 0 {
                return commit(self.shard, self.store.as_deref(), ops).await;
            }
            let shard = self.shard.borrow();
            begun.append(&message, &std::mem::take(&mut self.chunk), clock, &shard, self.epoch, &mut ops)?;
            self.last_seq = message.seq;
        }
        self.last_seq = self.last_seq.max(page.up_to);
        let is_complete = page.is_last && !self.shard.borrow().service().is_replicated();
        if let (true, Some(sid)) = (is_complete, begun.sid) {
            // With the last page, the session becomes one of this node's.
            ops.push(Op::SaveSession { sid, epoch: self.epoch.0, record: Box::new(begun.record.clone()) });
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
        (self.reserved, self.is_in_batch, self.last_seq) = (sid, true, page.up_to);
        let clock = Reading { wall: page.wall, ..self.shard.borrow().shared().clock() };
        ops.extend(self.begin(&page.record, &page.received, clock).await?);
        let (begun, shard) = (self.session.as_mut().ok_or("its beginning is missing")?, self.shard.borrow());
        begun.records_all_ids = true;
        page.messages
            .iter()
            .try_for_each(|message| begun.append(message, &message.entry, clock, &shard, self.epoch, ops))
    }

    async fn begin(&mut self, record: &[u8], received: &[u16], clock: Reading) -> Result<Vec<Op>, &'static str> {
        let mut record = store::decode_session(record).map_err(|_| "its record is unreadable")?;
        if *record.client_id != *self.client_id {
            return Err("it belongs to another client");
        }
        let here = self.shard.borrow().shared().clock();
        let (identity, kept) = records::from_record(record.clone(), clock);
        record.detached_at = Some(kept.detached_at.map_or(here.wall, |at| here.to_wall(at)));
        let received: Vec<PacketId> = received.iter().filter_map(|id| PacketId::new(*id)).collect();
        let mut session = Session::restore(self.client_id.clone(), kept, received.iter().copied(), [], clock.now);
        session.number();
        self.shard.borrow_mut().unstore_outdated(&self.client_id);
        let mut ops = Vec::new();
        let mut incoming = None;
        let sid = match &self.store {
            Some(store) => {
                let claimed = match self.reserved {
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
        self.session = Some(PartialSession {
            session,
            identity,
            record,
            sid,
            incoming,
            watermarks: Watermarks::default(),
            seen: DuplicateFilter::default(),
            records_all_ids: false,
        });
        Ok(ops)
    }

    pub(crate) fn abort(self) {
        let Some(begun) = self.session else { return };
        let mut shard = self.shard.borrow_mut();
        shard.drop_departing(&self.client_id); // it has lost its stored messages
        if let Some(sid) = begun.sid {
            shard.push_op(Op::DropSession { sid, epoch: self.epoch.0 });
        }
    }

    /// Makes the complete session live, unless a later one exists. Returns its handle, the version of its routes, and a
    /// guard to hold until everything is in the store.
    pub(crate) fn activate(self) -> Option<(SessionHandle, u64, Option<Coming>)> {
        let PartialSession { session, identity, record, sid, incoming, watermarks, seen, .. } = self.session?;
        let Self { epoch, last_seq, watermarks: page_watermarks, unfetched, is_in_batch, .. } = self;
        let detached_at = record.detached_at.unwrap_or_default();
        let fetched = FetchedSession {
            session,
            identity,
            sid,
            epoch,
            detached_at,
            last_seq,
            watermarks,
            seen,
            page_watermarks,
            unfetched,
            is_in_batch,
        };
        self.shard.borrow_mut().insert_fetched(fetched).map(|(session, version)| (session, version, incoming))
    }
}

impl PartialSession {
    fn append(
        &mut self,
        message: &MovingMessage,
        bytes: &[u8],
        clock: Reading,
        shard: &Shard,
        epoch: Epoch,
        ops: &mut Vec<Op>,
    ) -> Result<(), &'static str> {
        let (seq, id, limits) = (message.seq, PacketId::new(message.packet_id), &shard.shared().settings.session);
        let entry = if message.is_released { None } else { Some(decode_message(bytes)?) };
        let stage = match id {
            None => Stage::Queued,
            Some(id) if message.is_released => Stage::Released(id),
            Some(id) => Stage::Sent(id),
        };
        let delivery = entry.map(|(entry, message)| records::to_delivery(store::Stored { seq, entry, message }, clock));
        // A retained message may have come by way of another node, ahead of earlier messages.
        let is_late = |one: &mqtt::session::Delivery| {
            !one.retain && one.shared.is_none() && !self.watermarks.covers(one.message.id)
        };
        if let Some(delivery) =
            delivery.as_ref().filter(|one| self.records_all_ids || is_sent_once(one.message.id) || is_late(one))
        {
            self.seen.insert(delivery.copy_id());
        }
        // Only QoS 2 messages can be released.
        let qos = delivery.as_ref().map_or(mqtt::Qos::ExactlyOnce, |delivery| delivery.qos);
        if let Some(sid) = self.sid.filter(|_| qos != mqtt::Qos::AtMostOnce) {
            let epoch = epoch.0;
            let here = shard.shared().clock();
            ops.extend(delivery.clone().map(|delivery| Op::Enqueue {
                sid,
                epoch,
                seq,
                entry: records::to_entry(delivery, || here),
            }));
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

fn decode_message(bytes: &[u8]) -> Result<(Entry, mqtt::message::SharedMessage), &'static str> {
    let entry = store::decode_entry(bytes).map_err(|_| "a message is unreadable")?;
    let Body::Inline(message) = &entry.body else { return Err("a message has no body") };
    let message = message.clone();
    Ok((entry, message))
}

/// Waits for the store, so that at most one page is on its way to it.
pub(crate) async fn commit(shard: &Handle, store: Option<&Store>, ops: Vec<Op>) -> Result<(), &'static str> {
    let Some(store) = store.filter(|_| !ops.is_empty()) else { return Ok(()) };
    let (answer, answered) = oneshot::channel();
    let done = Box::new(move |result| drop(answer.send(result)));
    store.submit(Batch { ops, done }).map_err(|_| "the store is overloaded")?;
    match resume::with_timeout(shard, answered).await {
        Ok(Ok(Ok(outcome))) if !outcome.is_full && outcome.fenced.is_empty() => Ok(()),
        _ => Err("the store has not saved it"),
    }
}

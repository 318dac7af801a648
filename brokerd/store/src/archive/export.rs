//! Exports a store as an archive, in chunks. A cursor holds the position of the next chunk, so a slow or lost reader
//! occupies no memory. Each session is consistent as of the moment when it is read.
//!
//! The export reads one store after another, so it can miss a session that moves meanwhile. Each node therefore reports
//! the last [arrival](crate::Coming) that it included, and is asked again for later arrivals. The export is complete
//! once every node was asked again and none reported [`ExportChunk::is_unsettled`].

use std::collections::{BTreeMap, VecDeque};

use mqtt::MessageId;
use mqtt::session::Segment;

use super::frame::{DeliveryStage, Frame, MAGIC, with_message};
use super::source::Source;
use super::{ArchiveError, Contents, Head};
use crate::backend::SessionHead;
use crate::error::StoreError;
use crate::format::{Reader, decode_id, encode_id, put_bytes, put_varint};
use crate::front::{ArrivalPos, Store};
use crate::record::Sid;
use crate::{ReplicaStore, SegmentPage, SegmentReader};

/// The target size of a chunk. The last record may exceed it.
const CHUNK_SIZE: usize = 256 << 10;
/// Store reads per chunk. The caller waits for all of them, and each can be slow on a busy machine.
const MAX_READS: usize = 32;
/// Page sizes for sessions, and for retained or delayed messages, which may be large.
const SESSION_PAGE: usize = 64;
const MESSAGE_PAGE: usize = 8;
const QUEUE_PAGE: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportChunk {
    pub bytes: Vec<u8>,
    /// The cursor of the next chunk; `None` after the last chunk.
    pub next: Option<Vec<u8>>,
    /// Only in the first chunk: the value of `since` for a later [`export`].
    pub mark: Vec<u8>,
    /// The caller must ask all nodes again. Either a session arrived and left before it was read, or this node was not
    /// read before.
    pub is_unsettled: bool,
}

/// The position of the next record. Delayed messages come first. If one becomes due meanwhile, the archive contains it
/// twice, instead of not at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextSession {
    /// The first session after this one.
    After(Option<Sid>),
    /// The arrival with this number, and the number at which to stop.
    Arrival(u64, u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ExportPosition {
    Delayed(Option<MessageId>),
    Session(NextSession),
    Queue(QueuePosition, NextSession),
    Retained(Option<Box<str>>),
    End,
}

/// The deliveries of a session after a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct QueuePosition {
    sid: Sid,
    after: u64,
    /// As of the first reading. The rest of a long queue needs no further look at its session.
    last_in_flight: u64,
    last: u64,
    /// Whether parts of the queue must be read from segments.
    has_segments: bool,
}

struct Export<'a> {
    source: Source<'a>,
    /// With a reader, each session gets the messages of its segments. Otherwise, it keeps its references to them.
    segments: Option<&'a dyn SegmentReader>,
    out: Vec<u8>,
    contents: Contents,
    /// The session whose queue is being written, if it was read for this chunk.
    session: Option<SessionHead>,
    /// Sessions that were already read for this chunk, in writing order.
    prefetched: VecDeque<SessionHead>,
    reads: usize,
    is_unsettled: bool,
    /// Where the part goes on after the delayed messages.
    after_delayed: ExportPosition,
}

/// The requested part of an archive.
#[derive(Clone, Debug)]
pub struct PartRequest {
    pub head: Head,
    /// The watermark of an earlier export. The part then contains only later arrivals, and is empty if there are none.
    /// An empty watermark requests everything.
    pub since: Vec<u8>,
}

/// Returns the chunk at a cursor. An empty cursor returns the first chunk.
///
/// # Errors
/// The store failed, or the cursor is invalid.
pub async fn export(store: &Store, wanted: &PartRequest, cursor: &[u8]) -> Result<ExportChunk, ArchiveError> {
    export_with_segments(store, None, wanted, cursor).await
}

/// Like [`export`], for a member of a cluster.
///
/// # Errors
/// The store failed, a segment is unreadable, or the cursor is invalid.
pub async fn export_with_segments(
    store: &Store,
    segments: Option<&dyn SegmentReader>,
    wanted: &PartRequest,
    cursor: &[u8],
) -> Result<ExportChunk, ArchiveError> {
    let mut export = Export { segments, ..Export::new(Source::Store(store)) };
    let (mut place, mut mark) = (ExportPosition::Delayed(None), Vec::new());
    if cursor.is_empty() {
        let seen = store.arrivals.position();
        mark = encode_watermark(seen);
        store.flush().await?; // so that it contains all acknowledged changes
        if !wanted.since.is_empty() {
            match decode_watermark(&wanted.since).filter(|since| store.arrivals.since(*since, 0).is_some()) {
                Some(since) if since == seen => return Ok(ExportChunk { mark, ..ExportChunk::default() }),
                Some(since) => place = ExportPosition::Session(NextSession::Arrival(since.count, seen.count)),
                None => export.is_unsettled = true,
            }
        }
        write_header(wanted, &mut export.out);
    } else {
        (place, export.contents) = decode_cursor(cursor).ok_or(ArchiveError::Cursor)?;
    }
    Ok(ExportChunk { mark, ..export.write_chunk(place).await? })
}

/// Like [`export`], with only the delayed messages. The part is empty if there are none.
///
/// # Errors
/// The store failed, or the cursor is invalid.
pub async fn export_delayed(store: &Store, wanted: &PartRequest, cursor: &[u8]) -> Result<ExportChunk, ArchiveError> {
    let mut export = Export { after_delayed: ExportPosition::End, ..Export::new(Source::Store(store)) };
    let mut place = ExportPosition::Delayed(None);
    if cursor.is_empty() {
        store.flush().await?;
        let first = store.scan_delayed(None, 1).await?;
        if first.items.is_empty() && first.next.is_none() {
            return Ok(ExportChunk::default());
        }
        write_header(wanted, &mut export.out);
    } else {
        (place, export.contents) = decode_cursor(cursor).ok_or(ArchiveError::Cursor)?;
    }
    Ok(export.write_chunk(place).await?)
}

/// Like [`export`], for a replica that no longer changes. The archive has one part. This blocks.
///
/// # Errors
/// The replica is unreadable, or the cursor is invalid.
pub async fn export_replica(
    replica: &dyn ReplicaStore,
    node: &str,
    cursor: &[u8],
) -> Result<ExportChunk, ArchiveError> {
    let mut export = Export::new(Source::Replica(replica));
    let mut place = ExportPosition::Delayed(None);
    if cursor.is_empty() {
        let head = Head { part: 1, parts: 1, node: node.into() };
        write_header(&PartRequest { head, since: Vec::new() }, &mut export.out);
    } else {
        (place, export.contents) = decode_cursor(cursor).ok_or(ArchiveError::Cursor)?;
    }
    Ok(export.write_chunk(place).await?)
}

pub(super) fn write_header(wanted: &PartRequest, out: &mut Vec<u8>) {
    out.extend_from_slice(MAGIC);
    out.push(super::VERSION);
    Frame::Head(wanted.head.clone()).encode(out);
}

impl<'a> Export<'a> {
    fn new(source: Source<'a>) -> Self {
        Self {
            source,
            segments: None,
            out: Vec::new(),
            contents: Contents::default(),
            session: None,
            prefetched: VecDeque::new(),
            reads: 0,
            is_unsettled: false,
            after_delayed: ExportPosition::Session(NextSession::After(None)),
        }
    }

    async fn write_chunk(mut self, mut place: ExportPosition) -> Result<ExportChunk, StoreError> {
        while self.out.len() < CHUNK_SIZE && self.reads < MAX_READS && place != ExportPosition::End {
            place = match place {
                ExportPosition::Delayed(after) => self.write_delayed(after).await?,
                ExportPosition::Session(next) => self.write_session(next).await?,
                ExportPosition::Queue(queue, then) => self.write_queue(queue, then).await?,
                ExportPosition::Retained(after) => self.write_retained(after).await?,
                ExportPosition::End => ExportPosition::End,
            };
        }
        let next = if place == ExportPosition::End {
            Frame::End(self.contents).encode(&mut self.out);
            None
        } else {
            Some(encode_cursor(&place, self.contents))
        };
        Ok(ExportChunk { bytes: self.out, next, mark: Vec::new(), is_unsettled: self.is_unsettled })
    }

    async fn write_session(&mut self, next: NextSession) -> Result<ExportPosition, StoreError> {
        let (head, then) = match next {
            NextSession::After(after) => {
                if self.prefetched.is_empty() {
                    self.reads += 1;
                    let page = self.source.sessions(after, SESSION_PAGE).await?;
                    self.prefetched.extend(page.items);
                    if self.prefetched.is_empty() {
                        let behind = |next| ExportPosition::Session(NextSession::After(Some(next)));
                        return Ok(page.next.map_or(ExportPosition::Retained(None), behind));
                    }
                }
                let Some(head) = self.prefetched.pop_front() else { return Ok(ExportPosition::Session(next)) };
                let then = NextSession::After(Some(head.sid));
                // The source node has the session until it has arrived here.
                if self.source.store().is_some_and(|store| store.arrivals.is_incoming(head.sid)) {
                    return Ok(ExportPosition::Session(then));
                }
                (head, then)
            }
            NextSession::Arrival(at, end) if at >= end => return Ok(ExportPosition::End),
            NextSession::Arrival(at, end) => {
                let Some(store) = self.source.store() else { return Ok(ExportPosition::End) };
                let here = ArrivalPos { count: at, ..store.arrivals.position() };
                let Some((sids, _)) = store.arrivals.since(here, 1) else {
                    self.is_unsettled = true; // too many arrived, and the first are forgotten
                    return Ok(ExportPosition::Session(NextSession::After(None)));
                };
                let then = NextSession::Arrival(at + 1, end);
                let head = match sids.first() {
                    Some(sid) => self.read_session(*sid).await?.filter(|head| head.record.is_some()),
                    None => None,
                };
                let Some(head) = head else {
                    self.is_unsettled = true;
                    return Ok(ExportPosition::Session(then));
                };
                (head, then)
            }
        };
        Ok(self.begin_session(head, then))
    }

    fn begin_session(&mut self, mut head: SessionHead, then: NextSession) -> ExportPosition {
        let Some(mut record) = head.record.take() else { return ExportPosition::Session(then) }; // the session was never confirmed to a client
        if self.segments.is_some() && crate::segment_id(&record.client_id).is_some() {
            return ExportPosition::Session(then);
        }
        let last_in_segment =
            self.segments.and_then(|_| std::mem::take(&mut record.details.segments).pop()).map(|it| it.last);
        let (epoch, received) = (head.epoch, std::mem::take(&mut head.received));
        Frame::Session { epoch, received, record: Box::new(record) }.encode(&mut self.out);
        self.contents.sessions += 1;
        if head.queue.is_empty() && last_in_segment.is_none() {
            return ExportPosition::Session(then);
        }
        let last_in_flight = head.queue.iter().rfind(|waiting| waiting.packet_id.is_some()).map_or(0, |last| last.seq);
        let (last, has_segments) = (head.last_seq().max(last_in_segment.unwrap_or(0)), last_in_segment.is_some());
        let queue = QueuePosition { sid: head.sid, after: 0, last_in_flight, last, has_segments };
        self.session = Some(head);
        ExportPosition::Queue(queue, then)
    }

    async fn read_session(&mut self, sid: Sid) -> Result<Option<SessionHead>, StoreError> {
        self.reads += 1;
        let before = sid.0.checked_sub(1).map(Sid);
        let page = self.source.sessions(before, 1).await?;
        Ok(page.items.into_iter().next().filter(|head| head.sid == sid))
    }

    /// What the session's segments have directly after the position. Read the session's own rows afterwards: a segment deletes
    /// only messages that the session has taken over.
    async fn read_segment(&mut self, queue: QueuePosition) -> Result<SegmentPage, StoreError> {
        let none_up_to = |up_to| Ok(SegmentPage { messages: Vec::new(), up_to });
        let Some((reader, store)) = self.segments.zip(self.source.store()).filter(|_| queue.has_segments) else {
            return none_up_to(queue.last);
        };
        self.reads += 1;
        let mut heads = store.scan_sessions(queue.sid.0.checked_sub(1).map(Sid), 1, false).await?.items;
        let record = heads.pop().filter(|head| head.sid == queue.sid).and_then(|head| head.record);
        match record.into_iter().flat_map(|record| record.details.segments).find(|it| it.last > queue.after) {
            None => none_up_to(queue.last),
            Some(segment) if segment.first > queue.after + 1 => none_up_to(segment.first - 1),
            Some(segment) => reader.read(Segment { first: queue.after + 1, ..segment }).await,
        }
    }

    async fn write_queue(&mut self, queue: QueuePosition, then: NextSession) -> Result<ExportPosition, StoreError> {
        let QueuePosition { sid, after, last_in_flight, last, .. } = queue;
        if after < last_in_flight && self.session.as_ref().is_none_or(|head| head.sid != sid) {
            let Some(head) = self.read_session(sid).await? else { return Ok(ExportPosition::Session(then)) }; // it ended or moved
            self.session = Some(head);
        }
        self.reads += 1;
        let distant = self.read_segment(queue).await?;
        let stored = self.source.fetch(sid, after, QUEUE_PAGE, CHUNK_SIZE).await?;
        let up_to = stored.last().map_or(last, |read| read.seq.min(last)).min(distant.up_to);
        // A segment also has messages at QoS 0, which no store keeps.
        let distant = distant.messages.into_iter().filter(|stored| stored.entry.qos != mqtt::Qos::AtMostOnce);
        let stored = distant.chain(stored).filter(|stored| stored.seq <= up_to);
        let mut page: BTreeMap<u64, _> =
            stored.map(|stored| (stored.seq, (DeliveryStage::Queued, Some(stored)))).collect();
        let listed = self.session.as_ref().filter(|head| head.sid == sid).map_or(&[][..], |head| &head.queue);
        let listed = listed[listed.partition_point(|waiting| waiting.seq <= after)..].iter();
        for waiting in listed.take_while(|waiting| waiting.seq <= up_to) {
            match (waiting.packet_id, page.get_mut(&waiting.seq)) {
                (Some(id), _) if waiting.is_released => {
                    _ = page.insert(waiting.seq, (DeliveryStage::Released(id), None))
                }
                (Some(id), Some((stage, _))) => *stage = DeliveryStage::Sent(id),
                _ => {} // still queued, or acknowledged meanwhile
            }
        }
        for (seq, (stage, stored)) in page {
            let (entry, is_shared) = stored.map(|stored| with_message(stored.entry, &stored.message)).unzip();
            Frame::Entry { seq, stage, is_shared: is_shared.unwrap_or(false), entry }.encode(&mut self.out);
            self.contents.messages += 1;
        }
        Ok(match up_to < last {
            true => ExportPosition::Queue(QueuePosition { after: up_to, ..queue }, then),
            false => ExportPosition::Session(then),
        })
    }

    async fn write_retained(&mut self, after: Option<Box<str>>) -> Result<ExportPosition, StoreError> {
        self.reads += 1;
        let Some(store) = self.source.store() else { return Ok(ExportPosition::End) };
        let page = store.scan_retained(after, MESSAGE_PAGE).await?;
        for retained in page.items.into_iter().filter(|retained| retained.message.is_some()) {
            Frame::Retained(retained).encode(&mut self.out);
            self.contents.retained += 1;
        }
        Ok(page.next.map_or(ExportPosition::End, |next| ExportPosition::Retained(Some(next))))
    }

    async fn write_delayed(&mut self, after: Option<MessageId>) -> Result<ExportPosition, StoreError> {
        self.reads += 1;
        let page = self.source.delayed(after, MESSAGE_PAGE).await?;
        for delayed in page.items {
            Frame::Delayed(Box::new(delayed)).encode(&mut self.out);
            self.contents.delayed += 1;
        }
        Ok(page.next.map_or_else(|| self.after_delayed.clone(), |next| ExportPosition::Delayed(Some(next))))
    }
}

fn encode_watermark(ArrivalPos { process, count }: ArrivalPos) -> Vec<u8> {
    [process.to_be_bytes(), count.to_be_bytes()].concat()
}

fn decode_watermark(mark: &[u8]) -> Option<ArrivalPos> {
    let (process, count) = mark.split_first_chunk()?;
    Some(ArrivalPos { process: u64::from_be_bytes(*process), count: u64::from_be_bytes(count.try_into().ok()?) })
}

fn encode_cursor(place: &ExportPosition, contents: Contents) -> Vec<u8> {
    let mut out = Vec::new();
    let Contents { sessions, messages, retained, delayed, .. } = contents;
    [sessions, messages, retained, delayed].into_iter().for_each(|count| put_varint(&mut out, count));
    match place {
        ExportPosition::Delayed(after) => {
            out.push(0);
            after.iter().for_each(|after| out.extend_from_slice(&encode_id(*after)));
        }
        ExportPosition::Session(next) => {
            out.push(1);
            put_next_session(&mut out, *next);
        }
        ExportPosition::Queue(QueuePosition { sid, after, last_in_flight, last, has_segments }, then) => {
            out.push(if *has_segments { 5 } else { 2 });
            [sid.0, *after, *last_in_flight, *last].into_iter().for_each(|number| put_varint(&mut out, number));
            put_next_session(&mut out, *then);
        }
        ExportPosition::Retained(after) => {
            out.push(3);
            put_bytes(&mut out, after.as_deref().unwrap_or_default().as_bytes());
        }
        ExportPosition::End => out.push(4),
    }
    out
}

fn put_next_session(out: &mut Vec<u8>, next: NextSession) {
    match next {
        NextSession::After(None) => out.push(0),
        NextSession::After(Some(sid)) => {
            out.push(1);
            put_varint(out, sid.0);
        }
        NextSession::Arrival(at, end) => {
            out.push(2);
            put_varint(out, at);
            put_varint(out, end);
        }
    }
}

fn decode_next_session(reader: &mut Reader<'_>) -> Option<NextSession> {
    Some(match reader.u8().ok()? {
        0 => NextSession::After(None),
        1 => NextSession::After(Some(Sid(reader.varint().ok()?))),
        2 => NextSession::Arrival(reader.varint().ok()?, reader.varint().ok()?),
        _ => return None,
    })
}

fn decode_cursor(cursor: &[u8]) -> Option<(ExportPosition, Contents)> {
    let mut reader = Reader::new(cursor);
    let mut number = || reader.varint().ok();
    let (sessions, messages, retained, delayed) = (number()?, number()?, number()?, number()?);
    let contents = Contents { sessions, messages, retained, delayed, ..Contents::default() };
    let place = match reader.u8().ok()? {
        0 => ExportPosition::Delayed(decode_id(&mut reader).ok()),
        1 => ExportPosition::Session(decode_next_session(&mut reader)?),
        kind @ (2 | 5) => {
            let mut number = || reader.varint().ok();
            let (sid, after, last_in_flight, last) = (Sid(number()?), number()?, number()?, number()?);
            let queue = QueuePosition { sid, after, last_in_flight, last, has_segments: kind == 5 };
            ExportPosition::Queue(queue, decode_next_session(&mut reader)?)
        }
        3 => ExportPosition::Retained(Some(reader.str().ok()?).filter(|topic| !topic.is_empty()).map(Into::into)),
        4 => ExportPosition::End,
        _ => return None,
    };
    Some((place, contents))
}

//! Exports a store as an archive, in chunks. A cursor holds the position of the next chunk, so a slow or lost reader
//! occupies no memory. Each session is consistent as of the moment when it is read.
//!
//! The export reads one store after another, so it can miss a session that moves meanwhile. Each node therefore reports
//! the last [arrival](crate::Coming) that it included, and is asked again for later arrivals. The export is complete
//! once every node was asked again and none reported [`ExportChunk::is_unsettled`].

use std::collections::VecDeque;

use mqtt::MessageId;

use super::frame::{Frame, MAGIC, Stage, with_message};
use super::{ArchiveError, Contents, Head};
use crate::backend::SessionHead;
use crate::error::StoreError;
use crate::format::{Reader, decode_id, encode_id, put_bytes, put_varint};
use crate::front::{Seen, Store};
use crate::record::Sid;

/// The target size of a chunk. The last record may exceed it.
const PIECE: usize = 256 << 10;
/// Store reads per chunk. The caller waits for all of them, and each can be slow on a busy machine.
const READS: usize = 32;
/// Page sizes for sessions, and for retained or delayed messages, which may be large.
const SESSIONS: usize = 64;
const MESSAGES: usize = 8;
const PAGE: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Piece {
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
enum Next {
    /// The first session after this one.
    Behind(Option<Sid>),
    /// The arrival with this number, and the number at which to stop.
    Arrival(u64, u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Delayed(Option<MessageId>),
    Session(Next),
    /// The deliveries of a session after a sequence number.
    Queue {
        sid: Sid,
        after: u64,
        then: Next,
    },
    Retained(Option<Box<str>>),
    End,
}

struct Export<'a> {
    store: &'a Store,
    out: Vec<u8>,
    contents: Contents,
    /// The session whose queue is being written, if it was read for this chunk.
    session: Option<SessionHead>,
    /// Sessions that were already read for this chunk, in writing order.
    ahead: VecDeque<SessionHead>,
    reads: usize,
    is_unsettled: bool,
}

/// The requested part of an archive.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// The format: 1 or [`VERSION`](super::VERSION).
    pub version: u8,
    pub head: Head,
    /// The watermark of an earlier export. The part then contains only later arrivals, and is empty if there are none.
    /// An empty watermark requests everything.
    pub since: Vec<u8>,
}

/// Returns the chunk at a cursor. An empty cursor returns the first chunk.
///
/// # Errors
/// The store failed, or the cursor is invalid.
pub async fn export(store: &Store, wanted: &Wanted, cursor: &[u8]) -> Result<Piece, ArchiveError> {
    let (out, contents) = (Vec::new(), Contents::default());
    let (ahead, reads) = (VecDeque::new(), 0);
    let mut export = Export { store, out, contents, session: None, ahead, reads, is_unsettled: false };
    let (mut place, mut mark) = (Place::Delayed(None), Vec::new());
    if cursor.is_empty() {
        let seen = store.seen();
        mark = encode_mark(seen);
        store.flush().await?; // so that it contains all acknowledged changes
        if !wanted.since.is_empty() {
            match decode_mark(&wanted.since).filter(|since| store.came_since(*since, 0).is_some()) {
                Some(since) if since == seen => return Ok(Piece { mark, ..Piece::default() }),
                Some(since) => place = Place::Session(Next::Arrival(since.count, seen.count)),
                None => export.is_unsettled = true,
            }
        }
        begin(wanted, &mut export.out);
    } else {
        (place, export.contents) = decode_cursor(cursor).ok_or(ArchiveError::Cursor)?;
    }
    while export.out.len() < PIECE && export.reads < READS && place != Place::End {
        place = match place {
            Place::Delayed(after) => export.delayed(after).await?,
            Place::Session(next) => export.session(next).await?,
            Place::Queue { sid, after, then } => export.queue(sid, after, then).await?,
            Place::Retained(after) => export.retained(after).await?,
            Place::End => Place::End,
        };
    }
    let next = if place == Place::End {
        Frame::End(export.contents).encode(&mut export.out);
        None
    } else {
        Some(encode_cursor(&place, export.contents))
    };
    Ok(Piece { bytes: export.out, next, mark, is_unsettled: export.is_unsettled })
}

pub(super) fn begin(wanted: &Wanted, out: &mut Vec<u8>) {
    out.extend_from_slice(MAGIC);
    out.push(wanted.version);
    Frame::Head(wanted.head.clone()).encode(out);
}

impl Export<'_> {
    async fn session(&mut self, next: Next) -> Result<Place, StoreError> {
        let (head, then) = match next {
            Next::Behind(after) => {
                if self.ahead.is_empty() {
                    self.reads += 1;
                    let page = self.store.scan_sessions(after, SESSIONS, true).await?;
                    self.ahead.extend(page.items);
                    if self.ahead.is_empty() {
                        let behind = |next| Place::Session(Next::Behind(Some(next)));
                        return Ok(page.next.map_or(Place::Retained(None), behind));
                    }
                }
                let Some(head) = self.ahead.pop_front() else { return Ok(Place::Session(next)) };
                let then = Next::Behind(Some(head.sid));
                // The source node has the session until it has arrived here.
                if self.store.is_coming(head.sid) {
                    return Ok(Place::Session(then));
                }
                (head, then)
            }
            Next::Arrival(at, end) if at >= end => return Ok(Place::End),
            Next::Arrival(at, end) => {
                let here = Seen { count: at, ..self.store.seen() };
                let Some((sids, _)) = self.store.came_since(here, 1) else {
                    self.is_unsettled = true; // too many arrived, and the first are forgotten
                    return Ok(Place::Session(Next::Behind(None)));
                };
                let then = Next::Arrival(at + 1, end);
                let head = match sids.first() {
                    Some(sid) => self.read(*sid).await?.filter(|head| head.record.is_some()),
                    None => None,
                };
                let Some(head) = head else {
                    self.is_unsettled = true;
                    return Ok(Place::Session(then));
                };
                (head, then)
            }
        };
        Ok(self.begin(head, then))
    }

    fn begin(&mut self, mut head: SessionHead, then: Next) -> Place {
        let Some(record) = head.record.take() else { return Place::Session(then) }; // the session was never confirmed to a client
        let (epoch, received) = (head.epoch, std::mem::take(&mut head.received));
        Frame::Session { epoch, received, record: Box::new(record) }.encode(&mut self.out);
        self.contents.sessions += 1;
        if head.queue.is_empty() {
            return Place::Session(then);
        }
        let sid = head.sid;
        self.session = Some(head);
        Place::Queue { sid, after: 0, then }
    }

    async fn read(&mut self, sid: Sid) -> Result<Option<SessionHead>, StoreError> {
        self.reads += 1;
        let before = sid.0.checked_sub(1).map(Sid);
        let page = self.store.scan_sessions(before, 1, true).await?;
        Ok(page.items.into_iter().next().filter(|head| head.sid == sid))
    }

    async fn queue(&mut self, sid: Sid, after: u64, then: Next) -> Result<Place, StoreError> {
        let head = match self.session.take().filter(|head| head.sid == sid) {
            Some(read) => Some(read),
            None => self.read(sid).await?,
        };
        let Some(head) = head else { return Ok(Place::Session(then)) }; // the session ended or moved meanwhile
        self.reads += 1;
        let stored = self.store.fetch(sid, after, PAGE, PIECE).await?;
        let last = stored.last().map_or(u64::MAX, |last| last.seq);
        let mut stored = stored.into_iter().peekable();
        for waiting in head.queue.iter().filter(|waiting| waiting.seq > after && waiting.seq <= last) {
            while stored.next_if(|stored| stored.seq < waiting.seq).is_some() {}
            let body = stored.next_if(|stored| stored.seq == waiting.seq);
            let (stage, body) = match (waiting.packet_id, body) {
                (Some(id), _) if waiting.is_released => (Stage::Released(id), None),
                (id, Some(stored)) => (id.map_or(Stage::Waits, Stage::Sent), Some(stored)),
                (_, None) => continue, // acknowledged meanwhile
            };
            let (entry, is_shared) = match body.map(|stored| with_message(stored.entry, &stored.message)) {
                Some((entry, is_shared)) => (Some(entry), is_shared),
                None => (None, false),
            };
            Frame::Entry { seq: waiting.seq, stage, is_shared, entry }.encode(&mut self.out);
            self.contents.messages += 1;
        }
        let is_last = head.queue.last().is_none_or(|waiting| waiting.seq <= last);
        if is_last {
            return Ok(Place::Session(then));
        }
        self.session = Some(head);
        Ok(Place::Queue { sid, after: last, then })
    }

    async fn retained(&mut self, after: Option<Box<str>>) -> Result<Place, StoreError> {
        self.reads += 1;
        let page = self.store.scan_retained(after, MESSAGES).await?;
        for retained in page.items.into_iter().filter(|retained| retained.message.is_some()) {
            Frame::Retained(retained).encode(&mut self.out);
            self.contents.retained += 1;
        }
        Ok(page.next.map_or(Place::End, |next| Place::Retained(Some(next))))
    }

    async fn delayed(&mut self, after: Option<MessageId>) -> Result<Place, StoreError> {
        self.reads += 1;
        let page = self.store.scan_delayed(after, MESSAGES).await?;
        for delayed in page.items {
            Frame::Delayed(Box::new(delayed)).encode(&mut self.out);
            self.contents.delayed += 1;
        }
        Ok(page.next.map_or(Place::Session(Next::Behind(None)), |next| Place::Delayed(Some(next))))
    }
}

fn encode_mark(Seen { process, count }: Seen) -> Vec<u8> {
    [process.to_be_bytes(), count.to_be_bytes()].concat()
}

fn decode_mark(mark: &[u8]) -> Option<Seen> {
    let (process, count) = mark.split_first_chunk()?;
    Some(Seen { process: u64::from_be_bytes(*process), count: u64::from_be_bytes(count.try_into().ok()?) })
}

fn encode_cursor(place: &Place, contents: Contents) -> Vec<u8> {
    let mut out = Vec::new();
    let Contents { sessions, messages, retained, delayed, .. } = contents;
    [sessions, messages, retained, delayed].into_iter().for_each(|count| put_varint(&mut out, count));
    match place {
        Place::Delayed(after) => {
            out.push(0);
            after.iter().for_each(|after| out.extend_from_slice(&encode_id(*after)));
        }
        Place::Session(next) => {
            out.push(1);
            put_next(&mut out, *next);
        }
        Place::Queue { sid, after, then } => {
            out.push(2);
            put_varint(&mut out, sid.0);
            put_varint(&mut out, *after);
            put_next(&mut out, *then);
        }
        Place::Retained(after) => {
            out.push(3);
            put_bytes(&mut out, after.as_deref().unwrap_or_default().as_bytes());
        }
        Place::End => out.push(4),
    }
    out
}

fn put_next(out: &mut Vec<u8>, next: Next) {
    match next {
        Next::Behind(None) => out.push(0),
        Next::Behind(Some(sid)) => {
            out.push(1);
            put_varint(out, sid.0);
        }
        Next::Arrival(at, end) => {
            out.push(2);
            put_varint(out, at);
            put_varint(out, end);
        }
    }
}

fn decode_next(reader: &mut Reader<'_>) -> Option<Next> {
    Some(match reader.u8().ok()? {
        0 => Next::Behind(None),
        1 => Next::Behind(Some(Sid(reader.varint().ok()?))),
        2 => Next::Arrival(reader.varint().ok()?, reader.varint().ok()?),
        _ => return None,
    })
}

fn decode_cursor(cursor: &[u8]) -> Option<(Place, Contents)> {
    let mut reader = Reader::new(cursor);
    let mut number = || reader.varint().ok();
    let (sessions, messages, retained, delayed) = (number()?, number()?, number()?, number()?);
    let contents = Contents { sessions, messages, retained, delayed, ..Contents::default() };
    let place = match reader.u8().ok()? {
        0 => Place::Delayed(decode_id(&mut reader).ok()),
        1 => Place::Session(decode_next(&mut reader)?),
        2 => {
            let (sid, after) = (Sid(reader.varint().ok()?), reader.varint().ok()?);
            Place::Queue { sid, after, then: decode_next(&mut reader)? }
        }
        3 => Place::Retained(Some(reader.str().ok()?).filter(|topic| !topic.is_empty()).map(Into::into)),
        4 => Place::End,
        _ => return None,
    };
    Some((place, contents))
}

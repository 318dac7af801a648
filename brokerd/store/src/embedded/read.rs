//! Reads queues, sessions, retained and delayed messages by page. Leaves out unreadable records, and reports them.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use mqtt::MessageId;
use mqtt::message::SharedMessage;
use mqtt::session::Granted;
use platform::hash::HashMap;

use super::Embedded;
use super::engine::{Engine, Range};
use super::keys::{self, OWNER, SESSION, Table};
use super::unfinished::{Listing, UnfinishedDeliveries};
use crate::backend::{Delayed, Page, Retained, SessionHead, Stored};
use crate::error::StoreError;
use crate::format::{self, DecodeError, Reader, put_bytes};
use crate::note::Note;
use crate::op::Body;
use crate::record::Sid;

type SharedBodyCache = HashMap<MessageId, SharedMessage>;

pub(super) fn encode_owner(epoch: u64, node: &str, client_id: &str, out: &mut Vec<u8>) {
    out.push(format::VERSION);
    out.extend_from_slice(&epoch.to_be_bytes());
    put_bytes(out, node.as_bytes());
    put_bytes(out, client_id.as_bytes());
}

pub(super) fn decode_owner(bytes: &[u8]) -> Result<(u64, Box<str>, Box<str>), DecodeError> {
    let mut reader = Reader::after_version(bytes)?;
    let owner = (reader.u64()?, reader.str()?.into(), reader.str()?.into());
    reader.expect_end().map(|()| owner)
}

impl<E: Engine> Embedded<E> {
    pub(super) fn fetch_page(
        &self,
        sid: Sid,
        after: u64,
        max_n: usize,
        max_bytes: usize,
    ) -> Result<Vec<Stored>, StoreError> {
        let mut page = Vec::new();
        let mut bytes = 0;
        let mut shared: SharedBodyCache = HashMap::default();
        let (mut failed, mut unread) = (None, Vec::new());
        let (from, to) = (keys::row_key(sid, after), keys::row_key(sid, u64::MAX));
        if max_n == 0 {
            return Ok(page);
        }
        self.engine.scan(Table::Queue, (Bound::Excluded(&from), Bound::Included(&to)), &mut |key, value| {
            match self.decode_stored(key, value, &mut shared) {
                Ok(Some(stored)) => {
                    bytes += stored.message.heap_size();
                    page.push(stored);
                }
                Ok(None) => unread.push(keys::parse_row(key).1),
                Err(error) => failed = Some(error),
            }
            let is_done = failed.is_some() || page.len() >= max_n || bytes >= max_bytes;
            if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        // The scan shows entries as of its start. If an entry was removed since, its message may be gone too. This is
        // not damage.
        for seq in unread {
            let key = keys::row_key(sid, seq);
            if self.engine.get(Table::Queue, &key)?.is_some() {
                self.report_corrupt(Table::Queue, &key);
            }
        }
        failed.map_or(Ok(page), Err)
    }

    /// `None` if the entry or its message is unreadable.
    fn decode_stored(
        &self,
        key: &[u8],
        value: &[u8],
        shared: &mut SharedBodyCache,
    ) -> Result<Option<Stored>, StoreError> {
        let Ok(entry) = format::decode_entry(value) else { return Ok(None) };
        let message = match &entry.body {
            Body::Inline(message) => message.clone(),
            Body::Shared(id, _) => match shared.get(id) {
                Some(message) => message.clone(),
                None => {
                    let body = self.engine.get(Table::Bodies, &format::encode_id(*id))?;
                    let Some(Ok(message)) = body.map(|body| format::decode_message(&body)) else { return Ok(None) };
                    shared.entry(*id).insert(Arc::new(message)).get().clone()
                }
            },
        };
        Ok(Some(Stored { seq: keys::parse_row(key).1, entry, message }))
    }

    pub(super) fn session_page(
        &self,
        after: Option<Sid>,
        limit: usize,
        queues: Option<Listing>,
    ) -> Result<Page<SessionHead, Sid>, StoreError> {
        let from = keys::tagged_key(OWNER, after.unwrap_or_default());
        let to = keys::tagged_key(OWNER, Sid(u64::MAX));
        let range = (Bound::Excluded(&from[..]), Bound::Included(&to[..]));
        let mut items = self.decode_rows(Table::Sessions, range, limit, |key, value| {
            let (epoch, node, client_id) = decode_owner(value)?;
            let sid = keys::parse_tagged_key(key);
            Ok(SessionHead {
                sid,
                client_id,
                epoch,
                node,
                record: None,
                queue: Vec::new(),
                tail: None,
                received: Vec::new(),
            })
        })?;
        let (Some(first), Some(last)) = (items.first().map(|one| one.sid), items.last().map(|one| one.sid)) else {
            return Ok(Page { items, next: None });
        };
        self.add_records(&mut items, first, last)?;
        if let Some(listing) = queues {
            let mut unfinished = self.unfinished_deliveries(first, last, listing)?;
            for item in &mut items {
                let UnfinishedDeliveries { queue, tail, received } = unfinished.remove(&item.sid).unwrap_or_default();
                (item.queue, item.tail, item.received) = (queue, tail, received);
            }
        }
        let next = (items.len() >= limit).then_some(last);
        Ok(Page { items, next })
    }

    fn add_records(&self, items: &mut [SessionHead], first: Sid, last: Sid) -> Result<(), StoreError> {
        let mut at = items.iter_mut().peekable();
        let (from, to) = (keys::tagged_key(SESSION, first), keys::tagged_key(SESSION, last));
        self.engine.scan(Table::Sessions, (Bound::Included(&from), Bound::Included(&to)), &mut |key, value| {
            let sid = keys::parse_tagged_key(key);
            while at.next_if(|item| item.sid < sid).is_some() {}
            if let Some(item) = at.next_if(|item| item.sid == sid) {
                item.record = format::decode_session(value).ok();
                if item.record.is_none() {
                    self.report_corrupt(Table::Sessions, key);
                }
            }
            ControlFlow::Continue(())
        })
    }

    /// Skips unreadable records, which [`Self::session_page`] reports.
    pub(super) fn subscription_page(&self, after: Option<Sid>, limit: usize) -> Result<Page<Granted, Sid>, StoreError> {
        let (mut page, mut read) = (Page { items: Vec::new(), next: None }, 0);
        let (from, to) =
            (keys::tagged_key(SESSION, after.unwrap_or_default()), keys::tagged_key(SESSION, Sid(u64::MAX)));
        self.engine.scan(Table::Sessions, (Bound::Excluded(&from), Bound::Included(&to)), &mut |key, value| {
            page.items.extend(format::decode_session(value).into_iter().flat_map(|record| record.subscriptions));
            read += 1;
            if read < limit {
                return ControlFlow::Continue(());
            }
            page.next = Some(keys::parse_tagged_key(key));
            ControlFlow::Break(())
        })?;
        Ok(page)
    }

    pub(super) fn all_notes(&self) -> Result<Vec<Note>, StoreError> {
        let range: Range<'_> =
            (Bound::Included(&[format::NOTE_KEY_PREFIX]), Bound::Excluded(&[format::NOTE_KEY_PREFIX + 1]));
        self.decode_rows(Table::Sessions, range, usize::MAX, format::decode_note)
    }

    pub(super) fn retained_page(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<Retained, Box<str>>, StoreError> {
        let from = after.map_or(Bound::Unbounded, |topic| Bound::Excluded(topic.as_bytes()));
        let items = self.decode_rows(Table::Retained, (from, Bound::Unbounded), limit, format::decode_retained)?;
        let next = items.last().filter(|_| items.len() >= limit).map(|last| last.topic.clone());
        Ok(Page { items, next })
    }

    pub(super) fn delayed_page(
        &self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, StoreError> {
        let from = after.map(format::encode_id);
        let from = from.as_ref().map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
        let items = self.decode_rows(Table::Delayed, (from, Bound::Unbounded), limit, format::decode_delayed)?;
        let next = items.last().filter(|_| items.len() >= limit).map(|last| last.id);
        Ok(Page { items, next })
    }

    fn decode_rows<T>(
        &self,
        table: Table,
        range: Range<'_>,
        limit: usize,
        decode: impl Fn(&[u8], &[u8]) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, StoreError> {
        let mut items = Vec::new();
        self.engine.scan(table, range, &mut |key, value| {
            match decode(key, value) {
                Ok(item) => items.push(item),
                Err(_) => self.report_corrupt(table, key),
            }
            if items.len() >= limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(items)
    }
}

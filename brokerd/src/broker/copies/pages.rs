//! A session from a copy, in the pages in which nodes hand sessions over. The new node cannot tell the difference.

use std::time::Duration;

use bytes::Bytes;
use mqtt::session::Will;
use store::{Body, Entry, SessionHead, SessionRecord, StoreError, Stored, Waiting};

use super::keeper::Copy;
use crate::registry::{Epoch, Fetch, Fetched, MovingMessage, MovingPage};

/// The most messages of a page.
const PAGE: usize = 1024;

/// `lost_for` is the time since this node lost its link to the copied node.
pub(super) fn read(copy: &Copy, head: &SessionHead, fetch: &Fetch, lost_for: Duration) -> Result<Fetched, StoreError> {
    let mut page = MovingPage { wall: copy.wall(), ..MovingPage::default() };
    if fetch.is_head {
        write_head(&copy.node, head, fetch.offset, lost_for, &mut page);
        if page.record_missing > 0 {
            return Ok(Fetched::Page(Box::new(page)));
        }
    }
    let offset = if fetch.is_head { 0 } else { fetch.offset };
    let from = head.queue.partition_point(|waiting| waiting.seq <= fetch.after);
    let waiting = &head.queue[from..];
    let stored = copy.held.fetch(head.sid, fetch.after, PAGE, MovingPage::BYTES)?;
    let mut room = MovingPage::BYTES - page.record.len();
    let (mut stored, mut is_last) = (stored.into_iter().peekable(), true);
    for (place, one) in waiting.iter().enumerate() {
        while stored.next_if(|stored| stored.seq < one.seq).is_some() {}
        let entry = stored.next_if(|stored| stored.seq == one.seq).map(entry);
        let is_unread = entry.is_none() && !one.is_released && stored.peek().is_none() && !page.messages.is_empty();
        if place >= PAGE || is_unread {
            is_last = false;
            break;
        }
        let Some(entry) = entry.or_else(|| one.is_released.then(Bytes::new)) else {
            page.up_to = one.seq; // its message was unreadable
            continue;
        };
        if !page.add(message(one, entry), offset, &mut room) {
            is_last = false;
            break;
        }
    }
    page.is_last = is_last;
    Ok(Fetched::Page(Box::new(page)))
}

/// The will that moves with a session. The node that was entrusted with the will sends one without a delay. It drops a
/// delayed one when the session gets a new owner, who then has to wait for the rest of the delay.
fn will_of(record: &SessionRecord, lost_for: Duration) -> Option<Will> {
    let will = record.will.clone().filter(|will| will.delay > 0)?;
    let passed = if record.detached_at.is_none() { u32::try_from(lost_for.as_secs()).unwrap_or(u32::MAX) } else { 0 };
    Some(Will { delay: will.delay.saturating_sub(passed), ..will })
}

/// The session without its messages.
fn write_head(node: &str, head: &SessionHead, offset: usize, lost_for: Duration, page: &mut MovingPage) {
    let mut written = Vec::new();
    if let Some(record) = &head.record {
        let record = SessionRecord { will: will_of(record, lost_for), ..record.clone() };
        store::encode_session(&record, &mut written);
    }
    let rest = Bytes::from(written);
    let rest = rest.slice(offset.min(rest.len())..);
    page.record = rest.slice(..rest.len().min(MovingPage::BYTES));
    page.record_missing = rest.len() - page.record.len();
    if page.record_missing == 0 {
        (page.epoch, page.lacking) = (Epoch(head.epoch), node.to_owned());
        page.received = head.received.iter().map(|id| id.get()).collect();
    }
}

fn message(waiting: &Waiting, entry: Bytes) -> MovingMessage {
    let (seq, is_released) = (waiting.seq, waiting.is_released);
    MovingMessage { seq, packet_id: waiting.packet_id.map_or(0, |id| id.get()), is_released, entry, missing: 0 }
}

/// An entry that has its message, as other nodes read it.
fn entry(stored: Stored) -> Bytes {
    let mut written = Vec::new();
    store::encode_entry(&Entry { body: Body::Inline(stored.message), ..stored.entry }, &mut written);
    written.into()
}

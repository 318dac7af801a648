//! Reads unfinished deliveries of sessions from the queue and flight tables, without the messages.

use std::ops::{Bound, ControlFlow, RangeInclusive};

use mqtt::{PacketId, Qos};
use platform::hash::HashMap;

use super::Embedded;
use super::engine::Engine;
use super::keys::{self, Table};
use crate::backend::{LIST_BYTES, QueuedId, Waiting};
use crate::error::StoreError;
use crate::format::{self, InFlight};
use crate::op::Body;
use crate::record::Sid;

/// As many wills as a node remembers.
const MAX_RECENT_IDS: u64 = 65_536;

#[derive(Debug, Default)]
pub(super) struct UnfinishedDeliveries {
    pub(super) queue: Vec<Waiting>,
    pub(super) tail: Option<RangeInclusive<u64>>,
    pub(super) received: Vec<PacketId>,
}

/// How many entries a page of sessions lists, beyond those in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listing {
    /// For each session, to estimate the size of the rest.
    each: usize,
    /// For the first sessions that need more.
    spare: usize,
    /// An entry counts once more for each of these bytes.
    bytes_per_entry: usize,
}

impl Listing {
    pub(super) const WHOLE: Self = Self { each: usize::MAX, spare: 0, bytes_per_entry: usize::MAX };

    pub(super) fn for_sessions(limit: usize) -> Self {
        // The queues of a simulation are short.
        if platform::simulation::is_active() {
            Self { each: 4, ..Self::WHOLE }
        } else {
            Self { each: 16, spare: limit.saturating_mul(64), ..Self::WHOLE }
        }
    }

    /// An import copies the listed messages while the cluster waits.
    pub(super) fn for_import(limit: usize) -> Self {
        let listing = Self::for_sessions(limit);
        Self { spare: listing.spare.min(limit), bytes_per_entry: 1024, ..listing }
    }
}

impl<E: Engine> Embedded<E> {
    /// Returns the sessions from `first` to `last` that have unfinished deliveries.
    pub(super) fn unfinished_deliveries(
        &self,
        first: Sid,
        last: Sid,
        mut listing: Listing,
    ) -> Result<HashMap<Sid, UnfinishedDeliveries>, StoreError> {
        let mut found: HashMap<Sid, UnfinishedDeliveries> = HashMap::default();
        let mut sent: HashMap<(Sid, u64), (PacketId, bool)> = HashMap::default();
        let mut last_sent: HashMap<Sid, u64> = HashMap::default();
        let (from, to) = (keys::sent_key(first, 0), keys::received_key(last, u16::MAX));
        self.engine.scan(Table::Flight, (Bound::Included(&from), Bound::Included(&to)), &mut |key, value| {
            let (sid, _) = keys::parse_row(key);
            match key.get(8..).and_then(|key| format::decode_in_flight(key, value, keys::SENT, keys::RECEIVED)) {
                Some(InFlight::Sent { seq, packet_id, is_released }) => {
                    sent.insert((sid, seq), (packet_id, is_released));
                    last_sent.insert(sid, seq);
                }
                Some(InFlight::Received(id)) => found.entry(sid).or_default().received.push(id),
                None => self.report_corrupt(Table::Flight, key),
            }
            ControlFlow::Continue(())
        })?;
        let mut next = Some(first);
        while let Some(from) = next.take() {
            let (from, to) = (keys::row_key(from, 0), keys::row_key(last, u64::MAX));
            let (mut listed, mut unlisted) = ((Sid::default(), 0), None);
            self.engine.scan(Table::Queue, (Bound::Included(&from), Bound::Included(&to)), &mut |key, value| {
                let (sid, seq) = keys::parse_row(key);
                let Some(waiting) = self.read_header(key, value) else { return ControlFlow::Continue(()) };
                if last_sent.get(&sid).is_none_or(|last| seq > *last) {
                    let (is_first, cost) = (listed.0 != sid, 1 + waiting.size as usize / listing.bytes_per_entry);
                    listed = (sid, if is_first { cost } else { listed.1 + cost });
                    if listed.1 > listing.each && !is_first {
                        let Some(spare) = listing.spare.checked_sub(cost) else {
                            unlisted = Some((sid, seq));
                            return ControlFlow::Break(());
                        };
                        listing.spare = spare;
                    }
                }
                let packet_id = sent.remove(&(sid, seq)).map(|(id, _)| id);
                found.entry(sid).or_default().queue.push(Waiting { packet_id, ..waiting });
                ControlFlow::Continue(())
            })?;
            if let Some((sid, seq)) = unlisted {
                found.entry(sid).or_default().tail = Some(seq..=self.last_seq(sid)?.max(seq));
                next = sid.0.checked_add(1).map(Sid);
            }
        }
        // The remaining deliveries in flight have no message. If the client sent PUBREC, only PUBREL must follow.
        // Otherwise the message was unreadable, and the delivery is skipped.
        for ((sid, seq), (packet_id, _)) in sent.into_iter().filter(|(_, (_, is_released))| *is_released) {
            let queue = &mut found.entry(sid).or_default().queue;
            let at = queue.partition_point(|waiting| waiting.seq < seq);
            let (qos, packet_id) = (Qos::ExactlyOnce, Some(packet_id));
            queue.insert(
                at,
                Waiting { seq, qos, size: 0, expires_at: None, packet_id, is_released: true, shared: None },
            );
        }
        Ok(found)
    }

    fn last_seq(&self, sid: Sid) -> Result<u64, StoreError> {
        let (from, to) = (keys::row_key(sid, 0), keys::row_key(sid, u64::MAX));
        let last = self.engine.last_key(Table::Queue, (Bound::Included(&from), Bound::Included(&to)))?;
        Ok(last.map_or(0, |key| keys::parse_row(&key).1))
    }

    pub(super) fn list_page(&self, sid: Sid, after: u64, max_n: usize) -> Result<Vec<Waiting>, StoreError> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        let (from, to) = (keys::row_key(sid, after), keys::row_key(sid, u64::MAX));
        self.engine.scan(Table::Queue, (Bound::Excluded(&from), Bound::Included(&to)), &mut |key, value| {
            if page.len() >= max_n || bytes >= LIST_BYTES && !page.is_empty() {
                return ControlFlow::Break(());
            }
            bytes += value.len();
            page.extend(self.read_header(key, value));
            ControlFlow::Continue(())
        })?;
        Ok(page)
    }

    /// Reports an unreadable entry.
    fn read_header(&self, key: &[u8], value: &[u8]) -> Option<Waiting> {
        let header = format::entry_header(value).inspect_err(|_| self.report_corrupt(Table::Queue, key));
        let (qos, size, expires_at) = header.ok()?;
        Some(Waiting {
            seq: keys::parse_row(key).1,
            qos,
            size,
            expires_at,
            packet_id: None,
            is_released: false,
            shared: format::shared_message_id(value),
        })
    }

    /// Skips unreadable entries, which a fetch reports, and the middle of a deep queue, because repeats are recent.
    pub(super) fn scan_queued_ids(&self, sids: &RangeInclusive<Sid>) -> Result<Vec<QueuedId>, StoreError> {
        let mut found = Vec::new();
        let (mut next, to) = (Some(keys::row_key(*sids.start(), 0)), keys::row_key(*sids.end(), u64::MAX));
        let mut counted = (*sids.start(), 0);
        while let Some(from) = next.take() {
            let mut deep = None;
            self.engine.scan(Table::Queue, (Bound::Included(&from), Bound::Included(&to)), &mut |key, value| {
                let (sid, seq) = keys::parse_row(key);
                counted = (sid, if counted.0 == sid { counted.1 + 1 } else { 1 });
                if counted.1 == MAX_RECENT_IDS {
                    deep = Some((sid, seq));
                    return ControlFlow::Break(());
                }
                if let Ok(entry) = format::decode_entry(value) {
                    let id = match entry.body {
                        Body::Inline(message) => message.id,
                        Body::Shared(id, _) => id,
                    };
                    found.push(QueuedId { sid, id, shared: entry.shared.map(u32::from) });
                }
                ControlFlow::Continue(())
            })?;
            if let Some((sid, seq)) = deep {
                next = Some(keys::row_key(sid, seq.max(self.last_seq(sid)?.saturating_sub(MAX_RECENT_IDS))));
            }
        }
        Ok(found)
    }
}

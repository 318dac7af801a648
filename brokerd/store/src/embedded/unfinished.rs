//! Reads unfinished deliveries of sessions from the queue and flight tables, without the messages.

use std::ops::{Bound, ControlFlow, RangeInclusive};

use mqtt::{PacketId, Qos};
use platform::hash::HashMap;

use super::Embedded;
use super::engine::Engine;
use super::keys::{self, Table};
use crate::backend::{QueuedId, Waiting};
use crate::error::StoreError;
use crate::format::{self, InFlight};
use crate::op::Body;
use crate::record::Sid;

#[derive(Debug, Default)]
pub(super) struct UnfinishedDeliveries {
    pub(super) queue: Vec<Waiting>,
    pub(super) received: Vec<PacketId>,
}

impl<E: Engine> Embedded<E> {
    /// Returns the sessions from `first` to `last` that have unfinished deliveries.
    pub(super) fn unfinished_deliveries(
        &self,
        first: Sid,
        last: Sid,
    ) -> Result<HashMap<Sid, UnfinishedDeliveries>, StoreError> {
        let mut found: HashMap<Sid, UnfinishedDeliveries> = HashMap::default();
        let mut sent: HashMap<(Sid, u64), (PacketId, bool)> = HashMap::default();
        let (from, to) = (keys::sent_key(first, 0), keys::received_key(last, u16::MAX));
        self.engine.scan(Table::Flight, (Bound::Included(&from), Bound::Included(&to)), &mut |key, value| {
            let (sid, _) = keys::parse_row(key);
            match key.get(8..).and_then(|key| format::decode_in_flight(key, value, keys::SENT, keys::RECEIVED)) {
                Some(InFlight::Sent { seq, packet_id, is_released }) => {
                    sent.insert((sid, seq), (packet_id, is_released));
                }
                Some(InFlight::Received(id)) => found.entry(sid).or_default().received.push(id),
                None => self.report_corrupt(Table::Flight, key),
            }
            ControlFlow::Continue(())
        })?;
        let (from, to) = (keys::row_key(first, 0), keys::row_key(last, u64::MAX));
        self.engine.scan(Table::Queue, (Bound::Included(&from), Bound::Included(&to)), &mut |key, value| {
            let (sid, seq) = keys::parse_row(key);
            let flight = sent.remove(&(sid, seq));
            match format::entry_header(value) {
                Ok((qos, size, expires_at)) => found.entry(sid).or_default().queue.push(Waiting {
                    seq,
                    qos,
                    size,
                    expires_at,
                    packet_id: flight.map(|(id, _)| id),
                    is_released: false,
                }),
                Err(_) => self.report_corrupt(Table::Queue, key),
            }
            ControlFlow::Continue(())
        })?;
        // The remaining deliveries in flight have no message. If the client sent PUBREC, only PUBREL must follow.
        // Otherwise the message was unreadable, and the delivery is skipped.
        for ((sid, seq), (packet_id, _)) in sent.into_iter().filter(|(_, (_, is_released))| *is_released) {
            let queue = &mut found.entry(sid).or_default().queue;
            let at = queue.partition_point(|waiting| waiting.seq < seq);
            let (qos, packet_id) = (Qos::ExactlyOnce, Some(packet_id));
            queue.insert(at, Waiting { seq, qos, size: 0, expires_at: None, packet_id, is_released: true });
        }
        Ok(found)
    }

    /// Skips unreadable entries, which a fetch reports.
    pub(super) fn scan_queued_ids(&self, sids: &RangeInclusive<Sid>) -> Result<Vec<QueuedId>, StoreError> {
        let mut found = Vec::new();
        let (from, to) = (keys::row_key(*sids.start(), 0), keys::row_key(*sids.end(), u64::MAX));
        self.engine.scan(Table::Queue, (Bound::Included(&from), Bound::Included(&to)), &mut |key, value| {
            if let Ok(entry) = format::decode_entry(value) {
                let id = match entry.body {
                    Body::Inline(message) => message.id,
                    Body::Shared(id, _) => id,
                };
                found.push(QueuedId { sid: keys::parse_row(key).0, id, shared: entry.shared.map(u32::from) });
            }
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }
}

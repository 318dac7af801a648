//! Splits SUBSCRIBE and UNSUBSCRIBE packets with many filters into steps, so that other clients need not wait. The
//! caller decides when each step runs.

use super::packets::with_bridge_options;
use super::{Granted, Outputs, Requested, Session, SessionLimits};
use crate::packet::{Properties, Subscribe, Unsubscribe};
use crate::{PacketId, ReasonCode, codec};

/// Packets with more filters are processed in steps.
pub(super) const MAX_FILTERS_AT_ONCE: usize = 1024;

/// The unprocessed filters of a long SUBSCRIBE or UNSUBSCRIBE.
#[derive(Debug)]
pub struct FilterBatch {
    /// The packet identifier, for the answer.
    pub packet_id: PacketId,
    subscription_id: u32,
    /// The encoded filters.
    filters: Vec<u8>,
    offset: usize,
    /// The reason codes for the UNSUBACK so far.
    codes: Vec<ReasonCode>,
}

impl FilterBatch {
    pub(super) fn new(packet_id: PacketId, subscription_id: Option<u32>, filters: &[u8]) -> Box<Self> {
        let (subscription_id, filters) = (subscription_id.unwrap_or(0), filters.to_vec());
        Box::new(Self { packet_id, subscription_id, filters, offset: 0, codes: Vec::new() })
    }

    /// Whether all filters are processed.
    #[must_use]
    pub const fn is_over(&self) -> bool {
        self.offset >= self.filters.len()
    }
}

impl Session {
    /// Processes up to `most` further filters of a SUBSCRIBE.
    pub fn request_some(&mut self, long: &mut FilterBatch, most: usize, limits: &SessionLimits) -> Vec<Requested> {
        let (packet_id, properties) = (long.packet_id, Properties::default());
        let left = Subscribe { packet_id, subscription_id: None, properties, filters: &long.filters[long.offset..] };
        let is_bridge = self.connection.as_ref().is_some_and(|connection| connection.is_bridge);
        let filters = left.filters().take(most).map(|one| if is_bridge { with_bridge_options(one) } else { one });
        // Each filter has a length of two bytes, its text, and an options byte.
        let taken: usize = left.filters().take(most).map(|one| one.filter.len() + 3).sum();
        let requested = self.subscriptions.request(filters, long.subscription_id, limits);
        long.offset += taken;
        requested
    }

    /// Ends up to `most` further subscriptions of an UNSUBSCRIBE, and returns those that existed. Sends UNSUBACK after
    /// the last one.
    pub fn unsubscribe_some(&mut self, long: &mut FilterBatch, most: usize, out: &mut Outputs) -> Vec<Granted> {
        let (packet_id, properties) = (long.packet_id, Properties::default());
        let left = Unsubscribe { packet_id, properties, filters: &long.filters[long.offset..] };
        let (mut gone, mut taken) = (Vec::new(), 0);
        for filter in left.filters().take(most) {
            taken += filter.len() + 2;
            long.codes.push(self.subscriptions.unsubscribe_one(filter, &mut gone));
        }
        long.offset += taken;
        if let Some(connection) = self.connection.as_ref().filter(|_| long.is_over()) {
            codec::unsuback(&mut out.wire, connection.recipient(), packet_id, &long.codes);
            out.promises |= self.outbound.is_stored;
        }
        gone
    }
}

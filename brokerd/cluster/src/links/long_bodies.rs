//! Requests and answers that exceed a frame. The sender offers such a body, and the receiver fetches it in parts. Other
//! frames pass between the parts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use platform::hash::HashMap;
use proto::peer::{Call, LongBody, PartRequest};

use super::frames::MAX_MESSAGES_FRAME;
use super::requests::PendingRequests;

/// Fits the longest MQTT packet.
pub(crate) const MAX_LONG_BODY: usize = MAX_MESSAGES_FRAME;
const PART_BYTES: usize = 1 << 20;
/// For each peer. Further requests fail like those to a silent peer.
const MAX_OFFERS: usize = 16;

#[derive(Debug)]
struct OfferedBody {
    body: Bytes,
    has_progressed: Arc<AtomicBool>,
}

/// The bodies that one peer may fetch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offers(Arc<Mutex<HashMap<u64, OfferedBody>>>);

impl Offers {
    /// `None` if too many are open.
    pub(crate) fn add(&self, legacy_kind: u32, body: Bytes) -> Option<Offer> {
        let mut bodies = self.0.lock();
        if bodies.len() >= MAX_OFFERS {
            return None;
        }
        // A counter would repeat its ids after a restart.
        let reference = LongBody { id: platform::random(), length: body.len() as u64, legacy_kind };
        let has_progressed = Arc::new(AtomicBool::new(false));
        bodies.insert(reference.id, OfferedBody { body, has_progressed: has_progressed.clone() });
        Some(Offer { offers: self.clone(), reference, has_progressed })
    }

    /// Answers a request for a part. The last part ends the offer.
    pub(crate) fn part(&self, PartRequest { id, offset }: PartRequest) -> Option<Bytes> {
        let mut bodies = self.0.lock();
        let offered = bodies.get(&id)?;
        let length = offered.body.len();
        let start = usize::try_from(offset).ok().filter(|start| *start < length)?;
        let end = length.min(start + PART_BYTES);
        let part = offered.body.slice(start..end);
        offered.has_progressed.store(true, Ordering::Relaxed);
        if end == length {
            bodies.remove(&id);
        }
        Some(part)
    }
}

/// Withdraws the body when it is dropped.
pub(crate) struct Offer {
    offers: Offers,
    reference: LongBody,
    has_progressed: Arc<AtomicBool>,
}

impl Offer {
    pub(crate) const fn reference(&self) -> LongBody {
        self.reference
    }

    /// Whether the peer has fetched a part since the last call.
    pub(crate) fn has_progressed(&self) -> bool {
        self.has_progressed.swap(false, Ordering::Relaxed)
    }

    /// Keeps the offer until the peer has fetched nothing for `deadline`.
    pub(crate) async fn keep(self, deadline: Duration) {
        loop {
            tokio::time::sleep(deadline).await;
            if !self.has_progressed() {
                return;
            }
        }
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        self.offers.0.lock().remove(&self.reference.id);
    }
}

/// The deadline applies to each part, so a slow link only takes longer.
pub(crate) async fn fetch(
    requests: &PendingRequests,
    node: &str,
    LongBody { id, length, .. }: LongBody,
    deadline: Duration,
) -> Option<Bytes> {
    let length = usize::try_from(length).ok().filter(|length| *length <= MAX_LONG_BODY)?;
    let mut body = BytesMut::new();
    while body.len() < length {
        let (request, _) = requests.encode(Call::Part(PartRequest { id, offset: body.len() as u64 }));
        let part = requests.exchange(node, request, deadline, None).await.ok()?;
        if part.refused || part.body.is_empty() {
            return None;
        }
        body.extend_from_slice(&part.body);
    }
    (body.len() == length).then(|| body.freeze())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn part_of(offer: &Offer, offset: usize) -> Option<usize> {
        let request = PartRequest { id: offer.reference.id, offset: offset as u64 };
        offer.offers.part(request).map(|part| part.len())
    }

    #[test]
    fn offer_ends_with_its_last_part() {
        let offer = Offers::default().add(1, vec![0; PART_BYTES + 1].into()).unwrap();
        assert_eq!(part_of(&offer, PART_BYTES + 1), None);
        assert_eq!(part_of(&offer, usize::MAX), None);
        assert!(!offer.has_progressed());
        assert_eq!(part_of(&offer, 0), Some(PART_BYTES));
        assert!(offer.has_progressed());
        assert_eq!(part_of(&offer, PART_BYTES), Some(1));
        assert_eq!(part_of(&offer, 0), None);
    }

    #[tokio::test(start_paused = true)]
    async fn offers_are_bounded_and_expire() {
        let offers = Offers::default();
        let mut open: Vec<Offer> = (0..MAX_OFFERS).map(|_| offers.add(1, "body".into()).unwrap()).collect();
        assert!(offers.add(1, "body".into()).is_none());
        open.pop().unwrap().keep(Duration::from_secs(1)).await;
        assert!(offers.add(1, "body".into()).is_some());
    }
}

//! Messages for so many offline sessions that one commit would stall the node's other clients. The sessions get them a
//! slice at a time, and the publisher's acknowledgement waits for the last slice.
//! docs/contributing/decisions/0057-bulk-work-for-sleeping-devices-is-paced.md

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use brokerd_base::registry::{Service, is_from_outbox, is_sent_once, is_will};
use brokerd_base::router::{OnDelivered, Subscriber};
use mqtt::message::SharedMessage;
use mqtt::{Message, MessageId, Qos};
use platform::simulation::Machine;
use store::FAN_OUT_END;

use crate::worker::sessions::table::Slot;

/// The sessions that share a commit. Their entries take a few milliseconds.
const SLICE_SESSIONS: usize = 512;
/// Beyond this many messages, the oldest goes to all its sessions at once.
const MAX_WAITING: usize = 16;

/// Whether a message may reach its sessions in several commits. Without replicas, QoS 2 messages and wills must share one
/// commit with the change that ends their repetition.
pub(crate) fn may_be_sliced(message: &Message, service: Service) -> bool {
    if is_from_outbox(message.id) || is_will(message.id) {
        return message.qos != Qos::AtMostOnce && service.is_replicated();
    }
    message.qos == Qos::AtLeastOnce && !is_sent_once(message.id)
}

pub(crate) struct Slice {
    pub(crate) message: SharedMessage,
    /// Sorted by session.
    pub(crate) subscribers: Vec<Subscriber>,
    pub(crate) done: Option<Arc<OnDelivered>>,
}

struct FanOut {
    message: SharedMessage,
    /// By session and serial.
    left: BTreeMap<(Slot, u32), Subscriber>,
    /// The sessions with their positions, the next one last. Some may have got the message early.
    order: Vec<(u64, Slot)>,
    done: Option<Arc<OnDelivered>>,
}

impl FanOut {
    fn slice(&self, subscribers: Vec<Subscriber>) -> Slice {
        Slice { message: self.message.clone(), subscribers, done: self.done.clone() }
    }

    fn take(&mut self, slot: Slot) -> impl Iterator<Item = Subscriber> {
        self.left.extract_if((slot, 0)..=(slot, u32::MAX), |_, _| true).map(|(_, one)| one)
    }
}

pub(crate) struct FanOuts {
    /// A message for more offline sessions than this is sliced.
    pub(crate) slice_size: usize,
    waiting: VecDeque<FanOut>,
    /// The batch of the last slice.
    pub(crate) batch: u64,
}

impl FanOuts {
    pub(crate) fn new() -> Self {
        // The simulator has few sessions, and must test both ways.
        let chooses_tiny = |machine: &dyn Machine| machine.random().is_multiple_of(2) && machine.allows_tiny_slices();
        let slices_all = platform::simulation::with(chooses_tiny) == Some(true);
        Self { slice_size: if slices_all { 0 } else { SLICE_SESSIONS }, waiting: VecDeque::new(), batch: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn is_over_limit(&self) -> bool {
        self.waiting.len() > MAX_WAITING
    }

    pub(crate) fn has(&self, id: MessageId) -> bool {
        self.waiting.iter().any(|fan_out| fan_out.message.id == id)
    }

    /// The sessions get the message in the order of their positions.
    pub(crate) fn push(&mut self, Slice { message, subscribers, done }: Slice, position: impl Fn(Slot) -> u64) {
        let mut order: Vec<_> = subscribers.iter().map(|one| Slot(one.session)).map(|it| (position(it), it)).collect();
        order.sort_unstable_by(|one, next| next.cmp(one));
        let left = subscribers.into_iter().map(|one| ((Slot(one.session), one.serial), one)).collect();
        self.waiting.push_back(FanOut { message, left, order, done });
    }

    /// The next sessions of the oldest message, and the position after them. A slice has all subscriptions of its sessions.
    pub(crate) fn pop_slice(&mut self) -> Option<(Slice, u64)> {
        let (oldest, mut subscribers, mut last) = (self.waiting.front_mut()?, Vec::new(), None);
        while let Some((position, slot)) =
            oldest.order.pop_if(|(position, _)| subscribers.len() < self.slice_size.max(1) || last == Some(*position))
        {
            subscribers.extend(oldest.take(slot));
            last = Some(position);
        }
        let next = oldest.order.last().filter(|_| !oldest.left.is_empty()).map(|(position, _)| *position);
        let slice = oldest.slice(subscribers);
        self.waiting.pop_front_if(|_| next.is_none());
        Some((slice, next.unwrap_or(FAN_OUT_END)))
    }

    /// The messages that a session still lacks, in order.
    pub(crate) fn take_for(&mut self, slot: Slot) -> Vec<Slice> {
        let take = |fan_out: &mut FanOut| {
            let own: Vec<_> = fan_out.take(slot).collect();
            (!own.is_empty()).then(|| fan_out.slice(own))
        };
        self.waiting.iter_mut().filter_map(take).collect()
    }
}

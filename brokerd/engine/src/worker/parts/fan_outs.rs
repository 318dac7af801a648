//! Messages for so many offline sessions that one commit would stall the node's other clients. The sessions get them a
//! slice at a time, and the publisher's acknowledgement waits for the last slice.
//! docs/contributing/decisions/0057-bulk-work-for-sleeping-devices-is-paced.md

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use brokerd_base::registry::{is_from_outbox, is_sent_once};
use brokerd_base::router::{OnDelivered, Subscriber};
use mqtt::message::SharedMessage;
use mqtt::{Message, Qos};

use crate::worker::sessions::table::Slot;

/// The sessions that share a commit. Their entries take a few milliseconds.
const SLICE_SESSIONS: usize = 512;
/// Beyond this many messages, the oldest goes to all its sessions at once.
const MAX_WAITING: usize = 16;

/// Whether a message may reach its sessions in several commits. The others are recognized after a failure by a single
/// mark, which all their entries must share a commit with.
pub(crate) fn may_be_sliced(message: &Message) -> bool {
    message.qos == Qos::AtLeastOnce && !is_sent_once(message.id) && !is_from_outbox(message.id)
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
    done: Option<Arc<OnDelivered>>,
}

impl FanOut {
    fn slice(&self, subscribers: Vec<Subscriber>) -> Slice {
        Slice { message: self.message.clone(), subscribers, done: self.done.clone() }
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
        let slices_all = platform::simulation::is_active() && platform::random().is_multiple_of(2);
        Self { slice_size: if slices_all { 0 } else { SLICE_SESSIONS }, waiting: VecDeque::new(), batch: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn is_over_limit(&self) -> bool {
        self.waiting.len() > MAX_WAITING
    }

    pub(crate) fn push(&mut self, Slice { message, subscribers, done }: Slice) {
        let left = subscribers.into_iter().map(|one| ((Slot(one.session), one.serial), one)).collect();
        self.waiting.push_back(FanOut { message, left, done });
    }

    /// The next sessions of the oldest message. A slice has all subscriptions of its sessions.
    pub(crate) fn pop_slice(&mut self) -> Option<Slice> {
        let (oldest, mut subscribers) = (self.waiting.front_mut()?, Vec::<Subscriber>::new());
        while let Some(next) = oldest.left.first_entry()
            && (subscribers.len() < self.slice_size
                || subscribers.last().is_none_or(|last| Slot(last.session) == next.key().0))
        {
            subscribers.push(next.remove());
        }
        let slice = oldest.slice(subscribers);
        self.waiting.pop_front_if(|oldest| oldest.left.is_empty());
        Some(slice)
    }

    /// The messages that a session still lacks, in order.
    pub(crate) fn take_for(&mut self, slot: Slot) -> Vec<Slice> {
        let take = |fan_out: &mut FanOut| {
            let own: Vec<_> =
                fan_out.left.extract_if((slot, 0)..=(slot, u32::MAX), |_, _| true).map(|(_, one)| one).collect();
            (!own.is_empty()).then(|| fan_out.slice(own))
        };
        self.waiting.iter_mut().filter_map(take).collect()
    }
}

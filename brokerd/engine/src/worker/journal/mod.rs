//! Collects the changes of a turn to stored sessions into a batch, and tracks earlier batches. `step/submit` hands them
//! to the store, and `receive/acknowledge` handles the answers.

pub(super) mod batches;
pub(super) mod moves;
pub(super) mod passing;
pub(super) mod records;
pub(super) mod transaction;
pub(super) mod transactions;

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use hashbrown::HashSet;
use store::Op;
use tokio::sync::oneshot;

use self::batches::Ready;
use self::moves::Moves;
use self::transaction::Joint;
use self::transactions::Joints;
use crate::router::OnDelivered;
use crate::worker::sessions::table::SessionHandle;

/// The changes of this turn, and everything that waits for earlier ones.
#[derive(Default)]
pub(super) struct Journal {
    pub(super) ops: Vec<Op>,
    /// Sessions whose records are saved at the end of the turn.
    pub(super) unsaved: HashSet<SessionHandle, foldhash::fast::RandomState>,
    /// Confirmations for deliveries from elsewhere that this turn has performed.
    pub(super) receipts: Vec<Arc<OnDelivered>>,
    /// The numbers of the last created and the last answered batch.
    pub(super) last: u64,
    pub(super) answered: u64,
    /// Whether this turn has QoS 2 changes that must be committed together with those of other workers.
    is_joint: bool,
    /// Shared by all workers. `None` without a store, or with a single worker.
    joints: Option<Arc<Joints>>,
    opened: Option<Arc<Joint>>,
    /// Joints that must reach the store before the next batch.
    pub(super) joined: Vec<Arc<Joint>>,
    /// Batches that wait for their joints, or behind one that the store refused for lack of room. Joints take only as
    /// long as other workers need to read their mail.
    pub(super) ready: VecDeque<Ready>,
    /// Callers that wait until a batch has reached the store.
    waiting: Vec<(u64, oneshot::Sender<()>)>,
    pub(super) has_submitted: bool,
    /// Whether the store refused the first batch in `ready`. The worker tries again once the store has taken operations
    /// from its queue.
    pub(super) is_stuck: bool,
    pub(super) awaits_room: bool,
    /// Whether the store is behind, so that publishers are not read.
    pub(super) is_congested: bool,
    /// Whether the store failed to commit the last batch, or its result is unknown.
    pub(super) has_failed: bool,
    pub(super) outside: VecDeque<(u64, Vec<Weak<OnDelivered>>)>,
    /// Connections with held bytes, by the batch that they wait for.
    pub(super) held: VecDeque<(u64, Vec<SessionHandle>)>,
    pub(super) moves: Moves,
}

impl Journal {
    pub(super) fn new(is_store_shared: bool, joints: Option<Arc<Joints>>) -> Self {
        Self { moves: Moves::new(is_store_shared), joints, ..Self::default() }
    }

    /// The batch that must be committed before output written now may leave.
    pub(super) fn pending(&self) -> Option<u64> {
        (self.last > self.answered).then_some(self.last)
    }

    pub(super) const fn last(&self) -> u64 {
        self.last
    }

    pub(super) const fn has_answered(&self, batch: u64) -> bool {
        self.answered >= batch
    }

    /// Marks the current end of the changes, for [`Self::join`].
    pub(super) const fn mark(&self) -> usize {
        self.ops.len()
    }

    /// Commits the changes since `mark` together with a joint of another worker.
    pub(super) fn join(&mut self, joint: Arc<Joint>, worker: u16, mark: usize) {
        if let Some(joints) = &self.joints {
            joints.join(&joint, worker, transaction::split_added(&mut self.ops, mark, |_| true));
            self.joined.push(joint);
        }
    }

    /// Opens a joint for a QoS 2 publication. This also happens if all receivers are on this worker. The publisher's
    /// next message may have others, and must be stored after this one.
    pub(super) const fn begin_joint(&mut self) {
        self.is_joint = self.joints.is_some();
    }

    /// Moves the changes by QoS 2 publications of this turn into its joint. `by` identifies this node and worker.
    pub(super) fn split_joint(&mut self, by: (u64, u16)) {
        if self.is_joint
            && let Some(joints) = &self.joints
        {
            let joint = self.opened.get_or_insert_with(|| joints.open());
            joint.add(transaction::split_added(&mut self.ops, 0, |id| (id.origin, id.worker) == by));
            self.joined.push(joint.clone());
        }
    }

    pub(super) const fn joint(&self) -> Option<&Arc<Joint>> {
        self.opened.as_ref()
    }

    /// Ends the turn's joint, to which no further workers are invited. Returns whether there was one.
    pub(super) fn close_joint(&mut self, worker: u16) -> bool {
        self.is_joint = false;
        let joint = self.opened.take();
        if let (Some(joints), Some(joint)) = (&self.joints, &joint) {
            joints.join(joint, worker, Vec::new());
        }
        joint.is_some()
    }

    /// Returns a receiver that fires when all current changes have reached the store, or `None` if they have.
    pub(super) fn when_submitted(&mut self) -> Option<oneshot::Receiver<()>> {
        let last = self.ready.back()?.number;
        let (tell, told) = oneshot::channel();
        self.waiting.push((last, tell));
        Some(told)
    }

    pub(super) fn submitted(&mut self, number: u64) {
        for (_, tell) in self.waiting.extract_if(.., |(up_to, _)| *up_to <= number) {
            let _ = tell.send(());
        }
    }

    pub(super) fn hold(&mut self, batch: u64, connection: SessionHandle) {
        match self.held.back_mut() {
            Some((last, held)) if *last == batch => held.push(connection),
            _ => self.held.push_back((batch, vec![connection])),
        }
    }
}

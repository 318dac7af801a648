//! Wills held for clients of other nodes, and when they are due: after their node is down and the delay is over. The
//! executor checks whether the client has returned, and sends them.
//!
//! A will's executor becomes the client's registrar when the client's node fails. A client that connects to another
//! node therefore claims its id at the node that has the will.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{Epoch, LastWill, Loss, Recent, will_id};
use mqtt::MessageId;
use platform::hash::HashMap;
use tokio::time::Instant;

struct StoredWill {
    will: LastWill,
    /// Identifies the run of the node that sent the will.
    instance: u64,
    /// When the will is due, if its client has disconnected.
    due: Option<Instant>,
    /// Whether a claim from another node has ended the session. The delay then no longer applies.
    has_ended: bool,
}

#[derive(Debug)]
pub(super) struct OrphanedWill {
    pub(super) will: LastWill,
    pub(super) owner: Arc<str>,
    pub(super) can_be_cancelled: bool,
}

/// The order in which wills are due. The number distinguishes equal times.
type DueKey = (Instant, u64);

/// How many nodes share the wills of the cluster, and the most that ever did.
#[derive(Clone, Copy, Default)]
struct NodeCount {
    now: usize,
    peak: usize,
}

#[derive(Default)]
pub(super) struct Wills {
    by_owner: HashMap<Arc<str>, HashMap<Arc<str>, StoredWill>>,
    due: BTreeMap<DueKey, OrphanedWill>,
    by_client: HashMap<Arc<str>, DueKey>,
    sequence: u64,
    bytes: usize,
    /// The part of `bytes` that is in `due`.
    due_bytes: usize,
    limit: usize,
    nodes: NodeCount,
    /// Withdrawn wills, which an announcement in progress must not restore.
    withdrawn: Recent<MessageId, ()>,
}

impl Wills {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, ..Self::default() }
    }

    #[cfg(test)]
    pub(super) fn usage(&self) -> (usize, usize) {
        (self.by_owner.values().map(HashMap::len).sum::<usize>() + self.due.len(), self.bytes)
    }

    pub(super) fn set_node_count(&mut self, now: usize) {
        self.nodes = NodeCount { now, peak: self.nodes.peak.max(now) };
    }

    /// The remaining nodes take the share of a lost one. Until its wills are published, these count only beyond the limit.
    fn capacity(&self) -> usize {
        let share = self.limit.saturating_mul(self.nodes.peak).checked_div(self.nodes.now).unwrap_or(self.limit);
        share.saturating_add(self.due_bytes.min(self.limit))
    }

    /// Stores or updates a node's will. Returns false if that would exceed the limit.
    pub(super) fn insert(&mut self, owner: &str, instance: u64, will: LastWill) -> bool {
        let (client_id, epoch) = (will.client_id.clone(), will.epoch);
        if self.withdrawn.get(&will_id(&client_id, epoch)).is_some() {
            return true;
        }
        self.cancel_due(owner, &client_id, epoch);
        let known = self.by_owner.get(owner).and_then(|wills| wills.get(&client_id));
        if known.is_some_and(|held| held.will.epoch > epoch) {
            return true; // a late message about an earlier connection
        }
        let freed = known.map_or(0, |held| held.will.size());
        if self.bytes - freed + will.size() > self.capacity() {
            self.remove(owner, &client_id, epoch); // the will that it replaces is void in any case
            return false;
        }
        self.bytes = self.bytes - freed + will.size();
        let due = will.due_in.map(|left| Instant::now() + left);
        let held = StoredWill { will, instance, due, has_ended: false };
        match self.by_owner.get_mut(owner) {
            Some(wills) => drop(wills.insert(client_id, held)),
            None => drop(self.by_owner.insert(owner.into(), HashMap::from_iter([(client_id, held)]))),
        }
        true
    }

    /// A node that seemed to have failed still has the client, so its will is not due.
    fn cancel_due(&mut self, owner: &str, client_id: &str, epoch: Epoch) {
        self.remove_due_if(client_id, |orphan| orphan.will.epoch <= epoch && &*orphan.owner == owner);
    }

    pub(super) fn withdraw(&mut self, owner: &str, client_id: &str, epoch: Epoch) {
        self.withdrawn.note(will_id(client_id, epoch), ());
        self.cancel_due(owner, client_id, epoch);
        self.remove(owner, client_id, epoch);
    }

    fn remove(&mut self, owner: &str, client_id: &str, up_to: Epoch) {
        let Some(wills) = self.by_owner.get_mut(owner) else { return };
        if wills.get(client_id).is_some_and(|held| held.will.epoch <= up_to) {
            let held = wills.remove(client_id);
            self.bytes -= held.map_or(0, |held| held.will.size());
        }
        if wills.is_empty() {
            self.by_owner.remove(owner);
        }
    }

    pub(super) fn withdraw_all(&mut self, owner: &str) {
        let wills = self.by_owner.remove(owner).unwrap_or_default();
        self.bytes -= wills.values().map(|held| held.will.size()).sum::<usize>();
    }

    /// Drops all wills after this node has left. Other nodes send them.
    pub(super) fn clear(&mut self) {
        *self = Self { nodes: self.nodes, ..Self::new(self.limit) };
    }

    pub(super) fn on_owner_lost(&mut self, owner: &str) {
        let Some((owner, wills)) = self.by_owner.remove_entry(owner) else { return };
        if !wills.is_empty() {
            tracing::debug!(node = &*owner, count = wills.len(), "the wills of a lost node are due");
        }
        wills.into_values().for_each(|held| self.schedule(&owner, held));
    }

    /// Handles a completed announcement of a node. Wills from earlier starts of this node become due.
    pub(super) fn on_announced(&mut self, owner: &str, instance: u64) {
        let Some((name, mut wills)) = self.by_owner.remove_entry(owner) else { return };
        wills.extract_if(|_, held| held.instance != instance).for_each(|(_, held)| self.schedule(&name, held));
        if !wills.is_empty() {
            self.by_owner.insert(name, wills);
        }
    }

    fn schedule(&mut self, owner: &Arc<str>, held: StoredWill) {
        let StoredWill { will, due, has_ended, .. } = held;
        let delay = if has_ended { Duration::ZERO } else { will.delay() };
        let now = Instant::now();
        self.sequence += 1;
        let turn = (due.unwrap_or(now + delay).max(now), self.sequence);
        let can_be_cancelled = !delay.is_zero();
        self.due_bytes += will.size();
        self.by_client.insert(will.client_id.clone(), turn);
        self.due.insert(turn, OrphanedWill { will, owner: owner.clone(), can_be_cancelled });
    }

    fn remove_due(&mut self, turn: DueKey) -> Option<OrphanedWill> {
        let orphan = self.due.remove(&turn)?;
        self.bytes -= orphan.will.size();
        self.due_bytes -= orphan.will.size();
        if self.by_client.get(&orphan.will.client_id) == Some(&turn) {
            self.by_client.remove(&orphan.will.client_id);
        }
        Some(orphan)
    }

    fn remove_due_if(&mut self, client_id: &str, matches: impl Fn(&OrphanedWill) -> bool) -> Option<OrphanedWill> {
        let turn = *self.by_client.get(client_id)?;
        if matches(self.due.get(&turn)?) { self.remove_due(turn) } else { None }
    }

    /// Applies a granted claim. Returns whether it cancels a will. Only a will with a delay can be cancelled. A clean
    /// start ends the old session and thus does not cancel the will (5.0 section 3.1.3.2.2).
    pub(super) fn on_claim(&mut self, client_id: &str, epoch: Epoch, is_clean: bool) -> bool {
        if is_clean {
            let held = self.by_owner.values_mut().filter_map(|wills| wills.get_mut(client_id));
            held.filter(|held| held.will.epoch < epoch).for_each(|held| {
                held.has_ended = true;
                held.due = None;
            });
        }
        let is_void = |orphan: &OrphanedWill| orphan.will.epoch < epoch && orphan.can_be_cancelled;
        !is_clean && self.remove_due_if(client_id, is_void).is_some()
    }

    /// Takes the wills to send before a client is admitted. These belong to failed nodes. If the client's last node is
    /// silent, they include the wills held here for it.
    pub(super) fn take_for_client(&mut self, client_id: &Arc<str>, loss: Loss, is_owner_silent: bool) -> Vec<LastWill> {
        let (mut called, is_clean) = (Vec::new(), loss.is_clean);
        let is_orphan_due =
            |orphan: &OrphanedWill| orphan.will.epoch < loss.epoch && (is_clean || !orphan.can_be_cancelled);
        called.extend(self.remove_due_if(client_id, is_orphan_due).map(|orphan| orphan.will));
        if is_owner_silent {
            let is_due = |held: &StoredWill| held.will.epoch < loss.epoch && (is_clean || held.will.delay().is_zero());
            for wills in self.by_owner.values_mut() {
                let held = wills.get(client_id).is_some_and(is_due).then(|| wills.remove(client_id)).flatten();
                called.extend(held.map(|held| held.will).inspect(|will| self.bytes -= will.size()));
            }
            self.by_owner.retain(|_, wills| !wills.is_empty());
        }
        called.iter().for_each(|will| self.withdrawn.note(will_id(client_id, will.epoch), ()));
        called
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.first_key_value().map(|((at, _), _)| *at)
    }

    pub(super) fn take_due(&mut self) -> Option<OrphanedWill> {
        let turn = *self.due.first_key_value()?.0;
        if turn.0 <= Instant::now() { self.remove_due(turn) } else { None }
    }

    /// Drops wills of live nodes that another node must hold now.
    pub(super) fn sweep(&mut self, is_ours: impl Fn(&str, &str) -> bool) {
        for (owner, wills) in &mut self.by_owner {
            for (_, held) in wills.extract_if(|id, _| !is_ours(owner, id)) {
                self.bytes -= held.will.size();
            }
        }
        self.by_owner.retain(|_, wills| !wills.is_empty());
    }
}

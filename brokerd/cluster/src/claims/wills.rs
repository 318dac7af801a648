//! Wills held for clients of other nodes, and when they are due: after their node is down and the delay is over. The
//! executor checks whether the client has returned, and sends them.
//!
//! A will's executor becomes the client's registrar when the client's node fails. A client that connects to another
//! node therefore claims its id at the node that has the will.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Epoch, LastWill, Loss, Recent, will_id};
use mqtt::MessageId;
use platform::hash::HashMap;
use tokio::time::Instant;

use super::view::View;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Owner,
    /// A departing executor. The copy stands in until the owner has announced its wills again.
    Copy,
    /// Like `Copy`, but the owner has failed.
    FailedOwner,
    /// This node, before it lost its quorum. The client may have reconnected unnoticed since.
    Suspended,
}

/// Wills of one owner, for their next executors.
pub(super) struct WillCopies {
    pub(super) owner: Arc<str>,
    pub(super) instance: u64,
    pub(super) are_due: bool,
    pub(super) wills: Vec<LastWill>,
}

struct StoredWill {
    will: LastWill,
    source: Source,
    /// Identifies the run of the node that sent the will.
    instance: u64,
    /// When the will is due, if its client has disconnected.
    due: Option<Instant>,
    /// Whether a claim from another node has ended the session. The delay then no longer applies.
    has_ended: bool,
}

#[derive(Debug)]
pub(super) struct OrphanedWill {
    /// The start of its owner, or 0.
    instance: u64,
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
    /// The nodes that have handed wills over and are still in the view, each with its instance.
    departing: HashMap<String, u64>,
    /// The wills from before the loss of the quorum. Only a majority can tell whether their owners have failed.
    suspended: Option<Box<Self>>,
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
        let remaining = self.nodes.now.saturating_sub(self.departing.len());
        let share = self.limit.saturating_mul(self.nodes.peak).checked_div(remaining).unwrap_or(self.limit);
        share.saturating_add(self.due_bytes.min(self.limit))
    }

    /// Stores or updates a node's will. Returns false if that would exceed the limit.
    pub(super) fn insert(&mut self, owner: &str, instance: u64, will: LastWill, source: Source) -> bool {
        let (client_id, epoch) = (will.client_id.clone(), will.epoch);
        if self.withdrawn.get(&will_id(&client_id, epoch)).is_some() {
            return true;
        }
        self.cancel_due(owner, &client_id, epoch);
        let known = self.by_owner.get(owner).and_then(|wills| wills.get(&client_id));
        if known.is_some_and(|held| held.will.epoch > epoch) {
            return true; // a late message about an earlier connection
        }
        let is_confirmed = known.is_some_and(|held| held.will.epoch == epoch && held.source == Source::Owner);
        if is_confirmed && source != Source::Owner {
            return true;
        }
        if known.is_some() {
            self.remove(owner, &client_id, epoch); // the will that it replaces is void in any case
        }
        if self.bytes + will.size() > self.capacity() {
            return false;
        }
        self.bytes += will.size();
        let due = will.due_in.map(|left| Instant::now() + left);
        let held = StoredWill { will, source, instance, due, has_ended: false };
        if source == Source::FailedOwner {
            self.schedule(&owner.into(), held);
            return true;
        }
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
        if let Some(suspended) = &mut self.suspended {
            suspended.withdraw(owner, client_id, epoch);
        }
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
        if let Some(suspended) = &mut self.suspended {
            suspended.withdraw_all(owner);
        }
    }

    pub(super) fn add_departing(&mut self, node: &str, instance: u64) {
        self.departing.insert(node.to_owned(), instance);
    }

    pub(super) fn copies(&self) -> Vec<WillCopies> {
        let now = Instant::now();
        let copy = |will: &LastWill, due: Option<Instant>, has_ended: bool| LastWill {
            due_in: due.map(|at| at.saturating_duration_since(now)),
            session_expiry: if has_ended { 0 } else { will.session_expiry },
            ..will.clone()
        };
        // Due wills have no instance. They come first, because no other node has them.
        let mut groups: BTreeMap<(Option<u64>, &Arc<str>), Vec<LastWill>> = BTreeMap::new();
        for ((at, _), orphan) in self.suspended.iter().flat_map(|suspended| &suspended.due).chain(&self.due) {
            let will = copy(&orphan.will, Some(*at), !orphan.can_be_cancelled);
            groups.entry((None, &orphan.owner)).or_default().push(will);
        }
        for (owner, wills) in &self.by_owner {
            for held in wills.values() {
                groups.entry((Some(held.instance), owner)).or_default().push(copy(
                    &held.will,
                    held.due,
                    held.has_ended,
                ));
            }
        }
        let groups = groups.into_iter().map(|((instance, owner), wills)| WillCopies {
            owner: owner.clone(),
            instance: instance.unwrap_or(0),
            are_due: instance.is_none(),
            wills,
        });
        groups.collect()
    }

    /// Sets all wills aside, because this node has lost its quorum.
    pub(super) fn suspend(&mut self) {
        let empty = Self { nodes: self.nodes, ..Self::new(self.limit) };
        self.suspended = Some(Box::new(std::mem::replace(self, empty)));
    }

    pub(super) fn keep_only_due(&mut self) {
        self.by_owner.clear();
        self.bytes = self.due_bytes;
        if let Some(suspended) = &mut self.suspended {
            suspended.keep_only_due();
        }
    }

    /// Ends a suspension. The wills of owners outside `view` are due. Returns the other owners.
    pub(super) fn resume(&mut self, view: &View) -> Vec<Arc<str>> {
        let mut members = Vec::new();
        let copies = self.suspended.take().map(|suspended| suspended.copies()).unwrap_or_default();
        for WillCopies { owner, instance, are_due, wills } in copies {
            for will in wills {
                let source = if are_due { Source::FailedOwner } else { Source::Suspended };
                if !self.insert(&owner, instance, will, source) {
                    Counter::WillsRefused.count_in_process(1);
                }
            }
            if !view.contains(&owner) {
                self.on_owner_lost(&owner);
            } else if !are_due {
                members.push(owner);
            }
        }
        members
    }

    /// Drops all wills after this node has left. Other nodes send them.
    pub(super) fn clear(&mut self) {
        *self = Self { nodes: self.nodes, ..Self::new(self.limit) };
    }

    pub(super) fn on_owner_lost(&mut self, owner: &str) {
        self.departing.remove(owner);
        let Some((owner, wills)) = self.by_owner.remove_entry(owner) else { return };
        if !wills.is_empty() {
            tracing::debug!(node = &*owner, count = wills.len(), "the wills of a lost node are due");
        }
        wills.into_values().for_each(|held| self.schedule(&owner, held));
    }

    /// Handles a completed announcement of a node. Wills from earlier starts of this node become due.
    pub(super) fn on_announced(&mut self, owner: &str, instance: u64) {
        self.departing.retain(|node, departed| node != owner || *departed == instance);
        let Some((name, mut wills)) = self.by_owner.remove_entry(owner) else { return };
        wills.extract_if(|_, held| held.instance != instance).for_each(|(_, held)| self.schedule(&name, held));
        if !wills.is_empty() {
            self.by_owner.insert(name, wills);
        }
    }

    fn schedule(&mut self, owner: &Arc<str>, held: StoredWill) {
        let StoredWill { will, source, instance, due, has_ended } = held;
        let delay = if has_ended { Duration::ZERO } else { will.delay() };
        let now = Instant::now();
        self.sequence += 1;
        let turn = (due.unwrap_or(now + delay).max(now), self.sequence);
        let can_be_cancelled = !delay.is_zero() || source == Source::Suspended;
        self.due_bytes += will.size();
        self.by_client.insert(will.client_id.clone(), turn);
        self.due.insert(turn, OrphanedWill { instance, will, owner: owner.clone(), can_be_cancelled });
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

    /// Takes the will that `next` would replace, if an earlier start of its owner has left it. No other node sends it.
    pub(super) fn take_of_earlier_start(&mut self, owner: &str, instance: u64, next: &LastWill) -> Option<LastWill> {
        if next.due_in.is_some() {
            return None; // it has no connection, so the owner has restored the session with that will
        }
        let id = &next.client_id;
        let is_due = |will: &LastWill, of: u64| of != instance && will.epoch < next.epoch && will.delay().is_zero();
        let held = self.by_owner.get(owner).and_then(|wills| wills.get(id));
        let will = match held.filter(|held| is_due(&held.will, held.instance) && held.source != Source::Suspended) {
            Some(held) => held.will.clone(),
            None => {
                let matches =
                    |it: &OrphanedWill| &*it.owner == owner && !it.can_be_cancelled && is_due(&it.will, it.instance);
                self.remove_due_if(id, matches)?.will
            }
        };
        self.withdraw(owner, id, will.epoch);
        Some(will)
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.first_key_value().map(|((at, _), _)| *at)
    }

    pub(super) fn take_due(&mut self) -> Option<OrphanedWill> {
        let turn = *self.due.first_key_value()?.0;
        if turn.0 <= Instant::now() { self.remove_due(turn) } else { None }
    }

    /// The nodes in `view` that must hold some of the wills that `node` has.
    pub(super) fn other_executors<'v>(&self, view: &'v View, node: &str) -> BTreeSet<&'v str> {
        let mut executors = BTreeSet::new();
        for (owner, wills) in self.by_owner.iter().filter(|(owner, _)| view.contains(owner)) {
            executors.extend(wills.keys().filter_map(|id| view.will_sender(owner, id)).filter(|name| *name != node));
        }
        executors
    }

    /// Drops wills of live nodes that another node must hold now, and those that their owners have not confirmed.
    pub(super) fn sweep(&mut self, is_ours: impl Fn(&str, &str) -> bool) {
        for (owner, wills) in &mut self.by_owner {
            let stays = |id: &str, held: &StoredWill| match held.source {
                Source::Owner => is_ours(owner, id),
                Source::Copy | Source::FailedOwner => !self.departing.is_empty(),
                Source::Suspended => false,
            };
            for (_, held) in wills.extract_if(|id, held| !stays(id, held)) {
                self.bytes -= held.will.size();
            }
        }
        self.by_owner.retain(|_, wills| !wills.is_empty());
    }
}

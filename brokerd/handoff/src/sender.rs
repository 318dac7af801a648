//! Sends the local store to its replica node, and chooses that node. Acknowledgements start waiting for a replica
//! before a view names it, and stop once no view can name it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::peer::Call;
use store::RowChunk;
use store::legacy::Form;
use tokio::time::{Instant, sleep, timeout};

use super::node::{Handoff, Replication, Role, State};
use super::timeouts;
use super::view::{Member, Replica, View, new_id};
use super::wire::ChunkResponse;
use proto::peer::ChunkRequest;

/// Why a replica is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DropReason {
    /// Its node, or this one, is no longer a member.
    Gone,
    /// Its node is missing a chunk, or a node in another zone has joined.
    Replaced,
    /// Its node cannot write it, or its disk hangs.
    Failed,
}

/// Nodes that could not write a replica: until when each is skipped, and for how long.
type Backoffs = BTreeMap<String, (Instant, Duration)>;

impl Handoff {
    pub(super) async fn replicate(self: Arc<Self>) {
        let (mut unfit, mut count) = (Backoffs::new(), 0_u64);
        loop {
            let choose = |state: &State| {
                let view = state.saved.view.as_ref().filter(|view| {
                    state.role == Role::Member && view.is_settled() && state.round.served == view.round
                        || state.is_importing
                });
                let choice = view
                    .and_then(|view| Some((self.own_member(view)?.clone(), self.choose_target(view, &unfit)?.clone())));
                self.outgoing.explain(self.why_no_replica(state, &unfit));
                choice
            };
            let Ok((own, target)) = timeout(*timeouts::REPLICA_BACKOFF.start(), self.wait_for(choose)).await else {
                continue;
            };
            count += 1;
            let id = new_id(&own.name, own.generation, format_args!("replica/{count}"));
            let replica = Replica { node: target.name.clone(), id };
            tracing::info!(holder = target.name, "copying the sessions of this node to their replica");
            let contact = self.parts.network.contacts().into_iter().find(|contact| contact.name == target.name);
            self.outgoing.start(contact.map_or(Form::Legacy, |contact| contact.form));
            self.state.lock().is_copying = !unfit.contains_key(&target.name);
            if !unfit.contains_key(&target.name) {
                self.outgoing.explain(format!("the replica is being sent to `{}`", target.name));
            }
            let ended = tokio::select! {
                biased;
                ended = self.wait_for(|state| self.drop_reason(state, &own, &target, &unfit)) => ended,
                ended = self.send(&own, &replica) => ended,
            };
            self.state.lock().is_copying = false;
            self.drop_replica(&own, &replica).await;
            unfit.retain(|_, (until, _)| Instant::now() < *until + *timeouts::REPLICA_BACKOFF.end());
            if ended == DropReason::Failed {
                if let Some(count) = self.logs.send_replica.record() {
                    tracing::warn!(count, holder = target.name, "a node accepts no replica of this node's sessions");
                }
                let pause = unfit.get(&target.name).map_or(*timeouts::REPLICA_BACKOFF.start(), |(_, pause)| {
                    (*pause * 2).min(*timeouts::REPLICA_BACKOFF.end())
                });
                unfit.insert(target.name, (Instant::now() + pause, pause));
            }
        }
    }

    /// A member in another zone comes first, then one with another IP address.
    fn choose_target<'v>(&self, view: &'v View, unfit: &Backoffs) -> Option<&'v Member> {
        let contacts = self.parts.network.contacts();
        let is_fit = |member: &Member| unfit.get(&member.name).is_none_or(|(until, _)| *until <= Instant::now());
        let is_beside =
            |member: &Member| contacts.iter().any(|contact| contact.name == member.name && contact.ip == self.parts.ip);
        view.replica_node(self.name(), |it| is_fit(it).then(|| (it.zone == self.parts.zone, is_beside(it))))
    }

    fn why_no_replica(&self, state: &State, unfit: &Backoffs) -> String {
        match unfit.keys().next() {
            _ if state.role == Role::Unreplicated => {
                "other nodes are down, or need this version and `persistence.replicas = 1`".to_owned()
            }
            Some(node) => format!("`{node}` cannot write it: free some space on its disk, and read its log"),
            None if self.parts.network.contacts().is_empty() => String::new(), // a single node needs none
            None if state.service.is_serving() || state.links.0.is_empty() => "no other node is up".to_owned(),
            None => "the nodes have not agreed on a view yet".to_owned(),
        }
    }

    fn drop_reason(&self, state: &State, own: &Member, target: &Member, unfit: &Backoffs) -> Option<DropReason> {
        let view = state.view_as_member();
        let has =
            |member: &Member| view.is_some_and(|view| view.find_process(&member.name, member.generation).is_some());
        let Some(view) = view.filter(|_| has(own) && has(target)) else { return Some(DropReason::Gone) };
        let is_better = |other: &Member| other.zone != own.zone && !unfit.contains_key(&other.name);
        (target.zone == own.zone && view.is_settled() && view.members.iter().any(is_better))
            .then_some(DropReason::Replaced)
    }

    async fn send(&self, own: &Member, replica: &Replica) -> DropReason {
        let mut is_in_sync = false;
        loop {
            let piece = self.outgoing.next().await;
            let up_to = match self.send_chunk(own, replica, &piece).await {
                Ok(up_to) => up_to,
                Err(ended) => return ended,
            };
            self.outgoing.acked(up_to);
            // All later chunks are marked as whole too, and each update wakes every task of this crate.
            if piece.is_whole && !std::mem::replace(&mut is_in_sync, true) {
                self.update(|state| {
                    state.is_copying = false;
                    state.replication = Replication::InSync { replica: replica.clone(), reported: None }
                });
                self.outgoing.explain(String::new());
            }
        }
    }

    /// Sends a chunk until the replica node has it. Only a view change stops the retries to a node without a link.
    async fn send_chunk(&self, own: &Member, replica: &Replica, piece: &RowChunk) -> Result<u64, DropReason> {
        let RowChunk { at, rows, ends, is_whole } = piece.clone();
        let wall = self.parts.time.read().wall;
        let Member { store, generation, .. } = *own;
        let request = ChunkRequest { store, replica: replica.id, generation, at, rows, ends, is_whole, wall };
        let request = Call::ReplicaChunk(request);
        let limit = if at == 0 { self.parts.timeouts.first_chunk() } else { self.parts.timeouts.chunk() };
        let mut ignored_for = Duration::ZERO;
        loop {
            let sent_at = Instant::now();
            let answer = self.parts.network.ask(&replica.node, request.clone(), timeouts::REQUEST_TIMEOUT).await;
            match answer.and_then(|answer| prost::Message::decode(answer).ok()) {
                Some(ChunkResponse { up_to: Some(up_to), .. }) => return Ok(up_to),
                Some(ChunkResponse { has_failed: true, .. }) => return Err(DropReason::Failed),
                Some(ChunkResponse { is_missing: true, .. }) => return Err(DropReason::Replaced),
                _ => sleep(timeouts::TICK).await,
            }
            let is_linked = self.state.lock().links.0.iter().any(|(name, _)| *name == replica.node);
            // An attempt takes longer only if this node was suspended.
            let waited = sent_at.elapsed().min(timeouts::REQUEST_TIMEOUT);
            ignored_for = if is_linked { ignored_for + waited } else { Duration::ZERO };
            if at == 0 && is_linked {
                self.progress.advance(); // a step may wait for this chunk, and this node is not the cause
            }
            if ignored_for >= limit {
                return Err(DropReason::Failed);
            }
        }
    }

    /// Releases the acknowledgements that wait for a replica, once no failover can use it.
    async fn drop_replica(&self, own: &Member, replica: &Replica) {
        let reported = self.update(|state| {
            let reported = if let Replication::InSync { reported, .. } = state.replication { reported } else { None };
            state.replication = Replication::Dropping { replica: replica.clone(), reported };
            reported
        });
        let is_dropped = |state: &State| {
            let view = state.view_as_member().filter(|view| view.find_process(&own.name, own.generation).is_some());
            let Some(view) = view else { return Some(false) };
            let is_named = view.store(own.store).is_some_and(|store| store.replica.as_ref() == Some(replica));
            (!is_named && reported < Some(view.number)).then_some(true)
        };
        let is_owner = self.wait_for(is_dropped).await;
        self.update(|state| {
            if !is_owner {
                // Another node may have imported the replica, which lacks these changes.
                self.suspend_replica(state, true);
            }
            self.outgoing.stop();
            state.replication = Replication::None;
        });
    }
}

//! Passes requests from other nodes to their handlers, and claims to other nodes. Does not interpret them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_base::legacy;
use brokerd_base::legacy::Form;
use brokerd_base::registry::{Boxed, LocalSessions, Service};
use bytes::Bytes;
use proto::peer::{Call, Request, Response};
use tokio::time::Instant;

use super::retained;
use crate::links::frames::MAX_BODY;
use crate::links::{long_bodies, storm};
use crate::members::core::Core;
use crate::members::handlers::Handlers;
use crate::members::peer::Peer;
use crate::{AskError, claims};

/// Answers a request within its deadline. Declines it if it is unknown or has no handler. Refuses it if the deadline
/// passes, or if the answer is too long for a link. Also returns [`storm::may_wait`].
pub(crate) async fn dispatch(handlers: Handlers, core: &Core, peer: &Peer, request: Request) -> (Response, bool) {
    let empty = Response { id: request.id, ..Response::default() };
    let (refused, declined) = (
        || Response { refused: true, ..empty.clone() },
        || Response { refused: true, declined: true, ..empty.clone() },
    );
    let (deadline, requests) = (Duration::from_millis(request.deadline_ms.into()), &peer.pending_requests);
    let mut decoded = legacy::decode_call(request.legacy_kind, request.body);
    if let Some((Call::Long(long), _)) = decoded {
        let fetched = Box::pin(long_bodies::fetch(requests, &peer.name, long, deadline)).await;
        decoded = fetched.and_then(|body| legacy::decode_call(long.legacy_kind, body));
    }
    let Some((call, answer)) = decoded else { return (declined(), false) };
    let may_wait = storm::may_wait(&call);
    let work = async {
        if let Call::Claims(_) = call {
            return handlers.claims.upgrade()?.answer(&peer.name, call).await;
        }
        // Boxed, because each of the many claims has a task of this size.
        Box::pin(answer_other(&handlers, core, peer, call, answer.form)).await
    };
    let response = match tokio::time::timeout(deadline, work).await.map(|body| answer.encode(body)) {
        Ok(Some(body)) if body.len() <= MAX_BODY => Response { body, ..empty.clone() },
        Ok(Some(body)) if requests.fits(&peer.name, body.len()) => {
            requests.offers.add(0, body).map_or_else(refused, |offer| {
                let response = Response { long: Some(offer.reference()), ..empty.clone() };
                tokio::spawn(brokerd_base::boxed(offer.keep(deadline)));
                legacy::downgrade_response(response, answer.form)
            })
        }
        Ok(None) => declined(),
        Ok(Some(_)) | Err(_) => refused(),
    };
    (response, may_wait)
}

async fn answer_other(handlers: &Handlers, core: &Core, peer: &Peer, call: Call, form: Form) -> Option<Bytes> {
    match call {
        Call::Admin(_) | Call::Query(_) => handlers.admin.as_ref()?.answer(call).await,
        Call::Claims(_) | Call::SessionBatch(_) | Call::Wills(_) | Call::SharedBarrier(_) => {
            handlers.claims.upgrade()?.answer(&peer.name, call).await
        }
        Call::Users(_) | Call::Rules(_) | Call::Settings(_) => handlers.tables.as_ref()?.answer(call).await,
        Call::ViewControl(_)
        | Call::Raft(_)
        | Call::ReplicaChunk(_)
        | Call::DuplicateCheck(_)
        | Call::Replay(_)
        | Call::ReplicaFilters(_)
        | Call::ClientFilter(_) => handlers.handoff.as_ref()?.answer(call).await,
        Call::Queue(request) => {
            let answer = core.local_sessions()?.answer_about_queue(request).await?;
            Some(prost::Message::encode_to_vec(&answer).into())
        }
        Call::Handover(_) => handlers.handover.as_ref()?.answer(call).await,
        Call::Retained(ask) => retained::answer(core, peer, ask, form).await,
        Call::Rematch(forward) => Some(core.on_rematch(forward).await),
        Call::PartitionLog(request) => super::partition::handle_read(core, peer, request, form),
        Call::Roster(report) => Some(super::roster::answer(core, report)),
        Call::BacklogStored(and_log) => Some(super::unstored::answer(core, peer, and_log).await),
        Call::DiskFull(_) => Some(super::full_disk::answer(peer)),
        Call::StopStage(_) => Some(super::last_wills::answer(core)),
        Call::Part(request) => peer.pending_requests.offers.part(request),
        Call::Long(_) => None,
    }
}

/// The longest time that a move waits for a failed link. It leaves the client half of the default `mqtt.connect_timeout`.
const RELINK_TIMEOUT: Duration = Duration::from_secs(5);
/// The new process of a peer makes the former one count as down, a moment before it connects itself.
const RESTART_GRACE: Duration = Duration::from_secs(1);

pub(crate) struct ClaimLinks(pub(crate) Weak<Core>);

impl claims::Peers for ClaimLinks {
    fn request(&self, node: &str, call: Call, deadline: Duration) -> Boxed<'_, Result<Bytes, AskError>> {
        let (peer, node) = (self.0.upgrade().and_then(|core| core.peer(node)), node.to_owned());
        Box::pin(async move {
            match peer {
                Some(peer) => peer.pending_requests.request(&node, call, deadline).await,
                None => Err(AskError::NotUp(node)),
            }
        })
    }

    fn strain(&self) -> Duration {
        self.0.upgrade().map_or(Duration::ZERO, |core| core.request_grace())
    }

    fn is_linked(&self, node: &str) -> bool {
        let peer = self.0.upgrade().and_then(|core| core.peer(node));
        peer.is_some_and(|peer| peer.is_linked())
    }

    fn has_segments(&self, node: &str) -> bool {
        let peer = self.0.upgrade().and_then(|core| core.peer(node));
        peer.is_some_and(|peer| peer.is_linked() && peer.pending_requests.form().has_segments())
    }

    fn possible_subscribers(&self, filter: &str) -> Vec<String> {
        let Some(core) = self.0.upgrade() else { return Vec::new() };
        let (_, subscribed) = core.parts.index.holders(filter);
        let peers = core.all_peers();
        let possible = peers.iter().filter(|peer| may_have_subscriber(&core, peer, subscribed.contains(peer.slot)));
        possible.map(|peer| peer.name.to_string()).collect()
    }

    fn note_storm(&self) {
        if let Some(core) = self.0.upgrade() {
            core.storm.extend(Instant::now());
        }
    }

    fn is_silent(&self, node: &str) -> bool {
        let Some(core) = self.0.upgrade() else { return true };
        core.peer(node).is_none_or(|peer| core.silence(&peer) > core.parts.settings.peer_timeout / 2)
    }

    fn may_answer(&self, node: &str) -> bool {
        let Some(core) = self.0.upgrade() else { return false };
        let may_wait = !core.local.lock().stops_soon;
        core.peer(node).is_some_and(|peer| {
            let status = peer.status.lock();
            let is_brief = |since: Instant| may_wait && since.elapsed() < RELINK_TIMEOUT && status.down_since.is_none();
            status.unlinked_since.is_none_or(|since| is_brief(since) && status.is_partitioned(node))
        })
    }

    fn is_partitioned(&self) -> bool {
        self.0.upgrade().is_some_and(|core| core.all_peers().iter().any(|peer| core.is_partitioned_from(peer)))
    }

    fn is_draining(&self) -> bool {
        self.0.upgrade().is_some_and(|core| core.local.lock().is_draining)
    }

    fn has_ended(&self, node: &str) -> bool {
        self.0.upgrade().and_then(|core| core.peer(node)).is_some_and(|peer| peer.status.lock().has_ended())
    }

    fn is_down(&self, node: &str) -> bool {
        self.0.upgrade().and_then(|core| core.peer(node)).is_some_and(|peer| peer.status.lock().down_since.is_some())
    }

    fn may_return(&self) -> bool {
        self.0.upgrade().is_some_and(|core| {
            if core.is_replicated() {
                return core.service_state() != Service::Serving;
            }
            let is_down = |peer: &Arc<Peer>| peer.status.lock().down_since.is_some();
            core.all_peers().iter().any(|peer| is_down(peer) && !core.is_down_long_term(&peer.name))
        })
    }

    fn drained(&self, node: &str) -> Boxed<'_, ()> {
        const POLL_INTERVAL: Duration = Duration::from_millis(2);
        let Some(core) = self.0.upgrade() else { return Box::pin(std::future::ready(())) };
        let Some(peer) = core.peer(node) else { return Box::pin(std::future::ready(())) };
        core.partition_log.record_move(Instant::now());
        let mark = core.hot.with_queue(peer.slot, |queue| queue.position()).0;
        Box::pin(async move {
            while !core.hot.with_queue(peer.slot, |queue| queue.is_acked_up_to(mark)).0 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }
}

/// A node that stays down keeps no filter. Otherwise its own clients could not subscribe on another node.
fn may_have_subscriber(core: &Core, peer: &Peer, has_route: bool) -> bool {
    let (down_since, generation) = {
        let status = peer.status.lock();
        (status.down_since, status.generation)
    };
    if down_since.is_some() && core.is_reached_by_others(&peer.name, generation) {
        return true;
    }
    // Its routes are from before this link.
    if peer.is_linked() && !peer.lease.lock().has_begun() {
        return true;
    }
    // A failed peer counts as up until its failover has ended.
    let is_up = core.hot.up_peers().contains(peer.slot);
    let may_be_restarting = core.hot.peers_expected_back().contains(peer.slot)
        && down_since.is_none_or(|since| since.elapsed() < RESTART_GRACE);
    has_route && (is_up || may_be_restarting)
}

impl Core {
    /// The sessions of this node. `None` until the workers have started.
    pub(crate) fn local_sessions(&self) -> Option<Arc<dyn LocalSessions>> {
        self.handlers.read().claims.upgrade()?.local_sessions()
    }

    /// Reports that a peer was silent.
    pub(crate) fn record_silence(&self, peer: &Peer) {
        if let Some(claims) = self.handlers.read().claims.upgrade() {
            claims.record_silence_of(&peer.name);
        }
    }

    /// Reports that a request arrived after its deadline.
    pub(crate) fn record_missed_deadline(&self, request: &Request) {
        if let Some((Call::Claims(request), _)) = legacy::decode_call(request.legacy_kind, request.body.clone())
            && let Some(claims) = self.handlers.read().claims.upgrade()
        {
            claims.record_late_request(request);
        }
    }
}

//! Passes requests from other nodes to their handlers, and claims to other nodes. Does not interpret them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_base::registry::{Boxed, LocalSessions, Service};
use bytes::Bytes;
use proto::peer::{Request, Response};
use tokio::time::Instant;

use super::retained;
use crate::links::frames::MAX_BODY;
use crate::links::long_bodies;
use crate::links::requests::Kind;
use crate::members::core::Core;
use crate::members::handlers::Handlers;
use crate::members::peer::Peer;
use crate::{AskError, claims};

/// Answers a request within its deadline. Refuses it if its kind has no handler, the deadline passes, or the answer is
/// too long for a link.
pub(crate) async fn dispatch(handlers: Handlers, core: &Core, peer: &Peer, mut request: Request) -> Response {
    let refused = Response { id: request.id, refused: true, ..Response::default() };
    let deadline = Duration::from_millis(u64::from(request.deadline_ms));
    let requests = &peer.pending_requests;
    if request.kind == Kind::Long as u32 {
        let fetched = Box::pin(long_bodies::fetch(requests, &peer.name, request.body, deadline)).await;
        let Some((kind, body)) = fetched else { return refused };
        request.kind = kind;
        request.body = body;
    }
    let work = async {
        if request.kind == Kind::Claims as u32 {
            return Some(handlers.claims.upgrade()?.handle(&peer.name, request.body).await);
        }
        // Boxed, because each of the many claims has a task of this size.
        Box::pin(answer_other(&handlers, core, peer, request.kind, request.body)).await
    };
    let Ok(Some(body)) = tokio::time::timeout(deadline, work).await else { return refused };
    if body.len() <= MAX_BODY {
        return Response { id: request.id, body, refused: false };
    }
    if requests.fits(&peer.name, request.kind, body.len())
        && let Some(offer) = requests.offers.add(request.kind, body)
    {
        let body = offer.reference();
        tokio::spawn(brokerd_base::boxed(offer.keep(deadline)));
        return Response { body, ..refused };
    }
    refused
}

async fn answer_other(handlers: &Handlers, core: &Core, peer: &Peer, kind: u32, body: Bytes) -> Option<Bytes> {
    match kind {
        kind if kind == Kind::Admin as u32 => Some(handlers.admin.as_ref()?.answer(body).await),
        kind if kind == Kind::Handoff as u32 => Some(handlers.handoff.as_ref()?.answer(body).await),
        kind if kind == Kind::Handover as u32 => Some(handlers.handover.as_ref()?.answer(body).await),
        kind if kind == Kind::Retained as u32 => retained::answer(core, peer, body).await,
        kind if kind == Kind::Rematch as u32 => Some(core.on_rematch(body).await),
        kind if kind == Kind::Identities as u32 => Some(handlers.identities.as_ref()?.answer(body).await),
        kind if kind == Kind::PartitionLog as u32 => super::partition::handle_read(core, peer, body),
        kind if kind == Kind::BacklogStored as u32 => Some(super::unstored::answer(core, peer, body).await),
        kind if kind == Kind::Unwritten as u32 => super::unstored::answer_unwritten(core, peer, &body).await,
        kind if kind == Kind::KeepCopies as u32 => super::own_copies::answer(core, peer, body),
        kind if kind == Kind::DiskFull as u32 => Some(super::stop_order::answer(peer, &body)),
        kind if kind == Kind::StopStage as u32 => Some(super::last_wills::answer(core)),
        kind if kind == Kind::Roster as u32 => Some(super::roster::answer(core, body)),
        kind if kind == Kind::Part as u32 => peer.pending_requests.offers.part(body),
        _ => None,
    }
}

/// The longest time that a move waits for a failed link. It leaves the client half of the default `mqtt.connect_timeout`.
const RELINK_TIMEOUT: Duration = Duration::from_secs(5);
/// The new process of a peer makes the former one count as down, a moment before it connects itself.
const RESTART_GRACE: Duration = Duration::from_secs(1);

pub(crate) struct ClaimLinks(pub(crate) Weak<Core>);

impl claims::Peers for ClaimLinks {
    fn request(&self, node: &str, body: Bytes, deadline: Duration) -> Boxed<'_, Result<Bytes, AskError>> {
        let (peer, node) = (self.0.upgrade().and_then(|core| core.peer(node)), node.to_owned());
        Box::pin(async move {
            match peer {
                Some(peer) => peer.pending_requests.request(&node, Kind::Claims, body, deadline).await,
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
        if request.kind == Kind::Claims as u32
            && let Some(claims) = self.handlers.read().claims.upgrade()
        {
            claims.record_late_request(request.body.clone());
        }
    }
}

//! Everything that this node keeps about one other member. Each part has its own lock. Lock order: never hold two.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use brokerd_base::router::PeerSlot;
use parking_lot::Mutex;
use proto::peer::Pull;
use proto::peer::frame::Body;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::liveness::PeerStatus;
use super::roster::SessionPresence;
use crate::links::fence::LinkPermits;
use crate::links::requests::PendingRequests;
use crate::messages::received::ReceivedFrames;
use crate::routes::lease::Lease;
use crate::routes::lease_poll::LeasePoll;
use crate::routes::remote::RemoteRoutes;

#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) name: Arc<str>,
    pub(crate) slot: PeerSlot,
    pub(crate) status: Mutex<PeerStatus>,
    /// Unlike its status, this outlasts a restart of the peer.
    pub(crate) role: Mutex<SessionPresence>,
    pub(crate) remote: Mutex<RemoteRoutes>,
    /// Until when this node may assume that `remote` is complete.
    pub(crate) lease: Mutex<Lease>,
    pub(crate) lease_poll: Mutex<LeasePoll>,
    /// Message frames received from the peer.
    pub(crate) received: Mutex<ReceivedFrames>,
    pub(crate) pending_requests: PendingRequests,
    pub(crate) fence: LinkPermits,
    /// Signals that frames of the peer were processed. Wakes the task that acknowledges them.
    pub(crate) processed: Notify,
    /// Routes of the peer were applied. Wakes the task that acknowledges them.
    pub(crate) rows_applied: Notify,
    pub(crate) redial: Notify,
    /// The peer could not store a part of its backlog. Wakes the task that waits for it to do so.
    pub(crate) refused_backlog: Notify,
    /// When this node's store last refused a frame of the peer, unless the peer has learned since that all is stored.
    pub(crate) refused_at: Mutex<Option<tokio::time::Instant>>,
    pub(crate) disk_full_at: Mutex<Option<tokio::time::Instant>>,
    pub(crate) roster_changed: Notify,
    /// The peer has been silent for almost `cluster.peer_timeout`. Wakes the readers of its control links.
    pub(crate) fell_silent: Notify,
    /// Whether the peer itself has closed the last control link that it dialed. A network partition does not do that.
    pub(crate) has_hung_up: AtomicBool,
    /// Ends the pair of links that this node dialed. Each pair has a new token.
    pub(crate) links_token: Mutex<CancellationToken>,
    /// When the last frame or datagram of the peer arrived, on the clock for message expiry. 0 means never.
    pub(crate) last_seen: AtomicU64,
    /// Like `last_seen`, on the clock that excludes the stalls of this node.
    pub(crate) last_seen_running: AtomicU64,
    pub(crate) is_clock_ahead: AtomicBool,
    /// Whether this node has fetched all retained messages of the peer's current generation.
    pub(crate) is_retained_synced: AtomicBool,
    /// Whether a new link waits for a comparison of retained messages.
    pub(crate) has_new_link: AtomicBool,
    pub(crate) is_dialed: AtomicBool,
    /// Whether the peer answers lease requests in datagrams.
    pub(crate) accepts_probes: AtomicBool,
    /// Whether the peer has restarted with a shared store. Sessions of its previous process may be moving to nodes that
    /// have no routes for them yet. Until they have moved, this node floods the peer and also forwards its messages to
    /// the new owners.
    pub(crate) has_restarted: AtomicBool,
    /// Ends the dialing task, because the member has left or is forgotten.
    pub(crate) removed: CancellationToken,
}

impl Peer {
    /// Whether the pair of links is open.
    pub(crate) fn is_linked(&self) -> bool {
        self.status.lock().unlinked_since.is_none()
    }

    /// Requests the changes since the applied version, or a snapshot.
    pub(crate) fn pull_request(&self, snapshot: bool) -> Body {
        let generation = self.status.lock().generation;
        let applied = self.remote.lock().applied();
        Body::Pull(Pull { generation, version: applied.unwrap_or(0), snapshot: snapshot || applied.is_none() })
    }

    pub(crate) fn new(name: &str, slot: PeerSlot, status: PeerStatus) -> Self {
        Self {
            name: name.into(),
            slot,
            status: Mutex::new(status),
            role: Mutex::default(),
            remote: Mutex::default(),
            lease: Mutex::default(),
            lease_poll: Mutex::default(),
            received: Mutex::default(),
            pending_requests: PendingRequests::default(),
            fence: LinkPermits::default(),
            processed: Notify::new(),
            rows_applied: Notify::new(),
            redial: Notify::new(),
            refused_backlog: Notify::new(),
            refused_at: Mutex::default(),
            disk_full_at: Mutex::default(),
            roster_changed: Notify::new(),
            fell_silent: Notify::new(),
            has_hung_up: AtomicBool::new(false),
            links_token: Mutex::default(),
            last_seen: AtomicU64::new(0),
            is_clock_ahead: AtomicBool::new(false),
            is_retained_synced: AtomicBool::new(false),
            last_seen_running: AtomicU64::new(0),
            has_new_link: AtomicBool::new(false),
            is_dialed: AtomicBool::new(false),
            accepts_probes: AtomicBool::new(false),
            has_restarted: AtomicBool::new(false),
            removed: CancellationToken::new(),
        }
    }
}

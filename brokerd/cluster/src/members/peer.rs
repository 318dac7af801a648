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
use super::roster::Role;
use crate::links::asks::PendingRequests;
use crate::links::fence::Fence;
use crate::messages::received::Received;
use crate::routes::asking::Asking;
use crate::routes::lease::Lease;
use crate::routes::remote::Remote;

#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) name: Arc<str>,
    pub(crate) slot: PeerSlot,
    pub(crate) status: Mutex<PeerStatus>,
    /// Unlike its status, this outlasts a restart of the peer.
    pub(crate) role: Mutex<Role>,
    pub(crate) remote: Mutex<Remote>,
    /// Until when this node may assume that `remote` is complete.
    pub(crate) lease: Mutex<Lease>,
    pub(crate) asking: Mutex<Asking>,
    /// Message frames received from the peer.
    pub(crate) received: Mutex<Received>,
    pub(crate) pending_requests: PendingRequests,
    pub(crate) fence: Fence,
    /// Signals that frames of the peer were processed. Wakes the task that acknowledges them.
    pub(crate) carried_out: Notify,
    /// Routes of the peer were applied. Wakes the task that acknowledges them.
    pub(crate) rows_applied: Notify,
    pub(crate) redial: Notify,
    /// The peer has been silent for almost `cluster.peer_timeout`. Wakes the readers of its control links.
    pub(crate) fell_silent: Notify,
    /// Whether the peer itself has closed the last control link that it dialed. A network partition does not do that.
    pub(crate) has_hung_up: AtomicBool,
    /// Ends the pair of links that this node dialed. Each pair has a new token.
    pub(crate) pair: Mutex<CancellationToken>,
    /// When the last frame or datagram of the peer arrived, on the clock for message expiry. 0 means never.
    pub(crate) heard: AtomicU64,
    /// Like `last_seen`, on the clock that excludes the stalls of this node.
    pub(crate) heard_awake: AtomicU64,
    pub(crate) is_ahead: AtomicBool,
    /// Whether this node has fetched all retained messages of the peer's current generation.
    pub(crate) is_compared: AtomicBool,
    /// Whether a new link waits for a comparison of retained messages.
    pub(crate) has_new_link: AtomicBool,
    pub(crate) is_dialed: AtomicBool,
    /// Whether the peer answers lease requests in datagrams.
    pub(crate) takes_probes: AtomicBool,
    /// Whether the peer has restarted with a shared store. Sessions of its previous process may be moving to nodes that
    /// have no routes for them yet. Until they have moved, this node floods the peer and also forwards its messages to
    /// the new owners.
    pub(crate) is_returned: AtomicBool,
    /// Ends the dialing task, because the member has left or is forgotten.
    pub(crate) gone: CancellationToken,
}

impl Peer {
    /// Requests the changes since the applied version, or a snapshot.
    pub(crate) fn pull(&self, snapshot: bool) -> Body {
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
            asking: Mutex::default(),
            received: Mutex::default(),
            pending_requests: PendingRequests::default(),
            fence: Fence::default(),
            carried_out: Notify::new(),
            rows_applied: Notify::new(),
            redial: Notify::new(),
            fell_silent: Notify::new(),
            has_hung_up: AtomicBool::new(false),
            pair: Mutex::default(),
            heard: AtomicU64::new(0),
            is_ahead: AtomicBool::new(false),
            is_compared: AtomicBool::new(false),
            heard_awake: AtomicU64::new(0),
            has_new_link: AtomicBool::new(false),
            is_dialed: AtomicBool::new(false),
            takes_probes: AtomicBool::new(false),
            is_returned: AtomicBool::new(false),
            gone: CancellationToken::new(),
        }
    }
}

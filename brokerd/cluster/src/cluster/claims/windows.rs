//! Limits the open requests to a peer that connecting clients cause. Further ones wait in order, until their deadline.
//! A link refuses requests beyond [`IN_FLIGHT`], and the caller would take that for a silent peer.

use std::sync::Arc;

use parking_lot::Mutex;
use platform::hash::HashMap;
use proto::claims::request::What;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::cluster::links::asks::IN_FLIGHT;

/// The two windows leave a quarter of a link to replicas, views, announcements and operators.
const SIZE: usize = IN_FLIGHT * 3 / 8;

#[derive(Clone, Copy)]
enum Window {
    /// The peer may need further requests for its answer. If those shared this window, nodes could wait for each other.
    Nested,
    Direct,
}

#[derive(Default)]
pub(super) struct Windows(Mutex<HashMap<String, [Arc<Semaphore>; 2]>>);

impl Windows {
    /// Waits until the request may leave. Keep the result until it is answered.
    pub(super) async fn enter(&self, node: &str, what: &What) -> Option<OwnedSemaphorePermit> {
        let window = match what {
            What::Claim(_) | What::Fetch(_) | What::LetGo(_) => Window::Nested,
            What::Superseded(_) | What::Lookup(_) | What::Entrust(_) => Window::Direct,
            _ => return None,
        };
        let new = || std::array::from_fn(|_| Arc::new(Semaphore::new(SIZE)));
        let permits = self.0.lock().entry_ref(node).or_insert_with(new)[window as usize].clone();
        permits.acquire_owned().await.ok()
    }

    /// Forgets the peers without an open request, some of which may be gone.
    pub(super) fn sweep(&self) {
        self.0.lock().retain(|_, windows| windows.iter().any(|permits| Arc::strong_count(permits) > 1));
    }
}

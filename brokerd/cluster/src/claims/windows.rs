//! Limits the open requests to a peer that are caused by connecting clients. Further requests queue until their
//! deadline. A link refuses requests beyond [`MAX_IN_FLIGHT`], which the caller would mistake for an unresponsive peer.

use std::sync::Arc;

use parking_lot::Mutex;
use platform::hash::HashMap;
use proto::claims::request::What;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::links::requests::MAX_IN_FLIGHT;

/// The nested and the direct window leave a quarter of a link to replicas, views, announcements and operators.
const WINDOW_SIZE: usize = MAX_IN_FLIGHT * 3 / 8;
/// The open lookups of the whole cluster. Every node may ask every other one, and each such pair has an equal share.
const MAX_LOOKUPS: usize = 8_192;

#[derive(Clone, Copy)]
enum Window {
    /// The peer may need further requests for its answer. If those shared this window, nodes could wait for each other.
    Nested,
    Direct,
    /// A registrar's lookups pass this window before the direct window.
    Lookups,
}

#[derive(Default)]
pub(super) struct RequestWindows(Mutex<HashMap<String, [Arc<Semaphore>; 3]>>);

impl RequestWindows {
    /// Waits until the request may be sent. Hold the permit until the response arrives.
    pub(super) async fn acquire(&self, node: &str, what: &What) -> Option<OwnedSemaphorePermit> {
        let window = match what {
            What::Claim(_) | What::Fetch(_) | What::LetGo(_) => Window::Nested,
            What::Superseded(_) | What::Lookup(_) | What::Entrust(_) => Window::Direct,
            _ => return None,
        };
        self.window(node, window).acquire_owned().await.ok()
    }

    /// Waits until a lookup fits into the share for `node`, in a cluster of `nodes` nodes.
    pub(super) async fn acquire_lookup(&self, node: &str, nodes: usize) -> Option<OwnedSemaphorePermit> {
        // A share fits into the direct window, and holds at least one lookup.
        let weight = (nodes * (nodes - 1)).clamp(MAX_LOOKUPS.div_ceil(WINDOW_SIZE), MAX_LOOKUPS) as u32;
        self.window(node, Window::Lookups).acquire_many_owned(weight).await.ok()
    }

    fn window(&self, node: &str, window: Window) -> Arc<Semaphore> {
        let new = || [WINDOW_SIZE, WINDOW_SIZE, MAX_LOOKUPS].map(|size| Arc::new(Semaphore::new(size)));
        self.0.lock().entry_ref(node).or_insert_with(new)[window as usize].clone()
    }

    /// Forgets the peers without an open request, some of which may be gone.
    pub(super) fn sweep(&self) {
        self.0.lock().retain(|_, windows| windows.iter().any(|permits| Arc::strong_count(permits) > 1));
    }
}

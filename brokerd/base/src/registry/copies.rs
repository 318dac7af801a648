//! Sessions of other nodes, of which this node holds copies.

use std::sync::Arc;

use bytes::Bytes;

use super::{Boxed, Epoch, Fetch, Fetched, Holder};

/// The holder's side of copies. It answers only for nodes that it does not hear.
pub trait Copies: Send + Sync {
    /// Takes a part of the copy of a node, and answers how far the copy is.
    fn take(&self, node: &str, part: Bytes) -> Boxed<'_, Bytes>;
    /// Answers a node that has lost its data with rows of its copy.
    fn give_back(&self, _node: &str, _ask: Bytes) -> Boxed<'_, Bytes> {
        Box::pin(std::future::ready(Bytes::new()))
    }
    /// The epoch and the owner of a client's session, if a copy has it.
    fn owned(&self, client_id: &Arc<str>) -> Boxed<'_, Option<(Epoch, Holder)>>;
    /// A page of such a session, for its new node.
    fn fetched(&self, fetch: Fetch) -> Boxed<'_, Fetched>;
    /// The same for a node that cannot reach the session's own node, although this one may. `heard` has the nodes that it reaches.
    fn fetched_for_cut_off(&self, fetch: Fetch, _heard: Vec<String>) -> Boxed<'_, Fetched> {
        self.fetched(fetch)
    }
    /// The session is on another node, or over.
    fn let_go(&self, client_id: &str);
}

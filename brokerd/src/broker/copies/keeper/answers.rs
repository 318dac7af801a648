//! What a holder of copies answers to other nodes.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use proto::peer::{CopyAsk, CopyBack, CopyPart, CopyTaken};

use super::Keeper;
use crate::registry::{Boxed, Copies, Epoch, Fetch, Fetched, Holder};
use crate::worker::Workers;

/// Reads and writes a copy on a thread that may block.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    crate::blocking(work).await.ok() // a panic there was reported where it happened
}

/// The keeper as the cluster calls it.
pub(in crate::broker::copies) struct Shared(pub(in crate::broker::copies) Arc<Keeper>);

impl Copies for Shared {
    fn take(&self, node: &str, part: Bytes) -> Boxed<'_, Bytes> {
        let (keeper, node) = (self.0.clone(), node.to_owned());
        let take = move || {
            let Ok(part) = CopyPart::decode(part) else { return CopyTaken { missing: true, ..CopyTaken::default() } };
            keeper.take_part(&node, &part).unwrap_or_else(|error| {
                tracing::error!(%error, node, "cannot store a replica of another node's sessions");
                CopyTaken { full: true, ..CopyTaken::default() }
            })
        };
        Box::pin(async { blocking(take).await.unwrap_or_default().encode_to_vec().into() })
    }

    fn give_back(&self, node: &str, ask: Bytes) -> Boxed<'_, Bytes> {
        let (keeper, node) = (self.0.clone(), node.to_owned());
        let read = move || {
            let Ok(ask) = CopyAsk::decode(ask) else { return CopyBack::default() };
            keeper.rows(&node, &ask).unwrap_or_else(|error| {
                tracing::error!(%error, node, "cannot read the replica of another node's sessions");
                CopyBack::default()
            })
        };
        Box::pin(async { blocking(read).await.unwrap_or_default().encode_to_vec().into() })
    }

    fn owned(&self, client_id: &Arc<str>) -> Boxed<'_, Option<(Epoch, Holder)>> {
        if self.0.of_silent_nodes().is_empty() {
            return Box::pin(std::future::ready(None)); // nearly always: this is asked with every CONNECT
        }
        let (keeper, client_id) = (self.0.clone(), client_id.clone());
        let find = move || {
            let (_, head) = keeper.find(&client_id)?;
            Some((Epoch(head.epoch), Workers::holder(head.record.as_ref()?)))
        };
        Box::pin(async { blocking(find).await.flatten() })
    }

    fn fetched(&self, fetch: Fetch) -> Boxed<'_, Fetched> {
        let keeper = self.0.clone();
        Box::pin(async { blocking(move || keeper.page(&fetch, None)).await.unwrap_or(Fetched::Busy) })
    }

    fn fetched_for_cut_off(&self, fetch: Fetch, heard: Vec<String>) -> Boxed<'_, Fetched> {
        let keeper = self.0.clone();
        Box::pin(async move { blocking(move || keeper.page(&fetch, Some(&heard))).await.unwrap_or(Fetched::Busy) })
    }

    fn let_go(&self, client_id: &str) {
        let (keeper, client_id) = (self.0.clone(), client_id.to_owned());
        drop(crate::blocking(move || keeper.drop_session(&client_id)));
    }
}

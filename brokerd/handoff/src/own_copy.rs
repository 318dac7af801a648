//! Sets a copy of the local store aside before it is deleted, if the imported replica may lack acknowledged commits.

use std::sync::Arc;

use store::legacy::Form;
use store::{ChunkAck, ReplicaStore, SetAsideReason, StoreError, set_aside};
use tokio::time::timeout;

use super::node::Handoff;
use super::proof::{Acknowledged, must_set_aside};
use super::receiver::directory_name;
use super::view::new_id;
use super::wire::Status;

fn unavailable(why: &str) -> StoreError {
    StoreError::Unavailable(why.to_owned())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    brokerd_base::blocking(work).await.map_err(|_| unavailable("the node stops"))?
}

impl Handoff {
    /// Like [`Self::copy_store_if_ahead`], but asks the members itself.
    pub(super) async fn copy_store_without_proof(self: &Arc<Self>) -> Result<(), StoreError> {
        let (own, view) = {
            let state = self.state.lock();
            (state.acknowledged(), state.saved.view.clone())
        };
        let own = own.filter(|own| own.may_be_outdated(self.outgoing.commits()));
        let (Some(own), Some(view)) = (own, view) else { return Ok(()) };
        let statuses = self.poll_members(&view).await;
        if statuses.len() < view.members.len() {
            return Err(unavailable("a member has not said which of its data it has"));
        }
        self.copy_store_if_ahead(own, &statuses).await
    }

    pub(super) async fn copy_store_if_ahead(&self, own: Acknowledged, statuses: &[Status]) -> Result<(), StoreError> {
        if !must_set_aside(own, self.outgoing.commits(), statuses) {
            return Ok(());
        }
        let id = new_id(self.name(), self.parts.network.generation(), format_args!("copy/{}", own.store));
        let name = directory_name(own.store, id);
        self.outgoing.start(Form::Typed);
        let written = self.write_copy(name.clone()).await;
        self.outgoing.stop();
        let replicas = self.parts.replicas.clone();
        let finish = move || {
            let now = brokerd_base::time::wall_millis();
            let result = written.and_then(|()| set_aside(&*replicas, &name, SetAsideReason::Ahead, now));
            result.inspect_err(|_| drop(replicas.remove(&name)))
        };
        match blocking(finish).await {
            Ok(true) => tracing::warn!("set this node's store aside, because its replica lacked the last commits"),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot set this node's store aside");
                return Err(error);
            }
        }
        Ok(())
    }

    /// Writes the stream for a new replica to this node's own disk.
    async fn write_copy(&self, name: String) -> Result<(), StoreError> {
        let replicas = self.parts.replicas.clone();
        let copy: Arc<dyn ReplicaStore> = blocking(move || replicas.open(&name)).await?.into();
        loop {
            let next = timeout(self.parts.timeouts.chunk(), self.outgoing.next()).await;
            let chunk = next.map_err(|_| unavailable("reading it takes too long"))?;
            let is_whole = chunk.is_whole;
            let target = copy.clone();
            let ChunkAck::UpTo(up_to) = blocking(move || target.take(&chunk, 0)).await? else {
                return Err(unavailable("a part of its copy is missing"));
            };
            self.outgoing.acked(up_to);
            self.progress.advance();
            if is_whole {
                return blocking(move || copy.seal().map(drop)).await;
            }
        }
    }
}

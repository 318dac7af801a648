//! A claim of a client id, from the request to the registrar until its session exists or is given up. Also reports
//! whether another node got the id meanwhile.

use std::sync::Arc;

use brokerd_base::registry::{Claim, Epoch, Grant, Holder, Loss, Owned, Refusal};
use store::StoreError;
use tokio::time::Instant;

use crate::worker::handle::ShardHandle;
use crate::worker::parts::takeover::claims::ClaimKind;
use crate::worker::transfer::fetch::{PAGE_TIMEOUT, SessionFetcher};
use crate::worker::transfer::unreplicated::TransferGuard;

pub(crate) struct ActiveClaim {
    shard: ShardHandle,
    client_id: Arc<str>,
    kind: ClaimKind,
    number: u64,

    transfer: Option<TransferGuard>,
}

impl ActiveClaim {
    pub(crate) async fn request(shard: &ShardHandle, claim: Claim, by: ClaimKind) -> (Self, Result<Grant, Refusal>) {
        let (holder, is_clean, cluster) = (claim.holder, claim.clean_start, shard.borrow().shared().cluster.clone());
        let this = Self::begin(shard, claim.client_id.clone(), by);
        let granted = cluster.claim(claim).await;
        this.record_answer(granted.as_ref().ok().map(|grant| grant.epoch), holder);
        if is_clean && let Ok(grant) = &granted {
            shard.borrow_mut().takeovers_mut().record_clean_start(&this.client_id, grant.epoch);
        }
        (this, granted)
    }

    /// The caller asks the registrar, and then calls [`Self::record_answer`].
    pub(crate) fn begin(shard: &ShardHandle, client_id: Arc<str>, kind: ClaimKind) -> Self {
        let now = shard.borrow().shared().now();
        let number = shard.borrow_mut().takeovers_mut().begin_claim(&client_id, kind, now);
        Self { shard: shard.clone(), client_id, kind, number, transfer: None }
    }

    pub(crate) fn record_answer(&self, granted: Option<Epoch>, holder: Holder) {
        if self.kind == ClaimKind::Client {
            let owned = granted.map(|epoch| Owned { client_id: self.client_id.clone(), epoch, holder });
            self.shard.borrow_mut().takeovers_mut().answer_claim(&self.client_id, self.number, owned);
        }
    }

    /// Like [`Self::begin_transfer`] without waiting, for the only claim of an id on this node.
    pub(crate) fn register_transfer(&mut self, epoch: Epoch) {
        self.transfer = Some(TransferGuard::register(&self.shard, &self.client_id, epoch));
    }

    /// Waits for earlier CONNECTs on this node. Later ones then wait until this claim ends.
    pub(crate) async fn begin_transfer(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        self.transfer =
            Some(SessionFetcher::new(&self.shard, &self.client_id, epoch).begin(Instant::now() + PAGE_TIMEOUT).await?);
        Ok(())
    }

    /// Ends the claim. `granted` is the last granted epoch, if any.
    ///
    /// # Errors
    /// Another node has got the id meanwhile.
    pub(crate) fn end(self, granted: Option<Epoch>) -> Result<(), Loss> {
        drop(self.transfer);
        self.shard.borrow_mut().takeovers_mut().end_claim(&self.client_id, self.kind, self.number, granted)
    }
}

//! A claim of a client id, from the request to the registrar until its session exists or is given up. Also reports
//! whether another node got the id meanwhile.

use std::sync::Arc;

use brokerd_base::registry::{Claim, Epoch, Grant, Holder, Loss, Owned, Refusal};
use store::StoreError;
use tokio::time::Instant;

use crate::worker::handle::Handle;
use crate::worker::parts::takeover::claims::By;
use crate::worker::transfer::fetch::{MAX_DURATION, Taking};
use crate::worker::transfer::unreplicated::Transfer;

pub(crate) struct Claiming {
    shard: Handle,
    client_id: Arc<str>,
    by: By,
    number: u64,

    turn: Option<Transfer>,
}

impl Claiming {
    pub(crate) async fn ask(shard: &Handle, claim: Claim, by: By) -> (Self, Result<Grant, Refusal>) {
        let (holder, is_clean, elsewhere) =
            (claim.holder, claim.clean_start, shard.borrow().shared().elsewhere.clone());
        let this = Self::begin(shard, claim.client_id.clone(), by);
        let granted = elsewhere.claim(claim).await;
        this.answered(granted.as_ref().ok().map(|grant| grant.epoch), holder);
        if is_clean && let Ok(grant) = &granted {
            shard.borrow_mut().takeovers_mut().note_clean_start(&this.client_id, grant.epoch);
        }
        (this, granted)
    }

    /// The caller asks the registrar, and then calls [`Self::record_answer`].
    pub(crate) fn begin(shard: &Handle, client_id: Arc<str>, by: By) -> Self {
        let number = shard.borrow_mut().takeovers_mut().begin_claim(&client_id, by);
        Self { shard: shard.clone(), client_id, by, number, turn: None }
    }

    pub(crate) fn answered(&self, granted: Option<Epoch>, holder: Holder) {
        if self.by == By::Client {
            let owned = granted.map(|epoch| Owned { client_id: self.client_id.clone(), epoch, holder });
            self.shard.borrow_mut().takeovers_mut().answer_claim(&self.client_id, self.number, owned);
        }
    }

    /// Like [`Self::begin_transfer`] without waiting, for the only claim of an id on this node.
    pub(crate) fn take_first_turn(&mut self, epoch: Epoch) {
        self.turn = Some(Transfer::register(&self.shard, &self.client_id, epoch));
    }

    /// Waits for earlier CONNECTs on this node. Later ones then wait until this claim ends.
    pub(crate) async fn take_turn(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        self.turn = Some(Taking::of(&self.shard, &self.client_id, epoch).begin(Instant::now() + MAX_DURATION).await?);
        Ok(())
    }

    /// Ends the claim. `granted` is the last granted epoch, if any.
    ///
    /// # Errors
    /// Another node has got the id meanwhile.
    pub(crate) fn end(self, granted: Option<Epoch>) -> Result<(), Loss> {
        drop(self.turn);
        self.shard.borrow_mut().takeovers_mut().end_claim(&self.client_id, self.by, self.number, granted)
    }
}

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
    /// Until the registrar has answered.
    ticket: Option<u64>,
    turn: Option<Transfer>,
}

impl Claiming {
    pub(crate) async fn ask(shard: &Handle, claim: Claim, by: By) -> (Self, Result<Grant, Refusal>) {
        let (holder, is_clean, elsewhere) = (claim.holder, claim.clean_start, shard.borrow().shared.elsewhere.clone());
        let mut this = Self::begin(shard, claim.client_id.clone(), by);
        let granted = elsewhere.claim(claim).await;
        this.answered(granted.as_ref().ok().map(|grant| grant.epoch), holder);
        if is_clean && let Ok(grant) = &granted {
            shard.borrow_mut().claims.pending.note_clean_start(&this.client_id, grant.epoch);
        }
        (this, granted)
    }

    /// The caller asks the registrar, and then calls [`Self::answered`].
    pub(crate) fn begin(shard: &Handle, client_id: Arc<str>, by: By) -> Self {
        let claims = &mut shard.borrow_mut().claims;
        let (number, ticket) = match by {
            By::Client => (claims.pending.begin(&client_id), Some(claims.takeovers.claims(&client_id))),
            By::Adoption => (claims.adopting.begin(&client_id), None),
        };
        Self { shard: shard.clone(), client_id, by, number, ticket, turn: None }
    }

    pub(crate) fn answered(&mut self, granted: Option<Epoch>, holder: Holder) {
        let Some(ticket) = self.ticket.take() else { return };
        let claims = &mut self.shard.borrow_mut().claims;
        claims.takeovers.claimed(&self.client_id, ticket);
        if let Some(epoch) = granted {
            claims.pending.note_grant(self.number, Owned { client_id: self.client_id.clone(), epoch, holder });
        }
    }

    /// Like [`Self::take_turn`], for the only claim of an id on this node.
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
        let mut shard = self.shard.borrow_mut();
        let claims = match self.by {
            By::Client => &mut shard.claims.pending,
            By::Adoption => &mut shard.claims.adopting,
        };
        let superseded = claims.end(&self.client_id, self.number, granted);
        match granted {
            Some(epoch) if superseded > epoch => Err(Loss { epoch: superseded, ..Loss::default() }),
            _ => Ok(()),
        }
    }
}

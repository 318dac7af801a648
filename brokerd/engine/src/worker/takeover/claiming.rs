//! A claim of a client id, from the request to the registrar until its session exists or is given up. Also reports
//! whether another node got the id meanwhile.

use std::sync::Arc;

use store::StoreError;
use tokio::time::Instant;

use super::fetch::{MAX_DURATION, Taking};
use super::locate::Transfer;
use crate::registry::{Claim, Epoch, Grant, Loss, Owned, Refusal};
use crate::worker::shard::handle::Handle;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum By {
    /// For a client, or for a session that a departing node gives away. Later claims wait for this one.
    Client,
    /// For a session whose node is gone. Nobody waits for it.
    Adoption,
}

pub(crate) struct Claiming {
    shard: Handle,
    client_id: Arc<str>,
    by: By,
    number: u64,
    turn: Option<Transfer>,
}

impl Claiming {
    pub(crate) async fn ask(shard: &Handle, claim: Claim, by: By) -> (Self, Result<Grant, Refusal>) {
        let (client_id, holder, is_clean) = (claim.client_id.clone(), claim.holder, claim.clean_start);
        let (elsewhere, number, ticket) = {
            let shard = &mut *shard.borrow_mut();
            let (number, ticket) = match by {
                By::Client => {
                    let number = shard.claims.pending.begin(&client_id);
                    (number, Some(shard.claims.takeovers.claims(&client_id)))
                }
                By::Adoption => (shard.claims.adopting.begin(&client_id), None),
            };
            (shard.shared.elsewhere.clone(), number, ticket)
        };
        let this = Self { shard: shard.clone(), client_id, by, number, turn: None };
        let granted = elsewhere.claim(claim).await;
        if let Some(ticket) = ticket {
            let claims = &mut shard.borrow_mut().claims;
            claims.takeovers.claimed(&this.client_id, ticket);
            if let Ok(Grant { epoch, .. }) = granted {
                claims.pending.note_grant(number, Owned { client_id: this.client_id.clone(), epoch, holder });
            }
        }
        if is_clean && let Ok(grant) = &granted {
            shard.borrow_mut().claims.pending.note_clean_start(&this.client_id, grant.epoch);
        }
        (this, granted)
    }

    /// Waits for earlier CONNECTs on this node. Later ones then wait until this claim ends.
    pub(super) async fn take_turn(&mut self, epoch: Epoch) -> Result<(), StoreError> {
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

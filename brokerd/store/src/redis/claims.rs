//! Claims many sessions in one round trip, and reads them in another. The registrar chooses the epochs.

use std::sync::atomic::Ordering::Relaxed;

use platform::hash::HashMap;
use redis::Value;

use super::link::Refusal;
use super::scripts::Script;
use super::{Server, rows};
use crate::backend::{Claim, Claimed, SessionHead};
use crate::error::StoreError;
use crate::record::Sid;

type ClaimResult = Result<Sid, StoreError>;

impl Server {
    /// Returns a result for each claim, or an error if the server answered none.
    pub(super) async fn claim_sessions(
        &self,
        claims: &[Claim],
    ) -> Result<Vec<Result<Claimed, StoreError>>, StoreError> {
        let open = self.writer().await?;
        let mut pipeline = redis::pipe();
        for claim in claims {
            let mut command = self.numbered_call(&open, Script::Claim);
            command.arg(&*claim.client_id).arg(rows::epoch(claim.epoch)).arg(&*claim.node);
            command.arg(u8::from(claim.is_clean)).arg(claim.held.map(rows::epoch).unwrap_or_default());
            pipeline.add_command(command);
        }
        let answers = self.changes.run(&open, &mut pipeline).await?;
        if claims.iter().any(|claim| claim.is_clean) {
            self.needs_sweep.store(true, Relaxed);
        }
        let granted: Vec<ClaimResult> = answers.into_iter().map(|answer| self.parse_claim(answer)).collect();
        if let Some(Err(error)) = granted.iter().find(|one| matches!(one, Err(StoreError::Unavailable(_)))) {
            return Err(error.clone());
        }
        self.mark_answered();
        // Only this node may change the sessions now. Read on the same connection, because another server may not have
        // the claims yet.
        let sids: Vec<Sid> = granted.iter().filter_map(|one| one.as_ref().ok()).copied().collect();
        let heads = if sids.is_empty() {
            Vec::new()
        } else {
            self.read_session_heads(&self.reader_on_writer(open), &sids, true).await?
        };
        let mut heads: HashMap<Sid, SessionHead> = heads.into_iter().map(|head| (head.sid, head)).collect();
        let mut claimed = |sid: Sid, claim: &Claim| match heads.remove(&sid) {
            Some(head) => Ok(Claimed { sid, record: head.record, queue: head.queue, received: head.received }),
            None => Err(StoreError::Fenced { stored: claim.epoch }), // a later clean start has ended it
        };
        Ok(granted.into_iter().zip(claims).map(|(sid, claim)| claimed(sid?, claim)).collect())
    }

    fn parse_claim(&self, answer: Result<Value, Refusal>) -> ClaimResult {
        let (is_granted, answer): (u8, Vec<u8>) = self.changes.parse(answer?)?;
        if is_granted == 0 {
            let stored = std::str::from_utf8(&answer).ok().and_then(|text| text.parse().ok());
            return Err(StoreError::Fenced { stored: stored.unwrap_or(u64::MAX) });
        }
        rows::read_sid(&answer).ok_or_else(|| self.unexpected_answer("a claim"))
    }
}

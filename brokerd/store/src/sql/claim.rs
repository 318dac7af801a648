//! Claims of sessions. The registrar chooses the epochs.

use std::sync::atomic::Ordering::Relaxed;

use super::plan::hash;
use super::pool::PooledConnection;
use super::server::{Fault, Server};
use super::statement::{OnConflict, Reply, Row, SESSION_TABLE, Statement, Value, int, signed};
use super::write::{blobs, drop_sessions, ints};
use super::{SqlBackend, take_rows};
use crate::backend::{Claim, Claimed};
use crate::format;
use crate::record::Sid;

const FIND_OWNER: &str = "SELECT sid, epoch, node FROM brokerd_session WHERE client = ? FOR UPDATE";
const SET_OWNER: &str = "UPDATE brokerd_session SET epoch = ?, node = ? WHERE sid = ?";
/// Postpones the expiry of a claimed session by a minute, so that the new owner has time to save the client's
/// connection.
const DEFER_EXPIRY: &str =
    "UPDATE brokerd_record SET ends_at = GREATEST(ends_at, {now} + 60000) WHERE sid = ? AND ends_at IS NOT NULL";
const SELECT_RECORD: &str = "SELECT sid, body FROM brokerd_record WHERE sid = ?";

const FENCE_NODE_SESSIONS: &str = "UPDATE brokerd_session SET epoch = epoch + 1 WHERE node = ?";

/// Other nodes may create the same session concurrently. Each competing claim needs a higher epoch, so retries end.
const MAX_ATTEMPTS: usize = 8;

impl<S: Server> SqlBackend<S> {
    pub(super) async fn claim_session(&self, claim: &Claim) -> Result<Claimed, Fault> {
        let mut connection = self.pool.writer().await;
        for _ in 0..MAX_ATTEMPTS {
            if let Some(sid) = self.try_claim(&mut connection, claim).await? {
                let claimed = self.load_claimed(&mut connection, sid).await?;
                connection.release();
                return Ok(claimed);
            }
        }
        connection.release();
        Err(Fault::Failed(format!("the session of {:?} changes its owner too often", claim.client_id)))
    }

    /// Waits for pending transactions of the earlier process, which hold locks on their sessions.
    pub(super) async fn fence_node(&self, node: &str) -> Result<(), Fault> {
        let mut last = Fault::Lost("the sessions of this node are locked".into());
        for _ in 0..MAX_ATTEMPTS {
            let mut connection = self.pool.writer().await;
            let fence = Statement::Text(FENCE_NODE_SESSIONS, vec![Value::Bytes(node.as_bytes().to_vec())]);
            match connection.run(&[Statement::Begin { is_durable: true }, fence, Statement::Commit]).await {
                Ok(_) => {
                    connection.release();
                    let _ = self.node.set(node.into()); // the value never changes
                    return Ok(());
                }
                Err(fault) => last = fault, // a deadlock, which ended one of those transactions
            }
        }
        Err(last)
    }

    /// Returns `None` if another node was faster. The caller must then read the session again.
    async fn try_claim(&self, connection: &mut PooledConnection<'_, S>, claim: &Claim) -> Result<Option<i64>, Fault> {
        let client = hash(&claim.client_id);
        let find = Statement::Text(FIND_OWNER, vec![Value::Bytes(client.to_vec())]);
        let mut replies = connection.run(&[Statement::Begin { is_durable: true }, find.clone()]).await?;
        let known = take_rows(&mut replies, 1).into_iter().next();
        let epoch = known.as_ref().map_or(0, |row| row.int(1));
        if known.as_ref().is_some_and(|row| !is_granted(row, claim)) {
            connection.run(&[Statement::Rollback]).await?;
            return Err(Fault::Fenced(epoch));
        }
        let mut statements = Vec::new();
        if known.is_none() || claim.is_clean {
            statements.extend(self.raise_sid_statements(connection.server()));
        }
        if let Some(row) = known {
            let sid = signed(row.int(0));
            if !claim.is_clean {
                statements.extend(set_owner(claim, sid));
                statements.push(Statement::Commit);
                connection.run(&statements).await?;
                return Ok(Some(sid));
            }
            drop_sessions(std::iter::once(sid), &mut statements);
            self.has_garbage.store(true, Relaxed);
        }
        statements.push(insert_sessions(&[(client, claim)]));
        let at = statements.len();
        statements.extend([find, Statement::Commit]);
        let mut replies = connection.run(&statements).await?;
        self.mark_sids_raised(connection.server());
        let made = take_rows(&mut replies, at).into_iter().find(|row| matches_claim(row, claim));
        Ok(made.map(|row| signed(row.int(0))))
    }

    pub(super) async fn load_claimed(
        &self,
        connection: &mut PooledConnection<'_, S>,
        sid: i64,
    ) -> Result<Claimed, Fault> {
        let record = connection.query(Statement::Text(SELECT_RECORD, vec![Value::Int(sid)])).await?;
        let mut unfinished = self.unfinished_deliveries(connection, sid, sid).await?;
        let sid = Sid(sid.unsigned_abs());
        let (queue, received) = unfinished.remove(&sid).unwrap_or_default();
        Ok(Claimed { sid, record: self.first_record(&record), queue, received })
    }

    fn first_record(&self, reply: &Reply) -> Option<crate::SessionRecord> {
        let row = reply.rows.first()?;
        let record = row.bytes(1).and_then(|body| format::decode_session(body).ok());
        if record.is_none() {
            self.report_corrupt("record", row);
        }
        record
    }
}

pub(super) fn matches_claim(row: &Row, claim: &Claim) -> bool {
    claim.is_retry(row.int(1), &row.text(2).unwrap_or_default())
}

pub(super) fn is_granted(row: &Row, claim: &Claim) -> bool {
    claim.is_granted(row.int(1), &row.text(2).unwrap_or_default())
}

pub(super) fn set_owner(claim: &Claim, sid: i64) -> [Statement; 2] {
    let values = vec![int(claim.epoch), Value::Bytes(claim.node.as_bytes().to_vec()), Value::Int(sid)];
    [Statement::Text(SET_OWNER, values), Statement::Text(DEFER_EXPIRY, vec![Value::Int(sid)])]
}

/// Each claim comes with the hash of its client id.
pub(super) fn insert_sessions(new: &[([u8; 32], &Claim)]) -> Statement {
    let columns = vec![
        blobs(new.iter().map(|(key, _)| key.to_vec())),
        blobs(new.iter().map(|(_, claim)| claim.client_id.as_bytes().to_vec())),
        ints(new.iter().map(|(_, claim)| signed(claim.epoch))),
        blobs(new.iter().map(|(_, claim)| claim.node.as_bytes().to_vec())),
    ];
    Statement::Insert(&SESSION_TABLE, OnConflict::Keep, columns)
}

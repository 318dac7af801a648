//! Claims many sessions in one transaction, unless other nodes interfere. Those sessions are left to [`super::claim`],
//! which claims one at a time.

use std::sync::atomic::Ordering::Relaxed;

use platform::hash::HashMap;

use super::claim::{insert_sessions, is_granted, matches_claim, set_owner};
use super::plan::hash;
use super::pool::PooledConnection;
use super::server::{Fault, Server};
use super::statement::{Row, Statement, signed};
use super::write::{blobs, drop_sessions};
use super::{SqlBackend, take_rows};
use crate::backend::{Claim, Claimed};
use crate::record::Sid;

type SessionKey = [u8; 32];
type SessionRows = HashMap<SessionKey, Row>;

enum ClaimDecision {
    Resume(i64),
    /// A session must be created, because there was none or the old one is dropped.
    New(SessionKey),
    Fenced(u64),
}

impl<S: Server> SqlBackend<S> {
    /// Returns `None` for sessions that must be claimed individually.
    pub(super) async fn claim_many(&self, claims: &[Claim]) -> Result<Vec<Option<Result<Claimed, Fault>>>, Fault> {
        let mut connection = self.pool.writer().await;
        let keys: Vec<SessionKey> = claims.iter().map(|claim| hash(&claim.client_id)).collect();
        let all = Statement::Clients(blobs(keys.iter().map(|key| key.to_vec())));
        let mut replies = connection.run(&[Statement::Begin { is_durable: true }, all]).await?;
        let known = rows_by_key(take_rows(&mut replies, 1));
        let fates: Vec<ClaimDecision> =
            claims.iter().zip(&keys).map(|(claim, key)| decide_claim(claim, *key, known.get(key))).collect();
        let made = self.apply_claims(&mut connection, claims, &fates, &known).await?;
        let mut results = Vec::with_capacity(claims.len());
        for (claim, fate) in claims.iter().zip(fates) {
            results.push(match fate {
                ClaimDecision::Fenced(epoch) => Some(Err(Fault::Fenced(epoch))),
                ClaimDecision::Resume(sid) => Some(Ok(self.load_claimed(&mut connection, sid).await?)),
                ClaimDecision::New(key) => {
                    made.get(&key).filter(|row| matches_claim(row, claim)).map(|row| Ok(new_session(row)))
                }
            });
        }
        connection.release();
        Ok(results)
    }

    /// Returns the created sessions.
    async fn apply_claims(
        &self,
        connection: &mut PooledConnection<'_, S>,
        claims: &[Claim],
        fates: &[ClaimDecision],
        known: &SessionRows,
    ) -> Result<SessionRows, Fault> {
        let mut statements = Vec::new();
        let mut new: Vec<(SessionKey, &Claim)> = Vec::new();
        for (claim, fate) in claims.iter().zip(fates) {
            match fate {
                ClaimDecision::Resume(sid) => statements.extend(set_owner(claim, *sid)),
                ClaimDecision::New(key) => new.push((*key, claim)),
                ClaimDecision::Fenced(_) => {}
            }
        }
        let old: Vec<i64> = new.iter().filter_map(|(key, _)| known.get(key)).map(sid).collect();
        if !old.is_empty() {
            self.has_garbage.store(true, Relaxed);
        }
        drop_sessions(old.into_iter(), &mut statements);
        if new.is_empty() {
            statements.push(Statement::Commit);
            connection.run(&statements).await?;
            return Ok(SessionRows::default());
        }
        statements.extend(self.raise_sid_statements(connection.server()));
        new.sort_unstable_by_key(|(key, _)| *key); // the same order at all nodes prevents deadlocks
        statements.push(insert_sessions(&new));
        let at = statements.len();
        statements.extend([Statement::Clients(blobs(new.iter().map(|(key, _)| key.to_vec()))), Statement::Commit]);
        let mut replies = connection.run(&statements).await?;
        self.mark_sids_raised(connection.server());
        Ok(rows_by_key(take_rows(&mut replies, at)))
    }
}

fn decide_claim(claim: &Claim, key: SessionKey, known: Option<&Row>) -> ClaimDecision {
    let Some(row) = known else { return ClaimDecision::New(key) };
    let epoch = row.int(1);
    if !is_granted(row, claim) {
        return ClaimDecision::Fenced(epoch);
    }
    if claim.is_clean { ClaimDecision::New(key) } else { ClaimDecision::Resume(sid(row)) }
}

fn rows_by_key(rows: Vec<Row>) -> SessionRows {
    let key = |row: &Row| row.bytes(3).and_then(|key| key.try_into().ok());
    rows.into_iter().filter_map(|row| Some((key(&row)?, row))).collect()
}

fn sid(row: &Row) -> i64 {
    signed(row.int(0))
}

fn new_session(row: &Row) -> Claimed {
    Claimed { sid: Sid(row.int(0)), record: None, queue: Vec::new(), received: Vec::new() }
}

//! Checks whether the server accepts changes when there are none to write. Also confirms changes whose result is
//! unknown. An earlier success never counts as proof.

use std::sync::atomic::Ordering::Relaxed;

use super::SqlBackend;
use super::pool::primary_id;
use super::server::{Fault, Server};
use super::statement::{Statement, Value};

/// The statements that insert and delete the probe row of this process, in one transaction.
const INSERT_PROBE: &str = "INSERT INTO brokerd_garbage (sid) VALUES (?)";
const DELETE_PROBE: &str = "DELETE FROM brokerd_garbage WHERE sid = ?";

impl<S: Server> SqlBackend<S> {
    /// Waits for earlier changes, and checks that this is still the primary, so that reads are current.
    pub(super) async fn check_primary(&self) -> Result<(), Fault> {
        self.run_on_primary(&[Statement::Text(S::IDENTITY_QUERY, Vec::new())]).await
    }

    /// Tests a complete commit, because the server may be full or wait for a missing replica.
    pub(super) async fn probe_commit(&self) -> Result<(), Fault> {
        let mut statements =
            vec![Statement::Text(S::IDENTITY_QUERY, Vec::new()), Statement::Begin { is_durable: true }];
        statements.extend(self.dummy_write());
        statements.push(Statement::Commit);
        self.run_on_primary(&statements).await
    }

    /// Changes for a transaction that follows one with an unknown result. The earlier one may be committed but not
    /// replicated yet. A transaction without changes would return at once, but one that writes waits for the
    /// replication of both.
    pub(super) fn dummy_write(&self) -> [Statement; 2] {
        [INSERT_PROBE, DELETE_PROBE].map(|text| Statement::Text(text, vec![Value::Int(self.probe_sid)]))
    }

    /// Starts a change. Returns whether the result of the previous one is unknown.
    pub(super) fn begin_change(&self) -> bool {
        self.is_in_doubt.swap(true, Relaxed)
    }

    pub(super) fn end_change(&self) {
        self.is_in_doubt.store(false, Relaxed);
    }

    async fn run_on_primary(&self, statements: &[Statement]) -> Result<(), Fault> {
        let mut connection = self.pool.writer().await;
        let replies = connection.run(statements).await?;
        // Some read-only servers still accept writes of privileged users, and reveal their state only here. The
        // connection is then not reused.
        primary_id(&replies).map_err(|_| Fault::Lost("the server is read-only".into()))?;
        connection.release();
        Ok(())
    }

    /// The statements that raise the session id sequence, unless that was done at this server. They precede new
    /// sessions.
    pub(super) fn raise_sid_statements(&self, server: Option<&Value>) -> impl Iterator<Item = Statement> {
        let is_raised = self.raised_on.lock().as_ref() == server;
        S::ADVANCE_LAST_SID.iter().filter(move |_| !is_raised).map(|text| Statement::Text(text, Vec::new()))
    }

    /// Records that the sequence was raised at this server.
    pub(super) fn mark_sids_raised(&self, server: Option<&Value>) {
        let mut raised = self.raised_on.lock();
        if raised.as_ref() != server {
            *raised = server.cloned();
        }
    }
}

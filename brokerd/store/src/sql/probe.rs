//! Checks whether the server accepts changes when there are none to write. Also confirms changes whose result is
//! unknown. An earlier success never counts as proof.

use std::sync::atomic::Ordering::Relaxed;

use super::Sql;
use super::lanes::primary;
use super::server::{Fault, Server};
use super::statement::{Statement, Value};

/// The statements that insert and delete the probe row of this process, in one transaction.
const COMES: &str = "INSERT INTO brokerd_garbage (sid) VALUES (?)";
const GOES: &str = "DELETE FROM brokerd_garbage WHERE sid = ?";

impl<S: Server> Sql<S> {
    /// Waits for earlier changes, and checks that this is still the primary, so that reads are current.
    pub(super) async fn change_nothing(&self) -> Result<(), Fault> {
        self.ask_all(&[Statement::Text(S::WHO, Vec::new())]).await
    }

    /// Tests a complete commit, because the server may be full or wait for a missing replica.
    pub(super) async fn try_change(&self) -> Result<(), Fault> {
        let mut statements = vec![Statement::Text(S::WHO, Vec::new()), Statement::Begin { is_durable: true }];
        statements.extend(self.write_something());
        statements.push(Statement::Commit);
        self.ask_all(&statements).await
    }

    /// Changes for a transaction that follows one with an unknown result. The earlier one may be committed but not
    /// replicated yet. A transaction without changes would return at once, but one that writes waits for the
    /// replication of both.
    pub(super) fn write_something(&self) -> [Statement; 2] {
        [COMES, GOES].map(|text| Statement::Text(text, vec![Value::Int(self.own_row)]))
    }

    /// Starts a change. Returns whether the result of the previous one is unknown.
    pub(super) fn begins_change(&self) -> bool {
        self.is_unanswered.swap(true, Relaxed)
    }

    pub(super) fn note_change(&self) {
        self.is_unanswered.store(false, Relaxed);
    }

    async fn ask_all(&self, statements: &[Statement]) -> Result<(), Fault> {
        let mut connection = self.pool.writer().await;
        let replies = connection.run(statements).await?;
        // Some read-only servers still accept writes of privileged users, and reveal their state only here. The
        // connection is then not reused.
        primary(&replies).map_err(|_| Fault::Lost("the server is read-only".into()))?;
        connection.done();
        Ok(())
    }

    /// The statements that raise the session id sequence, unless that was done at this server. They precede new
    /// sessions.
    pub(super) fn raise(&self, server: Option<&Value>) -> impl Iterator<Item = Statement> {
        let is_raised = self.raised.lock().as_ref() == server;
        S::RAISE.iter().filter(move |_| !is_raised).map(|text| Statement::Text(text, Vec::new()))
    }

    /// Records that the sequence was raised at this server.
    pub(super) fn note_raise(&self, server: Option<&Value>) {
        let mut raised = self.raised.lock();
        if raised.as_ref() != server {
            *raised = server.cloned();
        }
    }
}

//! Removes expired sessions and messages, the oldest first. Never removes a session with a connection, nor a message
//! that the client may have received.

use std::sync::atomic::Ordering::Relaxed;

use super::server::{Fault, Server};
use super::statement::{QUEUE_TABLE, Statement, int, signed};
use super::write::{drop_sessions, ints};
use super::{SqlBackend, take_rows};
use crate::backend::Expired;
use crate::record::{Sid, UnixMillis};

const EXPIRED_SESSIONS: &str = "SELECT s.sid, s.client_id FROM brokerd_record r JOIN brokerd_session s ON s.sid = r.sid \
    WHERE r.ends_at <= ? ORDER BY r.ends_at LIMIT ? FOR UPDATE";
const EXPIRED_ENTRIES: &str = "SELECT q.sid, q.seq FROM brokerd_queue q \
    LEFT JOIN brokerd_flight f ON f.sid = q.sid AND f.seq = q.seq \
    WHERE q.expires_at <= ? AND f.sid IS NULL ORDER BY q.expires_at LIMIT ?";

impl<S: Server> SqlBackend<S> {
    pub(super) async fn expire_some(&self, now: UnixMillis, limit: usize) -> Result<Expired, Fault> {
        let mut connection = self.pool.writer().await;
        let ask = |text| Statement::Text(text, vec![int(now), int(limit as u64)]);
        let begin = [Statement::Begin { is_durable: true }, ask(EXPIRED_SESSIONS), ask(EXPIRED_ENTRIES)];
        let mut replies = connection.run(&begin).await?;
        let (sessions, entries) = (take_rows(&mut replies, 1), take_rows(&mut replies, 2));
        let mut statements = Vec::new();
        drop_sessions(sessions.iter().map(|row| signed(row.int(0))), &mut statements);
        if !entries.is_empty() {
            let column = |at| ints(entries.iter().map(|row| signed(row.int(at))));
            statements.push(Statement::Delete(&QUEUE_TABLE, vec![column(0), column(1)]));
        }
        statements.push(Statement::Commit);
        connection.run(&statements).await?;
        connection.release();
        if !sessions.is_empty() {
            self.has_garbage.store(true, Relaxed);
        }
        Ok(Expired {
            is_round: sessions.len() < limit && entries.len() < limit,
            sessions: sessions.iter().map(|row| (Sid(row.int(0)), row.text(1).unwrap_or_default())).collect(),
            messages: entries.iter().map(|row| (Sid(row.int(0)), row.int(1))).collect(),
        })
    }
}

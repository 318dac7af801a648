//! Background work: removes rows of ended sessions, and messages without references. Recent messages stay, because
//! another node may be about to refer to them.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use super::SqlBackend;
use super::server::{Fault, Server};
use super::statement::{GARBAGE_TABLE, IN_FLIGHT_TABLE, QUEUE_TABLE, Statement, Value, signed};
use super::write::ints;

const PAGE_ROWS: u64 = 1000;

const NEXT_GARBAGE: &str = "SELECT sid FROM brokerd_garbage ORDER BY sid LIMIT 1";
const QUEUE_PAGE: &str = "SELECT seq FROM brokerd_queue WHERE sid = ? ORDER BY seq LIMIT ?";
const NEXT_MESSAGES: &str = "SELECT mid FROM brokerd_message WHERE mid > ? ORDER BY mid LIMIT ?";
const DELETE_UNUSED_MESSAGES: &str = "DELETE FROM brokerd_message WHERE mid > ? AND mid <= ? AND created_at <= {now} - ? \
    AND NOT EXISTS (SELECT 1 FROM brokerd_queue q WHERE q.mid = brokerd_message.mid)";
const COUNT_MESSAGES: &str = "SELECT COUNT(*) FROM brokerd_message";

#[derive(Debug, Default)]
pub(super) struct SweepState {
    after: Vec<u8>,
    ended: Option<Instant>,
}

impl<S: Server> SqlBackend<S> {
    pub(super) async fn maintain_some(&self) -> Result<bool, Fault> {
        if self.has_garbage.load(Relaxed) {
            self.collect_page().await?;
            return Ok(true);
        }
        let is_due = self.sweep.lock().ended.is_none_or(|at| at.elapsed() >= self.min_age);
        if !is_due {
            return Ok(false);
        }
        let is_round = self.sweep_page().await?;
        if is_round {
            self.has_garbage.store(!self.min_age.is_zero(), Relaxed); // other nodes may have left rows
        }
        Ok(!is_round)
    }

    async fn collect_page(&self) -> Result<(), Fault> {
        let mut connection = self.pool.writer().await;
        let next = connection.query(Statement::Text(NEXT_GARBAGE, Vec::new())).await?;
        match next.rows.first().map(|row| signed(row.int(0))) {
            None => self.has_garbage.store(false, Relaxed),
            Some(sid) => {
                let piece = Statement::Text(QUEUE_PAGE, vec![Value::Int(sid), Value::Int(signed(PAGE_ROWS))]);
                let rows = connection.query(piece).await?.rows;
                let (sids, last) = (ints(std::iter::once(sid)), rows.last().map_or(0, |row| signed(row.int(0))));
                let is_last = (rows.len() as u64) < PAGE_ROWS;
                let last = if is_last { i64::MAX } else { last };
                let range = vec![sids.clone(), ints(std::iter::once(0)), ints(std::iter::once(last))];
                let mut statements = vec![Statement::Begin { is_durable: false }];
                statements.push(Statement::DeleteRanges(&QUEUE_TABLE, range.clone()));
                if is_last {
                    statements.push(Statement::DeleteRanges(&IN_FLIGHT_TABLE, range));
                    let received = "DELETE FROM brokerd_received WHERE sid = ?";
                    statements.push(Statement::Text(received, vec![Value::Int(sid)]));
                    statements.push(Statement::Delete(&GARBAGE_TABLE, vec![sids]));
                }
                statements.push(Statement::Commit);
                connection.run(&statements).await?;
            }
        }
        connection.release();
        Ok(())
    }

    /// Sweeps one page of messages. Returns whether this completed a full pass.
    async fn sweep_page(&self) -> Result<bool, Fault> {
        let after = self.sweep.lock().after.clone();
        let mut connection = self.pool.writer().await;
        let ask = vec![Value::Bytes(after.clone()), Value::Int(signed(PAGE_ROWS))];
        let page = connection.query(Statement::Text(NEXT_MESSAGES, ask)).await?.rows;
        let last = page.last().and_then(|row| row.bytes(0)).map(<[u8]>::to_vec);
        if let Some(last) = &last {
            let age = i64::try_from(self.min_age.as_millis()).unwrap_or(i64::MAX);
            let values = vec![Value::Bytes(after), Value::Bytes(last.clone()), Value::Int(age)];
            connection.query(Statement::Text(DELETE_UNUSED_MESSAGES, values)).await?;
        }
        connection.release();
        let is_round = (page.len() as u64) < PAGE_ROWS;
        if is_round {
            self.count_messages().await?;
        }
        let mut rounds = self.sweep.lock();
        rounds.after = last.filter(|_| !is_round).unwrap_or_default();
        rounds.ended = is_round.then(Instant::now).or(rounds.ended);
        Ok(is_round)
    }

    pub(super) async fn count_messages(&self) -> Result<(), Fault> {
        let mut connection = self.pool.writer().await;
        let counted = connection.query(Statement::Text(COUNT_MESSAGES, Vec::new())).await?;
        connection.release();
        self.shared_messages.store(counted.rows.first().map_or(0, |row| row.int(0)), Relaxed);
        Ok(())
    }

    /// The age in milliseconds after which a new reference renews a message.
    pub(super) fn renewal_age_ms(&self) -> i64 {
        i64::try_from(self.min_age.as_millis() / 2).unwrap_or(i64::MAX)
    }
}

//! Applies batches in one transaction. It first locks the owners of the sessions, then writes all changes. So a
//! transaction that a lost connection left behind must end before the same sessions change again. Changes by former
//! owners are refused.

use std::sync::atomic::Ordering::Relaxed;

use super::plan::{Owner, Owners, WritePlan};
use super::server::{Fault, Server};
use super::statement::{Statement, signed};
use super::{SqlBackend, take_rows};
use crate::op::{Op, Outcome};
use crate::record::Sid;

impl<S: Server> SqlBackend<S> {
    pub(super) async fn apply_all(&self, batches: &[&[Op]], is_durable: bool) -> Result<Vec<Outcome>, Fault> {
        if all_ops(batches).next().is_none() {
            return self.check_primary().await.map(|()| vec![Outcome::default(); batches.len()]);
        }
        let mut connection = self.pool.writer().await;
        let mut sids: Vec<i64> = all_ops(batches).filter_map(Op::owner).map(|(sid, _)| signed(sid.0)).collect();
        sids.sort_unstable();
        sids.dedup();
        let mut owners = Owners::default();
        let mut begin = vec![Statement::Begin { is_durable }];
        if !sids.is_empty() {
            begin.push(Statement::Owners(sids));
        }
        let mut replies = connection.run(&begin).await?;
        owners.extend(take_rows(&mut replies, 1).iter().map(|row| {
            let is_ours = self.node.get().is_none_or(|node| row.text(2).is_some_and(|owner| owner == *node));
            (Sid(row.int(0)), Owner { epoch: row.int(1), is_ours })
        }));
        let mut plan = WritePlan::default();
        let outcomes = batches.iter().map(|ops| plan.add(ops, &mut owners)).collect();
        let drops_any = !plan.dropped.is_empty();
        let (mut statements, message_at) = plan.into_statements(self.renewal_age_ms());
        if self.begin_change() {
            statements.extend(self.dummy_write());
        }
        statements.push(Statement::Commit);
        let replies = connection.run(&statements).await?;
        connection.release();
        self.end_change();
        let added = message_at.and_then(|at| replies.get(at)).map_or(0, |reply| reply.changed);
        self.shared_messages.fetch_add(added, Relaxed);
        if drops_any {
            self.has_garbage.store(true, Relaxed);
        }
        Ok(outcomes)
    }
}

fn all_ops<'a>(batches: &'a [&'a [Op]]) -> impl Iterator<Item = &'a Op> {
    batches.iter().flat_map(|ops| ops.iter())
}

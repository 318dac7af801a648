//! Sends changes to the server. Each script call has a number, so that the server can refuse calls that a lost
//! connection delivers late. The committer, not this module, repeats failed batches.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use redis::{Cmd, Value};
use tokio::time::Instant;

use super::calls::{self, ScriptCall};
use super::link::{Conn, Refusal};
use super::memory::Memory;
use super::scripts::Script;
use super::{Server, WriterIdentity, rows};
use crate::backend::Expired;
use crate::error::StoreError;
use crate::op::{Op, Outcome};
use crate::record::UnixMillis;
use crate::reserve::{Unrepeatable, added_bytes};

/// The timeout applies to a whole round trip. A large commit would exceed it at each attempt.
const CALLS_PER_ROUND_TRIP: usize = 16;
/// Entries of ended sessions that one call removes.
const SWEEP_LIMIT: usize = 500;
/// Sessions that one round trip fences.
const SESSIONS_PER_FENCE_CALL: usize = 500;
/// Sessions and entries that one call checks.
const EXPIRE_LIMIT: usize = 500;
/// Due messages are paced by the free memory, also before the server is full.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Additions may take this part of the spare memory, or these bytes, between two measurements.
const UNMEASURED_PART: u64 = 16;
const MIN_UNMEASURED_BYTES: u64 = 64 << 10;

impl Server {
    /// Creates a numbered call of a script that writes.
    pub(super) fn numbered_call(&self, open: &Conn, script: Script) -> Cmd {
        let number = self.calls.fetch_add(1, Relaxed) + 1;
        let mut command = open.script_command(script, &self.prefix);
        match self.process.get() {
            Some(process) => command.arg(&process.writer).arg(number).arg(&*process.node),
            None => command.arg(&self.writer).arg(number).arg(""),
        };
        command
    }

    pub(super) async fn apply_all(&self, batches: &[&[Op]]) -> Result<Vec<Outcome>, StoreError> {
        let mut outcomes = vec![Outcome::default(); batches.len()];
        let mut calls = calls::split_batches(batches);
        let open = self.writer().await?;
        if self.memory_measured_at.lock().is_none_or(|at| at.elapsed() >= MEMORY_CHECK_INTERVAL) {
            self.measure_memory(&open).await?;
        }
        let answers = self.send(&open, Script::Apply, &calls).await?;
        let done = answers.iter().position(|answer| matches!(answer, Err(Refusal::Full(_)))).unwrap_or(calls.len());
        self.record_outcomes(&calls[..done], answers, &mut outcomes)?;
        if done < calls.len() {
            let admitted = self.measure_memory(&open).await?.admit(batches);
            let unrepeatable: Vec<_> = batches.iter().map(|ops| Unrepeatable::in_batch(ops)).collect();
            self.is_full.store(true, Relaxed);
            // Repeat all later calls too, although some may have succeeded, to keep the order of the batches.
            for call in &mut calls[done..] {
                call.drop_additions(&admitted, &unrepeatable)
                    .into_iter()
                    .for_each(|batch| outcomes[batch].is_full = true);
            }
            let answers = self.send(&open, Script::ApplyWhenFull, &calls[done..]).await?;
            self.record_outcomes(&calls[done..], answers, &mut outcomes)?;
        } else if self.is_full.load(Relaxed) {
            self.check_memory(&open, &calls).await?;
        }
        self.follow_burst(&open, batches).await;
        if !calls.is_empty() {
            self.mark_answered();
        }
        if batches.iter().flat_map(|ops| ops.iter()).any(|op| matches!(op, Op::DropSession { .. })) {
            self.needs_sweep.store(true, Relaxed);
        }
        for outcome in &mut outcomes {
            outcome.fenced.sort_unstable();
            outcome.fenced.dedup();
        }
        Ok(outcomes)
    }

    /// Without calls, this still shows whether the server accepts changes.
    async fn send(
        &self,
        open: &Conn,
        script: Script,
        calls: &[ScriptCall<'_>],
    ) -> Result<Vec<Result<Value, Refusal>>, StoreError> {
        let mut parts = calls.chunks(CALLS_PER_ROUND_TRIP);
        let mut answers = self.round_trip(open, script, parts.next().unwrap_or_default()).await?;
        for part in parts {
            answers.extend(self.round_trip(open, script, part).await?);
        }
        Ok(answers)
    }

    async fn round_trip(
        &self,
        open: &Conn,
        script: Script,
        calls: &[ScriptCall<'_>],
    ) -> Result<Vec<Result<Value, Refusal>>, StoreError> {
        let mut pipeline = redis::pipe();
        for call in calls {
            let mut command = self.numbered_call(open, script);
            call.write(&mut command);
            pipeline.add_command(command);
        }
        pipeline.add_command(open.script_command(Script::Writable, &self.prefix));
        pipeline.cmd("HLEN").arg(self.key("bodies"));
        let mut answers = self.changes.run(open, &mut pipeline).await?;
        let shared = answers.pop().unwrap_or(Ok(Value::Nil))?;
        answers.pop().transpose()?;
        self.shared_messages.store(self.changes.parse(shared)?, Relaxed);
        Ok(answers)
    }

    fn record_outcomes(
        &self,
        calls: &[ScriptCall<'_>],
        answers: Vec<Result<Value, Refusal>>,
        outcomes: &mut [Outcome],
    ) -> Result<(), StoreError> {
        for (call, answer) in calls.iter().zip(answers) {
            let refused: Vec<i64> = self.changes.parse(answer?)?;
            for place in refused {
                let part = usize::try_from(place.unsigned_abs()).ok().and_then(|at| call.batch_and_sid_at(at));
                match part {
                    Some((batch, _)) if place < 0 => outcomes[batch].is_unreceived = true,
                    Some((batch, sid)) => outcomes[batch].fenced.push(sid),
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Asks the server whether it has memory again. While the store is full, callers submit no additions that would
    /// show it.
    async fn check_memory(&self, open: &Conn, calls: &[ScriptCall<'_>]) -> Result<(), StoreError> {
        let has_room = calls.iter().any(ScriptCall::has_additions) || !self.measure_memory(open).await?.is_full();
        self.is_full.store(!has_room, Relaxed);
        Ok(())
    }

    /// Measures the memory before its time, if the additions since the last measurement take a large part of the rest.
    async fn follow_burst(&self, open: &Conn, batches: &[&[Op]]) {
        let spare = self.spare_bytes.load(Relaxed);
        if spare == u64::MAX {
            return;
        }
        let added = batches.iter().map(|ops| added_bytes(ops)).sum();
        if self.unmeasured_bytes.fetch_add(added, Relaxed) + added > (spare / UNMEASURED_PART).max(MIN_UNMEASURED_BYTES)
        {
            let _ = self.measure_memory(open).await; // the changes are committed
        }
    }

    async fn measure_memory(&self, open: &Conn) -> Result<Memory, StoreError> {
        let mut info = redis::cmd("INFO");
        info.arg("memory");
        let text: String = self.changes.query(open, info).await?;
        let memory = Memory::from_info(&text);
        self.space_for_due_messages.store(memory.space_for_due_messages(), Relaxed);
        self.spare_bytes.store(memory.spare_bytes(), Relaxed);
        self.unmeasured_bytes.store(0, Relaxed);
        *self.memory_measured_at.lock() = Some(Instant::now());
        Ok(memory)
    }

    /// Makes this process the only writer for the node, in one atomic step. So a batch of the earlier process is
    /// applied as a whole or not at all. Then claims all sessions of the node with the next epoch, many at a time, to
    /// defeat pending claims of other nodes. Sessions that another node has claimed meanwhile stay there.
    pub(super) async fn fence_node(&self, node: &str) -> Result<(), StoreError> {
        let open = self.writer().await?;
        let mut begin = open.script_command(Script::Begin, &self.prefix);
        begin.arg(node).arg(&self.writer);
        let since: String = self.changes.query(&open, begin).await?;
        let writer = since + &self.writer;
        let _ = self.process.set(WriterIdentity { node: node.into(), writer }); // the value never changes
        let mut after = None;
        loop {
            let page =
                self.session_page(&self.reader_on_writer(open.clone()), after, SESSIONS_PER_FENCE_CALL, false).await?;
            let mut pipeline = redis::pipe();
            for head in page.items.iter().filter(|head| *head.node == *node) {
                let mut command = self.numbered_call(&open, Script::Claim);
                command.arg(&*head.client_id).arg(rows::epoch(head.epoch + 1)).arg(node).arg(0).arg("");
                pipeline.add_command(command);
            }
            if !pipeline.is_empty() {
                for answer in self.changes.run(&open, &mut pipeline).await? {
                    answer?;
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    pub(super) async fn expire_some(&self, now: UnixMillis, limit: usize) -> Result<Expired, StoreError> {
        let open = self.writer().await?;
        let mut command = open.script_command(Script::Expire, &self.prefix);
        command.arg(now).arg(limit.clamp(1, EXPIRE_LIMIT));
        type ExpireReply = (Vec<(Vec<u8>, String)>, Vec<(Vec<u8>, Vec<u8>)>, u8);
        let (ended, gone, is_round): ExpireReply = self.changes.query(&open, command).await?;
        let entry =
            |(sid, seq): (Vec<u8>, Vec<u8>)| Some((rows::read_sid(&sid)?, u64::from_be_bytes(seq.try_into().ok()?)));
        if !ended.is_empty() || is_round != 0 {
            self.needs_sweep.store(true, Relaxed); // a dead node may have left rows too
        }
        Ok(Expired {
            sessions: ended.into_iter().filter_map(|(sid, id)| Some((rows::read_sid(&sid)?, id.into()))).collect(),
            messages: gone.into_iter().filter_map(entry).collect(),
            is_round: is_round != 0,
        })
    }

    /// Removes some rows of ended sessions. Returns whether more are left.
    pub(super) async fn sweep(&self) -> Result<bool, StoreError> {
        if !self.needs_sweep.load(Relaxed) {
            return Ok(false);
        }
        let open = self.writer().await?;
        let mut command = open.script_command(Script::Sweep, &self.prefix);
        command.arg(SWEEP_LIMIT);
        let (more, shared): (u8, u64) = self.changes.query(&open, command).await?;
        self.shared_messages.store(shared, Relaxed);
        self.needs_sweep.store(more != 0, Relaxed);
        Ok(more != 0)
    }

    pub(super) fn unexpected_answer(&self, by: &str) -> StoreError {
        StoreError::Unavailable(format!("redis at {}: unexpected answer to {by}", self.address))
    }
}

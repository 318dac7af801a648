//! A store of your own. This one keeps everything in maps, so it shows what a backend must do, and nothing else. A real
//! one writes records with `encode_session`, `encode_entry` and `encode_message`.
//!
//! `cargo run -p brokerd --example own_store`

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use brokerd::embed::store::{
    Backend, BackendStats, Body, Caps, Claim, Claimed, Delayed, Expired, Message, MessageId, Op, Outcome, PacketId,
    Page, Qos, Retained, SessionHead, SessionRecord, Settings, Sid, Store, StoreError, Stored, Survives, UnixMillis,
    Waiting, async_trait,
};
use brokerd::embed::{Builder, Config};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let store = Arc::new(Store::embedded(Arc::new(Maps::default()), Settings::default())?);
    let config = Config::ephemeral().set("listeners.tcp.default.bind", "127.0.0.1:0");
    let broker = Builder::new(config).store(store.clone()).start().await?;
    println!("the broker on {:?} uses the store `{}`", broker.listener_address("tcp:default"), store.caps().name);
    broker.stop().await;
    Ok(())
}

#[derive(Debug, Default)]
struct Maps(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last_sid: u64,
    sessions: BTreeMap<Sid, Session>,
    clients: BTreeMap<Box<str>, Sid>,
    retained: BTreeMap<Box<str>, Retained>,
    delayed: BTreeMap<MessageId, Delayed>,
}

#[derive(Debug, Default)]
struct Session {
    client_id: Box<str>,
    epoch: u64,
    node: Box<str>,
    record: Option<SessionRecord>,
    queue: BTreeMap<u64, Stored>,
    /// The packet identifiers of sent entries, and whether their PUBREC has come.
    sent: BTreeMap<u64, (PacketId, bool)>,
    received: BTreeSet<PacketId>,
}

impl Session {
    fn head(&self, sid: Sid, with_queue: bool) -> SessionHead {
        let mut numbers = BTreeSet::new();
        numbers.extend(self.queue.keys().chain(self.sent.keys()).filter(|_| with_queue));
        let queue = numbers.into_iter().filter_map(|seq| self.waiting(seq)).collect();
        let received = self.received.iter().copied().filter(|_| with_queue).collect();
        let (client_id, node) = (self.client_id.clone(), self.node.clone());
        SessionHead {
            sid,
            client_id,
            epoch: self.epoch,
            node,
            record: self.record.clone(),
            queue,
            tail: None,
            received,
        }
    }

    fn waiting(&self, seq: u64) -> Option<Waiting> {
        let (packet_id, is_released) = self.sent.get(&seq).map_or((None, false), |(id, done)| (Some(*id), *done));
        let (qos, size, expires_at) = match self.queue.get(&seq) {
            Some(stored) => (stored.entry.qos, size_of_stored(stored), stored.entry.expires_at),
            None if is_released => (Qos::ExactlyOnce, 0, None),
            None => return None,
        };
        let shared = self.queue.get(&seq).and_then(|stored| Waiting::from(stored).shared);
        Some(Waiting { seq, qos, size, expires_at, packet_id, is_released, shared })
    }
}

fn size_of_stored(stored: &Stored) -> u32 {
    match stored.entry.body {
        Body::Shared(_, size) => size,
        Body::Inline(_) => (stored.message.topic().len() + stored.message.payload().len()) as u32,
    }
}

impl State {
    /// A change to a session that is gone, or has a later owner, must not be made.
    fn is_fenced(&self, op: &Op) -> bool {
        op.owner().is_some_and(|(sid, epoch)| self.sessions.get(&sid).is_none_or(|session| session.epoch > epoch))
    }

    fn apply(&mut self, ops: &[Op]) -> Outcome {
        let has_receipt = ops.iter().any(|op| matches!(op, Op::Received { .. }));
        let is_unreceived = has_receipt && ops.iter().any(|op| matches!(op, Op::Enqueue { .. }) && self.is_fenced(op));
        let (mut fenced, mut messages) = (BTreeSet::new(), BTreeMap::new());
        for op in ops {
            match op {
                _ if self.is_fenced(op) => fenced.extend(op.owner().map(|(sid, _)| sid)),
                Op::Received { .. } if is_unreceived => {}
                Op::PutMessage(id, message) => _ = messages.insert(*id, message.clone()),
                Op::DropSession { sid, .. } => self.remove(*sid),
                Op::PutRetained { topic, stamp, .. } | Op::DropRetained { topic, stamp }
                    if self.retained.get(topic).is_some_and(|known| known.stamp > *stamp) => {}
                Op::PutRetained { topic, stamp, message, expires_at } => {
                    let (stamp, message, expires_at) = (*stamp, message.clone(), *expires_at);
                    self.retained.insert(topic.clone(), Retained { topic: topic.clone(), stamp, message, expires_at });
                }
                Op::DropRetained { topic, .. } => _ = self.retained.remove(topic),
                Op::PutDelayed(delayed) => _ = self.delayed.insert(delayed.id, Delayed::clone(delayed)),
                Op::DropDelayed(id) => _ = self.delayed.remove(id),
                _ => _ = self.change_session(op, &messages),
            }
        }
        Outcome { fenced: fenced.into_iter().collect(), is_full: false, is_unreceived }
    }

    fn change_session(&mut self, op: &Op, messages: &BTreeMap<MessageId, Arc<Message>>) -> Option<()> {
        let (sid, epoch) = op.owner()?;
        let session = self.sessions.get_mut(&sid)?;
        match op {
            Op::Enqueue { seq, entry, .. } => {
                let message = match &entry.body {
                    Body::Inline(message) => message.clone(),
                    Body::Shared(id, _) => messages.get(id)?.clone(),
                };
                session.queue.entry(*seq).or_insert_with(|| Stored { seq: *seq, entry: entry.clone(), message });
            }
            Op::Sent { seq, packet_id, .. } => _ = session.sent.insert(*seq, (*packet_id, false)),
            Op::Released { seq, packet_id, .. } => {
                session.queue.remove(seq);
                session.sent.insert(*seq, (*packet_id, true));
            }
            Op::Ack { seq: first @ last, .. } | Op::AckRange { first, last, .. } => {
                session.queue.extract_if(first..=last, |_, _| true).for_each(drop);
                session.sent.extract_if(first..=last, |_, _| true).for_each(drop);
            }
            Op::Received { packet_id, .. } => _ = session.received.insert(*packet_id),
            Op::ReceivedReleased { packet_id, .. } => _ = session.received.remove(packet_id),
            Op::SaveSession { record, .. } => {
                (session.epoch, session.record) = (epoch, Some(SessionRecord::clone(record)));
                // A session that has ended keeps the jobs of its groups under another name.
                if record.is_placeholder() {
                    self.clients.remove(&std::mem::replace(&mut session.client_id, record.client_id.clone()));
                    self.clients.insert(record.client_id.clone(), sid);
                }
            }
            _ => {}
        }
        Some(())
    }

    fn remove(&mut self, sid: Sid) {
        if let Some(session) = self.sessions.remove(&sid) {
            self.clients.remove(&session.client_id);
        }
    }
}

/// Up to `limit` values after a key.
fn page<K: Ord + Clone, V, T>(
    map: &BTreeMap<K, V>,
    after: Option<K>,
    limit: usize,
    item: impl Fn(&K, &V) -> T,
) -> Page<T, K> {
    let found: Vec<_> =
        map.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)).take(limit).collect();
    let next = found.last().filter(|_| found.len() == limit).map(|(key, _)| K::clone(key));
    Page { items: found.into_iter().map(|(key, value)| item(key, value)).collect(), next }
}

impl Maps {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Backend for Maps {
    fn caps(&self) -> Caps {
        Caps { name: "maps", survives: Survives::Nothing, is_shared: false, is_atomic: true }
    }

    async fn apply(&self, batches: &[&[Op]], _is_durable: bool) -> Result<Vec<Outcome>, StoreError> {
        let mut state = self.state();
        Ok(batches.iter().map(|ops| state.apply(ops)).collect())
    }

    async fn claim(&self, claim: &Claim) -> Result<Claimed, StoreError> {
        let mut state = self.state();
        let mut known = state.clients.get(&claim.client_id).copied();
        if let Some(session) = known.and_then(|sid| state.sessions.get(&sid))
            && !claim.is_granted(session.epoch, &session.node)
        {
            return Err(StoreError::Fenced { stored: session.epoch });
        }
        if let Some(former) = known.take_if(|_| claim.is_clean) {
            state.remove(former);
        }
        state.last_sid += u64::from(known.is_none());
        let sid = known.unwrap_or_else(|| Sid(state.last_sid));
        state.clients.insert(claim.client_id.clone(), sid);
        let session = state.sessions.entry(sid).or_default();
        (session.client_id, session.epoch, session.node) = (claim.client_id.clone(), claim.epoch, claim.node.clone());
        let SessionHead { record, queue, received, .. } = session.head(sid, true);
        Ok(Claimed { sid, record, queue, received })
    }

    async fn fetch(&self, sid: Sid, after: u64, max_n: usize, max_bytes: usize) -> Result<Vec<Stored>, StoreError> {
        let (state, mut bytes) = (self.state(), 0);
        let queue = state.sessions.get(&sid).map(|it| it.queue.range((Bound::Excluded(after), Bound::Unbounded)));
        let fits = |stored: &&Stored| {
            let has_room = bytes < max_bytes;
            bytes += stored.message.heap_size();
            has_room
        };
        Ok(queue.into_iter().flatten().map(|(_, stored)| stored).take(max_n).take_while(fits).cloned().collect())
    }

    async fn scan_sessions(
        &self,
        after: Option<Sid>,
        limit: usize,
        with_queues: bool,
    ) -> Result<Page<SessionHead, Sid>, StoreError> {
        Ok(page(&self.state().sessions, after, limit, |sid, session| session.head(*sid, with_queues)))
    }

    async fn scan_retained(&self, after: Option<&str>, limit: usize) -> Result<Page<Retained, Box<str>>, StoreError> {
        Ok(page(&self.state().retained, after.map(Into::into), limit, |_, retained| retained.clone()))
    }

    async fn scan_delayed(
        &self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, StoreError> {
        Ok(page(&self.state().delayed, after, limit, |_, delayed| delayed.clone()))
    }

    /// A large store must stop after `limit` sessions and entries, and go on there at the next call.
    async fn expire(&self, now: UnixMillis, _limit: usize) -> Result<Expired, StoreError> {
        let (mut state, mut expired) = (self.state(), Expired { is_round: true, ..Expired::default() });
        let is_due = |at: Option<UnixMillis>| at.is_some_and(|at| at <= now);
        for (sid, Session { client_id, record, queue, sent, .. }) in &mut state.sessions {
            if is_due(record.as_ref().and_then(SessionRecord::ends_at)) {
                expired.sessions.push((*sid, client_id.clone()));
            } else {
                let gone =
                    queue.extract_if(.., |seq, stored| is_due(stored.entry.expires_at) && !sent.contains_key(seq));
                expired.messages.extend(gone.map(|(seq, _)| (*sid, seq)));
            }
        }
        expired.sessions.iter().for_each(|(sid, _)| state.remove(*sid));
        Ok(expired)
    }

    async fn maintain(&self) -> Result<bool, StoreError> {
        Ok(false)
    }

    fn stats(&self) -> BackendStats {
        let state = self.state();
        let queued = state.sessions.values().flat_map(|session| session.queue.values());
        let shared = queued.filter_map(|it| if let Body::Shared(id, _) = it.entry.body { Some(id) } else { None });
        BackendStats { shared_messages: shared.collect::<BTreeSet<_>>().len() as u64, ..BackendStats::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;

    use store::contract::{self, Place};

    use super::*;

    struct Memory(Arc<Maps>);

    impl Place for Memory {
        fn open(&self) -> Pin<Box<dyn Future<Output = Arc<dyn Backend>> + Send + '_>> {
            Box::pin(std::future::ready(self.0.clone() as _))
        }
    }

    #[test]
    fn backend_keeps_the_contract_of_the_built_in_ones() {
        contract::run_side_by_side(|| Box::new(Memory(Arc::default())));
    }

    #[test]
    fn broker_runs_on_it() -> anyhow::Result<()> {
        main()
    }
}

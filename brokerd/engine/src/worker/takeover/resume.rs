//! Prepares a stored session for its connection: reserves its place in the store, and loads message bodies. Only the
//! connecting client waits for the store.

use std::ops::RangeInclusive;
use std::sync::Arc;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::Epoch;
use mqtt::session::Negotiated;
use store::{Claim, Op, Sid, Store, StoreError};
use tokio::time::timeout;

use crate::worker::deliver::redistribute;
use crate::worker::journal::records;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::handle::Handle;

const PAGE: usize = 256;
const PAGE_BYTES: usize = 1 << 20;

enum Lacks {
    Nothing,
    Place,
    /// Message bodies from number `first` on.
    Bodies {
        session: SessionHandle,
        sid: Sid,
        first: u64,
    },
}

/// Prepares the store for a CONNECT. Returns the place for a new stored session, if one is needed. The caller must use
/// the result before its next await.
///
/// # Errors
/// The store does not respond.
pub(crate) async fn ready(
    shard: &Handle,
    store: &Arc<Store>,
    negotiated: &Negotiated,
    epoch: Epoch,
) -> Result<Option<Sid>, StoreError> {
    let needs_place = load_all(shard, store, negotiated).await?;
    if needs_place { claim(shard, store, &negotiated.client_id, epoch).await.map(Some) } else { Ok(None) }
}

/// Reads committed messages. Recent ones may still wait for other workers and not be in the store's queue yet, so these
/// are awaited first. Returns the number of the last message of the page.
async fn load_page(
    shard: &Handle,
    store: &Store,
    session: SessionHandle,
    sid: Sid,
    first: u64,
) -> Result<u64, StoreError> {
    let (submitted, last) = {
        let mut shard = shard.borrow_mut();
        let last = shard.sessions.get_mut(session).map_or(0, |entry| entry.session.kept().last_seq);
        (shard.journal.when_submitted(), last)
    };
    if let Some(submitted) = submitted {
        let _ = submitted.await; // cannot fail while this task runs
    }
    store.flush().await?;
    let page = store.fetch(sid, first.saturating_sub(1), PAGE, PAGE_BYTES).await?;
    Ok(shard.borrow_mut().load(session, first..=last, page))
}

/// Loads the messages of a session that is about to get a connection. Returns whether the client needs a new session in
/// the store instead.
///
/// # Errors
/// The store does not respond.
pub(crate) async fn load_all(shard: &Handle, store: &Store, negotiated: &Negotiated) -> Result<bool, StoreError> {
    let mut after = 0;
    loop {
        let lacks = shard.borrow_mut().lacks(negotiated, after);
        match lacks {
            Lacks::Nothing if after > 0 => after = 0, // a short connection may have unloaded earlier messages
            Lacks::Nothing => return Ok(false),
            Lacks::Place => return Ok(true),
            Lacks::Bodies { session, sid, first } => {
                after = in_time(shard, load_page(shard, store, session, sid, first)).await??;
            }
        }
    }
}

/// Reads the messages of offline group members, a page at a time. Those of the groups stay in memory, so that other members
/// can get them.
pub(crate) async fn load_members(shard: Handle, members: Vec<SessionHandle>) {
    let Some(store) = shard.borrow().shared.store.clone() else { return };
    for session in members {
        let mut after = 0;
        loop {
            let Some((sid, first)) = shard.borrow_mut().next_to_load(session, after) else { break };
            let loaded = load_page(&shard, &store, session, sid, first).await;
            let mut shard = shard.borrow_mut();
            if shard.sessions.get(session).is_none_or(|entry| entry.conn.is_some()) {
                break;
            }
            let is_unsettled =
                shard.sessions.get(session).is_some_and(|entry| redistribute::is_unsettled(&shard, entry));
            let last = loaded.ok().filter(|_| !is_unsettled);
            redistribute::note_member(&mut shard, session.slot, last.is_none());
            let Some(last) = last else { break };
            after = last;
            shard.unload(session.slot);
        }
    }
}

pub(crate) async fn claim(
    shard: &Handle,
    store: &Arc<Store>,
    client_id: &Arc<str>,
    epoch: Epoch,
) -> Result<Sid, StoreError> {
    let node = shard.borrow().shared.node.clone();
    let claim =
        Claim { client_id: (&**client_id).into(), epoch: epoch.0, node: (&*node).into(), is_clean: true, held: None };
    let store = store.clone();
    let mut claiming = Box::pin(async move { store.claim(claim).await });
    let late = match in_time(shard, &mut claiming).await {
        Ok(claimed) => return Ok(claimed?.sid),
        Err(late) => late,
    };
    // The store will still execute the claim. Its queue limits how many of these tasks wait.
    let (shard, client_id) = (shard.clone(), client_id.clone());
    drop(tokio::task::spawn_local(async move {
        if let Ok(claimed) = claiming.await {
            shard.borrow_mut().drop_late_reservation(&client_id, claimed.sid, epoch);
        }
    }));
    Err(late)
}

/// Limits each answer of the store to `mqtt.connect_timeout`, because a waiting client occupies a socket.
///
/// # Errors
/// The answer did not arrive in time.
pub(crate) async fn in_time<T>(shard: &Handle, answer: impl Future<Output = T>) -> Result<T, StoreError> {
    let patience = shard.borrow().shared.settings.connect_timeout;
    timeout(patience, answer).await.map_err(|_| {
        shard.borrow().counters.inc(Metric::StoreLate);
        StoreError::Unavailable(format!("no data within {patience:?}"))
    })
}

impl Shard {
    /// The first message after `after` without a body, if the session is still offline.
    fn next_to_load(&mut self, session: SessionHandle, after: u64) -> Option<(Sid, u64)> {
        let entry = self.sessions.get(session).filter(|entry| entry.conn.is_none())?;
        if redistribute::is_unsettled(self, entry) {
            redistribute::note_member(self, session.slot, true); // the move or the CONNECT may fail
            return None;
        }
        let next = (entry.sid()?, self.sessions.get_mut(session)?.session.missing_after(after)?);
        self.begin_turn();
        self.submit();
        Some(next)
    }

    /// Stores the session from now on under `place`, or stops storing it.
    pub(crate) fn keep(&mut self, slot: u32, place: Option<Sid>, is_wanted: bool) {
        if !is_wanted {
            self.forget(slot);
        } else if let Some(entry) = self.sessions.at_mut(slot)
            && place.is_some()
        {
            entry.session.keep(true);
            self.sessions.set_sid(slot, place);
        }
    }

    /// Handles a place that the store reserved after the CONNECT had been refused. The claim deleted the client's
    /// earlier stored session, so that session must end.
    fn drop_late_reservation(&mut self, client_id: &str, sid: Sid, epoch: Epoch) {
        self.begin_turn();
        let slot = self.sessions.find(client_id);
        let kept = slot.and_then(|slot| self.sessions.at(slot)?.sid());
        if let Some(slot) = slot.filter(|_| kept.is_some_and(|kept| kept < sid)) {
            self.prepare_existing(slot, true);
        }
        self.note(Op::DropSession { sid, epoch: epoch.0 });
    }

    /// What the store has to provide before the session gets its connection. Messages up to `after` have their bodies.
    fn lacks(&mut self, negotiated: &Negotiated, after: u64) -> Lacks {
        self.begin_turn();
        let existing = self.sessions.find(&negotiated.client_id).filter(|_| !negotiated.clean_start);
        let found = existing.and_then(|slot| Some((slot, self.sessions.at_mut(slot)?)));
        // A session that ends with its connection, or has expired, is replaced instead of resumed.
        let now = self.turn.now;
        let lives = |entry: &crate::worker::shard::Entry| {
            let ends = entry.session.expiry() == 0 || (entry.conn.is_none() && entry.session.is_over(now));
            !ends
        };
        match found.filter(|(_, entry)| lives(entry)) {
            Some((slot, entry)) => {
                let (session, sid) = (entry.handle(slot), entry.sid());
                match sid.and_then(|sid| Some((sid, entry.session.missing_after(after)?))) {
                    Some((sid, first)) => {
                        self.submit();
                        Lacks::Bodies { session, sid, first }
                    }
                    None => Lacks::Nothing,
                }
            }
            None if negotiated.session_expiry == 0 => Lacks::Nothing,
            None => Lacks::Place,
        }
    }

    /// Adds message bodies from the store to a session. `names` ranges from the first requested number to the last one
    /// queued before the read. Missing messages were damaged, never acknowledged to their publisher, or lost in a
    /// failover. Returns the last number that needs no further read.
    fn load(&mut self, session: SessionHandle, names: RangeInclusive<u64>, page: Vec<store::Stored>) -> u64 {
        let clock = self.shared.clock();
        let Some(entry) = self.sessions.get_mut(session) else {
            return *names.end();
        };
        let (first, last) = names.into_inner();
        // An empty page means that all messages up to the end of the range are missing.
        let up_to = page.last().map_or(last, |read| read.seq.min(last)).max(first);
        for stored in page {
            entry.session.load(stored.seq, records::delivery(stored, clock));
        }
        // Ignore messages before `first`. They had bodies at the time of the request, but may have been unloaded since
        // by a short connection.
        let lost = entry.session.forget_missing(&(first..=up_to), &mut self.out);
        if lost > 0 {
            self.note_changes(session.slot);
            self.counters.add(Metric::StoreLost, lost as u64);
            tracing::warn!(
                client = &*self.sessions.client_id(session.slot),
                lost,
                "queued messages were not found in the store"
            );
        }
        up_to
    }
}

//! Sessions that another node claimed, but did not fetch. Its client may have begun a new session there, or that node may have died
//! or given up. A session is only deleted if a later one exists. Otherwise this node takes it back.

use brokerd_base::metrics::Metric;
use brokerd_base::registry::{Claim, Epoch};
use tokio::task::JoinSet;

use super::claiming::{By, Claiming};
use super::serve::TIMEOUT;
use crate::worker::sessions::entry::Stay;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::claims::holder_of;
use crate::worker::shard::handle::Handle;
use crate::worker::shard::mailbox::Mail;

/// The most sessions that a worker decides about at a time.
const AT_A_TIME: usize = 32;

pub(crate) async fn settle_all(shard: Handle) {
    let mut settling = JoinSet::new();
    loop {
        while settling.len() < AT_A_TIME
            && let Some(session) = shard.borrow_mut().claims.takeovers.pop_unclaimed()
        {
            settling.spawn_local(settle(shard.clone(), session));
        }
        if settling.join_next().await.is_none() {
            shard.borrow_mut().claims.takeovers.end_settling();
            return;
        }
    }
}

async fn settle(shard: Handle, session: SessionHandle) {
    let Some(claim) = shard.borrow_mut().claim_back(session) else { return };
    let elsewhere = shard.borrow().shared.elsewhere.clone();
    let is_settled = match elsewhere.is_outdated(&claim.client_id, claim.known).await {
        // The client has been back meanwhile, so the later session may be this one.
        Some(true) if shard.borrow().sessions.get(session).is_some_and(|entry| entry.epoch != claim.known) => false,
        Some(true) => {
            shard.borrow_mut().abandon(session);
            true
        }
        Some(false) => take_back(&shard, session, claim).await,
        None => false,
    };
    if !is_settled {
        shard.borrow().look_after(session, TIMEOUT);
    }
}

async fn take_back(shard: &Handle, session: SessionHandle, claim: Claim) -> bool {
    let (claiming, granted) = Claiming::ask(shard, claim, By::Adoption).await;
    let epoch = granted.ok().map(|grant| grant.epoch);
    let ended = claiming.end(epoch);
    let (Some(epoch), Ok(())) = (epoch, ended) else { return false }; // another node claims it again
    shard.borrow_mut().take_session_back(session, epoch);
    true
}

impl Shard {
    pub(crate) fn queue_unclaimed(&mut self, session: SessionHandle) {
        if self.claims.takeovers.push_unclaimed(session) {
            self.shared.boxes.of(self.worker).post(Mail::Unclaimed);
        }
    }

    /// See [`brokerd_base::registry::Owners::has_later`].
    pub(crate) fn has_later_than(&self, client_id: &str, epoch: Epoch) -> Option<bool> {
        match self.sessions.find(client_id).and_then(|slot| self.sessions.at(slot)) {
            Some(entry) if entry.epoch > epoch => (entry.stay == Stay::Settled).then_some(true),
            _ => Some(false),
        }
    }

    /// The claim with which this node takes a departing session back.
    fn claim_back(&mut self, session: SessionHandle) -> Option<Claim> {
        let entry = self.sessions.get_mut(session).filter(|entry| entry.is_departing)?;
        Some(Claim {
            client_id: entry.session.client_id().clone(),
            holder: holder_of(&entry.identity.principal),
            needs_registrar: true,
            is_orphan: true,
            clean_start: false,
            session_expiry: entry.session.expiry(),
            known: entry.epoch,
        })
    }

    fn take_session_back(&mut self, session: SessionHandle, epoch: Epoch) {
        self.begin_turn();
        let Some(entry) = self.sessions.get_mut(session).filter(|entry| entry.is_departing) else { return };
        entry.epoch = entry.epoch.max(epoch);
        self.stay(session.slot);
        self.save(session.slot);
    }

    fn abandon(&mut self, session: SessionHandle) {
        self.begin_turn();
        let Some(entry) = self.sessions.get_mut(session).filter(|entry| entry.is_departing) else {
            return;
        };
        let (in_flight, _, queued, _) = entry.session.depths();
        let lost = (in_flight + queued) as u64;
        let client_id = entry.session.client_id().clone();
        if self.claims.takeovers.is_told(&client_id) {
            return self.drop_moved(session.slot); // the new owner has them, but was late to say so
        }
        tracing::warn!(client = &*client_id, lost, "deleted a session that another node owns and did not request");
        self.counters.add(Metric::DeliveryDropped, lost);
        self.counters.add(Metric::DroppedSuperseded, lost);
        self.end(session.slot, Metric::SessionTerminated);
    }
}

//! Sessions that another node claimed, but did not fetch. Its client may have begun a new session there, or that node may have died
//! or given up. A session is only deleted if a later one exists. Otherwise this node takes it back.

use brokerd_base::registry::{Claim, Service};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::worker::handle::ShardHandle;
use crate::worker::mailbox::command::Command;
use crate::worker::parts::takeover::claims::ClaimKind;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::departure::DEPARTURE_TIMEOUT;
use crate::worker::transfer::claiming::ActiveClaim;
use crate::worker::transfer::replicated::RETRY_DELAY;

/// The maximum number of sessions that a worker resolves at a time.
const MAX_CONCURRENT: usize = 32;

pub(crate) async fn resolve_all(shard: ShardHandle) {
    let mut settling = JoinSet::new();
    loop {
        while settling.len() < MAX_CONCURRENT
            && let Some(session) = shard.borrow_mut().takeovers_mut().pop_unclaimed()
        {
            settling.spawn_local(resolve(shard.clone(), session));
        }
        if settling.join_next().await.is_none() {
            shard.borrow_mut().takeovers_mut().end_resolving();
            return;
        }
    }
}

/// A pause interrupts moves, and no node can rule out a later session until it ends. A stop cannot wait for the next regular check.
async fn resolve(shard: ShardHandle, session: SessionHandle) {
    let is_paused = || shard.borrow().shared().forward.service() == Service::Paused;
    loop {
        while is_paused() {
            sleep(RETRY_DELAY).await;
        }
        if try_resolve(&shard, session).await {
            return;
        }
        if !is_paused() {
            return shard.borrow().schedule(DEPARTURE_TIMEOUT, Command::CheckDeparture(session));
        }
    }
}

async fn try_resolve(shard: &ShardHandle, session: SessionHandle) -> bool {
    let Some(claim) = shard.borrow_mut().claim_for_departing(session) else { return true };
    let cluster = shard.borrow().shared().cluster.clone();
    match cluster.is_outdated(&claim.client_id, claim.known).await {
        // The client has reconnected here meanwhile, so the later session may be this one.
        Some(true) if shard.borrow().sessions().get(session).is_some_and(|entry| entry.epoch != claim.known) => false,
        Some(true) => {
            shard.borrow_mut().drop_unclaimed(session);
            true
        }
        Some(false) => reclaim_session(shard, session, claim).await,
        None => false,
    }
}

async fn reclaim_session(shard: &ShardHandle, session: SessionHandle, claim: Claim) -> bool {
    let (claiming, granted) = ActiveClaim::request(shard, claim, ClaimKind::Adoption).await;
    let epoch = granted.ok().map(|grant| grant.epoch);
    let ended = claiming.end(epoch);
    let (Some(epoch), Ok(())) = (epoch, ended) else { return false }; // another node claims it again
    shard.borrow_mut().take_session_back(session, epoch);
    true
}

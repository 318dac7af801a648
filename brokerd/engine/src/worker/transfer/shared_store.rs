//! Moves sessions between nodes with a shared store. The epoch in the store determines the owner of a session, so a
//! claim with a lower epoch fails. Only the connecting client waits for the store.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{Claim, Epoch, Grant, Owned};
use brokerd_base::router::{NodeTag, Outcome};
use mqtt::session::Negotiated;
use store::{Claimed, Op, SessionHead, SessionRecord, Sid, State, Store, StoreError};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::worker::handle::ShardHandle;
use crate::worker::journal::records::has_ended;
use crate::worker::mailbox::command::Task;
use crate::worker::parts::takeover::claims::{ClaimKind, default_claim};
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::{ended_members, gaps, shared_store};
use crate::worker::transfer::claiming::ActiveClaim;
use crate::worker::transfer::resume;
use crate::worker::workers::Workers;

/// How often to request a higher epoch from the registrar if the store has a newer one.
const MAX_ATTEMPTS: usize = 4;
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Prepares the store for a CONNECT. Returns the number for a new stored session, if one is needed. A session on
/// another node is moved here with all its messages.
///
/// # Errors
/// The store does not respond, or a later CONNECT takes the session.
pub(crate) async fn prepare_connect(
    shard: &ShardHandle,
    store: &Arc<Store>,
    negotiated: &Negotiated,
    claim: Claim,
    grant: &mut Grant,
    claiming: &mut ActiveClaim,
) -> Result<Option<Sid>, StoreError> {
    let is_kept = negotiated.session_expiry > 0;
    // A request would wait behind earlier ones that the store has not processed, so do not make one.
    if let State::Down(reason) = store.state() {
        let is_served = negotiated.clean_start && !is_kept;
        return if is_served { Ok(None) } else { Err(StoreError::Unavailable(reason)) };
    }
    claiming.begin_transfer(grant.epoch).await?;
    let claimed = match claim_in_store(shard, store, negotiated, claim, grant).await {
        Ok(Some(claimed)) => claimed,
        Ok(None) => return Ok(None),
        // Nothing of this session is stored, so the client may connect without the store.
        Err(error) if negotiated.clean_start && !is_kept => {
            tracing::debug!(%error, client = &*negotiated.client_id, "cannot delete the stored data of a session");
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let sid = claimed.sid;
    if claimed.record.is_none() {
        shard.borrow_mut().reset_stored_copy(&negotiated.client_id, sid);
        if !is_kept {
            shard.borrow_mut().push_op(Op::DropSession { sid, epoch: grant.epoch.0 });
        }
        return Ok(is_kept.then_some(sid));
    }
    // A copy that departed during the claim may have stored messages since. `claimed` would reuse their numbers.
    let check_latest = || shard.borrow().check_not_superseded(&negotiated.client_id, grant.epoch);
    check_latest()?;
    let came = shard.borrow_mut().restore_claimed(&negotiated.client_id, claimed, grant.epoch, true);
    if let Some((session, version)) = came {
        let mut collecting = std::pin::pin!(collect_late(shard, &negotiated.client_id, grant, session, version));
        while timeout(POLL_INTERVAL, &mut collecting).await.is_err() {
            check_latest()?; // the messages go to the later CONNECT now, which may be waiting for this one
        }
        check_latest()?;
        resume::load_all(shard, store, negotiated).await?;
        shard.borrow_mut().finish_late_messages(session);
        shared_store::record_loaded(&mut shard.borrow_mut(), session);
    }
    resume::load_all(shard, store, negotiated).await?;
    shard.borrow_mut().sort_loaded_queue(&negotiated.client_id);
    Ok(None)
}

/// Completes when all nodes route to this one, and every former owner has passed on its messages. The registrar names only the last
/// claimant, which may never have had the session. So all nodes are asked.
async fn collect_late(shard: &ShardHandle, client_id: &Arc<str>, grant: &Grant, session: SessionHandle, version: u64) {
    announce_routes(shard, session, version, None).await;
    let (cluster, mut answers) = (shard.borrow().shared().cluster.clone(), JoinSet::new());
    for node in grant.previous.iter().flat_map(|_| cluster.others()) {
        let (elsewhere, client_id, epoch) = (cluster.clone(), client_id.clone(), grant.epoch);
        answers.spawn_local(brokerd_base::boxed(async move { elsewhere.collect(node, client_id, epoch).await }));
    }
    while answers.join_next().await.is_some() {}
}

/// The session later reads the partition logs of the nodes that do not learn of its routes, unless they are `dead`.
async fn announce_routes(shard: &ShardHandle, session: SessionHandle, version: u64, dead: Option<NodeTag>) {
    gaps::open_for_routes(&mut shard.borrow_mut(), session, 0, dead); // the session may move on during the wait
    await_routes(shard, version).await;
    gaps::open_for_routes(&mut shard.borrow_mut(), session, version, dead);
}

/// Takes an offline session from a node that is about to leave. `before` is its epoch there.
pub(super) async fn take_offered(
    shard: &ShardHandle,
    store: &Store,
    client_id: &Arc<str>,
    grant: &Grant,
    before: Epoch,
) -> Result<(), StoreError> {
    shard.borrow().check_not_superseded(client_id, grant.epoch)?;
    let Some(claim) = shard.borrow_mut().begin_store_claim(client_id, grant.epoch, false) else { return Ok(()) };
    resume::await_submitted(shard).await;
    let claimed = store.claim(claim).await?;
    shard.borrow().check_not_superseded(client_id, grant.epoch)?;
    let came = shard.borrow_mut().restore_offline(client_id, claimed, grant.epoch, before);
    if let Some((session, version)) = came {
        collect_late(shard, client_id, grant, session, version).await;
    }
    Ok(())
}

/// Claims the session in the store. Returns `None` if another CONNECT of the client came first.
async fn claim_in_store(
    shard: &ShardHandle,
    store: &Store,
    negotiated: &Negotiated,
    mut claim: Claim,
    grant: &mut Grant,
) -> Result<Option<Claimed>, StoreError> {
    let mut is_clean = negotiated.clean_start && !may_have_orphaned_jobs(shard, negotiated);
    let mut fenced = StoreError::Full;
    for _ in 0..MAX_ATTEMPTS {
        shard.borrow().check_not_superseded(&negotiated.client_id, grant.epoch)?;
        let step = shard.borrow_mut().begin_store_claim(&negotiated.client_id, grant.epoch, is_clean);
        let Some(step) = step else { return Ok(None) };
        resume::await_submitted(shard).await; // earlier changes must reach the store first
        match store.claim(step).await {
            // The session has expired, or ends with this CONNECT, while no node has it.
            Ok(claimed) if ends_at_connect(shard, negotiated, &claimed) => {
                if shard.borrow().sessions().by_id(&negotiated.client_id).is_none_or(|entry| entry.is_departing) {
                    let Claimed { sid, record, queue, received } = claimed;
                    let client_id = (*negotiated.client_id).into();
                    let node = (*shard.borrow().shared().node).into();
                    let head =
                        SessionHead { sid, client_id, epoch: grant.epoch.0, node, record, queue, tail: None, received };
                    ended_members::end_orphan(&mut shard.borrow_mut(), &head);
                }
                is_clean = true;
            }
            Ok(claimed) => return Ok(Some(claimed)),
            Err(StoreError::Fenced { stored }) => {
                fenced = StoreError::Fenced { stored };
                shard.borrow_mut().drop_fenced_copy(&negotiated.client_id, grant.epoch);
                shard.borrow().check_not_superseded(&negotiated.client_id, grant.epoch)?;
                claim.known = claim.known.max(Epoch(stored));
                let cluster = shard.borrow().shared().cluster.clone();
                let again = cluster.claim(claim.clone()).await.map_err(|_| fenced.clone())?;
                let previous = again.previous.or_else(|| grant.previous.take());
                *grant = Grant { epoch: again.epoch, previous };
            }
            Err(error) => return Err(error),
        }
    }
    Err(fenced)
}

/// The stored record does not show that this node has postponed the expiry of its own session.
fn ends_at_connect(shard: &ShardHandle, client: &Negotiated, claimed: &Claimed) -> bool {
    let shard = shard.borrow();
    let entry = shard.sessions().by_id(&client.client_id);
    let is_here = entry.is_some_and(|entry| !entry.is_departing && entry.sid() == Some(claimed.sid));
    claimed.record.as_ref().is_some_and(|record| client.clean_start || !is_here && has_ended(record))
}

/// Whether a clean start must look at the stored session first, because a failed node may have left jobs in it.
fn may_have_orphaned_jobs(shard: &ShardHandle, client: &Negotiated) -> bool {
    let shard = shard.borrow();
    !client.is_assigned
        && (!shard.shared().index.groups().is_empty() || shard.may_lack_members())
        && shard.sessions().by_id(&client.client_id).is_none_or(|entry| entry.is_departing)
}

/// Waits until every peer routes to this node or sends it everything, or until `cluster.subscribe_timeout`.
/// Returns false if a peer may not know the routes.
pub(crate) async fn await_routes(shard: &ShardHandle, version: u64) -> bool {
    let Some(known) = shard.borrow_mut().when_routes_known(version) else { return true };
    known.await == Ok(Outcome::Done)
}

/// Takes over a session of a failed node, unless its client has connected or is connecting here. Returns whether
/// the failed node no longer owns the session. Otherwise that node may return and resume it, so its messages must still
/// be kept for it.
pub(crate) async fn adopt_session(shard: ShardHandle, head: SessionHead) -> bool {
    let Some(store) = shard.borrow().shared().store.clone() else { return true };
    let client_id: Arc<str> = (*head.client_id).into();
    let Some(record) = &head.record else { return true };
    let is_over = has_ended(record) && !Workers::may_have_messages_for_others(record);
    if is_over || !shard.borrow().lacks_session(&client_id) {
        return true;
    }
    match orphan_state(&store, &head).await {
        OrphanState::Orphan => {}
        OrphanState::Changed => return false,
        OrphanState::Taken => return true,
    }
    let owned = Owned { client_id: client_id.clone(), epoch: Epoch(head.epoch), holder: Workers::holder(record) };
    let claim = Claim { is_orphan: true, ..default_claim(owned, record.expiry) };
    let (claiming, granted) = ActiveClaim::request(&shard, claim, ClaimKind::Adoption).await;
    let granted = granted.ok().map(|grant| grant.epoch);
    let is_settled = match granted {
        Some(epoch) => take_orphan(&shard, &store, &client_id, epoch, &head).await,
        None => false, // a live node owns it, which the store must show first
    };
    if let Err(loss) = claiming.end(granted) {
        // Its client connected to another node, before this node had a session that could be released.
        shard.borrow_mut().handle_superseded(&client_id, loss, oneshot::channel().0);
    }
    is_settled
}

/// No node has confirmed the move of a session. If the CONNECT there has failed, the store still names this node. No other
/// node would then route messages to the session, or adopt it.
pub(crate) async fn settle_departure(shard: ShardHandle, session: SessionHandle) {
    let shared = shard.borrow().shared().clone();
    let Some(store) = &shared.store else { return };
    let departing_sid = || shard.borrow().sessions().get(session).filter(|entry| entry.is_departing)?.sid();
    while let Some(sid) = departing_sid() {
        match stored_head(store, sid).await {
            Ok(Some(head)) if *head.node == *shared.node && head.record.as_ref().is_some_and(|it| !has_ended(it)) => {
                adopt_session(shard.clone(), head).await;
            }
            Ok(_) => break,
            Err(error) => tracing::debug!(%error, "cannot read the owner of a session"),
        }
        sleep(OWNER_CHECK_INTERVAL).await;
    }
    shard.borrow_mut().drop_departed(session);
}

async fn stored_head(store: &Store, sid: Sid) -> Result<Option<SessionHead>, StoreError> {
    let page = store.scan_sessions(sid.0.checked_sub(1).map(Sid), 1, false).await?;
    Ok(page.items.into_iter().next().filter(|head| head.sid == sid))
}

enum OrphanState {
    Orphan,
    /// Its node is returning, or the store does not respond.
    Changed,
    /// Another node owns the session, or it has ended.
    Taken,
}

async fn orphan_state(store: &Store, head: &SessionHead) -> OrphanState {
    let Ok(now) = stored_head(store, head.sid).await else { return OrphanState::Changed };
    match now.filter(|now| now.node == head.node) {
        Some(now) if now.epoch == head.epoch => OrphanState::Orphan,
        Some(_) => OrphanState::Changed,
        None => OrphanState::Taken,
    }
}

async fn take_orphan(
    shard: &ShardHandle,
    store: &Store,
    client_id: &Arc<str>,
    epoch: Epoch,
    head: &SessionHead,
) -> bool {
    if !shard.borrow().lacks_session(client_id) {
        return true;
    }
    let claim = shard.borrow().shared().store_claim(client_id, epoch, false);
    let claimed = match store.claim(claim).await {
        Ok(claimed) => claimed,
        Err(error) => {
            tracing::debug!(%error, client = &**client_id, "cannot take over a session");
            return false;
        }
    };
    let came = shard.borrow_mut().adopt_claimed(client_id, claimed, epoch, Epoch(head.epoch));
    if let Some((session, version)) = came {
        announce_routes(shard, session, version, Some(NodeTag::of_name(&head.node))).await;
    }
    true
}

impl Workers {
    /// Whether a stored session may have a will, or jobs of a group. Only a node that has the session can end it then.
    #[must_use]
    pub fn may_have_messages_for_others(record: &SessionRecord) -> bool {
        record.will.is_some() || !record.memberships().is_empty()
    }

    /// Takes over a session of a failed node. Completes when every node routes to it, or when another node owns it.
    /// Returns false if the failed node may still own it.
    pub async fn adopt(&self, head: SessionHead) -> bool {
        let worker = self.worker_of(&head.client_id);
        let (done, is_done) = oneshot::channel();
        self.mailboxes.get(worker).spawn(Task::Adopt(Box::new(head), done));
        is_done.await.unwrap_or(false) // a worker that has ended takes over nothing
    }
}

//! Attaches a connection to its session after CONNECT: claims the client id, then takes over, resumes or creates the
//! session. The registry decides which node owns a client id.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::Identity;
use brokerd_base::ClusterMode;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Claim, Epoch, Grant, Loss, Refusal, Service};
use mqtt::ReasonCode;
use mqtt::session::Negotiated;
use store::{Sid, StoreError};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::listener::Connected;
use crate::transport::Transport;
use crate::worker::connect::refuse::refuse;
use crate::worker::connect::tenant_limits;
use crate::worker::handle::ShardHandle;
use crate::worker::mailbox::new_connections::{AuthenticatedClient, ClientHandover};
use crate::worker::parts::client_log::{ClientInfo, REVOKED, SESSION_OF_OTHER_USER};
use crate::worker::parts::takeover::claims::ClaimKind;
use crate::worker::parts::tenants::tenant::ConnectionPermit;
use crate::worker::shard::close;
use crate::worker::shared::Shared;
use crate::worker::transfer::claiming::ActiveClaim;
use crate::worker::transfer::queue::{ConnectPermit, NotAdmitted};
use crate::worker::transfer::wake::WakePermit;
use crate::worker::transfer::{queue, replicated, resume, shared_store, unreplicated, wake};

/// The shortest pause between two attempts of a CONNECT.
const RETRY_DELAY: Duration = Duration::from_millis(100);
pub(super) const CLAIMED_BY_PEER: &str = "another node has claimed its client id at the same time";
const CLOSED_WHILE_WAITING: &str = "it closed its connection while it waited for its session";
const NEEDS_LOGIN: &str = "its listener requires a login since a reload";

pub(crate) async fn attach_handover(shard: ShardHandle, handover: ClientHandover) {
    if let Ok(transport) = handover.transport.attach() {
        attach(shard, transport, handover.client).await;
    }
}

/// Why a CONNECT is refused.
struct Refused {
    reason: ReasonCode,
    cause: Option<Cow<'static, str>>,
}

impl Refused {
    fn new(reason: ReasonCode, cause: impl Into<Cow<'static, str>>) -> Self {
        Self { reason, cause: Some(cause.into()) }
    }

    async fn send(self, shard: &ShardHandle, transport: Transport, client: &AuthenticatedClient) {
        let AuthenticatedClient { negotiated, connected, .. } = client;
        let caller = ClientInfo::new(connected, &negotiated.client_id, negotiated.username.as_deref());
        let caller = ClientInfo { cause: self.cause.as_deref(), ..caller };
        refuse(shard, transport, negotiated.recipient(), caller, &self.reason.into()).await;
    }
}

pub(crate) async fn attach(shard: ShardHandle, transport: Transport, mut client: AuthenticatedClient) {
    // Check before claiming: a refused client must not take the id from its owner.
    let permit = match admit(&shard, &transport, &client).await {
        Ok(permit) => permit,
        Err(refused) => return refused.send(&shard, transport, &client).await,
    };
    let client_id = client.negotiated.client_id.clone();
    // A new user must not get the session of a deleted user with the same name.
    client.negotiated.clean_start |= shard.borrow().has_former_session(&client_id);
    let claimed = claim_own_session(&shard, &transport, &mut client.negotiated, &client.identity).await;
    let (outcome, mut in_progress, waking) = match claimed {
        Ok(claimed) => claimed,
        Err(cause) => return Refused::new(ReasonCode::ServerUnavailable, cause).send(&shard, transport, &client).await,
    };
    let will_epoch = outcome.will_epoch;
    let confirmed = confirm_claim(&shard, &transport, &mut client, outcome, &mut in_progress, permit.as_ref());
    let (epoch, place) = match confirmed {
        Ok(confirmed) => confirmed,
        Err(Some(refused)) => return refused.send(&shard, transport, &client).await,
        Err(None) => return,
    };
    let AuthenticatedClient { negotiated, unread, connected, identity } = client;
    let (access, client) = (shard.borrow().shared().access.clone(), identity.clone());
    let attached = {
        let mut shard = shard.borrow_mut();
        shard.begin_turn();
        shard.attach(transport, negotiated, connected, identity, epoch, place)
    };
    match attached {
        Some(slot) => {
            access.note_connect(client.tenant(), client.own_client_id(&client_id));
            permit.into_iter().for_each(|permit| shard.borrow_mut().hold_permit(slot, permit));
            shard.borrow_mut().start_reading(slot, &unread);
        }
        None => withdraw_will(&shard, &client_id, will_epoch),
    }
    drop(in_progress);
    if let Some(waking) = waking {
        waking.hold_until_committed(&shard).await;
    }
}

/// Checks the state of this node and the limits of the client's tenant.
async fn admit(
    shard: &ShardHandle,
    transport: &Transport,
    client: &AuthenticatedClient,
) -> Result<Option<ConnectionPermit>, Refused> {
    let AuthenticatedClient { negotiated, connected, identity, .. } = client;
    let unavailable = || Some((ReasonCode::ServerUnavailable, Some(shard.borrow().unavailable_cause(connected)?)));
    let revoked = connected.is_revoked(transport).then_some((ReasonCode::NotAuthorized, Some(REVOKED)));
    let refusal =
        revoked.or_else(|| shard.borrow().connect_refusal(&negotiated.client_id, identity)).or_else(unavailable);
    if let Some((reason, cause)) = refusal {
        return Err(Refused { reason, cause: cause.map(Cow::from) });
    }
    if identity.tenant().is_empty() {
        return Ok(None);
    }
    // Boxed, because every connection has this task.
    let admitted = Box::pin(tenant_limits::admit(shard, negotiated, identity)).await;
    admitted.map(Some).map_err(|limit| Refused::new(ReasonCode::QuotaExceeded, limit))
}

/// Returns the epoch of the connection, and the number of a new stored session. Otherwise, it undoes the claim. Without a
/// refusal, the connection is only closed.
fn confirm_claim(
    shard: &ShardHandle,
    transport: &Transport,
    client: &mut AuthenticatedClient,
    ClaimOutcome { granted, new_sid, will_epoch, ownership }: ClaimOutcome,
    in_progress: &mut Option<ConnectPermit>,
    permit: Option<&ConnectionPermit>,
) -> Result<(Epoch, Option<Sid>), Option<Refused>> {
    let client_id = client.negotiated.client_id.clone();
    // On another node, the client id belongs to another user's session.
    let grant = granted.map_err(|_| Refused::new(ReasonCode::NotAuthorized, SESSION_OF_OTHER_USER))?;
    if let Err(loss) = ownership {
        // Another node got the client id after the grant. This connection has lost, and the local session moves to that
        // node.
        withdraw_will(shard, &client_id, will_epoch);
        shard.borrow_mut().handle_superseded(&client_id, loss, oneshot::channel().0);
        // After a change of the view, the winner may be the session's former node and not another connection.
        return Err(in_progress.take().map(|_| Refused::new(ReasonCode::ServerUnavailable, CLAIMED_BY_PEER)));
    }
    // With replicas, the session may be in an offline store. A release would tell the registrar that it has ended.
    let is_elsewhere = new_sid.is_err() && (grant.previous.is_some() || in_progress.is_some());
    let refused = match new_sid {
        _ if client.connected.is_cut_off() => None, // its listener was stopped meanwhile
        Err(error) => Some(Refused::new(ReasonCode::ServerUnavailable, error.to_string())),
        Ok(place) => match late_objection(shard, transport, client, permit) {
            None => return Ok((grant.epoch, place)),
            refused => refused,
        },
    };
    withdraw_will(shard, &client_id, will_epoch);
    shard.borrow_mut().release_unused_claim(&client_id, grant.epoch, is_elsewhere);
    Err(refused)
}

/// Whether another CONNECT, a reload or a revocation has come in between.
fn late_objection(
    shard: &ShardHandle,
    transport: &Transport,
    AuthenticatedClient { negotiated, connected, identity, .. }: &mut AuthenticatedClient,
    permit: Option<&ConnectionPermit>,
) -> Option<Refused> {
    connected.follow_reload(); // a reload reaches only the connections that have a session
    let needs_login = shard.borrow().policy().needs_login(identity, connected.allows_anonymous());
    let objection = shard.borrow().client_id_conflict(&negotiated.client_id, identity);
    let objection = objection.or(needs_login.then_some(NEEDS_LOGIN));
    let objection = objection.or_else(|| connected.is_revoked(transport).then_some(REVOKED));
    let objection = objection.or_else(|| scope_objection(shard, connected, negotiated, identity));
    let limit = permit.and_then(|permit| tenant_limits::will_objection(shard, negotiated, identity, permit));
    let limit = limit.map(|limit| Refused::new(ReasonCode::QuotaExceeded, limit));
    objection.map(|cause| Refused::new(ReasonCode::NotAuthorized, cause)).or(limit)
}

/// Whether a reload or another CONNECT has come in between, so that the client would get the wrong topics.
fn scope_objection(
    shard: &ShardHandle,
    connected: &Connected,
    client: &Negotiated,
    identity: &Identity,
) -> Option<&'static str> {
    let (shard, listener) = (shard.borrow(), &connected.through().config);
    if !client.clean_start && shard.has_foreign_session(&client.client_id, identity) {
        return Some("a client with another mountpoint has just taken its client id");
    }
    // The worker gets a new policy later than the login does.
    let rules = shard.shared().access.rules();
    let is_current = rules.is_scope_current(listener, &client.client_id, identity, client.username.as_deref());
    (!is_current).then_some("a reload has just changed its mountpoint or tenant")
}

type Claimed = (ClaimOutcome, Option<ConnectPermit>, Option<WakePermit>);

/// Like [`claim_with_retry`], but replaces a session that has another mountpoint. That shows only once it is here.
async fn claim_own_session(
    shard: &ShardHandle,
    transport: &Transport,
    negotiated: &mut Negotiated,
    identity: &Identity,
) -> Result<Claimed, &'static str> {
    loop {
        let claimed = claim_with_retry(shard, transport, negotiated, identity).await?;
        let ClaimOutcome { granted, new_sid, ownership, will_epoch } = &claimed.0;
        let client_id = &negotiated.client_id;
        let is_here = granted.is_ok() && new_sid.is_ok() && ownership.is_ok();
        if negotiated.clean_start
            || !is_here
            || !shard.borrow().has_foreign_session(client_id, identity)
            || shard.borrow().client_id_conflict(client_id, identity).is_some()
        {
            return Ok(claimed);
        }
        shard.borrow().log().mountpoint_changed(client_id, identity);
        withdraw_will(shard, client_id, *will_epoch);
        granted.iter().for_each(|grant| shard.borrow_mut().release_unused_claim(client_id, grant.epoch, false));
        negotiated.clean_start = true;
    }
}

pub(super) struct ClaimOutcome {
    pub(super) granted: Result<Grant, Refusal>,
    /// The session's number in the store, if the session is new.
    pub(super) new_sid: Result<Option<Sid>, StoreError>,
    /// The epoch under which another node holds the will, or 0.
    will_epoch: Epoch,
    /// An error if another node has got the client id meanwhile.
    pub(super) ownership: Result<(), Loss>,
}

/// With replicas, a node that has just failed makes an attempt fail. The CONNECT then waits for the failover, up to
/// `mqtt.connect_timeout`. An error is the cause of the refusal.
async fn claim_with_retry(
    shard: &ShardHandle,
    transport: &Transport,
    negotiated: &Negotiated,
    identity: &Identity,
) -> Result<Claimed, &'static str> {
    let is_persistent = (!negotiated.clean_start && !negotiated.is_assigned) || negotiated.session_expiry > 0;
    let is_alone = |shared: &Shared| !shared.mode.has_replicas() && shared.cluster.is_alone();
    if !is_persistent {
        return Ok((claim_session(shard, negotiated, identity, false).await, None, None));
    }
    let began = Instant::now();
    let until = began + shard.borrow().shared().settings.connect_timeout;
    let waking = wake::admit(shard, negotiated, until).await.map_err(NotAdmitted::cause)?;
    // A client that has given up may have connected again. It must not lose that connection.
    let has_given_up = || began.elapsed() >= RETRY_DELAY && transport.is_abandoned();
    if has_given_up() {
        return Err(CLOSED_WHILE_WAITING);
    }
    if is_alone(shard.borrow().shared()) {
        return Ok((claim_session(shard, negotiated, identity, false).await, None, waking));
    }
    loop {
        let lane = queue::lane_of(shard, &negotiated.client_id);
        let mut in_progress = queue::admit(shard, lane, until).await.map_err(NotAdmitted::cause)?;
        if has_given_up() {
            return Err(CLOSED_WHILE_WAITING);
        }
        let taken = claim_session(shard, negotiated, identity, in_progress.is_replicated).await;
        if !in_progress.is_replicated {
            return Ok((taken, None, waking));
        }
        let is_silent = taken.granted == Err(Refusal::Silent);
        let has_failed =
            is_silent || matches!(taken.new_sid, Err(StoreError::Unavailable(_))) && taken.ownership.is_ok();
        let may_pass = matches!(shard.borrow().shared().forward.service(), Service::Serving | Service::Paused);
        in_progress.has_failed = has_failed && may_pass;
        // The pause grows, so that late answers do not multiply the claims.
        let again = Instant::now() + RETRY_DELAY.max(began.elapsed() / 4);
        if !in_progress.has_failed || again >= until {
            shard.borrow().counters().add(Counter::NoQuorumRefused, is_silent.into());
            return (!is_silent).then_some((taken, Some(in_progress), waking)).ok_or(NotAdmitted::NoQuorum.cause());
        }
        drop(in_progress);
        sleep_until(again).await;
    }
}

/// Boxed, because thousands of CONNECTs may wait for their turn to call this.
pub(super) async fn claim_session(
    shard: &ShardHandle,
    negotiated: &Negotiated,
    identity: &Identity,
    is_replicated: bool,
) -> ClaimOutcome {
    Box::pin(run_claim(shard, negotiated, identity, is_replicated)).await
}

async fn run_claim(
    shard: &ShardHandle,
    negotiated: &Negotiated,
    identity: &Identity,
    is_replicated: bool,
) -> ClaimOutcome {
    let shared = shard.borrow().shared().clone();
    let claim = Claim { needs_registrar: is_replicated, ..shard.borrow().new_claim(negotiated, identity) };
    let (mut claiming, mut granted) = ActiveClaim::request(shard, claim.clone(), ClaimKind::Client).await;
    let mut new_sid = match &mut granted {
        Ok(grant) => prepare_session(shard, negotiated, claim, grant, &mut claiming).await,
        Err(_) => Ok(None),
    };
    let will_epoch = match (&granted, &new_sid) {
        (Ok(grant), Ok(_)) => replicate_will(shard, negotiated, identity, grant.epoch).await,
        _ => Epoch::default(),
    };
    if let (Some(store), Ok(None)) = (&shared.store, &new_sid)
        && will_epoch != Epoch::default()
    {
        // Meanwhile, the session may have ended, or lost its connection and unloaded its message bodies.
        new_sid = resume::prepare_connect(shard, store, negotiated, will_epoch).await;
    }
    let slot = shard.borrow().sessions().find(&negotiated.client_id);
    if let Some(slot) = slot {
        close::keep_for_claim(&mut shard.borrow_mut(), slot);
    }
    let ownership = claiming.end(granted.as_ref().ok().map(|grant| grant.epoch));
    ClaimOutcome { granted, new_sid, will_epoch, ownership }
}

/// Replicates the will to another node before CONNACK. Returns the epoch of that will, or 0.
async fn replicate_will(shard: &ShardHandle, negotiated: &Negotiated, identity: &Identity, epoch: Epoch) -> Epoch {
    let Some(will) = shard.borrow().will_to_replicate(negotiated, identity, epoch) else { return Epoch::default() };
    let cluster = shard.borrow().shared().cluster.clone();
    cluster.entrust(will).await;
    epoch
}

fn withdraw_will(shard: &ShardHandle, client_id: &Arc<str>, entrusted: Epoch) {
    if entrusted == Epoch::default() {
        return;
    }
    let shard = shard.borrow();
    shard.shared().cluster.withdraw(client_id, entrusted);
    // On the holder, it has replaced the will of the connection that stays.
    if let Some(slot) = shard.sessions().find(client_id) {
        shard.replicate_will(slot);
    }
}

async fn prepare_session(
    shard: &ShardHandle,
    negotiated: &Negotiated,
    claim: Claim,
    grant: &mut Grant,
    claiming: &mut ActiveClaim,
) -> Result<Option<Sid>, StoreError> {
    let store = shard.borrow().shared().store.clone();
    // Clients that need nothing from the store may still connect.
    if store.is_some() && negotiated.session_expiry > 0 && shard.borrow().is_store_far_behind() {
        return Err(StoreError::Full);
    }
    let must_follow = close::end_before_claim(&mut shard.borrow_mut(), negotiated, grant.epoch);
    // A shared store does this before each claim.
    if must_follow && negotiated.session_expiry > 0 {
        resume::with_timeout(shard, resume::await_submitted(shard)).await?;
    }
    // The registrar names no other node if the session was here. But another node may have fetched it since.
    if claim.known != Epoch::default() && !claim.clean_start {
        grant.previous.get_or_insert_with(|| shard.borrow().shared().node.to_string());
    }
    let mode = shard.borrow().shared().mode;
    match (mode, &store) {
        (ClusterMode::Database, Some(store)) => {
            shared_store::prepare_connect(shard, store, negotiated, claim, grant, claiming).await
        }
        (ClusterMode::Replicas, Some(store)) if claim.needs_registrar => {
            replicated::prepare_connect(shard, store, negotiated, grant).await
        }
        // With replicas, this is a clean session, or a peer has no replicas.
        (ClusterMode::Unreplicated | ClusterMode::Replicas, _) | (ClusterMode::Database, None) => {
            unreplicated::prepare_connect(shard, store.as_ref(), negotiated, grant).await
        }
    }
}

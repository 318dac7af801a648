//! Attaches a connection to its session after CONNECT: claims the client id, then takes over, resumes or creates the
//! session. The registry decides which node owns a client id.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::Identity;
use brokerd_base::metrics::Metric;
use brokerd_base::registry::{Claim, Epoch, Grant, Loss, Refusal, Service};
use brokerd_base::time::wall_millis;
use mqtt::session::{Closing, Negotiated};
use mqtt::{ReasonCode, codec};
use store::{Sid, State, StoreError};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::refuse::refuse;
use crate::listener::Connected;
use crate::transport::Transport;
use crate::worker::deliver::undecided;
use crate::worker::sessions::connection::Conn;
use crate::worker::sessions::history::History;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::handle::Handle;
use crate::worker::shard::new_connections::{Client, Handover};
use crate::worker::shard::refusals::{ANOTHERS, Caller, REVOKED};
use crate::worker::shard::{Shard, Shared};
use crate::worker::subscribe::review;
use crate::worker::takeover::claiming::{By, Claiming};
use crate::worker::takeover::queue::{self, InProgress, NotAdmitted};
use crate::worker::takeover::{locate, resume, shared_store, transfer};

/// The shortest pause between two attempts of a CONNECT.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const CLAIMED: &str = "another node has claimed its client id at the same time";
const ABANDONED: &str = "it closed its connection while it waited for its session";
const NEEDS_LOGIN: &str = "its listener requires a login since a reload";

pub(crate) async fn arrive(shard: Handle, handover: Handover) {
    if let Ok(transport) = handover.transport.attach() {
        attach(shard, transport, handover.client).await;
    }
}

pub(crate) async fn attach(shard: Handle, transport: Transport, client: Client) {
    let Client { mut negotiated, rest, mut connected, identity } = client;
    let (recipient, client_id) = (negotiated.recipient(), negotiated.client_id.clone());
    let caller = || Caller::of(&connected, &client_id, negotiated.username.as_deref());
    let denied = || Caller { cause: Some(ANOTHERS), ..caller() };
    // Check before claiming: a refused client must not take the id from its owner.
    let unavailable = || Some((ReasonCode::ServerUnavailable, Some(shard.borrow().unavailability(&connected)?)));
    let revoked = connected.is_revoked(&transport).then_some((ReasonCode::NotAuthorized, Some(REVOKED)));
    let refusal = revoked.or_else(|| shard.borrow().refusal(&client_id, &identity)).or_else(unavailable);
    if let Some((reason, cause)) = refusal {
        return refuse(&shard, transport, recipient, Caller { cause, ..caller() }, &reason.into()).await;
    }
    // A new user must not get the session of a deleted user with the same name.
    negotiated.clean_start |= shard.borrow().has_former_session(&client_id);
    let (taken, in_progress) = match take_in_time(&shard, &transport, &negotiated, &identity).await {
        Ok(taken) => taken,
        Err(cause) => {
            let caller = Caller { cause: Some(cause), ..caller() };
            return refuse(&shard, transport, recipient, caller, &ReasonCode::ServerUnavailable.into()).await;
        }
    };
    let Taken { granted, place, entrusted, ended } = taken;
    let Ok(grant) = granted else {
        // On another node, the client id belongs to another user's session.
        return refuse(&shard, transport, recipient, denied(), &ReasonCode::NotAuthorized.into()).await;
    };
    let given_up = || withdraw(&shard, &client_id, entrusted);
    // With replicas, the session may be in an offline store. A release would tell the registrar that it has ended.
    let is_elsewhere = place.is_err() && (grant.previous.is_some() || in_progress.is_some());
    if let Err(loss) = ended {
        // Another node got the client id after the grant. This connection has lost, and the session's data here moves
        // on to that node.
        given_up();
        shard.borrow_mut().superseded(&client_id, loss, oneshot::channel().0);
        // After a change of the view, the winner may be the session's former node and not another connection.
        if in_progress.is_some() {
            drop(in_progress);
            let caller = Caller { cause: Some(CLAIMED), ..caller() };
            refuse(&shard, transport, recipient, caller, &ReasonCode::ServerUnavailable.into()).await;
        }
        return;
    }
    if connected.is_cut_off() {
        given_up();
        return shard.borrow_mut().return_claim(&client_id, grant.epoch, is_elsewhere); // its listener was stopped meanwhile
    }
    let place = match place {
        Ok(place) => place,
        Err(error) => {
            given_up();
            shard.borrow_mut().return_claim(&client_id, grant.epoch, is_elsewhere);
            let error = error.to_string();
            let caller = Caller { cause: Some(&error), ..caller() };
            return refuse(&shard, transport, recipient, caller, &ReasonCode::ServerUnavailable.into()).await;
        }
    };
    let tenant = connected.through().config.tenant.clone();
    connected.follow_reload(); // a reload reaches only the connections that have a session
    let needs_login = shard.borrow().rules.needs_login(&identity, connected.allows_anonymous());
    let objection = shard.borrow().objection(&client_id, &identity).or(needs_login.then_some(NEEDS_LOGIN));
    let objection = objection.or_else(|| connected.is_revoked(&transport).then_some(REVOKED));
    if objection.is_some() {
        given_up(); // another CONNECT, a reload or a revocation came in between
        shard.borrow_mut().return_claim(&client_id, grant.epoch, is_elsewhere);
        let caller = Caller { cause: objection, ..Caller::of(&connected, &client_id, negotiated.username.as_deref()) };
        return refuse(&shard, transport, recipient, caller, &ReasonCode::NotAuthorized.into()).await;
    }
    let attached = {
        let mut shard = shard.borrow_mut();
        shard.begin_turn();
        shard.attach(transport, negotiated, connected, identity, grant.epoch, place)
    };
    match attached {
        Some(slot) => {
            shard.borrow().shared.access.note_connect(&tenant, &client_id);
            shard.borrow_mut().begin(slot, &rest);
        }
        None => given_up(),
    }
}

struct Taken {
    granted: Result<Grant, Refusal>,
    /// The session's number in the store, if the session is new.
    place: Result<Option<Sid>, StoreError>,
    /// The epoch under which another node holds the will, or 0.
    entrusted: Epoch,
    /// An error if another node has got the client id meanwhile.
    ended: Result<(), Loss>,
}

/// With replicas, a node that has just failed makes an attempt fail. The CONNECT then waits for the failover, up to
/// `mqtt.connect_timeout`. An error is the cause of the refusal.
async fn take_in_time(
    shard: &Handle,
    transport: &Transport,
    negotiated: &Negotiated,
    identity: &Identity,
) -> Result<(Taken, Option<InProgress>), &'static str> {
    let is_persistent = (!negotiated.clean_start && !negotiated.is_assigned) || negotiated.session_expiry > 0;
    let is_alone = |shared: &Shared| !shared.settings.has_replicas && shared.elsewhere.is_alone();
    if !is_persistent || is_alone(&shard.borrow().shared) {
        return Ok((take(shard, negotiated, identity, false).await, None));
    }
    let began = Instant::now();
    let until = began + shard.borrow().shared.settings.connect_timeout;
    loop {
        let mut in_progress = queue::admit(shard, until).await.map_err(NotAdmitted::cause)?;
        // A client that has given up may have connected elsewhere. It must not lose that connection.
        if began.elapsed() >= RETRY_DELAY && transport.is_abandoned() {
            return Err(ABANDONED);
        }
        let taken = take(shard, negotiated, identity, in_progress.is_replicated).await;
        if !in_progress.is_replicated {
            return Ok((taken, None));
        }
        let is_silent = taken.granted == Err(Refusal::Silent);
        let has_failed = is_silent || matches!(taken.place, Err(StoreError::Unavailable(_))) && taken.ended.is_ok();
        let may_pass = matches!(shard.borrow().shared.forward.service(), Service::Serving | Service::Paused);
        in_progress.has_failed = has_failed && may_pass;
        // The pause grows, so that late answers do not multiply the claims.
        let again = Instant::now() + RETRY_DELAY.max(began.elapsed() / 4);
        if !in_progress.has_failed || again >= until {
            shard.borrow().counters.add(Metric::NoQuorumRefused, is_silent.into());
            return (!is_silent).then_some((taken, Some(in_progress))).ok_or(NotAdmitted::OutOfReach.cause());
        }
        drop(in_progress);
        sleep_until(again).await;
    }
}

async fn take(shard: &Handle, negotiated: &Negotiated, identity: &Identity, is_replicated: bool) -> Taken {
    let (shared, claim) = {
        let shard = shard.borrow();
        (shard.shared.clone(), Claim { needs_registrar: is_replicated, ..shard.claim(negotiated, identity) })
    };
    let (mut claiming, mut granted) = Claiming::ask(shard, claim.clone(), By::Client).await;
    let mut place = match &mut granted {
        Ok(grant) => settle(shard, negotiated, claim, grant, &mut claiming).await,
        Err(_) => Ok(None),
    };
    let entrusted = match (&granted, &place) {
        (Ok(grant), Ok(_)) => entrust(shard, negotiated, identity, grant.epoch).await,
        _ => Epoch::default(),
    };
    if let (Some(store), Ok(None)) = (&shared.store, &place)
        && entrusted != Epoch::default()
    {
        // Meanwhile, the session may have ended, or lost its connection and unloaded its message bodies.
        place = resume::ready(shard, store, negotiated, entrusted).await;
    }
    let ended = claiming.end(granted.as_ref().ok().map(|grant| grant.epoch));
    Taken { granted, place, entrusted, ended }
}

/// Entrusts the will to another node before CONNACK. Returns the epoch of that will, or 0.
async fn entrust(shard: &Handle, negotiated: &Negotiated, identity: &Identity, epoch: Epoch) -> Epoch {
    let (will, elsewhere) = {
        let shard = shard.borrow();
        (shard.to_entrust(negotiated, identity, epoch), shard.shared.elsewhere.clone())
    };
    let Some(will) = will else { return Epoch::default() };
    elsewhere.entrust(will).await;
    epoch
}

fn withdraw(shard: &Handle, client_id: &Arc<str>, entrusted: Epoch) {
    if entrusted != Epoch::default() {
        shard.borrow().shared.elsewhere.withdraw(client_id, entrusted);
    }
}

async fn settle(
    shard: &Handle,
    negotiated: &Negotiated,
    claim: Claim,
    grant: &mut Grant,
    claiming: &mut Claiming,
) -> Result<Option<Sid>, StoreError> {
    let (store, is_far_behind) = {
        let shard = shard.borrow();
        (shard.shared.store.clone(), shard.is_far_behind())
    };
    // The registrar names no other node if the session was here. But another node may have fetched it since.
    if claim.known != Epoch::default() && !claim.clean_start {
        grant.previous.get_or_insert_with(|| shard.borrow().shared.node.to_string());
    }
    match store {
        // Clients that need nothing from the store may still connect.
        Some(_) if negotiated.session_expiry > 0 && is_far_behind => Err(StoreError::Full),
        Some(store) if store.caps().is_shared => {
            shared_store::ready(shard, &store, negotiated, claim, grant, claiming).await
        }
        Some(store) if claim.needs_registrar => transfer::ready(shard, &store, negotiated, grant).await,
        store => locate::ready(shard, store.as_ref(), negotiated, grant).await,
    }
}

impl Shard {
    /// Returns the session's slot, or `None` if a later CONNECT with the same client id came first.
    fn attach(
        &mut self,
        mut transport: Transport,
        mut negotiated: Negotiated,
        connected: Connected,
        mut identity: Identity,
        epoch: Epoch,
        place: Option<Sid>,
    ) -> Option<u32> {
        self.rules.renew_client_rules(&negotiated.client_id, &mut identity);
        let existing = self.sessions.find(&negotiated.client_id);
        if existing.and_then(|slot| self.sessions.at(slot)).is_some_and(|entry| entry.epoch > epoch) {
            self.counters.inc(Metric::SessionDiscarded);
            return None;
        }
        // CONNACK promises that the session exists, or that the old one is gone. It waits for all changes of its turn, so
        // during an outage it would fail with those of other clients.
        let promises = place.is_some()
            || existing.and_then(|slot| self.sessions.at(slot)?.sid()).is_some()
            || self.shared.store.as_ref().is_some_and(|store| !matches!(store.state(), State::Down(_)));
        // A place in the store was claimed for a new session. A session that another CONNECT started meanwhile does not
        // have it.
        let is_new = negotiated.clean_start || place.is_some();
        let resumed = existing.and_then(|slot| self.prepare_existing(slot, is_new));
        undecided::client_has_returned(self, &negotiated.client_id);
        let now = wall_millis();
        let slot = match resumed {
            Some(slot) => {
                self.counters.inc(Metric::SessionResumed);
                self.trace_session(slot, "a client resumes its session");
                slot
            }
            None => self.create(&negotiated.client_id, negotiated.version, identity.clone(), History::new(now, now)),
        };
        let terms = negotiated.clone();
        let (connack, limit) = (terms.connack(resumed.is_some()), terms.maximum_packet_size);
        let entry = self.sessions.at_mut(slot)?;
        // Do this before writing or closing, because both register the socket by this number.
        let is_broken = transport.name(&self.registry, slot).is_err();
        entry.conn = Some(Conn { is_broken, ..Conn::new(transport, connected) });
        if !entry.is_bridge() {
            self.shared.connected.add();
        }
        (entry.epoch, entry.will_epoch) = (epoch, epoch);
        entry.history.connected(now, negotiated.username.clone(), &identity.principal);
        entry.clean_start = negotiated.clean_start;
        entry.identity = identity;
        self.set_quota(slot);
        let version = negotiated.version;
        let needs_review = resumed.is_some() && self.rules.restricts_subscribers();
        if resumed.is_some() && !needs_review {
            self.members_return(slot);
        }
        self.keep(slot, place, negotiated.session_expiry > 0);
        self.step(slot, |session, limits, now, out| {
            out.promises = promises;
            codec::connack(&mut out.wire, version, &connack, limit);
            match needs_review {
                true => session.attach_on_hold(&mut negotiated, limits, now),
                false => session.attach(&mut negotiated, limits, now, out),
            }
        });
        if needs_review {
            review::begin(self, slot);
        }
        self.keep_will(slot);
        for metric in [Metric::ConnackSent, Metric::PacketsSent, Metric::ClientConnected] {
            self.counters.inc(metric);
        }
        self.save(slot);
        self.arm(slot);
        self.log_connected(slot, resumed.is_some());
        self.tell_connected(slot);
        Some(slot)
    }

    fn begin_after_answers(&mut self, session: SessionHandle) {
        self.auto_subscribe(session.slot, Self::begin_after_answers);
        self.read_on(session);
    }

    /// Handles bytes that arrived after the CONNECT, and schedules another read if necessary.
    fn begin(&mut self, slot: u32, rest: &[u8]) {
        self.auto_subscribe(slot, Self::begin_after_answers);
        if !rest.is_empty() {
            self.begin_turn();
            let used = self.packets(slot, rest, 0);
            self.keep_partial(slot, &rest[used..], true);
        }
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let session = entry.handle(slot);
        let Some(conn) = &mut entry.conn else { return };
        if conn.is_broken {
            self.close(slot, Closing::Lost);
        } else if conn.transport.has_input() {
            self.intake.look_again(conn, session);
        }
    }
}

//! Attaches a connection to its session, unless its client may not use the client id.

use std::sync::Arc;

use brokerd_access::auth::{Identity, LoginStatus};
use brokerd_base::metrics::Counter;
use brokerd_base::overload::Step;
use brokerd_base::registry::{Claim, Epoch, Owned};
use brokerd_base::time::wall_millis;
use mqtt::session::{Closing, Negotiated, Will};
use mqtt::{ReasonCode, codec};
use store::{Sid, State};

use crate::listener;
use crate::listener::Connected;
use crate::transport::Transport;
use crate::worker::parts::client_log::{ClientInfo, SESSION_OF_OTHER_USER};
use crate::worker::parts::takeover::claims::{default_claim, holder_of};
use crate::worker::sessions::connection::Conn;
use crate::worker::sessions::history::SessionHistory;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::route::is_bridge_status;
use crate::worker::shard::{Shard, clean_wills, ended_members, handover, sys_events};

impl Shard {
    /// Returns the session's slot, or `None` if a later CONNECT with the same client id came first, or the session has just ended.
    pub(crate) fn attach(
        &mut self,
        mut transport: Transport,
        mut negotiated: Negotiated,
        connected: Connected,
        mut identity: Identity,
        epoch: Epoch,
        place: Option<Sid>,
    ) -> Option<Slot> {
        self.authorizer.policy().renew_client_rules(&negotiated.client_id, &mut identity);
        let existing = self.sessions.find(&negotiated.client_id);
        if existing.and_then(|slot| self.sessions.at(slot)).is_some_and(|entry| entry.epoch > epoch) {
            self.counters.inc(Counter::SessionDiscarded);
            return None;
        }
        // CONNACK confirms that the session exists, or that the old one is gone. It waits for all changes of its turn,
        // so during an outage it would fail with the changes of other clients.
        let promises = place.is_some()
            || existing.and_then(|slot| self.sessions.at(slot)?.sid()).is_some()
            || self.shared.store.as_ref().is_some_and(|store| !matches!(store.state(), State::Down(_)));
        // `place` was reserved in the store for a new session. A session that another CONNECT started meanwhile does
        // not have it.
        let is_new = negotiated.clean_start || place.is_some();
        let resumed = existing.and_then(|slot| self.prepare_existing_session(slot, is_new));
        if resumed.is_none() && place.is_none() && negotiated.session_expiry > 0 && self.shared.store.is_some() {
            // The session has ended since the store was prepared. A new one would not be stored, so the client must try again.
            tracing::info!(
                client = &*negotiated.client_id,
                "closed a connection whose session ended during its CONNECT"
            );
            self.release_unused_claim(&negotiated.client_id, epoch, false);
            return None;
        }
        self.decide_will(&negotiated.client_id, true); // later, it would follow the messages of this connection
        self.mark_pending_wills_outdated(&negotiated.client_id);
        let now = wall_millis();
        let slot = match resumed {
            Some(slot) => {
                self.counters.inc(Counter::SessionResumed);
                self.log().session_state(slot, "a client resumes its session");
                slot
            }
            None => self.create_session(
                &negotiated.client_id,
                negotiated.version,
                identity.clone(),
                SessionHistory::new(now, now),
            ),
        };
        self.members.set_unread_jobs(self.sessions.handle(slot)?, false);
        if resumed.is_none() {
            self.offline.apply_limit(slot);
        }
        let mountpoint = identity.mountpoint().cloned();
        let mut terms = negotiated.clone();
        terms.is_assigned |= connected.has_sent_no_id;
        if terms.is_assigned {
            terms.client_id = identity.own_client_id(&negotiated.client_id).into();
        }
        let (connack, limit) = (terms.connack(resumed.is_some()), terms.maximum_packet_size);
        let entry = self.sessions.at_mut(slot)?;
        // Do this before writing or closing, because both register the socket under its slot.
        let is_broken = transport.name(&self.registry, slot.0).is_err();
        entry.conn = Some(Conn { is_broken, ..Conn::new(transport, connected) });
        if !entry.is_bridge() {
            self.shared.connected.add();
        }
        (entry.epoch, entry.will_epoch) = (epoch, epoch);
        if let Some(sid) = entry.sid() {
            self.presence.unreported.remove(&sid);
        }
        entry.history.record_connect(now, negotiated.username.clone(), &identity.principal);
        entry.clean_start = negotiated.clean_start;
        entry.identity = identity;
        let needs_review = resumed.is_some() && self.authorizer.must_review(entry);
        self.set_quota(slot);
        let version = negotiated.version;
        let needs_size_check = limit.is_some() && ended_members::may_have_jobs(self, slot);
        let stored_jobs = self.set_persistent(slot, place, negotiated.session_expiry > 0);
        self.step_session(slot, |session, limits, now, out| {
            out.promises = promises;
            codec::connack(&mut out.wire, version, &connack, limit);
            session.attach_on_hold(&mut negotiated, limits, now);
            mountpoint.into_iter().for_each(|mountpoint| session.set_mountpoint(mountpoint));
            session.set_on_hold(needs_review || needs_size_check);
            session.pump(limits, now, out);
        });
        if needs_review {
            self.begin_review(slot);
        } else if needs_size_check {
            self.set_on_hold(slot, false);
        } else if resumed.is_some() {
            self.set_member_online(slot);
        }
        clean_wills::store_at_connect(self, slot);
        for metric in [Counter::ConnackSent, Counter::PacketsSent, Counter::ClientConnected] {
            self.counters.inc(metric);
        }
        self.save_session(slot);
        self.arm_timer(slot);
        self.log().connected(slot, resumed.is_some());
        self.publish_connected(slot);
        sys_events::publish(self, sys_events::prepare(self, slot, None));
        if let Some(jobs) = stored_jobs {
            handover::send(self, jobs);
        }
        Some(slot)
    }

    /// Handles bytes that arrived after the CONNECT, and schedules another read if necessary.
    pub(crate) fn start_reading(&mut self, slot: Slot, rest: &[u8]) {
        self.auto_subscribe(slot);
        if !rest.is_empty() {
            self.begin_turn();
            let used = self.handle_input(slot, rest, 0);
            self.keep_partial_packet(slot, &rest[used..], true);
        }
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let session = entry.handle(slot);
        let Some(conn) = &mut entry.conn else { return };
        if conn.is_broken {
            self.close(slot, Closing::Lost);
        } else if conn.transport.has_input() {
            self.intake.schedule_read(conn, session);
        }
    }

    /// Why a client gets no session. Under memory pressure, clients with an existing session may still connect, because
    /// they drain its queue.
    pub(crate) fn connect_refusal(
        &self,
        client_id: &str,
        identity: &Identity,
    ) -> Option<(ReasonCode, Option<&'static str>)> {
        if let Some(objection) = self.client_id_conflict(client_id, identity) {
            return Some((ReasonCode::NotAuthorized, Some(objection)));
        }
        if self.shared.overload.sheds(Step::NewClients) && self.sessions.find(client_id).is_none() {
            self.counters.inc(Counter::ClientsShed);
            return Some((ReasonCode::ServerBusy, None));
        }
        None
    }

    /// Why this node cannot accept a client's session at the moment.
    pub(crate) fn unavailable_cause(&self, connected: &Connected) -> Option<&'static str> {
        if connected.through().state() == listener::State::Drained {
            return Some("its listener was drained before its CONNECT arrived"); // the node may be about to leave
        }
        self.wakeup.is_importing.then_some("the node imports an archive")
    }

    /// Why a client may not use this client id: another user's session has it, or the client's identity is no longer
    /// valid for it.
    pub(crate) fn client_id_conflict(&self, client_id: &str, identity: &Identity) -> Option<&'static str> {
        let existing = self.sessions.by_id(client_id);
        if existing.is_some_and(|entry| entry.identity.principal != identity.principal) {
            return Some(SESSION_OF_OTHER_USER);
        }
        let stands = self.authorizer.policy().standing(client_id, identity) == LoginStatus::Stands;
        (!stands).then_some("its user was deleted, disabled or banned, or may not use this client id")
    }

    /// Whether the session belongs to a deleted user who had the same name.
    pub(crate) fn has_former_session(&self, client_id: &str) -> bool {
        let entry = self.sessions.by_id(client_id);
        let policy = self.authorizer.policy();
        entry.is_some_and(|entry| policy.is_of_former(client_id, &entry.identity) || entry.has_outlived_user(policy))
    }

    /// Whether the session has the subscriptions and messages of another mountpoint.
    pub(crate) fn has_foreign_session(&self, client_id: &str, identity: &Identity) -> bool {
        self.sessions.by_id(client_id).is_some_and(|entry| !identity.may_resume(&entry.identity))
    }

    /// Returns a granted claim that the client could not use, so that the registrar and this node agree again. With
    /// `is_elsewhere`, the claim stays, because it shows the next node that a session exists.
    pub(crate) fn release_unused_claim(&mut self, client_id: &Arc<str>, epoch: Epoch, is_elsewhere: bool) {
        let is_store_shared = self.journal.moves.is_store_shared;
        match self.sessions.by_id_mut(client_id) {
            Some(entry) if entry.is_departing && !is_store_shared => {} // another node may be fetching it with a lower epoch
            Some(entry) => entry.epoch = entry.epoch.max(epoch),
            None if !is_store_shared && (is_elsewhere || self.takeovers.has_earlier_transfer(client_id, epoch)) => {}
            None => self.shared.cluster.release(client_id, epoch),
        }
    }

    /// Drops the will if it is a bridge's status message. Returns false for any other will, whose client must be
    /// refused.
    pub(crate) fn drop_bridge_status_will(
        &self,
        connected: &Connected,
        identity: &Identity,
        negotiated: &mut Negotiated,
    ) -> bool {
        let is_status = |will: &mut Will| is_bridge_status(identity.own_topic(will.message.topic()));
        let Some(will) = negotiated.will.take_if(is_status) else { return false };
        self.counters.inc(Counter::WillsDropped);
        let caller = ClientInfo::new(connected, &negotiated.client_id, negotiated.username.as_deref());
        let reason = format_args!("only the broker can publish to `{}`", will.message.topic()).to_string();
        self.log().log_refusal("dropped the will of a bridge", caller, &reason);
        true
    }

    pub(crate) fn new_claim(&self, negotiated: &Negotiated, identity: &Identity) -> Claim {
        let epoch = self.sessions.by_id(&negotiated.client_id).map(|entry| entry.epoch).unwrap_or_default();
        let owned = Owned { client_id: negotiated.client_id.clone(), epoch, holder: holder_of(&identity.principal) };
        Claim { clean_start: negotiated.clean_start, ..default_claim(owned, negotiated.session_expiry) }
    }
}

//! A session with its connection and the data around it.

use brokerd_access::auth::{Action, Check, Credentials, DecisionCache, Identity, Policy, split_client_id};
use brokerd_base::registry::Epoch;
use mqtt::packet::SubscriptionOptions;
use mqtt::session::Session;
use mqtt::{Qos, Time, Version};
use store::Sid;

use crate::worker::sessions::access::{AccessState, connection_info};
use crate::worker::sessions::connection::Conn;
use crate::worker::sessions::history::SessionHistory;
use crate::worker::sessions::replays::RetainedReplays;
use crate::worker::sessions::table::{SessionHandle, Slot};

pub(crate) struct Entry {
    pub(crate) session: Session,
    /// The session's number in the store, or 0 if it is not stored.
    pub(crate) raw_sid: u64,
    /// Distinguishes this session from earlier ones in the same slot.
    pub(crate) incarnation: u32,
    pub(crate) conn: Option<Conn>,
    pub(crate) epoch: Epoch,
    /// The epoch of the last connection, which identifies its will and its events. A later claim raises only `epoch`.
    pub(crate) will_epoch: Epoch,
    /// The owner of the session, and the client's address.
    pub(crate) identity: Identity,
    pub(crate) replays: RetainedReplays,
    pub(crate) history: SessionHistory,
    /// The earliest timer of the session, or [`NEVER`].
    pub(crate) timer_at: Time,
    /// Whether another node owns the session now. This node still forwards late messages to it.
    pub(crate) is_departing: bool,
    pub(crate) move_state: MoveState,
    /// Whether the client connected with Clean Session or Clean Start.
    pub(crate) clean_start: bool,
    /// The lowest byte of the time at which the client last got a PUBCOMP, or an acknowledgement that had to wait.
    pub(crate) confirmed_at: u8,
}

/// Whether a session is certain to belong to this node. Until it is, its timers wait and no other node gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MoveState {
    Settled,
    /// It is moving here and may lack messages. The store has no record of it, so a crash deletes it.
    Incomplete,
    /// It has moved here, but its former node may still have it too.
    Complete,
    /// It was loaded from a store, and the change of the view has not ended.
    Loaded,
}

impl Entry {
    pub(crate) fn is_moving(&self) -> bool {
        self.is_departing || self.move_state != MoveState::Settled
    }

    /// A session that ends with its connection, or has expired, is replaced instead of resumed.
    pub(crate) fn is_replaced_at_connect(&self, now: Time) -> bool {
        self.session.expiry() == 0 || (self.conn.is_none() && self.session.is_over(now))
    }

    /// Whether a message is queued or in flight.
    pub(crate) fn has_messages(&self) -> bool {
        let (in_flight, _, queued, _) = self.session.depths();
        in_flight + queued > 0
    }

    /// Records a message of the client at QoS 1 or 2.
    pub(crate) fn record_publish(&mut self, now: Time) {
        let Some(conn) = &mut self.conn else { return };
        let in_flight = self.session.owed().max(self.session.awaiting_release());
        conn.rhythm.record_publish(now, in_flight, (now.0 as u8).wrapping_sub(self.confirmed_at));
    }

    /// Whether the client needs an acknowledgement before it publishes again. A delay would then limit its rate.
    pub(crate) fn waits_for_acks(&self) -> bool {
        self.conn.as_ref().is_some_and(|conn| conn.rhythm.is_waiting())
    }

    pub(crate) fn sid(&self) -> Option<Sid> {
        Some(Sid(self.raw_sid)).filter(|sid| sid.0 != 0)
    }

    pub(crate) const fn handle(&self, slot: Slot) -> SessionHandle {
        SessionHandle { slot, incarnation: self.incarnation }
    }

    /// The index of the session's limits in `CustomQueues`, or 0 for the default limits.
    pub(crate) const fn queue_limits_index(&self) -> u8 {
        self.session.tag
    }

    pub(crate) fn is_bridge(&self) -> bool {
        self.queue_limits_index() != 0 && self.identity.principal.is_bridge()
    }

    /// Whether it only keeps messages for a later session.
    pub(crate) fn is_superseded(&self) -> bool {
        store::successor_id(self.session.client_id()).is_some()
    }

    /// Whether no client can resume it, because it is from before the tenants had their own client ids or topics.
    pub(crate) fn is_unreachable(&self, policy: &Policy) -> bool {
        let tenant = self.identity.tenant();
        let needs_separate_id = || !tenant.is_empty() || split_client_id(self.session.client_id()).is_some();
        let has_old_id =
            policy.tenants().separate_client_ids && !self.identity.has_separate_id() && needs_separate_id();
        let has_old_topics = !tenant.is_empty()
            && self.identity.mountpoint().is_none()
            && policy.listeners().mount_all_clients_of(tenant);
        (has_old_id || has_old_topics) && !self.is_superseded()
    }

    /// Whether a user of the same name has replaced its owner, while the session was on a disk or in an archive.
    pub(crate) fn has_outlived_user(&self, policy: &Policy) -> bool {
        self.conn.is_none() && policy.is_from_time_of_deleted_user(&self.identity, self.epoch.0)
    }

    pub(crate) fn access_check<'a>(&'a self, action: Action<'a>, qos: Qos, retain: bool) -> Check<'a> {
        Check { qos: qos as u8, retain, ..Check::new(self.session.client_id(), &self.identity, action) }
    }

    /// The description of the client that is sent to external sources of permissions.
    pub(crate) fn credentials(&self, rules: &Policy) -> Credentials {
        let mut client = rules.credentials(self.session.client_id().clone(), &self.identity, self.username());
        if let (None, Some(conn)) = (&client.connection, &self.conn) {
            client.connection = Some(connection_info(&conn.connected, &conn.transport, self.session.version()));
        }
        client
    }

    pub(crate) fn authz_cache(&self) -> Option<&DecisionCache> {
        Some(&self.conn.as_ref()?.access.as_ref()?.decisions)
    }

    pub(crate) fn access_mut(&mut self) -> Option<&mut AccessState> {
        self.conn.as_mut()?.access.as_deref_mut()
    }

    /// The automatic subscriptions that wait for the end of an outage.
    pub(crate) fn postponed_subscriptions(&self) -> &[(String, SubscriptionOptions)] {
        self.conn.as_ref().and_then(|conn| conn.access.as_ref()).map_or(&[], |access| &access.postponed)
    }

    /// A reload may have added external sources after the login, and a re-authentication replaces the identity.
    pub(crate) fn record_connection(&mut self, rules: &Policy) {
        if let Some(conn) = self.conn.as_ref().filter(|_| rules.has_authorizers()) {
            let (claimed, version) = (self.username().map(str::to_owned), self.session.version());
            rules.attach_connection(&mut self.identity, claimed.as_deref(), || {
                connection_info(&conn.connected, &conn.transport, version)
            });
        }
    }

    /// Whether the client would get the same tenant and mountpoint if it connected again.
    pub(crate) fn is_scope_current(&self, rules: &Policy) -> bool {
        self.conn.as_ref().is_none_or(|conn| {
            let listener = &conn.connected.through().config;
            rules.is_scope_current(listener, self.session.client_id(), &self.identity, self.username())
        })
    }

    pub(crate) fn username(&self) -> Option<&str> {
        self.history.username(&self.identity.principal)
    }

    pub(crate) fn protocol_level(&self) -> u8 {
        match self.session.version() {
            Version::V31 => 3,
            Version::V311 => 4,
            Version::V5 => 5,
        }
    }

    /// Lets the new answers of external sources expire, unless something still waits to use them.
    #[inline]
    pub(crate) fn unpin_authz_cache(&mut self) {
        if let Some(conn) = &mut self.conn
            && let Some(access) = conn.access.as_mut().filter(|access| !conn.awaits_authz && !access.is_in_review)
        {
            access.decisions.unpin();
        }
    }
}

pub(crate) const NEVER: Time = Time(u64::MAX);

#[cfg(test)]
mod tests {
    use super::*;

    /// Size classes of the allocator are 320, 384, 448 and 512 bytes.
    #[test]
    fn entry_fits_six_cache_lines() {
        let parts = (size_of::<Session>(), size_of::<Conn>(), size_of::<SessionHistory>(), size_of::<Identity>());
        assert!(
            size_of::<Entry>() <= 384,
            "{} of session, connection, history, identity {parts:?}",
            size_of::<Entry>()
        );
    }
}

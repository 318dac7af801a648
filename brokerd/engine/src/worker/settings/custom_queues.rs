//! The limits for the queues of bridges, and of clients in `[[queue]]`. These queues are sized for a long outage, so no
//! publisher waits for their clients. Also tracks their problems for alarms.

use std::collections::BTreeSet;
use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_config::{Config, DEFAULT_BRIDGE_QUEUE};
use mqtt::session::{AtShare, Capabilities, QueueLimits, SessionLimits, Sharing, WhenFull};
use parking_lot::Mutex;
use store::successor_id;

use crate::worker::sessions::message_history::SESSION_PREFIX;

/// A flag of a [`brokerd_base::router::Subscriber`]: a bridge that needs an id and a time for each message, instead of its
/// subscriptions. The router does not use it.
pub(crate) const NEEDS_RECEIPT: u8 = 1 << 7;
/// The client id of a bridge's dead-letter queue is that of its session, followed by this.
pub const DEAD_LETTERS: &str = "/rejected";
/// A bridge stores its notes as subscriptions that begin with this. They receive no messages.
pub const BRIDGE_NOTES: &str = "$bridge/notes/";
/// Tells a bridge of this broker that only this message is refused, because it cannot be retained. 0x97 would make the
/// bridge wait, with all later messages.
pub const RETAINED_LIMIT_FOR_BRIDGES: mqtt::ReasonCode = mqtt::ReasonCode::UnspecifiedError;

#[derive(Clone, Debug)]
pub(crate) struct CustomQueues {
    /// By client id, bridges first. The first entry is for bridges without a section, so that a forgotten section loses
    /// no messages.
    limits: Vec<(String, SessionLimits)>,
    /// The number of bridges in `limits`.
    bridges: usize,
    pub(crate) problems: Arc<QueueProblems>,
}

/// Client ids. Some of these sessions may have ended.
#[derive(Debug, Default)]
pub(crate) struct QueueProblems {
    /// Bridges without a section in the configuration.
    pub(crate) unknown: Mutex<BTreeSet<String>>,
    /// Queues that are full and refuse messages.
    pub(crate) full: Mutex<BTreeSet<String>>,
}

impl CustomQueues {
    pub(crate) fn new(config: &Config, of_clients: &SessionLimits, problems: Arc<QueueProblems>) -> Self {
        let limits = |chosen: Option<usize>, refuses: bool, at_share: AtShare| {
            let bytes = chosen.unwrap_or(DEFAULT_BRIDGE_QUEUE);
            let at_share = if refuses { AtShare::Refuse } else { at_share };
            let sharing = Sharing { lifts_depth: false, lifts_bytes: chosen.is_none(), watched_bytes: 0, at_share };
            let queue = QueueLimits {
                depth: usize::MAX,
                bytes,
                flowing_bytes: if refuses { bytes.saturating_add(super::under_way(config)) } else { bytes },
                when_full: if refuses { WhenFull::Refuse } else { WhenFull::DropOldest },
                sharing: of_clients.queue.sharing.and(Some(sharing)),
                ..of_clients.queue.clone()
            };
            SessionLimits { queue, ..of_clients.clone() }
        };
        let of_bridge = |bytes: Option<usize>, refuses: bool| {
            let SessionLimits { queue, capabilities, .. } = limits(bytes, refuses, AtShare::Drop);
            let queue = QueueLimits { qos0: true, slow_qos0: true, ..queue };
            let capabilities = Capabilities { subscription_ids: true, ..capabilities };
            // Databases and HTTP servers accept any text, and a bridge to a broker reports what that broker refuses.
            let limits = SessionLimits { queue, capabilities, forward_control_characters: true, ..of_clients.clone() };
            SessionLimits { gets_bridge_header: true, max_subscriptions: 0, ..limits }
        };
        let events = brokerd_config::Bridge::of_events(config.mqtt.presence);
        let bridges = config.bridges.iter().chain([&events]);
        let bridges = bridges.map(|bridge| (bridge.session(), of_bridge(bridge.queue_bytes, bridge.refuses)));
        let mut unknown = of_bridge(None, false);
        unknown.queue.sharing = None; // dead letters and histories limit themselves
        unknown.queue.when_full = WhenFull::DropNewest; // its section may have allowed a longer queue
        let mut all: Vec<_> = std::iter::once((String::new(), unknown)).chain(bridges).collect();
        let bridges = all.len();
        for own in &config.queues {
            all.push((own.client_id.clone(), limits(Some(own.queue_bytes), own.refuses, AtShare::RefuseThenDrop)));
        }
        Self { limits: all, bridges, problems }
    }

    /// The tag for [`Self::limits_for_tag`], or 0 if this client has the default limits.
    pub(crate) fn tag_for(&self, client_id: &str, identity: &Identity) -> u8 {
        let (bridges, clients) = self.limits.split_at(self.bridges);
        let find = |of: &[(String, _)], wanted: &str| of.iter().position(|(known, _)| known == wanted);
        let limits_itself = || {
            client_id.ends_with(DEAD_LETTERS)
                || client_id.starts_with(SESSION_PREFIX)
                || successor_id(client_id).is_some()
                || store::segment_id(client_id).is_some()
        };
        let number = if identity.principal.is_bridge() && limits_itself() {
            1
        } else if identity.principal.is_bridge() {
            let (place, mut unknown) = (find(bridges, client_id), self.problems.unknown.lock());
            match place {
                Some(_) => unknown.remove(client_id), // a reload may have added its section
                None => unknown.insert(client_id.to_owned()),
            };
            1 + place.unwrap_or(0)
        } else {
            // As for bans, a plain client id applies in all tenants.
            let place = find(clients, client_id).or_else(|| find(clients, identity.own_client_id(client_id)));
            place.map_or(0, |place| 1 + self.bridges + place)
        };
        u8::try_from(number).unwrap_or(0)
    }

    pub(crate) const fn has_queues_of_clients(&self) -> bool {
        self.limits.len() > self.bridges
    }

    /// The client ids with a section or table of their own.
    pub(crate) fn client_ids(&self) -> impl Iterator<Item = &str> {
        self.limits.iter().skip(1).map(|(client_id, _)| client_id.as_str())
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn limits_for_tag(&self, number: u8) -> &SessionLimits {
        let place = usize::from(number).saturating_sub(1);
        &self.limits.get(place).unwrap_or(&self.limits[0]).1
    }
}

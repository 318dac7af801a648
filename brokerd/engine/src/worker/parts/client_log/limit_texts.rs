//! Describes which configured limit a client has reached: the actual value, the key and the limit. Runs only after a
//! refusal.

use brokerd_base::retain::Retained;
use mqtt::codec::{Framed, Limits, Violation};
use mqtt::packet::{Connect, Packet};
use mqtt::{ReasonCode, Version, codec, topic};

use crate::listener::Listener;
use crate::worker::parts::client_log::ClientLog;
use crate::worker::sessions::table::Slot;
use crate::worker::settings::Settings;

/// For decoding a packet that was refused because of a limit.
const NO_LIMITS: Limits = Limits {
    max_packet_size: u32::MAX,
    max_topic_len: usize::MAX,
    max_filter_len: usize::MAX,
    max_topic_levels: usize::MAX,
    max_user_properties: usize::MAX,
};

impl ClientLog<'_> {
    pub(crate) fn subscription_limit(&self, slot: Slot, reason: ReasonCode) -> Option<String> {
        let settings = self.settings;
        if reason != ReasonCode::QuotaExceeded {
            return disabled_feature(reason, settings);
        }
        let count = self.sessions.at(slot)?.session.subscriptions().count();
        let (most, bytes) = (settings.session.max_subscriptions, settings.session.max_subscription_bytes);
        if most != 0 && count >= most {
            return Some(limit_text(&format!("{count} subscriptions"), "mqtt.max_subscriptions", most as u64));
        }
        // With exclusive subscriptions, the reason may also be that another client has the filter.
        let is_exclusive = settings.server.capabilities.exclusive;
        let what = format!("{count} subscriptions with too many bytes");
        (!is_exclusive).then(|| limit_text(&what, "mqtt.max_subscription_bytes", bytes as u64))
    }

    pub(crate) fn queue_limit(&self, slot: Slot) -> String {
        let Some(entry) = self.sessions.at(slot) else { return String::new() };
        let (_, _, messages, bytes) = entry.session.depths();
        if entry.session.full_queue().is_some_and(|full| matches!(full.state, mqtt::session::FullState::Dropping(_))) {
            return format!("{bytes} bytes wait, which is its share of `persistence.queue_quota`");
        }
        if entry.queue_limits_index() != 0 {
            let most = self.settings.custom_queues.limits_for_tag(entry.queue_limits_index()).queue.bytes;
            let id = &**entry.session.client_id();
            let key = match id.strip_prefix("$bridge/") {
                Some(name) => format!("bridges.{name}.queue_bytes"),
                None => format!("[[queue]] of {id}"),
            };
            return limit_text(&format!("{bytes} bytes wait"), &key, most as u64);
        }
        let queue = &self.limits.queue;
        if messages >= queue.depth {
            return limit_text(&format!("{messages} messages wait"), "persistence.queue_depth", queue.depth as u64);
        }
        limit_text(&format!("{bytes} bytes wait"), "persistence.queue_bytes", queue.bytes as u64)
    }
}

pub(crate) fn limit_text(what: &str, key: &str, most: impl Into<u64>) -> String {
    format!("{what}, and `{key}` allows {}", most.into())
}

/// The configured limit that a packet exceeds, if any. `packet` contains the bytes received so far, and `limits` those
/// that applied. `version` is `None` before CONNECT.
pub(crate) fn packet_limit(
    violation: Violation,
    packet: &[u8],
    version: Option<Version>,
    limits: &Limits,
    settings: &Settings,
    listener: &Listener,
) -> Option<String> {
    let server = &settings.server;
    Some(match violation {
        Violation::PacketTooLarge => {
            let size = match codec::frame(packet, version, &NO_LIMITS).ok()? {
                Framed::Packet { len } | Framed::Incomplete { needed: len } => len,
            };
            let own = listener.max_packet_size();
            let key = match own {
                _ if version.is_none() && limits.max_packet_size < own.unwrap_or(settings.decode.max_packet_size) => {
                    "mqtt.max_connect_size".to_owned()
                }
                Some(_) => format!("listeners.{}.max_packet_size", listener.id().replacen(':', ".", 1)),
                None => "mqtt.max_packet_size".to_owned(),
            };
            limit_text(&format!("a packet of {size} bytes"), &key, limits.max_packet_size)
        }
        Violation::TopicTooLong | Violation::FilterTooLong => packet_topic_limit(packet, version, limits)?,
        Violation::UserPropertiesTooMany => {
            limit_text("more user properties", "mqtt.max_user_properties", limits.max_user_properties as u64)
        }
        Violation::ReceiveMaximumExceeded => {
            limit_text("more publications in flight", "mqtt.receive_maximum", server.receive_maximum)
        }
        Violation::TopicAliasTooLarge => {
            limit_text("a higher topic alias", "mqtt.topic_alias_maximum", server.topic_alias_maximum)
        }
        other => return disabled_feature(other.reason(), settings),
    })
}

fn packet_topic_limit(packet: &[u8], version: Option<Version>, limits: &Limits) -> Option<String> {
    let name = |name: &str| topic_limit("a topic name", name, ("mqtt.max_topic_len", limits.max_topic_len), limits);
    let filter =
        |name: &str| topic_limit("a topic filter", name, ("mqtt.max_subscription_len", limits.max_filter_len), limits);
    let Some(version) = version else {
        let connect: Connect<'_> = codec::decode_connect(packet, &NO_LIMITS).ok()?;
        return name(connect.will?.topic);
    };
    match codec::decode(version, packet, &NO_LIMITS).ok()? {
        Packet::Publish(publish) => name(publish.topic),
        Packet::Subscribe(subscribe) => subscribe.filters().find_map(|one| filter(one.filter)),
        Packet::Unsubscribe(unsubscribe) => unsubscribe.filters().find_map(filter),
        _ => None,
    }
}

fn topic_limit(what: &str, name: &str, (key, longest): (&str, usize), limits: &Limits) -> Option<String> {
    let levels = topic::levels(topic::parse_share_or_queue(name).map_or(name, |(_, inner)| inner));
    if name.len() > longest {
        return Some(limit_text(&format!("{what} of {} bytes", name.len()), key, longest as u64));
    }
    let most = limits.max_topic_levels;
    (levels > most).then(|| limit_text(&format!("{what} of {levels} levels"), "mqtt.max_topic_levels", most as u64))
}

/// The disabled feature behind a reason code, if any.
pub(crate) fn disabled_feature(reason: ReasonCode, settings: &Settings) -> Option<String> {
    let key = match reason {
        ReasonCode::QosNotSupported => {
            return Some(limit_text("a higher QoS", "mqtt.max_qos", settings.server.capabilities.max_qos as u8));
        }
        ReasonCode::RetainNotSupported => "retain_available",
        ReasonCode::SharedSubscriptionsNotSupported => "shared_subscription",
        ReasonCode::WildcardSubscriptionsNotSupported => "wildcard_subscription",
        ReasonCode::SubscriptionIdentifiersNotSupported => "subscription_identifiers",
        _ => return None,
    };
    Some(format!("`mqtt.{key}` is false"))
}

pub(crate) fn share_text(tenant: &str, keys: &str) -> String {
    format!("the tenant {tenant:?} has three quarters of what others leave of {keys}")
}

pub(crate) fn retained_limit(retained: &Retained, message: &mqtt::Message) -> String {
    let (limits, counts, size) = (retained.limits(), retained.counts(), message.heap_size());
    let tenant = message.tenant();
    if !tenant.is_empty() && counts.messages < limits.max_messages && counts.bytes + size <= limits.max_bytes {
        return share_text(tenant, "`persistence.max_retained` or `persistence.max_retained_bytes`");
    }
    if counts.messages >= limits.max_messages {
        let what = format!("{} messages are retained", counts.messages);
        return limit_text(&what, "persistence.max_retained", limits.max_messages as u64);
    }
    let what = format!("{} bytes are retained, one more message has {size}", counts.bytes);
    limit_text(&what, "persistence.max_retained_bytes", limits.max_bytes as u64)
}

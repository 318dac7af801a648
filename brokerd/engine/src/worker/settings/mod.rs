//! Converts the validated configuration for the workers.

pub(crate) mod client_topics;
pub(crate) mod custom_queues;
pub(crate) mod rewrite;

use std::sync::Arc;
use std::time::Duration;

use brokerd_config as config;
use brokerd_config::Config;
use mqtt::codec::Limits;
use mqtt::session::{
    AtShare, Capabilities, Priorities, QueueLimits, ServerLimits, Session, SessionLimits, Sharing, WhenFull,
};

use crate::worker::settings::custom_queues::{CustomQueues, QueueProblems};

/// Without a limit of the user, publishers wait for a connected client at half of these. They also limit the messages at
/// QoS 0, and the size of a clean session's queue.
pub(crate) const DEFAULT_QUEUE_DEPTH: usize = 1000;
pub(crate) const DEFAULT_QUEUE_BYTES: usize = 8 << 20;

/// The messages in one read of a queue.
pub(crate) const PAGE_SIZE: usize = 256;

/// How long duplicates are filtered after a session has arrived.
const DEDUP_WINDOW: Duration = Duration::from_secs(30);

/// How long after `cluster.down_after` the nodes may take to adopt a session from a shared store.
const ADOPTION_TIME: Duration = Duration::from_secs(30);

pub(crate) fn settings(config: &Config, queue_troubles: Arc<QueueProblems>) -> Settings {
    let (mqtt, persistence) = (&config.mqtt, &config.persistence);
    let capabilities = Capabilities {
        max_qos: mqtt::Qos::from_bits(mqtt.max_qos).unwrap_or_default(),
        retain: mqtt.retain_available,
        wildcards: mqtt.wildcard_subscription,
        subscription_ids: mqtt.subscription_identifiers,
        shared: mqtt.shared_subscription,
        exclusive: mqtt.exclusive_subscription,
    };
    let queue_bytes = persistence.queue_bytes.unwrap_or(DEFAULT_QUEUE_BYTES);
    let session = SessionLimits {
        queue: QueueLimits {
            depth: persistence.queue_depth.unwrap_or(DEFAULT_QUEUE_DEPTH),
            bytes: queue_bytes,
            // Allows for as many bytes as can be in transit at a time.
            flowing_bytes: match persistence.queue_wait.is_zero() {
                true => 0,
                false => queue_bytes.saturating_add(mqtt.max_partial_bytes),
            },
            when_full: match persistence.when_full {
                None | Some(config::WhenFull::DropOldest) => WhenFull::DropOldest,
                Some(config::WhenFull::DropNewest) => WhenFull::DropNewest,
            },
            qos0: persistence.queue_qos0,
            slow_qos0: true,
            priorities: priorities(config),
            page: page_size(config),
            sharing: (page_size(config) > 0).then(|| Sharing {
                lifts_depth: persistence.queue_depth.is_none(),
                lifts_bytes: persistence.queue_bytes.is_none(),
                watched_bytes: 0,
                at_share: if persistence.when_full.is_some() { AtShare::Drop } else { AtShare::RefuseThenDrop },
            }),
        },
        write_buffer: mqtt.write_buffer,
        max_subscriptions: mqtt.max_subscriptions,
        max_subscription_bytes: mqtt.max_subscription_bytes,
        capabilities,
        forward_control_characters: mqtt.forward_control_characters,
        gets_bridge_header: false,
        auth_timeout: u64::try_from(mqtt.connect_timeout.as_millis()).unwrap_or(u64::MAX),
    };
    let custom_queues = CustomQueues::new(config, &session, queue_troubles);
    Settings {
        decode: Limits {
            max_packet_size: mqtt.max_packet_size,
            max_topic_len: usize::from(mqtt.max_topic_len),
            max_filter_len: usize::from(mqtt.max_subscription_len),
            max_topic_levels: usize::from(mqtt.max_topic_levels),
            max_user_properties: mqtt.max_user_properties,
        },
        server: ServerLimits {
            receive_maximum: mqtt.receive_maximum,
            max_inflight: mqtt.max_inflight,
            max_packet_size: mqtt.max_packet_size,
            topic_alias_maximum: mqtt.topic_alias_maximum,
            topic_alias_out: mqtt.topic_alias_out,
            max_keep_alive: mqtt.max_keep_alive,
            session_expiry: mqtt.session_expiry,
            max_session_expiry: mqtt.max_session_expiry,
            max_client_id_len: usize::from(mqtt.max_client_id_len),
            capabilities,
            response_information: Some(mqtt.response_information.as_str())
                .filter(|text| !text.is_empty())
                .map(Into::into),
        },
        session,
        delayed: DelayLimits { messages: mqtt.max_delayed, bytes: mqtt.max_delayed_bytes },
        max_connect_size: mqtt.max_connect_size,
        max_partial_bytes: mqtt.max_partial_bytes,
        connect_timeout: mqtt.connect_timeout,
        dedup_window: DEDUP_WINDOW,
        offline_time: config.cluster.offline_time,
        adoption_wait: u64::try_from((config.cluster.down_after + ADOPTION_TIME).as_millis()).unwrap_or(u64::MAX),
        max_offline_sessions: persistence.max_offline_sessions,
        queue_wait: u64::try_from(persistence.queue_wait.as_millis()).unwrap_or(u64::MAX),
        queue_quota: persistence.queue_quota,
        abandoned_after: u64::try_from(persistence.abandoned_after.as_millis()).unwrap_or(u64::MAX),
        under_way: under_way(config),
        commit_delay: persistence.commit_delay,
        write_delay: match persistence.commit {
            config::Commit::None => 0, // publishers wait for no store, so a delay would only widen the loss
            _ => u64::try_from(persistence.write_delay.as_millis()).unwrap_or(u64::MAX),
        },
        presence: mqtt.presence,
        sys_client_events: config.sys.client_events,
        max_retained_payload: persistence.max_retained_payload,
        connection_log_bytes: config.node.connection_log_bytes,
        deny_action: mqtt.deny_action,
        custom_queues,
        publisher_filters: (config.bridges.iter().filter(|bridge| bridge.target != config::Target::Mqtt))
            .flat_map(|bridge| bridge.topics.iter().map(|line| line.here.filter.clone()))
            .collect(),
    }
}

/// The bytes that may be accepted before all workers and nodes know that a queue is full.
const fn under_way(config: &Config) -> usize {
    config.mqtt.max_partial_bytes.saturating_add(config.node.worker_queue)
}

/// Priorities need the topics of all messages. So does a cluster without a view, which repairs the order of a moved queue.
fn page_size(config: &Config) -> usize {
    let lacks_view = config.cluster.secret.is_some() && config.persistence.replicas == 0;
    if lacks_view || !config.queue_priority.is_empty() {
        0
    } else if platform::simulation::is_active() {
        2 // its queues are short
    } else {
        PAGE_SIZE
    }
}

fn priorities(config: &Config) -> Priorities {
    let rules = config.queue_priority.iter().map(|rule| (rule.topic.as_str().into(), rule.priority));
    Priorities::new(rules, config.persistence.default_priority == config::DefaultPriority::Highest)
}

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) decode: Limits,
    pub(crate) server: ServerLimits,
    pub(crate) session: SessionLimits,
    pub(crate) delayed: DelayLimits,
    pub(crate) max_connect_size: u32,
    /// For all workers together.
    pub(crate) max_partial_bytes: usize,
    pub(crate) connect_timeout: Duration,
    pub(crate) sys_client_events: bool,
    /// 0 is no limit.
    pub(crate) max_retained_payload: usize,
    pub(crate) connection_log_bytes: usize,
    /// How long duplicates are filtered after a session has arrived.
    pub(crate) dedup_window: Duration,
    /// How long a moved session waits for the messages of an unreachable node.
    pub(crate) offline_time: Duration,
    /// How many milliseconds the jobs of an ended session wait for a member that only a shared store has yet.
    pub(crate) adoption_wait: u64,
    pub(crate) max_offline_sessions: usize,
    /// How many milliseconds publishers wait for a slow consumer.
    pub(crate) queue_wait: u64,
    pub(crate) queue_quota: Option<u64>,
    /// In milliseconds.
    pub(crate) abandoned_after: u64,
    pub(crate) under_way: usize,
    /// How many milliseconds a batch waits for the PUBACKs of its messages while writes are fast.
    pub(crate) write_delay: u64,
    pub(crate) commit_delay: std::time::Duration,
    /// Whether to publish events about clients.
    pub(crate) presence: bool,
    pub(crate) deny_action: config::DenyAction,
    pub(crate) custom_queues: CustomQueues,
    /// The filters of the bridges and histories that need the publisher of a message.
    pub(crate) publisher_filters: Vec<String>,
}

impl Settings {
    pub(crate) fn limits_of(&self, session: &Session) -> &SessionLimits {
        match session.tag {
            0 => &self.session,
            own => self.custom_queues.limits_for_tag(own),
        }
    }

    pub(crate) fn with_histories(mut self, histories: &[config::History]) -> Self {
        self.publisher_filters.extend(histories.iter().flat_map(|history| history.filters.clone()));
        self
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DelayLimits {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

impl Settings {
    /// The code for a message that subscribers would not get unchanged. Both codes tell a bridge not to try again.
    pub(crate) const fn control_character_refusal(&self, message: &mqtt::Message) -> Option<mqtt::ReasonCode> {
        if self.session.forward_control_characters || !message.has_control_character() {
            None
        } else if message.has_control_character_in_topic() {
            Some(mqtt::ReasonCode::TopicNameInvalid)
        } else {
            Some(mqtt::ReasonCode::PayloadFormatInvalid)
        }
    }
}

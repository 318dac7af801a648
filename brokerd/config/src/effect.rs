//! The table of which keys a reload applies, and which need a restart.

/// When a change of a key takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// At a reload.
    Live,
    /// At the next start. Until then, the running value stays in force.
    Restart,
}

/// The keys of the cluster secrets. They are live, unless the change turns clustering on or off.
pub(super) const SECRETS: &[&str] = &["cluster.secret", "cluster.secret_file", "cluster.accept_secrets"];

/// Keys and whole sections. List a key here only if `broker/reload.rs` passes its new value to all its users.
const LIVE_KEYS: &[&str] = &[
    "listeners",
    "auth.password_file",
    "auth.acl_file",
    "auth.sources",
    "auth.unrestricted_users",
    "auth.enforce_clientid_override",
    "auth.certificate_ignores_username",
    "auth.jwt",
    "auth.http",
    "auth.postgres",
    "auth.mysql",
    "auth.redis",
    "authz",
    "tenants.max_connections",
    "tenants.messages_rate",
    "tenants.max_stored_bytes",
    "tenants.limits",
    "tenants.shared_sources",
    "tenants.allow_overlapping_mountpoints",
    "mqtt.max_packet_size",
    "mqtt.max_connect_size",
    "mqtt.max_partial_bytes",
    "mqtt.connect_timeout",
    "mqtt.receive_maximum",
    "mqtt.max_inflight",
    "mqtt.max_topic_levels",
    "mqtt.max_user_properties",
    "mqtt.max_topic_len",
    "mqtt.max_subscription_len",
    "mqtt.max_client_id_len",
    "mqtt.max_subscriptions",
    "mqtt.max_subscription_bytes",
    "mqtt.topic_alias_maximum",
    "mqtt.topic_alias_out",
    "mqtt.max_keep_alive",
    "mqtt.session_expiry",
    "mqtt.max_session_expiry",
    "mqtt.write_buffer",
    "mqtt.max_delayed",
    "mqtt.max_delayed_bytes",
    "mqtt.response_information",
    "mqtt.deny_action",
    "mqtt.forward_control_characters",
    "persistence.commit_delay",
    "persistence.write_delay",
    "persistence.queue_depth",
    "persistence.queue_bytes",
    "persistence.queue_quota",
    "persistence.abandoned_after",
    "persistence.queue_wait",
    "persistence.queue_qos0",
    "persistence.when_full",
    "persistence.max_offline_sessions",
    "persistence.max_retained",
    "persistence.max_retained_bytes",
    "persistence.max_retained_payload",
    "rewrite",
    "auto_subscribe",
    "queue",
    "history",
    "bridges",
    "rules",
    "sparkplug",
    "stored",
    // Together: roles that a reload has removed must not make administrators of the users of a former file.
    "http.api_key_file",
    "http.users_file",
    "http.roles",
    "log.filter",
    "log.format",
];

const RESTART_KEYS: &[&str] = &[
    "node",
    "auth.identities",
    "auth.hash_threads",
    "auth.hash_queue",
    "auth.cache_size",
    "auth.throttle_failures",
    // Cached answers were read by the former setting.
    "auth.lower_case_hashes",
    "auth.strict",
    "auth.flapping_detect",
    // Sessions are stored under their client ids.
    "tenants.separate_client_ids",
    "tenants.max_metric_labels",
    // Connected clients rely on the features that their CONNACK has announced.
    "mqtt.max_qos",
    "mqtt.retain_available",
    "mqtt.wildcard_subscription",
    "mqtt.subscription_identifiers",
    "mqtt.shared_subscription",
    "mqtt.exclusive_subscription",
    "mqtt.shared_strategy",
    "mqtt.presence",
    "persistence.backend",
    "persistence.commit",
    "persistence.replicas",
    "persistence.pending_bytes",
    "persistence.disk",
    "persistence.redis",
    "persistence.postgres",
    "persistence.mysql",
    // Queued messages are already sorted by these.
    "persistence.default_priority",
    "queue_priority",
    // Connected clients keep their attributes, and so the permissions that depend on them.
    "client_attrs",
    "sys",
    "cluster",
    "admin",
    "health",
    "http",
    "otel",
];

/// `None` if the table lacks the key.
pub(super) fn for_key(key: &str) -> Option<Effect> {
    let covers = |name: &&str| key.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    if LIVE_KEYS.iter().chain(SECRETS).any(covers) {
        return Some(Effect::Live);
    }
    RESTART_KEYS.iter().any(covers).then_some(Effect::Restart)
}

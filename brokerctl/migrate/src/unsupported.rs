//! Settings of mosquitto without a counterpart in brokerd, and the consequence of each.

use super::lines::first_word;
use super::report::SettingEffect;

/// What a setting applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SettingScope {
    Everything,
    Listener,
    /// The listener with `per_listener_settings`, otherwise everything.
    Security,
}

const BRIDGE_SETTINGS: [&str; 26] = [
    "address",
    "addresses",
    "cleansession",
    "clientid",
    "idle_timeout",
    "keepalive_interval",
    "local_cleansession",
    "local_clientid",
    "local_password",
    "local_username",
    "notification_topic",
    "notifications",
    "notifications_local_only",
    "password",
    "remote_clientid",
    "remote_password",
    "remote_username",
    "restart_timeout",
    "round_robin",
    "start_type",
    "threshold",
    "topic",
    "try_private",
    "username",
    "local_cleanstart",
    "cleanstart",
];

/// Settings that only mosquitto 2.1 has.
pub(super) const SINCE_2_1: [&str; 13] = [
    "accept_protocol_versions",
    "disable_client_cert_date_checks",
    "enable_control_api",
    "enable_proxy_protocol",
    "global_max_clients",
    "global_max_connections",
    "global_plugin",
    "listener_allow_anonymous",
    "listener_auto_id_prefix",
    "max_topic_alias_broker",
    "plugin_load",
    "plugin_use",
    "websockets_origin",
];

/// `None` if mosquitto does not have such a setting either.
pub(super) fn unsupported(name: &str, value: &str) -> Option<(SettingScope, SettingEffect)> {
    let word = first_word(value);
    let (is_on, is_off) = (matches!(word, "true" | "1"), matches!(word, "false" | "0"));
    let lost = |why: &str| (SettingScope::Everything, SettingEffect::Lost(format!("`{name}`: {why}")));
    let note = |why: &str| (SettingScope::Everything, SettingEffect::Note(format!("`{name}`: {why}")));
    let closes = |scope, why: &str| (scope, SettingEffect::Closes(format!("`{name}`: {why}")));
    let unless = |is_harmless, other| if is_harmless { (SettingScope::Everything, SettingEffect::Same) } else { other };
    let of_listener = |why: &str| closes(SettingScope::Listener, why);
    Some(match name {
        _ if BRIDGE_SETTINGS.contains(&name) || name.starts_with("bridge_") => {
            lost("is not a setting of a `connection` section in this file")
        }

        "accept_protocol_versions" => unless(
            ["3", "4", "5"].iter().all(|version| value.split([',', ' ']).any(|it| it == *version)),
            of_listener("brokerd always accepts MQTT 3.1, 3.1.1 and 5"),
        ),
        "bind_interface" => of_listener("brokerd binds to an address: set `bind` to the address of the interface"),
        "ciphers" | "ciphers_tls1.3" => of_listener("the ciphers of brokerd are fixed"),
        "psk_hint" => of_listener("brokerd does not support pre-shared keys"),
        "tls_engine" | "tls_engine_kpass_sha1" => of_listener("brokerd reads private keys only from files"),
        "tls_keyform" => unless(word == "pem", of_listener("brokerd reads private keys only from files")),
        "use_identity_as_username" | "use_subject_as_username" => unless(
            is_off,
            of_listener(
                "brokerd ignores the names in certificates. Set `auth.identities = true` and `sources = \
                 [\"certificate\"]`, and add each client with `brokerctl users add NAME --certificate FILE`",
            ),
        ),
        "use_username_as_clientid" => unless(is_off, of_listener("brokerd does not tie client ids to user names")),
        "enable_proxy_protocol" => {
            of_listener("set `proxy_protocol = true`, and name the load balancers in `proxy_protocol_from`")
        }
        "proxy_protocol_v2_require_tls" => {
            unless(is_off, of_listener("brokerd does not check how clients reach a proxy"))
        }
        "websockets_origin" => of_listener("list these web pages in `origins`"),

        "allow_zero_length_clientid" => {
            unless(is_on, closes(SettingScope::Security, "brokerd accepts clients without a client id"))
        }
        "clientid_prefixes" => closes(SettingScope::Everything, "brokerd cannot restrict the beginning of client ids"),
        "global_max_clients" | "global_max_connections" => {
            unless(word == "-1", closes(SettingScope::Everything, "set `max_connections` for each listener"))
        }
        "upgrade_outgoing_qos" => {
            unless(is_off, closes(SettingScope::Everything, "brokerd never raises the QoS of a message"))
        }

        "auth_plugin_deny_special_chars" => unless(is_on, lost("belongs to a plugin")),
        "auto_id_prefix" | "listener_auto_id_prefix" => {
            unless(word == "auto-", lost("brokerd chooses the client ids of clients without one"))
        }
        "disable_client_cert_date_checks" => unless(is_off, lost("brokerd refuses expired certificates")),
        "enable_control_api" => unless(is_off, lost("brokerd has brokerctl and the HTTP API instead")),
        "http_dir" => lost("brokerd serves no files"),
        "max_inflight_bytes" => unless(word == "0", lost("brokerd limits only the number of these messages")),
        "psk_file" => lost("brokerd does not support pre-shared keys"),

        "allow_duplicate_messages" => note("brokerd decides this itself"),
        "autosave_interval" | "autosave_on_changes" => note("brokerd writes each change at once"),
        "check_retain_source" => unless(is_off, note("brokerd also delivers retained messages of former publishers")),
        "retain_expiry_interval" => note("brokerd removes expired messages itself"),
        "connection_messages" => note("`log.filter` sets the level of the log"),
        "dhparamfile" => note("brokerd needs no such parameters"),
        "log_facility" | "log_timestamp" | "log_timestamp_format" => note("brokerd logs to standard error"),
        "persistence_file" | "persistence_location" => {
            note("brokerd stores its data in `node.data_dir`. It does not read mosquitto's sessions and messages")
        }
        "pid_file" | "user" => note("the service manager does this for brokerd"),
        "packet_buffer_size" | "set_tcp_nodelay" | "websockets_headers_size" | "websockets_log_level" => {
            note("brokerd needs no such setting")
        }
        "retry_interval" | "store_clean_interval" => note("has no effect in mosquitto 2 either"),
        _ => return None,
    })
}

#[test]
fn harmless_values_are_not_reported_as_lost() {
    let effect = |name, value| unsupported(name, value).map(|(_, effect)| effect);
    assert_eq!(effect("use_identity_as_username", "false"), Some(SettingEffect::Same));
    assert!(matches!(effect("use_identity_as_username", "true"), Some(SettingEffect::Closes(_))));
    assert!(matches!(effect("bridge_psk", "hunter2"), Some(SettingEffect::Lost(why)) if !why.contains("hunter2")));
    assert_eq!(effect("hunter2", ""), None);
}

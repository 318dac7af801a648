//! Settings that EMQX 5 and 6 ignore, mostly leftovers of EMQX 4. They get a note, and close no listener.

use super::super::report::{Location, Remark, Report};
use super::leftovers;
use super::node::Node;
use super::releases::Version;

/// An entry that ends with a dot is a prefix of keys.
const EMQX_4_KEYS: &[&str] = &[
    "acl_deny_action",
    "acl_file",
    "acl_nomatch",
    "allow_anonymous",
    "auth.client.",
    "auth.mnesia.",
    "auth.user.",
    "broker.sys_interval",
    "enable_acl_cache",
    "flapping_detect_policy",
    "listener.",
    "loaded_plugins",
    "log.to",
    "mqtt.allow_anonymous",
    "node.dist_listen_min",
    "plugins.etc_dir",
    "plugins.loaded_file",
    "zone.",
];

/// In EMQX 4, this key names the method. Later, it is a section in some guides.
pub(super) const DISCOVERY: &str = "cluster.discovery";

/// Sections of some release of EMQX 5 that the migration does not know otherwise.
const OTHER_SECTIONS_OF_5: &[&str] = &[
    "audit",
    "durable_queues",
    "durable_timers",
    "event_message",
    "message_validation",
    "persistent_session_store",
    "security_profile",
    "session_persistence",
];

/// Sections that guides show, but that no release of EMQX 5 or 6 has.
const INVENTED_SECTIONS: &[&str] = &["session"];

/// The key or prefix of EMQX 4 that this key matches.
pub(super) fn emqx_4_key(key: &str) -> Option<&'static str> {
    let fits = |old: &&&str| key == **old || old.ends_with('.') && key.starts_with(**old);
    EMQX_4_KEYS.iter().find(fits).map(|old| old.trim_end_matches('.'))
}

/// EMQX 4 keeps its authentication in plugins, and the list of active ones in its data directory.
pub(super) fn emqx_4_error(key: &str, place: &Location, version: Option<Version>) -> Remark {
    let why = "is a setting of EMQX 4, which is not migrated: docs/migration.md describes how to import its users. If \
               this is EMQX 5 or 6, delete the setting";
    let other_way = if version.is_none() { ", or name the version with --emqx-version" } else { "" };
    Remark::at(place, format!("`{key}` {why}{other_way}"))
}

/// Whether EMQX of this version only logs a section of this name (`emqx_config_SUITE:t_unknown_root_keys`). A later release
/// of EMQX 6 may have sections that restrict access, so only known names are dead there.
pub(super) fn is_dead_section(name: &str, version: Option<Version>) -> bool {
    let is_of_emqx_4 = EMQX_4_KEYS.iter().any(|key| key.split('.').next() == Some(name));
    let is_dead = match version {
        Some(Version::Five) => !OTHER_SECTIONS_OF_5.contains(&name),
        Some(Version::Six) => is_of_emqx_4 || INVENTED_SECTIONS.contains(&name),
        None => INVENTED_SECTIONS.contains(&name),
    };
    is_dead && !leftovers::is_top_level_key(name)
}

pub(super) fn note(key: &str, place: &Location, report: &mut Report) {
    report.note(place, format!("`{key}`: EMQX ignores this setting, and so does brokerd"));
}

pub(super) fn consume_sections(config: &Node, version: Option<Version>, report: &mut Report) {
    for (name, node) in config.children().into_iter().filter(|(name, _)| is_dead_section(name, version)) {
        note(&name, &node.place, report);
        node.consume();
    }
}

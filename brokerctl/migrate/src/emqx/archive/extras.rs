//! The tables and files of an archive that are not migrated. Each closes the listeners, unless it is known to restrict
//! nothing.

use super::super::term::Term;

/// Tables with the users and the rules of namespaces. The first part of a key is the namespace.
pub(super) const NAMESPACE_USERS: &str = "emqx_authn_mnesia_ns";
pub(super) const NAMESPACE_RULES: &str = "emqx_acl_ns";
/// The managed namespaces, each with its limits.
const NAMESPACE_LIMITS: &str = "emqx_mt_config";
/// The folder with the settings of each namespace.
const NAMESPACES: &str = "ns/";

/// The beginnings of the names of tables that only grant something or hold data. The settings report the authenticators
/// that use some of them.
const HARMLESS_TABLES: [&str; 9] = [
    "emqx_admin",
    "emqx_app",
    "emqx_authn_scram",
    "emqx_dashboard",
    "emqx_ee_schema_registry",
    "emqx_gcp_device",
    "emqx_psk",
    "emqx_retainer",
    "emqx_schema_registry",
];

pub(super) fn is_harmless_table(name: &str) -> bool {
    HARMLESS_TABLES.iter().any(|start| name.starts_with(start))
}

/// Whether a record of one of the tables of namespaces belongs to a namespace. The global one is an atom.
pub(super) fn is_of_namespace(fields: &[Term]) -> bool {
    matches!(fields.first(), Some(Term::Tuple(key)) if matches!(key.first(), Some(Term::Text(_))))
}

/// Whether a record is that of a managed namespace without limits.
pub(super) fn is_harmless_record(table: &str, fields: &[Term]) -> bool {
    table == NAMESPACE_LIMITS && matches!(fields, [_, Term::List(limits), ..] if limits.is_empty())
}

pub(super) fn table_gap(name: &str) -> String {
    let content = match name {
        NAMESPACE_LIMITS => "has the limits of namespaces, which are not migrated. Give each tenant its limits",
        _ => "is not migrated, and may contain restrictions. Check what it does in EMQX",
    };
    format!("the table `{name}` {content}, then enable the listeners")
}

/// Whether a file is `ns/NAME/cluster.hocon`.
pub(super) fn is_namespace_config(name: &str) -> bool {
    name.starts_with(NAMESPACES) && name.ends_with("/cluster.hocon")
}

/// Certificates restrict nothing by themselves, and macOS adds the files that begin with `._`.
pub(super) fn may_have_settings(name: &str) -> bool {
    let is_harmless =
        name.contains("/._") || name.starts_with("._") || name.contains("/certs/") && name.ends_with(".pem");
    let has_format = [".conf", ".hocon", ".json"].iter().any(|ending| name.ends_with(ending));
    !is_harmless && (has_format || name.starts_with(NAMESPACES))
}

//! The configuration: every key with its default and its validation. Besides the configuration file, this crate reads
//! only `cluster.secret_file` and `password_file`.
//!
//! Default < stored < file < environment < `--set` < `--node-name`, `--seed`. The later layer wins for each key.

mod authenticators;
mod authz;
mod backends;
mod bridge_address;
mod bridge_rules;
mod bridges;
mod client_attributes;
mod client_queues;
mod common_name;
mod discovery;
mod effect;
mod external_auth;
mod history;
mod http;
mod http_proxies;
mod jwt_claims;
mod layers;
mod listen;
mod listeners;
mod log;
mod mountpoint;
mod network;
mod notation;
mod otel;
mod problem;
mod reader;
mod redis;
mod rows;
mod rule_sections;
mod rules;
mod running;
mod sections;
mod server_tls;
mod settings;
mod sizes;
mod sources;
mod sql;
pub mod stored;
mod syntax;
mod tenant_isolation;
mod tenants;
mod types;
mod typos;
mod unavailable;
mod value;

#[cfg(test)]
mod tests;

pub use authenticators::Authenticator;
pub use authz::{Authorizer, Authz, NoMatch};
pub use backends::{AuthBackend, AuthBody, AuthService, AuthTarget, BackendKind, Role as BackendRole};
pub use bridge_address::{Address as BridgeAddress, Sasl, Target};
pub use bridges::{
    Bridge, DEFAULT_BRIDGE_QUEUE, HIDDEN_EVENTS, MIN_DEAD_LETTERS, header as bridge_header, read_headers,
};
pub use client_attributes::{
    AttributeSource, ClientAttribute, MAX_CLIENT_ATTRIBUTES, attribute_name, is_attribute_name,
};
pub use client_queues::ClientQueue;
pub use common_name::CommonNameUse;
pub use discovery::{Discovery, Dns, DnsRecord, Etcd, Kubernetes};
pub use effect::Effect;
pub use external_auth::{AuthLogin, HashDigest, Jwt, Keys, OnDown, PasswordHash, Url};
pub use history::History;
pub use http::Http;
pub use http_proxies::HttpProxies;
pub use jwt_claims::{ClaimValue, JwtClaims};
pub use listen::Listen;
pub use listeners::{Bind, Kind, Listener, Listeners, Rates, Tls};
pub use log::{LOG_FILTERS, is_log_filter};
pub use mountpoint::{Mountpoint, Variable as MountVariable};
pub use mqtt::bridge_topic::{BridgeTopic, Side};
pub use network::Network;
pub use notation::has_foreign_value;
pub use otel::{Collector, Otel, Protocol};
pub use problem::{Problem, Source, printable};
use reader::Reader;
pub use rule_sections::sinks;
pub use running::{Change, Plan, Running};
pub use server_tls::OwnTls;
pub use settings::{Setting, settings};
pub use sources::{FileText, Machine, NodeDefaults, Sources};
pub use tenants::{
    DEFAULT_MOUNTPOINT, ListenerScope, MAX_LIMIT_SECTIONS, SEPARATE_CLIENT_IDS, TenantLimits, TenantRoots,
    TenantSource, Tenants, is_tenant_name,
};
pub use types::{
    Admin, Auth, AutoSubscribe, Backend, Cluster, Commit, Config, DefaultPriority, DenyAction, Disk, Endpoint,
    FlappingDetect, Health, Log, LogFormat, Mqtt, Node, Persistence, QueuePriority, Redis, Rewrite, RewriteAction,
    Secret, SharedStrategy, Sparkplug, SqlServer, SqlTls, Sys, WhenFull,
};
pub use unavailable::unavailable;

/// Resolves the configuration, or returns all its problems in the order of the sources. Each key that is unknown, of a
/// wrong type, out of range or in conflict with another key has one problem.
pub fn load(sources: &Sources) -> Result<Config, Vec<Problem>> {
    let (config, reader) = resolve(sources);
    into_result(config, reader)
}

fn into_result<T>(config: T, reader: Reader) -> Result<T, Vec<Problem>> {
    let mut problems = reader.into_problems();
    if problems.is_empty() {
        return Ok(config);
    }
    problems.sort_by(|a, b| a.source.cmp(&b.source));
    Err(problems)
}

fn resolve(sources: &Sources) -> (Config, Reader) {
    let mut problems = Vec::new();
    let entries = layers::merge(sources, &mut problems);
    resolve_entries(entries, problems, sources)
}

fn resolve_entries(entries: layers::Entries, problems: Vec<Problem>, sources: &Sources) -> (Config, Reader) {
    let mut reader = Reader::new(entries, problems);
    let mut config = sections::read(&mut reader, sources);
    rules::check(&mut reader, &mut config);
    reader.warn_unsafe_files();
    reader.warn_comment_in_secret();
    config.warnings = reader.take_warnings();
    reader.refuse_unknown(&sources.environment, sections::unsupported_key_hint);
    (config, reader)
}

//! A backend while it is translated, and the steps that all kinds share.

use std::collections::BTreeSet;

use super::super::connection::Translated;
use super::super::node::Node;
use super::super::tls::{self, Options};
use super::super::values::clamped_duration;
use super::template;
use crate::mountpoint::attribute_name;
use crate::paths::Paths;
use crate::section::Section;

const MAX_TEMPLATE: usize = 16 << 10;

const CLIENT_VARS: [&str; 6] = ["cert_common_name", "cert_subject", "clientid", "peerhost", "peername", "username"];
/// brokerd refuses a request that has only these placeholders.
const CONNECTION_VARS: [&str; 4] = ["mountpoint", "peerport", "proto_name", "zone"];
/// EMQX replaces these only in a request to an HTTP service.
const ACTION_VARS: [&str; 5] = ["access", "action", "qos", "retain", "topic"];

/// Settings that only tune connections. `allowed_hosts` applies to a host with a placeholder, which is refused.
const TUNING_KEYS: [&str; 13] = [
    "allowed_hosts",
    "application_name",
    "auto_reconnect",
    "connect_timeout",
    "disable_prepared_statements",
    "enable_pipelining",
    "hostname_resolution",
    "max_inactive",
    "max_retries",
    "pool_size",
    "pool_type",
    "resource_opts",
    "retry_interval",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Http,
    Mysql,
    Postgres,
    Redis,
}

impl Kind {
    /// Reads EMQX's `backend` or `type`.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name {
            "http" => Some(Self::Http),
            "mysql" => Some(Self::Mysql),
            "postgresql" => Some(Self::Postgres),
            "redis" => Some(Self::Redis),
            _ => None,
        }
    }

    /// The name in brokerd.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Mysql => "mysql",
            Self::Postgres => "postgres",
            Self::Redis => "redis",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackendRole {
    Login,
    Topics,
}

pub(super) struct BackendDraft<'a> {
    pub(super) node: &'a Node,
    pub(super) kind: Kind,
    pub(super) purpose: BackendRole,
    pub(super) paths: &'a Paths,
    pub(super) section: Section,
    /// The names of the placeholders in the request.
    pub(super) placeholders: BTreeSet<String>,
    pub(super) has_hexadecimal_hashes: bool,
    /// Differences that make brokerd refuse more than EMQX. They are reported only if the translation succeeds.
    pub(super) lost: Vec<&'static str>,
    /// Other differences.
    pub(super) notes: Vec<&'static str>,
}

impl<'a> BackendDraft<'a> {
    pub(super) fn new(node: &'a Node, kind: Kind, purpose: BackendRole, paths: &'a Paths) -> Self {
        let section =
            Section::new(if purpose == BackendRole::Login { "auth" } else { "authz" }, kind.name().to_owned());
        Self {
            node,
            kind,
            purpose,
            paths,
            section,
            placeholders: BTreeSet::new(),
            has_hexadecimal_hashes: false,
            lost: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// Checks and records the placeholders in a text of the setting `key`.
    pub(super) fn record_placeholders(&mut self, text: &str, key: &str) -> Translated<()> {
        for name in template::placeholder_names(text) {
            let is_for_purpose = match self.purpose {
                BackendRole::Login => name == "password",
                BackendRole::Topics => self.kind == Kind::Http && ACTION_VARS.contains(&name),
            };
            if name == "listener" {
                return Err(format!(
                    "`{key}` has `${{listener}}`, but brokerd's listeners have other names: remove it"
                ));
            }
            let is_of_client = CLIENT_VARS.contains(&name) || attribute_name(name).is_some();
            if !is_for_purpose && !is_of_client && !CONNECTION_VARS.contains(&name) {
                let examples = "`${cert_pem}` or a variable of Compose";
                return Err(format!(
                    "`{key}` has a placeholder that brokerd lacks here, such as {examples}: replace it"
                ));
            }
            self.placeholders.insert(name.to_owned());
        }
        Ok(())
    }

    pub(super) fn set_template(&mut self, key: &'static str, text: &str) -> Translated<()> {
        if text.len() > MAX_TEMPLATE {
            return Err(format!("`{key}` has more than {MAX_TEMPLATE} bytes: shorten it"));
        }
        self.section.set_text(key, text);
        Ok(())
    }

    /// brokerd's default is shorter than EMQX's, so the key is always written.
    pub(super) fn set_timeout(&mut self, key: &str, default: &str) {
        let timeout = self.node.read(key, clamped_duration(100..=60_000));
        self.section.set("timeout", timeout.unwrap_or_else(|| format!("\"{default}\"")));
    }

    /// `address` is the host, with or without a port.
    pub(super) fn set_tls(&mut self, is_on: bool, address: &str) -> Translated<()> {
        self.node.read_one_of("ssl.enable", &["true", "false"]);
        self.node.read_one_of("ssl.server_name_indication", &[address.split(':').next().unwrap_or(address)]);
        self.lost.extend(tls::translate(self.node, is_on, Options::default(), self.paths, &mut self.section)?);
        if self.kind != Kind::Http && self.section.keys.iter().any(|(key, _)| *key == "tls_certificate") {
            return Err("brokerd sends no client certificate to a database: use a password".into());
        }
        Ok(())
    }

    /// Checks the finished translation.
    pub(super) fn check(&self, config: &Node) -> Translated<()> {
        if self.placeholders.iter().all(|name| CONNECTION_VARS.contains(&&**name)) {
            return Err("its request has no placeholder about the client: add one, such as `${clientid}`".into());
        }
        let has_zones = config.get("zones").is_some_and(|it| it.children().iter().any(|(name, _)| name != "default"));
        if has_zones && self.placeholders.contains("zone") {
            return Err("`${zone}` is always `default` in brokerd: remove it".into());
        }
        TUNING_KEYS.iter().for_each(|key| self.node.ignore(key));
        self.node.check_consumed()
    }
}

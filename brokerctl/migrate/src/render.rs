//! Writes `brokerd.toml`.

use std::collections::HashSet;
use std::path::Path;

use super::listener::Listener;
use super::plan::MigrationPlan;
use super::section::Section;
use super::toml_text::{commented_out, toml_list, toml_path, toml_string};
use crate::error::Error;

/// The names of the files beside `brokerd.toml`.
pub(super) const PASSWORDS: &str = "passwords";
pub(super) const ACL_FILE: &str = "acl.conf";
pub(super) const SECRET_FILE: &str = "cluster.secret";
const MAX_SOCKET_PATH: usize = 107;
const ENFORCE_CLIENT_ID: &str = "\
# In EMQX, a token or a backend can replace a client's id with `clientid_override`.
# brokerd refuses a client with another id, so that it cannot use the topics of that id.
enforce_clientid_override = true
";
const STRICT: &str = "\
# Tokens, the answers of HTTP services and the rules in databases count only in the forms that EMQX accepts.
strict = true
";
const LOWER_CASE_HASHES: &str = "\
# Before 5.8.5, EMQX refuses a user whose hash has capital letters. Remove this line if your EMQX is later.
lower_case_hashes = true
";
const IGNORE_USER_NAME: &str = "\
# EMQX does not compare a certificate with the user name, which some device SDKs fill with their version.
certificate_ignores_username = true
";

pub(super) struct ConfigWriter<'a> {
    pub(super) main: &'a Path,
    /// `mosquitto` or `emqx`
    pub(super) program: &'a str,
    /// Absolute.
    pub(super) dir: &'a Path,
    pub(super) has_passwords: bool,
    pub(super) has_rules: bool,
    /// Whether this machine has IPv6.
    pub(super) has_ipv6: bool,
}

impl ConfigWriter<'_> {
    pub(super) fn config(&self, plan: &MigrationPlan) -> Result<String, Error> {
        let mut text = format!(
            "# Written by `brokerctl migrate {}` from {}.\n# docs/migration.md explains the differences.\n",
            self.program,
            self.main.display().to_string().escape_debug()
        );
        let mut names = HashSet::new();
        for listener in &plan.listeners {
            text += &self.listener(listener, &mut names)?;
        }
        if plan.open_listeners().next().is_none() {
            text += &self.dummy_listener()?;
        }
        let mut auth = String::new();
        if self.has_passwords {
            auth += &format!("password_file = {}\n", toml_path(&self.dir.join(PASSWORDS))?);
        }
        if self.has_rules {
            auth += &format!("acl_file = {}\n", toml_path(&self.dir.join(ACL_FILE))?);
        }
        let names_database = plan.listeners.iter().any(|it| it.security.sources.contains(&"identities"));
        if plan.security.import.is_some() || plan.global.needs_user_database || names_database {
            auth += "identities = true\n";
        }
        if !plan.security.sources.is_empty() {
            auth += &format!("sources = {}\n", toml_list(&plan.security.sources));
        }
        if plan.sections.iter().any(Section::is_authenticator) {
            auth += ENFORCE_CLIENT_ID;
        }
        if self.program == "emqx" && plan.listeners.iter().any(|it| it.checks_certificate.is_some()) {
            auth += IGNORE_USER_NAME;
        }
        if plan.sections.iter().any(Section::has_tolerances) {
            auth += STRICT;
        }
        if plan.global.needs_lower_case_hashes {
            auth += LOWER_CASE_HASHES;
        }
        if !auth.is_empty() {
            text += &format!("\n[auth]\n{auth}");
        }
        let mut global = plan.global.clone();
        if plan.has_cluster {
            global.set("cluster", "secret_file", toml_path(&self.dir.join(SECRET_FILE))?);
        }
        text += &global.sections();
        for section in plan.bridges.iter().chain(&plan.sections) {
            text += &section.text(self.dir)?;
        }
        Ok(text)
    }

    fn listener(&self, listener: &Listener, names: &mut HashSet<String>) -> Result<String, Error> {
        let kind = match (listener.is_socket(), listener.is_websocket, listener.has_tls()) {
            (true, ..) => "unix",
            (_, false, false) => "tcp",
            (_, false, true) => "tls",
            (_, true, false) => "ws",
            (_, true, true) => "wss",
        };
        let mut name = format!("{kind}.{}", listener.port);
        while !names.insert(name.clone()) {
            name += "-2";
        }
        let mut text = format!("[listeners.{name}]\n");
        if listener.is_socket() {
            let socket = listener.address.as_deref().unwrap_or_default();
            text += &format!("socket = {}\nmode = \"0600\"\n", toml_string(socket));
        } else {
            text += &format!("bind = {}\n", toml_string(&self.bind(listener)));
        }
        text += &format!("allow_anonymous = {}\n", listener.security.allows_anonymous());
        if listener.security.import.is_some() {
            text += "sources = [\"identities\"]\n";
        } else if !listener.security.sources.is_empty() {
            text += &format!("sources = {}\n", toml_list(&listener.security.sources));
        }
        if let Some(mountpoint) = &listener.mountpoint {
            text += &format!("mountpoint = {}\n", toml_string(mountpoint));
        }
        if listener.max_connections > 0 {
            text += &format!("max_connections = {}\n", listener.max_connections.min(1_000_000_000));
        }
        for (key, value) in &listener.keys {
            text += &format!("{key} = {value}\n");
        }
        for (key, file) in [("certificate", &listener.certificate), ("key", &listener.key)] {
            if let Some(file) = file {
                text += &format!("{key} = {}\n", toml_path(&file.path)?);
            }
        }
        if let Some(ca) = listener.ca.as_ref().filter(|_| listener.checks_certificate.is_some()) {
            let is_required = listener.requires_certificate;
            text += &format!("client_ca = {}\nrequire_client_certificate = {is_required}\n", toml_path(&ca.path)?);
            if let Some(crl) = &listener.crl {
                text += &format!("crl = {}\n", toml_path(&crl.path)?);
            }
        }
        if listener.closed.is_empty() {
            return Ok(format!("\n{text}"));
        }
        Ok(commented_out("This listener is not open", &listener.closed, &text))
    }

    fn bind(&self, listener: &Listener) -> String {
        let everywhere = if self.has_ipv6 && !listener.is_ipv4_only { "::" } else { "0.0.0.0" };
        let address = listener.address.as_deref().unwrap_or(everywhere);
        if address.contains(':') {
            format!("[{address}]:{}", listener.port)
        } else {
            format!("{address}:{}", listener.port)
        }
    }

    /// Without any listener, brokerd would open its default one.
    fn dummy_listener(&self) -> Result<String, Error> {
        let socket = self.dir.join("closed.sock");
        if socket.as_os_str().len() > MAX_SOCKET_PATH {
            return Err(Error::Usage("the path of the directory is too long: choose one with at most 95 bytes".into()));
        }
        let why = "# No listener is open. This socket only replaces brokerd's default listener. Delete it later.";
        Ok(format!("\n{why}\n[listeners.unix.closed]\nsocket = {}\nmode = \"0000\"\n", toml_path(&socket)?))
    }
}

//! What separates clients in EMQX: client attributes, mountpoints, and a namespace before the client id.

use std::sync::LazyLock;

use regex::Regex;

use super::super::global::GlobalSettings;
use super::super::listener::Listener;
use super::super::mountpoint::{self, attribute_name, is_attribute_name};
use super::super::report::{Location, Remark, Report};
use super::super::toml_text::toml_string;
use super::attributes::Attribute;
use super::authentication::Authentication;
use super::node::Node;
use super::subjects::CLAIMED_NAME;
use super::values::boolean;

const ATTRIBUTES: &str = "mqtt.client_attrs_init";
const NAMESPACE: &str = "mqtt.namespace_as_mountpoint";
const OVERRIDE: &str = "mqtt.clientid_override";
const MAX_ATTRIBUTES: usize = 32;
const UNPROVEN_NAME: &str = "brokerd uses only user names that a login proves, but an authenticator does not check \
                             them. Use the client id instead";

/// `concat([client_attrs.tns, '-', clientid])`
static USUAL_OVERRIDE: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let separator = r#"(?:(?:'[^']*'|"[^"]*")\s*,\s*)?"#;
    Regex::new(&format!(r"^\s*concat\(\s*\[\s*client_attrs\.([\w-]+)\s*,\s*{separator}clientid\s*\]\s*\)\s*$")).ok()
});

pub(super) struct Scopes<'a> {
    config: &'a Node,
    attributes: Vec<Attribute<'a>>,
    /// Whether listeners without a mountpoint have the namespace as one.
    mounts_namespace: bool,
    /// The attribute that is the tenant.
    tenant: Option<&'a str>,
    /// Why all listeners must stay closed.
    closed: Vec<Remark>,
}

impl<'a> Scopes<'a> {
    pub(super) fn read(config: &'a Node, logins: &Authentication<'_>, global: &mut GlobalSettings) -> Self {
        let mounts_namespace = config.read(NAMESPACE, boolean) == Some(true);
        let mut scopes = Self { config, attributes: Vec::new(), mounts_namespace, tenant: None, closed: Vec::new() };
        scopes.read_attributes(logins);
        scopes.read_override();
        global.set_if_some("tenants", "separate_client_ids", scopes.tenant.map(|_| true));
        let includes_mountpoint = config.read("authorization.include_mountpoint", boolean);
        global.set_if_some("authz", "include_mountpoint", includes_mountpoint.filter(|is_on| *is_on));
        // A zone could turn a setting off with its default, which passes the check of the remaining settings.
        let active = [(ATTRIBUTES, !scopes.attributes.is_empty()), (NAMESPACE, mounts_namespace)];
        let zones = config.get("zones").map(Node::children).unwrap_or_default();
        for (key, _) in active.into_iter().chain([(OVERRIDE, scopes.has_tenants())]).filter(|(_, is_on)| *is_on) {
            for node in zones.iter().filter_map(|(_, zone)| zone.get(key)) {
                scopes.refuse(&node.place, key, "brokerd has one value for all zones: remove it from this zone");
            }
        }
        scopes
    }

    fn refuse(&mut self, place: &Location, key: &str, why: &str) {
        self.closed.push(Remark::at(place, format!("`{key}`: {why}")));
    }

    fn read_attributes(&mut self, logins: &Authentication<'_>) {
        let Some((list, items)) = self.config.get(ATTRIBUTES).and_then(|list| Some((list, list.items()?))) else {
            return;
        };
        for node in items {
            let text = |key| node.get(key).and_then(Node::text);
            let name = text("set_as_attr").filter(|name| is_attribute_name(name) && node.children().len() == 2);
            let why = match name.zip(text("expression")).and_then(|(name, text)| Attribute::new(name, text)) {
                None => {
                    "brokerd cannot compute this attribute. It has username, clientid, cn and dn, also inside \
                     substr(), nth(N, tokens()) or nth(1, regex_extract()). Or let the login return the attribute"
                }
                Some(it) if it.from == "username" && logins.has_unproven_names => UNPROVEN_NAME,
                Some(it) if self.has_attribute(it.name) => "an earlier entry sets this attribute too: keep one",
                Some(_) if self.attributes.len() == MAX_ATTRIBUTES => "brokerd allows 32 attributes: remove some",
                Some(attribute) => {
                    self.attributes.push(attribute);
                    continue;
                }
            };
            self.refuse(&node.place, ATTRIBUTES, why);
        }
        list.consume();
    }

    fn read_override(&mut self) {
        let Some(text) = self.config.read(OVERRIDE, |text| Some(text).filter(|it| !matches!(*it, "" | "disabled")))
        else {
            return;
        };
        let name = USUAL_OVERRIDE.as_ref().and_then(|usual| Some(usual.captures(text)?.get(1)?.as_str()));
        self.tenant = name.filter(|name| self.has_attribute(name));
        if self.tenant.is_none() {
            let why = "brokerd separates client ids only by tenant. Write `concat([client_attrs.tns, '-', clientid])`, \
                       and set that attribute in `mqtt.client_attrs_init`";
            self.refuse(self.config.place_of(OVERRIDE), OVERRIDE, why);
        }
    }

    fn has_attribute(&self, name: &str) -> bool {
        self.attributes.iter().any(|it| it.name == name)
    }

    pub(super) fn can_add_claimed_name(&self) -> bool {
        !self.has_tenants() && self.attributes.len() < MAX_ATTRIBUTES && !self.has_attribute(CLAIMED_NAME)
    }

    pub(super) fn write_attributes(&self, with_claimed_name: bool, global: &mut GlobalSettings) {
        let claimed_name = Attribute::new(CLAIMED_NAME, "username").filter(|_| with_claimed_name);
        let tables = self.attributes.iter().chain(&claimed_name).map(Attribute::table);
        global.add_toml_tables("client_attrs", Some(tables.collect()));
    }

    pub(super) const fn has_tenants(&self) -> bool {
        self.tenant.is_some()
    }

    /// Whether a client can have the attribute `tns`, which is its namespace. A login can set any attribute.
    pub(super) fn may_have_namespaces(&self, logins: &Authentication<'_>) -> bool {
        self.sets_namespace() || logins.has_external_sources()
    }

    pub(super) fn has_namespaces_as_tenants(&self) -> bool {
        self.tenant == Some("tns")
    }

    pub(super) fn sets_namespace(&self) -> bool {
        self.has_attribute("tns")
    }

    pub(super) fn uses_user_names(&self) -> bool {
        self.attributes.iter().any(|it| it.from == "username")
    }

    /// Sets the mountpoint and the tenant of a listener, or closes it.
    pub(super) fn apply(&self, listener: &mut Listener, node: &Node, logins: &Authentication<'_>, report: &mut Report) {
        listener.close_with_reasons(report, &self.closed);
        let own = node.read("mountpoint", Some).filter(|text| !text.is_empty());
        let (key, place) = match own {
            Some(_) => ("mountpoint", node.place_of("mountpoint")),
            None => (NAMESPACE, self.config.place_of(NAMESPACE)),
        };
        let text = own.or_else(|| self.mounts_namespace.then_some("${client_attrs.tns}/"));
        let names = match text.map_or(Ok(Vec::new()), |text| self.check_mountpoint(text, logins)) {
            Ok(names) => names,
            Err(why) => return listener.close(report, place, &format!("`{key}`: {why}")),
        };
        listener.mountpoint = text.map(str::to_owned);
        if !names.is_empty() {
            let why = "brokerd refuses a client if a value in its mountpoint is missing or empty, contains `/`, `+` or \
                       `#`, or begins with `$`";
            report.note(place, format!("`{key}`: {why}"));
        }
        let Some(tenant) = self.tenant else { return };
        listener.keys.push(("tenant", toml_string(&format!("${{client_attrs.{tenant}}}"))));
        // Otherwise `${clientid}` in the `acl` of a login would be the same topic for two tenants.
        if !names.iter().any(|name| attribute_name(name) == Some(tenant)) {
            let why =
                "a tenant needs its own topics in brokerd: put the attribute into the `mountpoint` of each listener";
            listener.close(report, self.config.place_of(OVERRIDE), &format!("`{OVERRIDE}`: {why}"));
        }
        if logins.has_external_sources() && self.attributes.iter().any(|it| it.name == tenant && it.from != "username")
        {
            let why = "a token or a backend's password would be valid in every tenant. Set `auth.jwt.tenant`, add \
                       ${tenant} to the backend's request, or list the source in `tenants.shared_sources`";
            listener.close(report, self.config.place_of(OVERRIDE), &format!("`{OVERRIDE}`: {why}"));
        }
    }

    fn check_mountpoint<'t>(&self, text: &'t str, logins: &Authentication<'_>) -> Result<Vec<&'t str>, &'static str> {
        let names = mountpoint::check(text)?;
        let mut attributes = names.iter().filter_map(|name| attribute_name(name));
        if !logins.has_external_sources() && attributes.any(|name| !self.has_attribute(name)) {
            return Err("no client has this attribute: set it in `mqtt.client_attrs_init`");
        }
        if names.contains(&"username") && logins.has_unproven_names { Err(UNPROVEN_NAME) } else { Ok(names) }
    }

    /// Returns the reason to close all listeners. `uses_client_ids` tells whether they decide on access or topics.
    pub(super) fn check_tenants(&self, uses_client_ids: bool, has_users: bool, report: &mut Report) -> Option<Remark> {
        let place = self.tenant.map(|_| self.config.place_of(OVERRIDE))?;
        let why = "the attribute is the client's tenant, and a client without it is refused. Operators and SQL rules see \
                   the client id as @TENANT:ID";
        report.note(place, format!("`{OVERRIDE}`: {why}"));
        if has_users {
            let why = "brokerd looks for a user in its tenant. Import the users of each tenant with --tenant NAME";
            report.warn(place, format!("`{OVERRIDE}`: {why}"));
        }
        let why = "a login, an access rule or a topic uses the client id. EMQX gives it the changed id, but brokerd the \
                   client's own. Use the user name there, or migrate without this setting and set `tenant` yourself";
        uses_client_ids.then(|| Remark::at(place, format!("`{OVERRIDE}`: {why}")))
    }
}

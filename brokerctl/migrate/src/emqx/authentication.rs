//! `authentication` of EMQX: the global chain of authenticators, and those of single listeners.

use std::collections::BTreeMap;

use super::super::listener::Listener;
use super::super::paths::shell_word;
use super::super::report::{Location, Remark, Report};
use super::super::section::Section;
use super::archive::{GLOBAL_CHAIN, Survey};
use super::backends::{Backend, BackendRole, Kind};
use super::connection::Translated;
use super::context::EmqxContext;
use super::hashes::hash_option_of;
use super::jwt::{self, Jwt};
use super::node::Node;
use super::subjects::NameUse;
use super::{leftovers, listener_list};
use files::words::shell_quote;

/// brokerd's name of the built-in user database.
pub(super) const DATABASE: &str = "identities";
const KEY: &str = "authentication";
/// The default of `bootstrap_file`.
const STOCK_USERS: &str = "auth-built-in-db-bootstrap.csv";

/// How EMQX identifies the clients of a listener with `enable_authn`.
#[derive(Default)]
pub(super) struct Chain {
    /// brokerd's names of the authenticators, in their order.
    pub(super) sources: Vec<&'static str>,
    /// Why the listener must stay closed.
    pub(super) closed: Vec<Remark>,
}

/// The authenticator that asks EMQX's built-in database.
pub(super) struct Database<'a> {
    pub(super) place: &'a Location,
    /// `mqtt:global`, or the id of its listener.
    pub(super) chain: String,
    /// If not, users are known by their client ids.
    pub(super) has_user_names: bool,
    hash: Option<String>,
}

pub(super) struct Authentication<'a> {
    config: &'a Node,
    context: &'a EmqxContext<'a>,
    pub(super) database: Option<Database<'a>>,
    /// Whether an authenticator accepts a client without checking its user name.
    pub(super) has_unproven_names: bool,
    pub(super) needs_lower_case_hashes: bool,
    /// The authenticator that each source of brokerd stands for.
    origins: BTreeMap<&'static str, &'a Node>,
    /// The authenticators that are HTTP services or databases.
    backends: Vec<Section>,
    jwt: Option<Jwt>,
    global: Chain,
    /// By the kind and the name of their listener.
    own: BTreeMap<(&'a str, String), Chain>,
}

impl<'a> Authentication<'a> {
    pub(super) fn read(config: &'a Node, context: &'a EmqxContext<'a>, report: &mut Report) -> Self {
        let (database, origins, backends, jwt, global, own) = Default::default();
        let mut found = Self {
            config,
            context,
            database,
            has_unproven_names: false,
            needs_lower_case_hashes: false,
            origins,
            backends,
            jwt,
            global,
            own,
        };
        found.global = config.get(KEY).map(|list| found.read_chain(list, GLOBAL_CHAIN, report)).unwrap_or_default();
        if !found.global.sources.is_empty() {
            config.read_one_of("allow_anonymous", &["false"]); // a setting of EMQX 4, which changes nothing here
        }
        for (kind, name, node) in listener_list::enabled(config) {
            // With an empty list, EMQX asks the global chain.
            let Some(list) = node.get(KEY).filter(|list| !list.children().is_empty()) else { continue };
            if node.has_text_at("enable_authn", "false") {
                list.consume();
                continue;
            }
            let mut chain = found.read_chain(list, &format!("{kind}:{name}"), report);
            if chain.sources.is_empty() && chain.closed.is_empty() {
                let why = "`authentication`: all authenticators of this listener are disabled. Remove them, or set \
                           `enable_authn = false` to accept every client";
                chain.closed.push(Remark::at(&list.place, why));
            }
            found.own.insert((kind, name), chain);
        }
        found
    }

    /// EMQX asks its authenticators in order, and the first one that knows a client decides.
    fn read_chain(&mut self, list: &'a Node, name: &str, report: &mut Report) -> Chain {
        let mut chain = Chain::default();
        let active = list.enabled_items("mechanism");
        if active.is_none() {
            let why =
                "`authentication`: expected a list of authenticators, each with a `mechanism`. Is a file missing?";
            chain.closed.push(Remark::at(&list.place, why));
        }
        // Whether EMQX could refuse a client that brokerd would pass to the next authenticator.
        let mut has_gap = false;
        for node in active.into_iter().flatten() {
            let added = match has_gap {
                true => Err("is left out, because an earlier one could refuse its clients in EMQX".to_owned()),
                false => self.add(node, name, &mut chain, report).map_err(|why| format!("is not migrated: {why}")),
            };
            has_gap |= node.has_text_at("on_missing_jwt", "deny");
            let Err(why) = added else { continue };
            // Skipping a later authenticator only refuses more clients. Skipping the first closes the listeners.
            let remark = Remark::at(&node.place, format!("this authenticator {why}"));
            if chain.sources.is_empty() { &mut chain.closed } else { &mut report.lost }.push(remark);
            // SCRAM never checks a password in a CONNECT packet.
            has_gap |= !chain.sources.is_empty() && !node.has_text_at("mechanism", "scram");
        }
        list.consume();
        chain
    }

    fn add(&mut self, node: &'a Node, chain_name: &str, chain: &mut Chain, report: &mut Report) -> Translated<()> {
        let mechanism = node.read("mechanism", Some);
        let backend = mechanism.filter(|it| *it == "password_based").and_then(|_| node.read("backend", Some));
        let kind = backend.and_then(Kind::parse);
        let source = match (kind, backend, mechanism) {
            (Some(kind), ..) => kind.name(),
            (_, Some("built_in_database"), _) => DATABASE,
            (.., Some("jwt")) => jwt::NAME,
            _ => return Err(unsupported_kind(backend.or(mechanism))),
        };
        match (self.origins.get(source), kind) {
            // Each chain of EMQX has its own built-in users.
            (Some(other), _) if source == DATABASE || chain.sources.contains(&source) || !other.same_value_as(node) => {
                return Err("brokerd has one source of each kind, and an earlier authenticator has this kind".into());
            }
            (Some(_), _) => {}
            (None, Some(kind)) => {
                let backend = Backend::translate(node, kind, BackendRole::Login, self.config, self.context, report)?;
                self.has_unproven_names |= !backend.uses_user_name;
                self.needs_lower_case_hashes |= backend.needs_lower_case_hashes;
                self.backends.push(backend.section);
            }
            (None, None) if source == DATABASE => chain.closed.extend(self.add_database(node, chain_name, report)),
            (None, None) => self.jwt = Some(Jwt::translate(node, self.context.paths, report)?),
        }
        self.origins.insert(source, node);
        chain.sources.push(source);
        Ok(())
    }

    /// Returns the reasons to close the listeners.
    fn add_database(&mut self, node: &'a Node, chain: &str, report: &mut Report) -> Vec<Remark> {
        let has_user_names = node.read_one_of("user_id_type", &["username", "clientid"]) != Some("clientid");
        self.has_unproven_names |= !has_user_names;
        let hash = hash_option_of(node, self.context.is_hardened);
        node.ignore("password_hash_algorithm");
        self.database = Some(Database { place: &node.place, chain: chain.to_owned(), has_user_names, hash });
        node.read_one_of("precondition", &[""]);
        if node
            .get("bootstrap_file")
            .and_then(Node::text)
            .is_some_and(|it| !it.is_empty() && !it.ends_with(STOCK_USERS))
        {
            let why = "`bootstrap_file`: brokerd does not read this file at its start. The archive has its users, and \
                       `brokerctl users import` also reads the file itself";
            report.note(node.place_of("bootstrap_file"), why);
        }
        // These only decide how users get into the database.
        ["autogenerate_password", "bootstrap_file", "bootstrap_type"].iter().for_each(|key| node.ignore(key));
        leftovers::check(node, &[KEY, "*"], report)
    }

    pub(super) fn chain_of(&self, kind: &'a str, name: &str) -> &Chain {
        self.own.get(&(kind, name.to_owned())).unwrap_or(&self.global)
    }

    /// `auth.sources`
    pub(super) fn default_sources(&self) -> &[&'static str] {
        if self.has_external_sources() { &self.global.sources } else { &[] }
    }

    /// Whether a token or a backend can give a client permissions and attributes.
    pub(super) const fn has_external_sources(&self) -> bool {
        self.jwt.is_some() || !self.backends.is_empty()
    }

    pub(super) fn backends(&self) -> &[Section] {
        &self.backends
    }

    pub(super) fn has_source(&self, source: &str) -> bool {
        self.origins.contains_key(source)
    }

    /// Whether a chain asks an HTTP service after an authenticator that compares passwords.
    pub(super) fn has_http_after_database(&self) -> bool {
        self.own.values().chain([&self.global]).any(|chain| {
            let http = chain.sources.iter().position(|source| *source == Kind::Http.name());
            chain.sources[..http.unwrap_or(0)].iter().any(|source| *source != jwt::NAME)
        })
    }

    /// Whether every client logs in as a user of the built-in database, so that none connects before their import.
    pub(super) fn has_only_database_users(&self) -> bool {
        let has_login = |(_, _, node): (_, _, &Node)| !node.has_text_at("enable_authn", "false");
        self.global.sources == [DATABASE] && self.own.is_empty() && listener_list::enabled(self.config).all(has_login)
    }

    pub(super) fn accepts_tokens(&self, listener: &Listener) -> bool {
        let own = &listener.security.sources;
        if own.is_empty() { self.default_sources() } else { own }.contains(&jwt::NAME)
    }

    /// Whether users in brokerd will have the user names that they have in EMQX.
    pub(super) fn has_user_names(&self) -> bool {
        !self.origins.is_empty() && !self.has_unproven_names
    }

    /// Whether EMQX accepts any user name on every listener.
    pub(super) fn is_off(&self) -> bool {
        self.origins.is_empty() && self.global.closed.is_empty() && self.own.is_empty()
    }

    /// Whether brokerd could accept a client without a user name through this chain.
    pub(super) fn may_accept_nameless(&self, chain: &Chain) -> bool {
        let needs_name = self.jwt.as_ref().is_some_and(|it| it.name_claim().is_some());
        chain.sources.iter().any(|source| *source != DATABASE && !(*source == jwt::NAME && needs_name))
    }

    pub(super) fn uses_client_ids(&self) -> bool {
        self.origins.values().any(|it| it.mentions("${clientid}") || it.has_text_at("user_id_type", "clientid"))
    }

    /// The sections under `auth`.
    pub(super) fn finish(self, names: NameUse, report: &mut Report) -> Vec<Section> {
        let Self { config, context, mut backends, jwt, global, own, .. } = self;
        let pairs = || own.values().chain([&global]).flat_map(|chain| chain.sources.windows(2));
        // EMQX asks the next authenticator if a backend fails.
        if !context.is_hardened || config.has_text_at("authentication_settings.ignore_backend_failures", "true") {
            let followed = backends.iter_mut().filter(|it| pairs().any(|pair| pair[0] == it.name));
            followed.for_each(|section| section.set_text("on_down", "next"));
        }
        // In EMQX, a client with a token can claim any name, except those that an earlier authenticator knows.
        let threshold = if pairs().any(|pair| pair[1] == jwt::NAME) { NameUse::Grants } else { NameUse::Decisive };
        backends.extend(jwt.map(|jwt| jwt.finish(names >= threshold, context.earliest_release(), report)));
        backends
    }
}

/// Names only the kinds that EMQX has, because a report never shows other values.
fn unsupported_kind(kind: Option<&str>) -> String {
    const OF_EMQX: [&str; 6] = ["cinfo", "gcp_device", "gssapi", "ldap", "mongodb", "scram"];
    let kind =
        kind.filter(|it| OF_EMQX.contains(it)).map_or_else(|| "this kind".to_owned(), |it| format!("the kind `{it}`"));
    format!(
        "brokerd has no source of {kind}. Import the users, or let an HTTP service ask for them: see `auth.sources`"
    )
}

impl Database<'_> {
    /// The command that imports the users, or what else to do.
    pub(super) fn import_hint(&self, archive: Option<&Survey>, needs_rules: bool) -> String {
        let by = if self.has_user_names { "" } else { " --by client-id" };
        let Some(hash) = &self.hash else {
            return format!(
                "the password hashes cannot be carried over, because brokerd does not support their algorithm, or hashes \
                 without a salt. Start brokerd, then import a file with the columns user_id and password: \
                 `brokerctl users import FILE{by}`"
            );
        };
        let Some(archive) = archive else {
            return format!(
                "start brokerd, then import the users: `brokerctl users import FILE --hash {hash}{by}`. FILE is the \
                 archive of `emqx ctl data export`, or a list of users"
            );
        };
        let has_other_chains = archive.chains.keys().any(|name| *name != self.chain);
        let chain = if has_other_chains { format!(" --chain {}", shell_quote(&self.chain)) } else { String::new() };
        let (file, only) = (shell_word(&archive.path), if needs_rules { "" } else { " --only users,bans" });
        format!("start brokerd, then import the users: `brokerctl users import {file} --hash {hash}{by}{chain}{only}`")
    }
}

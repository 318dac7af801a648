//! `authentication` of EMQX.

use super::super::report::{Remark, Report};
use super::super::section::Section;
use super::super::security::UserImport;
use super::backends::{Backend, BackendRole, Kind};
use super::context::EmqxContext;
use super::leftovers;
use super::node::Node;
use super::values::number;

/// How EMQX identifies the clients of listeners with `enable_authn`.
#[derive(Default)]
pub(super) struct Authentication {
    /// Set if EMQX asks its built-in database.
    pub(super) import: Option<UserImport>,
    /// brokerd's names of the authenticators, in their order.
    pub(super) sources: Vec<&'static str>,
    /// The authenticators that are HTTP services or databases.
    pub(super) backends: Vec<Section>,
    /// Whether users in brokerd will have the user names that they have in EMQX.
    pub(super) has_user_names: bool,
    /// Why these listeners must stay closed.
    pub(super) closed: Vec<Remark>,
}

impl Authentication {
    fn add(&mut self, source: &'static str, has_user_names: bool) {
        self.has_user_names = has_user_names && (self.has_user_names || self.sources.is_empty());
        self.sources.push(source);
    }

    fn add_database(&mut self, node: &Node, context: &EmqxContext<'_>, report: &mut Report) {
        let has_user_names = node.read_one_of("user_id_type", &["username", "clientid"]) != Some("clientid");
        self.add("identities", has_user_names);
        self.import = Some(UserImport { place: node.place.clone(), file: None });
        report.warn(&node.place, import_hint(node, has_user_names, context.is_hardened));
        node.read_one_of("precondition", &[""]);
        // These only decide how users get into the database.
        ["autogenerate_password", "bootstrap_file", "bootstrap_type"].iter().for_each(|key| node.ignore(key));
        self.closed.extend(leftovers::check(node, &["authentication", "*"], report));
    }

    /// Skipping a later authenticator only refuses more clients. Skipping the first closes the listeners.
    fn skip(&mut self, node: &Node, why: &str, report: &mut Report) {
        if self.sources.is_empty() {
            self.closed.push(Remark::at(&node.place, why));
        } else {
            report.warn(&node.place, why);
        }
    }
}

/// EMQX asks its authenticators in order, and the first one that knows a client decides.
pub(super) fn read(config: &Node, context: &EmqxContext<'_>, report: &mut Report) -> Authentication {
    let mut found = Authentication::default();
    let Some(list) = config.get("authentication") else { return found };
    let Some(active) = list.enabled_items("mechanism") else {
        let why = "`authentication`: expected a list of authenticators, each with a `mechanism`. Is a file missing?";
        found.closed.push(Remark::at(&list.place, why));
        list.consume();
        return found;
    };
    // Whether an authenticator is left out that could refuse the clients of later ones.
    let mut has_gap = false;
    for node in active {
        let backend = node.read_one_of("mechanism", &["password_based"]).and_then(|_| node.read("backend", Some));
        let (kind, is_database) = (backend.and_then(Kind::parse), backend == Some("built_in_database"));
        let why = match kind {
            _ if has_gap && (kind.is_some() || is_database && found.import.is_none()) => {
                "this authenticator is left out, because an earlier one is not migrated and could refuse its clients"
                    .to_owned()
            }
            Some(kind) if !found.sources.contains(&kind.name()) => {
                match Backend::translate(node, kind, BackendRole::Login, config, context, report) {
                    Ok(backend) => {
                        found.add(kind.name(), backend.uses_user_name);
                        found.backends.push(backend.section);
                        continue;
                    }
                    Err(why) => format!("this authenticator is not migrated: {why}"),
                }
            }
            Some(_) => "this authenticator is not migrated: brokerd has one source of each kind".to_owned(),
            None if is_database && found.import.is_none() => {
                found.add_database(node, context, report);
                continue;
            }
            None if found.sources == ["identities"] => {
                "brokerd asks only the built-in user database. See `auth.jwt` and `auth.http`".to_owned()
            }
            _ => "this authenticator is not migrated. See `auth.jwt` and `auth.http`".to_owned(),
        };
        found.skip(node, &why, report);
        // SCRAM never checks a password in a CONNECT packet.
        has_gap |= !found.sources.is_empty() && !node.has_text_at("mechanism", "scram");
    }
    // EMQX asks the next authenticator if a backend fails.
    if !context.is_hardened || config.has_text_at("authentication_settings.ignore_backend_failures", "true") {
        let followed = found.backends.iter_mut().filter(|it| found.sources.last() != Some(&&*it.name));
        followed.for_each(|section| section.set_text("on_down", "next"));
    }
    list.consume();
    found
}

fn import_hint(node: &Node, has_user_names: bool, is_hardened: bool) -> String {
    let by = if has_user_names { "" } else { " --by client-id" };
    let algorithm = match node.get("password_hash_algorithm") {
        Some(algorithm) => hash_option(algorithm),
        None => (!is_hardened).then(|| "sha256:prefix".to_owned()),
    };
    node.ignore("password_hash_algorithm");
    match algorithm {
        Some(hash) => format!("start brokerd, then import the users: `brokerctl users import FILE --hash {hash}{by}`"),
        None => format!(
            "the password hashes cannot be carried over, because brokerd does not support their algorithm, or hashes \
             without a salt. Start brokerd, then import a file with the columns user_id and password: \
             `brokerctl users import FILE{by}`"
        ),
    }
}

/// The value for `users import --hash`. `None` if brokerd would refuse such hashes.
fn hash_option(algorithm: &Node) -> Option<String> {
    let text = |key, default| algorithm.get(key).map_or(Some(default), Node::text);
    match text("name", "sha256")? {
        name @ ("sha256" | "sha512") => {
            let position = text("salt_position", "prefix").filter(|it| matches!(*it, "prefix" | "suffix"))?;
            Some(format!("{name}:{position}"))
        }
        "pbkdf2" => {
            let function = text("mac_fun", "").filter(|it| matches!(*it, "sha256" | "sha512"))?;
            let rounds = text("iterations", "").and_then(number(1..=1_000_000))?;
            text("dk_length", "32").and_then(number(16..=u64::MAX)).map(|_| format!("pbkdf2:{function}:{rounds}"))
        }
        "bcrypt" => text("salt_rounds", "10").and_then(number(4..=14)).map(|_| "bcrypt".to_owned()),
        "plain" => Some("plain".to_owned()),
        _ => None,
    }
}

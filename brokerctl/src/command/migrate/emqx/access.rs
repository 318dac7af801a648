//! `authentication` and `authorization` of EMQX.

use std::path::Path;

use super::super::lines::read_text;
use super::super::report::{Place, Remark, Report};
use super::super::security::Import;
use super::context::{Context, Version};
use super::leftovers;
use super::node::Node;
use super::rules::{Rest, Rules};
use super::sources::resolve;
use super::values::{boolean, number};

/// How EMQX identifies the clients of listeners with `enable_authn`.
#[derive(Debug, Default)]
pub(super) struct Authentication {
    /// Set if EMQX asks its built-in database first.
    pub(super) import: Option<Import>,
    /// Whether users in brokerd will have the user names that they have in EMQX.
    pub(super) has_user_names: bool,
    /// Why these listeners must stay closed.
    pub(super) closed: Vec<Remark>,
}

/// The elements of a list that are enabled. `None` if it is not a list of objects with this key. An element without it
/// changes a list in a file that was not read.
fn enabled<'n>(list: &'n Node, key: &str) -> Option<Vec<&'n Node>> {
    let items = list.items().filter(|items| items.iter().all(|item| item.get(key).is_some()))?;
    let (off, on): (Vec<_>, Vec<_>) = items.into_iter().partition(|item| item.read("enable", boolean) == Some(false));
    off.into_iter().for_each(Node::consume);
    Some(on)
}

/// EMQX asks its authenticators in order, and the first one that knows a client decides.
pub(super) fn authentication(config: &Node, context: &Context<'_>, report: &mut Report) -> Authentication {
    let mut found = Authentication::default();
    let Some(list) = config.get("authentication") else { return found };
    let Some(active) = enabled(list, "mechanism") else {
        let why = "`authentication`: expected a list of authenticators, each with a `mechanism`. Is a file missing?";
        found.closed.push(Remark::at(&list.place, why));
        list.consume();
        return found;
    };
    for node in active {
        if found.import.is_some() {
            report.lose(&node.place, "brokerd asks only the built-in user database. See `auth.jwt` and `auth.http`");
        } else if node
            .choice("mechanism", &["password_based"])
            .and(node.choice("backend", &["built_in_database"]))
            .is_some()
        {
            found.has_user_names = node.choice("user_id_type", &["username", "clientid"]) != Some("clientid");
            found.import = Some(Import { place: node.place.clone(), file: None });
            report.lose(&node.place, advice(node, found.has_user_names, context.is_hardened));
            node.choice("precondition", &[""]);
            // These only decide how users get into the database.
            ["autogenerate_password", "bootstrap_file", "bootstrap_type"].iter().for_each(|key| node.ignore(key));
            found.closed.extend(leftovers::judge(node, &["authentication", "*"], report));
        } else {
            found
                .closed
                .push(Remark::at(&node.place, "this authenticator is not migrated. See `auth.jwt` and `auth.http`"));
        }
    }
    list.consume();
    found
}

fn advice(node: &Node, has_user_names: bool, is_hardened: bool) -> String {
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

/// Translates the sources of rules in their order, up to the first one that is not a readable file.
pub(super) fn rules(
    config: &Node,
    named: Option<&Path>,
    has_user_names: bool,
    context: &Context<'_>,
    report: &mut Report,
) -> Rules {
    let mut rules = Rules::new(has_user_names, context.is_hardened);
    let rest = match config.choice("authorization.no_match", &["allow", "deny"]) {
        Some("allow") => Rest::Allowed(config.place_of("authorization.no_match").clone()),
        Some(_) => Rest::Denied,
        None => match context.version {
            Some(Version::Five) => Rest::Allowed(config.place_of("authorization").clone()),
            Some(Version::Six) => Rest::Denied,
            None => Rest::Unknown(config.place_of("authorization").clone()),
        },
    };
    let added = files(config).into_iter().try_for_each(|file| {
        let (place, path) = file?;
        let path = named.map_or_else(|| resolve(path, context.paths), Path::to_path_buf);
        let name = path.display().to_string();
        let unreadable =
            |why| Remark::at(place, format!("`{name}` {why}. brokerd denies everything. Name the file with --acl"));
        rules.add(&read_text(&path).map_err(unreadable)?, &name)
    });
    rules.finish(added.map_or_else(Rest::Unreadable, |()| rest), report);
    rules
}

fn files(config: &Node) -> Vec<Result<(&Place, &str), Remark>> {
    const DEFAULT: &str = "etc/acl.conf";
    let Some(list) = config.get("authorization.sources") else { return vec![Ok((&config.place, DEFAULT))] };
    let foreign = |node: &Node| {
        node.consume();
        let why =
            "EMQX has rules outside of acl.conf. brokerd denies what they decide, until you write them into acl.conf";
        Err(Remark::at(&node.place, why))
    };
    let Some(sources) = enabled(list, "type") else { return vec![foreign(list)] };
    let file = |node| match Node::choice(node, "type", &["file"]) {
        // A source that applies only to some clients may hide the denials of later ones.
        Some(_) if node.get("precondition").is_none() || node.choice("precondition", &[""]).is_some() => {
            Ok((&node.place, node.read("path", Some).unwrap_or(DEFAULT)))
        }
        _ => foreign(node),
    };
    sources.into_iter().map(file).collect()
}

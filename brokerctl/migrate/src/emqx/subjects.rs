//! The clients to whom a rule of EMQX applies.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::super::mountpoint::is_attribute_name;
use super::name_patterns::{NamePatterns, literal};
use super::term::{Term, atom};
use files::words::quoted;

const ALL: &str = "all";
/// The client attribute that has the user name of the CONNECT. `user` and `%u` know only names that a login proves.
pub(super) const CLAIMED_NAME: &str = "claimed_username";

/// How much depends on the user names of clients.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NameUse {
    Nothing,
    /// Rules allow something to single users.
    Grants,
    /// Denials, topics or backends depend on them.
    Decisive,
}

/// Facts about the installation that decide which clients a rule matches.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct InstallationFacts {
    /// Whether clients have the user names that they have in EMQX.
    pub(super) has_user_names: bool,
    /// Whether EMQX has no login, and clients can have the attribute [`CLAIMED_NAME`].
    pub(super) has_claimed_names: bool,
    /// Whether clients have tenants. `user NAME` in the ACL file never matches their users.
    pub(super) has_tenants: bool,
    /// Whether EMQX's security profile is `hardened`.
    pub(super) is_hardened: bool,
    /// Whether `{allow, all}` is sure to cover the topics that begin with `$`.
    pub(super) all_has_dollar_topics: bool,
    /// Whether only the clients inside EMQX's container have a loopback address.
    pub(super) is_in_container: bool,
}

/// The subjects of a rule in brokerd's format, and whether they are exact. Inexact subjects cover fewer clients for an
/// allow rule, and more for a deny rule.
pub(super) fn subjects(
    who: &Term,
    allows: bool,
    facts: InstallationFacts,
    patterns: &NamePatterns,
) -> (Vec<String>, bool) {
    let unknown = || (if allows { Vec::new() } else { vec![ALL.to_owned()] }, false);
    let Term::Tuple(parts) = who else {
        return if atom(who) == Some(ALL) { (vec![ALL.to_owned()], true) } else { unknown() };
    };
    if let [Term::Atom(kind), Term::Atom(attribute) | Term::Text(attribute), value] = &parts[..] {
        let value = literal(value).filter(|_| kind == "client_attr" && is_attribute_name(attribute));
        let subject = value.map(|value| by_attribute(attribute, value));
        return subject.map_or_else(unknown, |subject| (vec![subject], true));
    }
    let [kind, value] = &parts[..] else { return unknown() };
    let each = |all: &[Term]| -> (Vec<Vec<String>>, Vec<bool>) {
        all.iter().map(|it| subjects(it, allows, facts, patterns)).unzip()
    };
    let exact = match (atom(kind).unwrap_or_default(), value) {
        ("user" | "username", value) if facts.has_user_names && !facts.has_tenants => by_name("user", value, patterns),
        ("user" | "username", value) if facts.has_claimed_names => {
            literal(value).map(|name| vec![by_attribute(CLAIMED_NAME, name)])
        }
        ("client" | "clientid", value) => by_name("client", value, patterns),
        ("ipaddr", value) => network(value).map(|it| vec![it]),
        ("ipaddrs", Term::List(all)) => all.iter().map(network).collect(),
        ("security_profile", Term::Atom(name)) if name == "legacy" || name == "hardened" => {
            Some(Vec::from_iter((facts.is_hardened == (name == "hardened")).then(|| ALL.to_owned())))
        }
        ("or", Term::List(all)) => {
            let (subjects, exact) = each(all);
            return (subjects.concat(), !exact.contains(&false));
        }
        ("and", Term::List(all)) => {
            // A rule of brokerd has only one condition.
            let (mut conditions, exact) = each(all);
            conditions.retain(|subjects| !subjects.iter().any(|it| it == ALL));
            conditions.sort_by_key(Vec::len);
            let is_single = conditions.len() < 2 || conditions.iter().any(Vec::is_empty);
            let narrowest = conditions.into_iter().next().unwrap_or_else(|| vec![ALL.to_owned()]);
            return if allows && !is_single { unknown() } else { (narrowest, is_single && !exact.contains(&false)) };
        }
        _ => None,
    };
    let Some(mut subjects) = exact else { return unknown() };
    // Outside a container, all clients on the host would match.
    subjects.retain(|subject| !(allows && facts.is_in_container && is_loopback_subject(subject)));
    (subjects, true)
}

/// Whether a term of a rule is a loopback address, or a network of them.
pub(super) fn is_loopback(term: &Term) -> bool {
    network(term).is_some_and(|subject| is_loopback_subject(&subject))
}

fn is_loopback_subject(subject: &str) -> bool {
    let address = subject.strip_prefix("ip ").and_then(|network| network.split('/').next()?.parse::<IpAddr>().ok());
    address.is_some_and(|address| address.to_canonical().is_loopback())
}

fn by_attribute(name: &str, value: &str) -> String {
    format!("attribute {}", quoted(&format!("{name}={value}")))
}

/// `kind` is `user` or `client`.
fn by_name(kind: &str, value: &Term, patterns: &NamePatterns) -> Option<Vec<String>> {
    let subject = match literal(value) {
        Some(name) => format!("{kind} {}", quoted(name)),
        None => format!("{kind}-matching {}", quoted(patterns.find(value)?)),
    };
    Some(vec![subject])
}

/// EMQX ignores the host bits of a network, and brokerd refuses them.
fn network(term: &Term) -> Option<String> {
    let Term::Text(text) = term else { return None };
    let Some((address, length)) = text.split_once('/') else {
        return text.parse::<IpAddr>().ok().map(|address| format!("ip {address}"));
    };
    let length: u32 = length.parse().ok()?;
    let first: IpAddr = match address.parse().ok()? {
        IpAddr::V4(it) => {
            Ipv4Addr::from(it.to_bits() & u32::MAX.checked_shl(32_u32.checked_sub(length)?).unwrap_or(0)).into()
        }
        IpAddr::V6(it) => {
            Ipv6Addr::from(it.to_bits() & u128::MAX.checked_shl(128_u32.checked_sub(length)?).unwrap_or(0)).into()
        }
    };
    Some(format!("ip {first}/{length}"))
}

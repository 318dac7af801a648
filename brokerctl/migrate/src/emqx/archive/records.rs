//! The records of EMQX's tables of users, rules and bans.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use files::users::User;

use super::super::term::{Term, atom};

const UNKNOWN: &str = "has a layout that this version of brokerctl does not know";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Table {
    Users,
    Rules,
    Bans,
}

impl Table {
    pub(super) fn named(name: &str) -> Option<Self> {
        match name {
            "emqx_authn_mnesia" => Some(Self::Users),
            "emqx_acl" => Some(Self::Rules),
            "emqx_banned" | "emqx_banned_rules" => Some(Self::Bans),
            _ => None,
        }
    }
}

/// `#user_info{}` in `emqx_authn_mnesia`. Returns the user with its chain: `mqtt:global`, or the id of a listener.
pub(super) fn user(fields: &[Term]) -> Result<(&str, User), String> {
    let [Term::Tuple(key), hash, salt, is_superuser] = fields else { return Err(UNKNOWN.into()) };
    let [Term::Atom(chain) | Term::Text(chain), name] = &key[..] else { return Err(UNKNOWN.into()) };
    // A value that is not UTF-8 stays empty, so that only this user is refused.
    let text = |term: &Term| if let Term::Text(text) = term { text.clone() } else { String::new() };
    let user = User {
        user_id: text(name),
        password_hash: text(hash),
        salt: text(salt),
        is_superuser: Some(atom(is_superuser) == Some("true")),
        ..User::default()
    };
    Ok((chain, user))
}

/// In the order in which EMQX applies their rules.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Client(String),
    User(String),
    All,
}

impl Owner {
    /// The words of both brokers.
    pub(super) fn kind_and_name(&self) -> (&'static str, &str) {
        match self {
            Self::Client(id) => ("client", id),
            Self::User(name) => ("user", name),
            Self::All => ("all", "all"),
        }
    }

    /// The rule as `acl.conf` would have it, limited to this owner.
    pub(super) fn limit(&self, mut rule: Term) -> Term {
        let (kind, name) = self.kind_and_name();
        if let (Term::Tuple(parts), Self::Client(_) | Self::User(_)) = (&mut rule, self)
            && let Some(who) = parts.get_mut(1)
        {
            let owner = Term::Tuple(vec![Term::Atom(kind.into()), Term::Text(name.into())]);
            *who = Term::Tuple(vec![Term::Atom("and".into()), Term::List(vec![owner, who.clone()])]);
        }
        rule
    }
}

/// `#emqx_acl{}` in `emqx_authz_mnesia`. `None` for a name that is not UTF-8, which no client can have.
pub(super) fn rules(fields: &[Term]) -> Result<Option<(Owner, Vec<Term>)>, String> {
    let [who, Term::List(rules)] = fields else { return Err(UNKNOWN.into()) };
    let owner = match who {
        Term::Atom(kind) if kind == "0" => Owner::All,
        Term::Tuple(parts) => match (parts.first().and_then(atom), parts.get(1..)) {
            (Some("1"), Some([Term::Text(name)])) => Owner::User(name.clone()),
            (Some("2"), Some([Term::Text(id)])) => Owner::Client(id.clone()),
            (Some("1" | "2"), Some([Term::Atom(_)])) => return Ok(None),
            _ => return Err(UNKNOWN.into()),
        },
        _ => return Err(UNKNOWN.into()),
    };
    Ok(Some((owner, rules.iter().map(rule).collect())))
}

/// An unknown form becomes a term that is no rule, so that everything after it is denied.
fn rule(stored: &Term) -> Term {
    let all = Term::Atom("all".into());
    let Term::Tuple(parts) = stored else { return all };
    match &parts[..] {
        [permission, action, topic] => Term::Tuple(vec![permission.clone(), all, plain_action(action), topic.clone()]),
        [permission, who, action, topic] => {
            Term::Tuple(vec![permission.clone(), who.clone(), plain_action(action), topic.clone()])
        }
        _ => all,
    }
}

/// EMQX stores the conditions on QoS and retain even if they always hold.
fn plain_action(action: &Term) -> Term {
    let always_holds = |condition: &Term| match condition {
        Term::Tuple(parts) => match (parts.first().and_then(atom), parts.get(1..)) {
            (Some("qos"), Some([Term::List(levels)])) => {
                ["0", "1", "2"].iter().all(|wanted| levels.iter().any(|level| atom(level) == Some(wanted)))
            }
            (Some("retain"), Some([value])) => atom(value) == Some("all"),
            _ => false,
        },
        _ => false,
    };
    match action {
        Term::Tuple(parts) => match &parts[..] {
            [name, Term::List(conditions)] if conditions.iter().all(always_holds) => name.clone(),
            _ => action.clone(),
        },
        _ => action.clone(),
    }
}

#[derive(Debug)]
pub struct Ban {
    /// brokerd's kind of ban, and its subject. `None` for a regular expression.
    pub subject: Option<(&'static str, String)>,
    pub reason: String,
    /// Milliseconds since 1970, or 0 for no end.
    pub until: u64,
}

/// `#banned{}` in `emqx.hrl`. `None` if the ban has ended at `now`, which is in milliseconds.
pub(super) fn ban(fields: &[Term], now: u64) -> Result<Option<Ban>, String> {
    let [Term::Tuple(who), _by, reason, _at, Term::Atom(until)] = fields else { return Err(UNKNOWN.into()) };
    let until = match until.parse::<i128>() {
        Ok(seconds) if seconds * 1000 <= i128::from(now) => return Ok(None),
        Ok(seconds) => u64::try_from(seconds * 1000).unwrap_or(0),
        Err(_) => 0,
    };
    let subject = match (who.first().and_then(atom), who.get(1..)) {
        (Some("clientid"), Some([Term::Text(id)])) => Some(("client", id.clone())),
        (Some("username"), Some([Term::Text(name)])) => Some(("user", name.clone())),
        (Some("peerhost"), Some([host])) => address(host).map(|it| ("ip", it.to_string())),
        (Some("peerhost_net"), Some([Term::Tuple(range)])) => network(range).map(|it| ("ip", it)),
        _ => None,
    };
    let reason = if let Term::Text(reason) = reason { reason.clone() } else { String::new() };
    Ok(Some(Ban { subject, reason, until }))
}

/// The first address, the last one, and the length of the prefix (`esockd_cidr`).
fn network(range: &[Term]) -> Option<String> {
    let [first, _, Term::Atom(length)] = range else { return None };
    Some(format!("{}/{length}", address(first)?))
}

fn address(term: &Term) -> Option<IpAddr> {
    let Term::Tuple(parts) = term else { return None };
    let numbers: Vec<u16> = parts.iter().map(|part| atom(part)?.parse().ok()).collect::<Option<_>>()?;
    if let Ok(segments) = <[u16; 8]>::try_from(&numbers[..]) {
        return Some(Ipv6Addr::from(segments).into());
    }
    let octets: Vec<u8> = numbers.into_iter().map(|number| u8::try_from(number).ok()).collect::<Option<_>>()?;
    Some(Ipv4Addr::from(<[u8; 4]>::try_from(octets).ok()?).into())
}

pub(super) fn now_millis() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis().try_into().unwrap_or(u64::MAX))
}

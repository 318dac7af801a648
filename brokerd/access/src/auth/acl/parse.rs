//! Parses the ACL file, with one rule per line. An invalid line rejects the whole file.
//!
//! ```text
//! allow|deny  user NAME|client ID|ip CIDR|all  publish|subscribe|all  FILTER...
//! ```
//!
//! Further actions are `receive`, `subscribe-within`, `subscribe-exactly`, `subscribe-shared` and
//! `subscribe-wildcards`: see [`RuleAction`]. `client-containing CHARACTERS` and `user-containing CHARACTERS` select
//! names with one of these characters.
//!
//! A line that begins with `#` is a comment. Elsewhere `#` is the wildcard.

use brokerd_config::Network;

use super::pattern::Pattern;
use super::what::What;
use super::words::words;
use super::{Acl, Rule, Who};
use crate::auth::file::BadLine;

const FORM: &str = "expected `allow|deny  user NAME|client ID|ip CIDR|all  publish|subscribe|all  FILTER...`";

impl Acl {
    pub(in crate::auth) fn parse(text: &str) -> Result<Self, BadLine> {
        let (mut acl, mut lines) = (Self { is_blank: text.trim().is_empty(), ..Self::default() }, Vec::new());
        for (number, line) in files::lines(text) {
            let mut rule = rule(line).map_err(|why| BadLine { line: number, why })?;
            rule.line = u32::try_from(number).unwrap_or(u32::MAX);
            if !rule.allows && matches!(rule.who, Who::User(_)) {
                acl.denies_user.get_or_insert(number);
            }
            if acl.too_late.is_none() {
                let before = acl.allowed_before(&rule).and_then(|place| lines.get(place));
                acl.too_late = before.map(|before| (number, *before));
                lines.push(number);
            }
            acl.push(rule);
        }
        Ok(acl)
    }
}

fn rule(line: &str) -> Result<Rule, String> {
    let words = words(line)?;
    let mut words = words.iter().map(String::as_str);
    let mut next = || words.next().ok_or_else(|| format!("the rule is incomplete: {FORM}"));
    let allows = match next()? {
        "allow" => true,
        "deny" => false,
        other @ ("pattern" | "topic" | "user") => {
            return Err(format!("`{other}` is mosquitto's format, which must be rewritten: {FORM}"));
        }
        other => return Err(format!("`{other}` is neither allow nor deny: {FORM}")),
    };
    let who = match next()? {
        "all" => Who::All,
        "user" => Who::User(named(next()?)?),
        "client" => Who::Client(named(next()?)?),
        "user-containing" => Who::UserContaining(named(next()?)?),
        "client-containing" => Who::ClientContaining(named(next()?)?),
        "ip" => {
            let range = next()?;
            let why = || format!("`{range}` is not an address or a network, as in 10.0.0.0/8");
            Who::Ip(Network::parse(range).ok_or_else(why)?)
        }
        other => return Err(format!("`{other}` is not one of user, client, ip and all: {FORM}")),
    };
    let what = next()?;
    let what = What::parse(what).ok_or_else(|| format!("`{what}` is not one of publish, subscribe and all: {FORM}"))?;
    let patterns = words.map(Pattern::parse).collect::<Result<Box<[_]>, _>>()?;
    if patterns.is_empty() {
        return Err(format!("the rule has no topic filter: {FORM}"));
    }
    Ok(Rule { line: 0, allows, who, what, patterns })
}

fn named(name: &str) -> Result<Box<str>, String> {
    if name.is_empty() { Err(format!("the name is empty: {FORM}")) } else { Ok(name.into()) }
}

//! Parses the ACL file, with one rule per line. An invalid line rejects the whole file.
//!
//! ```text
//! allow|deny  user NAME|client ID|ip CIDR|all  publish|subscribe|all  FILTER...
//! ```
//!
//! Further actions are `receive`, `subscribe-within`, `subscribe-exactly`, `subscribe-shared` and
//! `subscribe-wildcards`: see [`RuleAction`]. `client-containing CHARACTERS` and `user-containing CHARACTERS` select
//! names with one of these characters, and `client-matching REGEX` and `user-matching REGEX` names that match.
//! `tenant NAME` and `attribute NAME=VALUE` select by these.
//!
//! A line that begins with `#` is a comment. Elsewhere `#` is the wildcard.

use brokerd_config::{Network, is_attribute_name};

use super::name_regex::NameRegexes;
use super::pattern::Pattern;
use super::rule_action::RuleAction;
use super::words::split_words;
use super::{Acl, ClientSelector, Rule};
use crate::auth::file::BadLine;

const SYNTAX_HINT: &str = "expected `allow|deny  user NAME|client ID|ip CIDR|all  publish|subscribe|all  FILTER...`";

type PatternParser = fn(&str) -> Result<Pattern, String>;

impl Acl {
    pub(in crate::auth) fn parse(text: &str) -> Result<Self, BadLine> {
        Self::parse_with(text, Pattern::parse)
    }

    /// The rules of the user database have no regular expressions, because each user would compile its own.
    pub(in crate::auth) fn parse_stored(text: &str) -> Result<Self, BadLine> {
        let acl = Self::parse(text)?;
        let has_regex =
            |rule: &&Rule| matches!(rule.selector, ClientSelector::ClientMatching(_) | ClientSelector::UserMatching(_));
        match acl.rules.iter().find(has_regex) {
            Some(rule) => {
                let why = "only `auth.acl_file` can have `client-matching` and `user-matching`: write the rule there";
                Err(BadLine { line: rule.line as usize, why: why.to_owned() })
            }
            None => Ok(acl),
        }
    }

    pub(in crate::auth) fn parse_with(text: &str, parse_pattern: PatternParser) -> Result<Self, BadLine> {
        let mut acl = Self { is_blank: text.trim().is_empty(), ..Self::default() };
        let mut regexes = NameRegexes::default();
        for (number, line) in files::lines(text) {
            let mut rule =
                parse_rule(line, parse_pattern, &mut regexes).map_err(|why| BadLine { line: number, why })?;
            rule.line = u32::try_from(number).unwrap_or(u32::MAX);
            if !rule.allows && matches!(rule.selector, ClientSelector::User(_) | ClientSelector::UserMatching(_)) {
                acl.user_deny_line.get_or_insert(number);
            }
            if acl.shadowed_deny.is_none() {
                acl.shadowed_deny = acl.shadowing_rule(&rule).map(|earlier| (number, earlier.line as usize));
            }
            acl.push(rule);
        }
        Ok(acl)
    }
}

fn parse_rule(line: &str, parse_pattern: PatternParser, regexes: &mut NameRegexes) -> Result<Rule, String> {
    let words = split_words(line)?;
    let mut words = words.iter().map(String::as_str);
    let mut next = || words.next().ok_or_else(|| format!("the rule is incomplete: {SYNTAX_HINT}"));
    let allows = match next()? {
        "allow" => true,
        "deny" => false,
        other @ ("pattern" | "topic" | "user") => {
            return Err(format!("`{other}` is mosquitto's format, which must be rewritten: {SYNTAX_HINT}"));
        }
        other => return Err(format!("`{other}` is neither allow nor deny: {SYNTAX_HINT}")),
    };
    let selector = match next()? {
        "all" => ClientSelector::All,
        "user" => ClientSelector::User(parse_name(next()?)?),
        "client" => ClientSelector::Client(parse_name(next()?)?),
        "user-containing" => ClientSelector::UserContaining(parse_name(next()?)?),
        "client-containing" => ClientSelector::ClientContaining(parse_name(next()?)?),
        "user-matching" => ClientSelector::UserMatching(regexes.compile(&parse_name(next()?)?)?),
        "client-matching" => ClientSelector::ClientMatching(regexes.compile(&parse_name(next()?)?)?),
        "tenant" => ClientSelector::Tenant(parse_name(next()?)?),
        "attribute" => {
            let text = next()?;
            let pair = text.split_once('=').filter(|(name, _)| is_attribute_name(name));
            let (name, value) = pair.ok_or_else(|| format!("`{text}` is not NAME=VALUE, as in role=gateway"))?;
            ClientSelector::Attribute(Box::new((name.to_owned(), value.to_owned())))
        }
        "ip" => {
            let range = next()?;
            let why = || format!("`{range}` is not an address or a network, as in 10.0.0.0/8");
            ClientSelector::Ip(Network::parse(range).ok_or_else(why)?)
        }
        other => {
            return Err(format!("`{other}` is not one of user, client, tenant, attribute, ip and all: {SYNTAX_HINT}"));
        }
    };
    let what = next()?;
    let action = RuleAction::parse(what)
        .ok_or_else(|| format!("`{what}` is not one of publish, subscribe and all: {SYNTAX_HINT}"))?;
    let patterns = words.map(parse_pattern).collect::<Result<Box<[_]>, _>>()?;
    if patterns.is_empty() {
        return Err(format!("the rule has no topic filter: {SYNTAX_HINT}"));
    }
    Ok(Rule { line: 0, allows, selector, action, patterns })
}

fn parse_name(name: &str) -> Result<Box<str>, String> {
    if name.is_empty() { Err(format!("the name is empty: {SYNTAX_HINT}")) } else { Ok(name.into()) }
}

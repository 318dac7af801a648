//! Access rules in the format of EMQX's built-in database: those of users, of client ids, and for everybody. Rules of
//! groups, which EMQX lacks, have the same format. Does not cover rules in files.

use std::collections::BTreeMap;

use brokerd_access::auth::check_rules;
use hyper::StatusCode;
use proto::admin::IdentityQuestion;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::absent::unsupported;
use super::rule::Rule;
use super::users::look;
use super::whose::{EVERYBODY, Owner, Rules, USER_NAME, Whose};
use crate::answer::{self, Answer, Refusal};
use crate::call::{Call, shown};
use crate::list::Gathering;
use crate::listings::Asked;
use crate::node::Node;

const SOURCE: &str = "built_in_database";

pub(super) const FILTERS: &[&str] =
    &["page", "limit", "_page", "_limit", "like_username", "like_clientid", "like_group"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Given {
    r#type: String,
    #[serde(default = "yes")]
    enable: bool,
    /// EMQX's limit for each client. Ignored, because there is none here.
    #[serde(rename = "max_rules")]
    _max_rules: Option<IgnoredAny>,
}

const fn yes() -> bool {
    true
}

fn needs_table(node: &Node) -> Result<(), Refusal> {
    if node.has_identities {
        return Ok(());
    }
    let why = "to change rules here, set `auth.identities = true` on every node. Without it, each node uses its \
               `auth.acl_file`";
    Err(unsupported(why))
}

pub(super) async fn sources(node: &Node, _: &Call) -> Result<Answer, Refusal> {
    let own = node.has_identities.then(|| json!({ "type": SOURCE, "enable": true }));
    Ok(answer::ok(&json!({ "sources": own.as_slice() })))
}

pub(super) fn check(node: &Node, call: &Call) -> Result<(), Refusal> {
    if node.has_identities && call.part() == SOURCE {
        return Ok(());
    }
    Err(Refusal::missing("NOT_FOUND", format!("there is no source `{}`", shown(call.part()))))
}

pub(super) async fn source_of(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    check(node, call)?;
    Ok(answer::ok(&json!({ "type": SOURCE, "enable": true })))
}

/// Succeeds although the source exists, so that scripts can create it at each start.
pub(super) async fn source(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    needs_table(node)?;
    let Given { r#type, enable, .. } = call.json()?;
    if r#type == SOURCE && enable {
        return Ok(answer::done());
    }
    Err(unsupported("only `built_in_database` is supported, and it is always enabled"))
}

fn whose(node: &Node, call: &Call) -> Result<Whose, Refusal> {
    needs_table(node)?;
    let (source, of) = (call.part(), call.parts.get(1).map_or("", String::as_str));
    let whose = Whose::of(of).filter(|whose| source == SOURCE && (*whose != Whose::Everybody || call.parts.len() == 2));
    let none = || format!("`{}` has no rules in `{}`", shown(of), shown(source));
    whose.ok_or_else(|| Refusal::missing("NOT_FOUND", none()))
}

fn lines(rules: &[Rule]) -> Result<Vec<String>, Refusal> {
    let lines = rules.iter().map(Rule::line).collect::<Result<Vec<_>, _>>()?;
    check_rules(&lines).map_err(|why| Refusal::bad(format!("nothing was done: {why}")))?;
    Ok(lines)
}

/// The user, group or client id in the path. Fails if it has no rules.
async fn named(node: &Node, call: &Call) -> Result<Owner, Refusal> {
    let (whose, name) = (whose(node, call)?, call.parts.get(2).map_or("", String::as_str));
    let owner = Owner::find(node, whose, name).await?;
    if !owner.is_listed() {
        return Err(Refusal::missing("NOT_FOUND", format!("`{}` has no rules of its own", shown(name))));
    }
    Ok(owner)
}

/// The rules of all owners of a kind whose name contains `like`.
async fn rows(node: &Node, kind: &str, whose: Whose, like: &str) -> Result<BTreeMap<String, Vec<String>>, Refusal> {
    let (mut found, mut after) = (BTreeMap::new(), String::new());
    loop {
        let (rows, next) = look(node, IdentityQuestion { kind: kind.into(), after, ..Default::default() }).await?;
        let wanted = rows.into_iter().filter(|row| whose.lists(row) && row.name.contains(like));
        found.extend(wanted.map(|row| (row.name, row.about.unwrap_or_default().rules)));
        if next.is_empty() {
            return Ok(found);
        }
        after = next;
    }
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let whose = whose(node, call)?;
    if whose == Whose::Everybody {
        return Ok(answer::ok(&Owner::find(node, whose, EVERYBODY).await?.show()));
    }
    let like = match whose {
        Whose::Clients => "like_clientid",
        Whose::Groups => "like_group",
        Whose::Users | Whose::Everybody => "like_username",
    };
    for other in FILTERS.iter().filter(|name| name.starts_with("like_") && **name != like) {
        if call.one(other)?.is_some() {
            return Err(Refusal::parameter(format!("`{other}` does not apply to these rules: use `{like}`")));
        }
    }
    let like = call.one(like)?.unwrap_or_default();
    let (asked, mut gathering) = (Asked::of("rules", call)?, Gathering::default());
    if let Some(page) = node.listings.again(&asked) {
        return Ok(page);
    }
    let mut found = rows(node, whose.kind(), whose, like).await?;
    if whose == Whose::Users {
        for (name, mut rules) in rows(node, USER_NAME, whose, like).await? {
            rules.extend(found.remove(&name).unwrap_or_default());
            found.insert(name, rules);
        }
    }
    for (name, rules) in &found {
        gathering.push(whose.show(name, rules))?;
    }
    Ok(node.listings.first(&asked, gathering))
}

pub(super) async fn one(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    Ok(answer::ok(&named(node, call).await?.show()))
}

/// Checks all rules before it stores any. Rules for everybody are replaced.
pub(super) async fn add(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let whose = whose(node, call)?;
    let mut wanted: Vec<(Owner, Vec<String>)> = Vec::new();
    if whose == Whose::Everybody {
        let given: Rules = call.json()?;
        whose.named(&given)?;
        wanted.push((Owner::find(node, whose, EVERYBODY).await?, lines(&given.rules)?));
    } else {
        for given in call.json::<Vec<Rules>>()? {
            let (name, lines) = (whose.named(&given)?.unwrap_or_default(), lines(&given.rules)?);
            let owner = Owner::find(node, whose, &name).await?;
            if owner.has_rules() || wanted.iter().any(|(other, _)| other.name == name) {
                let why = format!("nothing was done: `{}` already has rules: replace them with PUT", shown(&name));
                return Err(Refusal::new(StatusCode::CONFLICT, "ALREADY_EXISTS", why));
            }
            wanted.push((owner, lines));
        }
    }
    for (owner, lines) in wanted {
        owner.give(node, lines).await?;
    }
    Ok(answer::done())
}

pub(super) async fn change(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let (whose, name) = (whose(node, call)?, call.parts.get(2).map_or("", String::as_str));
    let given: Rules = call.json()?;
    if whose.named(&given)?.is_some_and(|given| !given.is_empty() && given != name) {
        return Err(Refusal::bad("nothing was done: the names in the body and in the path differ"));
    }
    let lines = lines(&given.rules)?;
    Owner::find(node, whose, name).await?.give(node, lines).await?;
    Ok(answer::done())
}

pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    named(node, call).await?.remove(node).await?;
    Ok(answer::done())
}

pub(super) async fn remove_all(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    match whose(node, call)? {
        Whose::Everybody => {
            Owner::find(node, Whose::Everybody, EVERYBODY).await?.give(node, Vec::new()).await?;
        }
        _ => return Err(Refusal::missing("NOT_FOUND", "name the client or user whose rules are to be deleted")),
    }
    Ok(answer::done())
}

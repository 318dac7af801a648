//! Describes a change of users, rules, bans or administrators for the audit log. brokerctl and the HTTP API send the
//! same commands, so their entries read alike. No description has a secret or a hash.

use std::collections::{BTreeMap, BTreeSet};

use brokerd_access::auth::tenant_client_id;
use brokerd_access::identities::Banned;
use proto::admin::admin_order::What as AdminWhat;
use proto::admin::identity_order::What;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{AdminOrder, BanOrder, IdentityAbout, IdentityImport, IdentityOrder};
use proto::time::rfc3339;

/// Limit for the groups that the entry of an import names.
const MAX_LISTED_GROUPS: usize = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessChange {
    /// A search for any of these finds the change.
    pub names: Vec<String>,
    pub tenant: String,
    /// What the names have become, as in `user disabled`.
    pub effect: String,
    /// Where many names come from, such as a file.
    source: String,
    /// Whether the id of a credential in the answer completes `effect`.
    is_of_credential: bool,
}

/// A command can change some of its names, and be refused for others.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    pub done: Option<AccessChange>,
    /// With the first reason.
    pub refused: Option<(AccessChange, String)>,
}

impl AccessChange {
    /// `None` if the request changes no access.
    #[must_use]
    pub fn requested(question: &Question) -> Option<Self> {
        match question {
            Question::Identity(order) => of_identities(order),
            Question::IdentityImport(import) if !import.is_trial => Some(of_import(import)),
            Question::Ban(order) | Question::BanOfTenant(order) => Some(of_ban(order)),
            Question::Admins(order) => of_admin(order, false),
            Question::Login(login) => of_admin(login.order.as_ref()?, true),
            _ => None,
        }
    }

    pub(super) fn detail(&self) -> String {
        let tenant = if self.tenant.is_empty() { String::new() } else { format!("tenant {}", self.tenant) };
        join([self.source.clone(), tenant, self.effect.clone()])
    }

    #[must_use]
    pub fn outcome(mut self, answer: &Answer) -> Outcome {
        let for_all = |why| (0..self.names.len().max(1)).map(|at| (at, why)).collect();
        // The reasons, by the position of the name.
        let refusals: BTreeMap<usize, &str> = match answer {
            Answer::Admins(admins) if !admins.why.is_empty() => for_all(&*admins.why),
            Answer::IdentitiesChanged(changed) => match &changed.rows[..] {
                [row] if !row.why.is_empty() => for_all(&*row.why),
                rows => rows.iter().map(|row| &*row.why).enumerate().filter(|(_, why)| !why.is_empty()).collect(),
            },
            Answer::IdentitiesImported(imported) if !imported.mistakes.is_empty() && imported.nodes.is_empty() => {
                for_all("nothing was imported because of errors")
            }
            Answer::IdentitiesImported(imported) => {
                let kept = imported.kept.iter().map(|at| (*at as usize, "exists already, and stays as it is"));
                kept.chain(imported.mistakes.iter().map(|mistake| (mistake.row as usize, &*mistake.why))).collect()
            }
            _ => BTreeMap::new(),
        };
        // The id in a request is not used, because somebody may have pasted the secret in its place.
        if self.is_of_credential
            && let Answer::IdentitiesChanged(changed) = answer
            && let [row] = &changed.rows[..]
            && !row.credential.is_empty()
        {
            self.effect += &format!(" (id {})", row.credential);
        }
        let Some(why) = refusals.values().next() else { return Outcome { done: Some(self), refused: None } };
        let (mut done, mut refused) = (Vec::new(), Vec::new());
        for (at, name) in std::mem::take(&mut self.names).into_iter().enumerate() {
            if refusals.contains_key(&at) { refused.push(name) } else { done.push(name) }
        }
        Outcome {
            done: (!done.is_empty()).then(|| Self { names: done, ..self.clone() }),
            refused: Some((Self { names: refused, ..self }, (*why).to_owned())),
        }
    }
}

fn join(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}

fn is_user(kind: &str) -> bool {
    matches!(kind, "" | "identity")
}

fn noun(kind: &str) -> &'static str {
    match kind {
        "group" => "group",
        "client" => "rules of the client id",
        "user" => "rules of the user name",
        "all" => "rules for all clients",
        _ => "user",
    }
}

fn of_identities(order: &IdentityOrder) -> Option<AccessChange> {
    let noun = noun(&order.kind);
    let about = || describe(&order.kind, &order.about.clone().unwrap_or_default());
    let effect = match order.what() {
        What::Nothing => return None,
        What::Add if is_user(&order.kind) && !order.has_none => {
            format!("user added with a {}, {}", credential_kind(order), about())
        }
        What::Add => format!("{noun} added, {}", about()),
        What::Edit => format!("{noun} set, {}", about()),
        What::Rotate => format!("new {}", credential_kind(order)),
        What::RollBack => "last rotation rolled back".into(),
        What::Revoke if order.credential.is_empty() => "all credentials revoked".into(),
        What::Revoke => "credential revoked".into(),
        What::RevokeTokens if order.tokens_before == 0 => "tokens revoked".into(),
        What::RevokeTokens => format!("tokens before {} revoked", rfc3339(order.tokens_before)),
        What::Disable => format!("{noun} disabled"),
        What::Enable => format!("{noun} enabled"),
        What::Delete => format!("{noun} deleted"),
    };
    Some(AccessChange {
        names: order.names.clone(),
        tenant: order.tenant.clone(),
        effect,
        source: order.source.clone(),
        is_of_credential: matches!(order.what(), What::Rotate | What::RollBack | What::Revoke),
    })
}

const fn credential_kind(order: &IdentityOrder) -> &'static str {
    match (order.certificate.is_empty(), order.public_key.is_empty(), order.hash.is_empty()) {
        (false, ..) => "certificate",
        (_, false, _) => "public key",
        (.., false) => "password",
        _ => "secret",
    }
}

/// Groups and rules keep their order, because the first match decides. Rules come last, because a long text is cut.
fn describe(kind: &str, about: &IdentityAbout) -> String {
    let IdentityAbout { label, groups, rules, client_ids, messages_rate, bytes_rate } = about;
    let mut parts = Vec::from_iter(groups.iter().filter(|name| !name.is_empty()).map(|name| format!("group {name}")));
    if parts.is_empty() && is_user(kind) {
        parts.push("no group".into());
    }
    parts.extend(client_ids.iter().map(|id| format!("client id {id}")));
    parts.extend((*messages_rate > 0).then(|| format!("{messages_rate} messages/s")));
    parts.extend((*bytes_rate > 0).then(|| format!("{bytes_rate} bytes/s")));
    parts.extend((!label.is_empty()).then(|| format!("label {label}")));
    parts.push(if rules.is_empty() { "no rules".into() } else { format!("rules: {}", rules.join("; ")) });
    join(parts)
}

fn of_import(import: &IdentityImport) -> AccessChange {
    let abouts = || import.rows.iter().filter_map(|row| Some((&row.name, row.about.as_ref()?)));
    let groups = BTreeSet::from_iter(abouts().flat_map(|(_, about)| &about.groups).filter(|name| !name.is_empty()));
    let disabled = import.rows.iter().filter(|row| row.is_disabled).count();
    let mut parts = Vec::from_iter(import.replaces.then(|| format!("{} added or replaced", noun(&import.kind))));
    parts.extend(groups.iter().take(MAX_LISTED_GROUPS).map(|name| format!("group {name}")));
    if groups.len() > MAX_LISTED_GROUPS {
        parts.push(format!("{} more groups", groups.len() - MAX_LISTED_GROUPS));
    }
    parts.extend((disabled > 0).then(|| format!("{disabled} disabled")));
    let with_rules = abouts().filter(|(_, about)| !about.rules.is_empty());
    parts.extend(with_rules.map(|(name, about)| format!("rules of {name}: {}", about.rules.join("; "))));
    AccessChange {
        names: import.rows.iter().map(|row| row.name.clone()).collect(),
        tenant: import.tenant.clone(),
        effect: join(parts),
        source: import.source.clone(),
        is_of_credential: false,
    }
}

fn of_ban(order: &BanOrder) -> AccessChange {
    let BanOrder { kind, who, tenant, reason, .. } = order;
    // Requests may have EMQX's words.
    let kind = Banned::parse(kind, who).map_or(kind.as_str(), |banned| banned.kind());
    let mut names = vec![who.clone()];
    if !tenant.is_empty() && kind == "client" {
        names.push(tenant_client_id(tenant, who));
    }
    let effect = match (order.until, order.for_ms) {
        _ if order.is_lifted => format!("ban of {kind} lifted"),
        (0, 0) => format!("{kind} banned permanently"),
        (0, millis) => format!("{kind} banned for {} s", millis.div_ceil(1000)),
        (until, _) => format!("{kind} banned until {}", rfc3339(until)),
    };
    let reason = if reason.is_empty() { String::new() } else { format!("reason: {reason}") };
    AccessChange { names, tenant: tenant.clone(), effect: join([effect, reason]), ..AccessChange::default() }
}

fn of_admin(order: &AdminOrder, has_password: bool) -> Option<AccessChange> {
    let about = order.about.clone().unwrap_or_default();
    let expiry = if about.ends == 0 { "never expires".into() } else { format!("expires {}", rfc3339(about.ends)) };
    let state = format!("role {}, {}, {expiry}", about.role, if about.is_disabled { "disabled" } else { "enabled" });
    let effect = match order.what() {
        AdminWhat::List => return None,
        AdminWhat::Add => format!("added with a {}, {state}", if has_password { "password" } else { "token" }),
        AdminWhat::Edit if has_password => "new password".into(),
        AdminWhat::Edit => state,
        AdminWhat::Delete => "deleted".into(),
    };
    Some(AccessChange { names: vec![order.name.clone()], effect, ..AccessChange::default() })
}

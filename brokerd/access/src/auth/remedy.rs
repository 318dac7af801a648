//! Tells operators how to allow what a client tried. Each suggestion fits the configuration of this node.

use brokerd_base::alarms::{command_with_name, quoted};

use super::authorize::Decision;
use super::permissions::AuthzReply;
use super::user_permissions::RuleOwner;
use super::{Action, CacheView, Check, Identity, Policy};
use crate::identities::{self, plain_name, split_tenant};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remedy {
    pub what: String,
    /// The command to run, with placeholders in capitals.
    pub next: String,
}

impl Remedy {
    pub(super) fn new(what: impl Into<String>, next: impl Into<String>) -> Self {
        Self { what: what.into(), next: next.into() }
    }
}

/// A command about a name in a tenant. If a name cannot be typed, the result is the `list` command instead.
#[must_use]
pub fn command(words: &str, tenant: &str, name: &str) -> String {
    let otherwise = words.split(' ').take(2).chain(["list"]).collect::<Vec<_>>().join(" ");
    match quoted(tenant) {
        _ if tenant.is_empty() => command_with_name(words, name, &otherwise),
        Some(tenant) => command_with_name(&format!("{words} --tenant {tenant}"), name, &otherwise),
        None => otherwise,
    }
}

pub(super) fn format_names(names: &[String]) -> String {
    names.iter().map(|name| format!("`{}`", plain_name(name))).collect::<Vec<_>>().join(", ")
}

impl Policy {
    #[must_use]
    pub fn remedy(&self, client_id: &str, identity: &Identity, action: Action<'_>) -> Remedy {
        self.remedy_for(&Check::new(client_id, identity, action), CacheView::default())
    }

    #[must_use]
    pub fn remedy_for(&self, check: &Check<'_>, known: CacheView<'_>) -> Remedy {
        let Check { client_id, identity, .. } = *check;
        self.decide(check, known, |decided| match decided {
            Decision::External { source, answer: AuthzReply::Failed(_) | AuthzReply::Unclear(_), .. } => Remedy::new(
                format!("`{}` is failing: its alarm has the cause.", source.backend.section()),
                "brokerctl alarms list",
            ),
            Decision::External { source, .. } | Decision::Unknown(source, _) => Remedy::new(
                format!("`{}` denies it: allow it there, then clear the cache.", source.backend.section()),
                "brokerctl authz cache-clean",
            ),
            Decision::Unmatched { .. } if self.login_acl_verdict(check) == Some(false) => Remedy::new(
                "The `acl` of its token or of `auth.http` denies it, whatever the rules here allow: change it there.",
                command_with_name("brokerctl clients show", client_id, "brokerctl clients list"),
            ),
            Decision::Unmatched { .. } if self.login_acl_verdict(check) == Some(true) => {
                let Remedy { what, next } = self.add_rule_remedy(client_id, identity);
                Remedy::new(
                    format!("{what} The `acl` of its login grants it only with `authz.trust_login = true`."),
                    next,
                )
            }
            Decision::Matched(whose, rule) => change_rule_remedy(client_id, identity, whose, rule.line()),
            Decision::Unmatched { .. } => self.add_rule_remedy(client_id, identity),
            Decision::System if self.forges_certificate(check) => Remedy::new(
                "Only the broker may publish below `$sparkplug/certificates`: change the client.",
                command_with_name("brokerctl clients show", client_id, "brokerctl clients list"),
            ),
            Decision::System | Decision::NoRules | Decision::Login | Decision::Superuser => Remedy::new(
                "Only the broker may publish below `$SYS` and `$presence`, or use `$rule`: change the client.",
                command_with_name("brokerctl clients show", client_id, "brokerctl clients list"),
            ),
        })
    }

    fn add_rule_remedy(&self, client_id: &str, identity: &Identity) -> Remedy {
        let name = full_name_of(identity);
        let (tenant, user) = split_tenant(name);
        let row = self.user_db.as_ref().filter(|_| !name.is_empty()).and_then(|table| table.rows.identity(name));
        let statement = identity.external_login();
        let groups: Vec<String> = match (statement, &row) {
            (Some(statement), _) => statement.groups.clone(),
            (None, Some(row)) if !self.is_in_password_file(name) => {
                row.about.iter().flat_map(|about| identities::groups(about).cloned()).collect()
            }
            (None, _) => Vec::new(),
        };
        if let Some(backend) = self.permissions.backends().next().filter(|_| groups.is_empty()) {
            return Remedy::new(
                format!("No source allows it: allow it in `{}`, then clear the cache.", backend.section()),
                "brokerctl authz cache-clean",
            );
        }
        if let Some(first) = groups.first() {
            let of = if groups.len() == 1 { "its group" } else { "its groups" };
            return Remedy::new(
                format!("No rule of {of} {} allows it: add one. {GROUP_REPLACE_WARNING}", format_names(&groups)),
                command_with_file(&with_tenant("brokerctl groups set", tenant), first),
            );
        }
        if statement.is_none() && row.is_some() && !self.is_in_password_file(name) {
            return Remedy::new(
                format!("User `{user}` has no group: add it to one."),
                command("brokerctl users edit --group GROUP", tenant, user),
            );
        }
        if self.acl.is_none() && self.user_db.is_none() {
            let what =
                "`authz.no_match` denies it: set `auth.acl_file` to a file with a rule that allows it, then reload.";
            return Remedy::new(what, "brokerctl conf reload");
        }
        if self.acl.is_some() {
            return Remedy::new(
                "No rule allows it: add one to `auth.acl_file`, then reload the file.",
                "brokerctl auth reload",
            );
        }
        Remedy::new(
            format!("No rule for its client id or for all clients allows it: add one. {REPLACE_WARNING}"),
            command_with_file("brokerctl authz rules client", client_id),
        )
    }
}

fn change_rule_remedy(client_id: &str, identity: &Identity, whose: Option<&RuleOwner>, number: u32) -> Remedy {
    let Some(whose) = whose else {
        // Without the line, later rules might allow much more than this request.
        let advice = "add an `allow` rule above that line, then reload the file";
        return Remedy::new(format!("Line {number} of `auth.acl_file` denies it: {advice}."), "brokerctl auth reload");
    };
    let (tenant, user) = split_tenant(full_name_of(identity));
    let (what, next) = match whose {
        RuleOwner::Client => (
            format!("of its client id denies it: change the rules of the client id. {REPLACE_WARNING}"),
            command_with_file("brokerctl authz rules client", client_id),
        ),
        RuleOwner::UserName => (
            format!("of the user name `{user}` denies it: change the rules of the user name. {REPLACE_WARNING}"),
            command_with_file(&with_tenant("brokerctl authz rules user", tenant), user),
        ),
        RuleOwner::Everybody => {
            (format!("for all clients denies it: change those rules. {REPLACE_WARNING}"), RULES_ALL_COMMAND.into())
        }
        RuleOwner::Group(group) => (
            format!("of group `{group}` denies it: change the rules of the group. {GROUP_REPLACE_WARNING}"),
            command_with_file(&with_tenant("brokerctl groups set", tenant), group),
        ),
        RuleOwner::User => (
            format!(
                "of user `{user}` denies it: change the rules of the user. {REPLACE_WARNING} `users show` lists them."
            ),
            command_with_file(&with_tenant("brokerctl users rules", tenant), user),
        ),
    };
    Remedy::new(format!("Rule {number} {what}"), next)
}

const REPLACE_WARNING: &str = "FILE replaces all these rules, so it must contain those that are to stay.";
const GROUP_REPLACE_WARNING: &str = "The command replaces all rules, the label and the rates of the group, for all its members. \
                              `groups show` lists the rules that FILE must keep.";
const RULES_ALL_COMMAND: &str = "brokerctl authz rules all FILE";

fn full_name_of(identity: &Identity) -> &str {
    identity.principal.full_name().unwrap_or_default()
}

pub(super) fn with_tenant(words: &str, tenant: &str) -> String {
    match quoted(tenant).filter(|_| !tenant.is_empty()) {
        Some(tenant) => format!("{words} --tenant {tenant}"),
        None => words.to_owned(),
    }
}

fn command_with_file(words: &str, name: &str) -> String {
    command_with_name(words, name, &format!("{words} NAME")) + " FILE"
}

//! Tells operators how to allow what a client tried. Each suggestion fits the configuration of this node.

use brokerd_base::alarms::{command_with_name, quoted};

use super::acl::topic_of;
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
                let Remedy { what, next } = self.add_rule_remedy(check);
                Remedy::new(
                    format!("{what} The `acl` of its login grants it only with `authz.trust_login = true`."),
                    next,
                )
            }
            Decision::Matched(whose, rule) => change_rule_remedy(client_id, identity, whose, rule.line()),
            Decision::Unmatched { .. } => self.add_rule_remedy(check),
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

    /// Where an operator would expect the rule for a client.
    fn rule_place<'a>(&'a self, identity: &'a Identity) -> RulePlace<'a> {
        let name = full_name_of(identity);
        let row = self.user_row(name).filter(|_| !identity.is_external() && !self.is_in_password_file(name));
        let groups: Vec<String> = match identity.external_login() {
            Some(statement) => statement.groups.clone(),
            None => {
                row.iter().flat_map(|row| &row.about).flat_map(|about| identities::groups(about).cloned()).collect()
            }
        };
        match self.permissions.backends().next() {
            _ if !groups.is_empty() => RulePlace::Groups(groups),
            Some(backend) => RulePlace::Backend(backend.section()),
            None if row.is_some() => RulePlace::NewGroup,
            None if self.acl.is_some() || self.user_db.is_none() => RulePlace::File,
            None if name.is_empty() => RulePlace::ClientId,
            None => RulePlace::UserName,
        }
    }

    /// The narrowest rule that allows a request at this place.
    fn rule_for(&self, check: &Check<'_>, place: &RulePlace<'_>) -> String {
        let (identity, mut buffer) = (check.identity, String::new());
        let action = self.action_for_rules(identity, check.action, &mut buffer).unwrap_or(check.action);
        let (verb, topic) = match action {
            Action::Publish(topic) => ("publish", mqtt::topic::parse_delayed(topic).map_or(topic, |it| it.1)),
            Action::Subscribe(_) | Action::Receive(_) => ("subscribe", topic_of(action)),
        };
        let who = match (place, identity.tenant(), identity.principal.name()) {
            (RulePlace::File, "", Some(user)) => format!("user {}", rule_word(user, "NAME")),
            (RulePlace::File, "", None) => format!("client {}", rule_word(check.client_id, "ID")),
            (RulePlace::File, tenant, _) => format!("tenant {}", rule_word(tenant, "NAME")),
            _ => "all".to_owned(),
        };
        format!("`allow {who} {verb} {}`", rule_word(topic, "TOPIC"))
    }

    /// Which rule to add, and where, for a log line.
    pub(super) fn missing_rule(&self, check: &Check<'_>) -> String {
        let place = self.rule_place(check.identity);
        let to = match &place {
            RulePlace::Backend(section) => return format!("allow it in `{section}`"),
            RulePlace::Groups(_) | RulePlace::NewGroup => "to a group of the user",
            RulePlace::File if self.acl.is_none() => {
                "to `auth.acl_file`, which then needs rules for all other clients too"
            }
            RulePlace::File => "to `auth.acl_file`",
            RulePlace::UserName => "with `brokerctl authz rules user`",
            RulePlace::ClientId => "with `brokerctl authz rules client`",
        };
        format!("add {} {to}", self.rule_for(check, &place))
    }

    fn add_rule_remedy(&self, check: &Check<'_>) -> Remedy {
        let (tenant, user) = split_tenant(full_name_of(check.identity));
        let place = self.rule_place(check.identity);
        let rule = self.rule_for(check, &place);
        match place {
            RulePlace::Backend(section) => Remedy::new(
                format!("No source allows it: allow it in `{section}`, then clear the cache."),
                "brokerctl authz cache-clean",
            ),
            RulePlace::Groups(groups) => {
                let of = if groups.len() == 1 { "its group" } else { "its groups" };
                let first = groups.first().map_or("", String::as_str);
                Remedy::new(
                    format!("No rule of {of} {} allows it: add {rule}. {GROUP_REPLACE_WARNING}", format_names(&groups)),
                    command_with_file(&with_tenant("brokerctl groups set", tenant), first),
                )
            }
            RulePlace::NewGroup => Remedy::new(
                format!("User `{user}` has no group: add it to one with the rule {rule}."),
                command("brokerctl users edit --group GROUP", tenant, user),
            ),
            RulePlace::File if self.acl.is_none() => Remedy::new(
                format!(
                    "No rule allows it: set `auth.acl_file` to a file with the rule {rule}, then reload. \
                     That file needs rules for all other clients too."
                ),
                "brokerctl conf reload",
            ),
            RulePlace::File => Remedy::new(
                format!("No rule allows it: add {rule} to `auth.acl_file`, then reload the file."),
                "brokerctl auth reload",
            ),
            RulePlace::UserName => Remedy::new(
                format!("No rule for the user name `{user}` allows it: add {rule}. {REPLACE_WARNING}"),
                command_with_file(&with_tenant("brokerctl authz rules user", tenant), user),
            ),
            RulePlace::ClientId => Remedy::new(
                format!("No rule for its client id or for all clients allows it: add {rule}. {REPLACE_WARNING}"),
                command_with_file("brokerctl authz rules client", check.client_id),
            ),
        }
    }
}

enum RulePlace<'a> {
    /// The section of an external source.
    Backend(&'a str),
    Groups(Vec<String>),
    /// The user is in the user database, and has no group.
    NewGroup,
    File,
    UserName,
    /// For anonymous clients only, because any client can choose an id.
    ClientId,
}

/// A client's text as one word of a rule. `otherwise` replaces a text that an operator should not paste.
fn rule_word(text: &str, otherwise: &str) -> String {
    const MAX_LEN: usize = 100;
    let is_plain = |c: char| c.is_alphanumeric() || "/+#$_-.@".contains(c);
    if text.is_empty() || text.len() > MAX_LEN || text.contains(['`', '%', '{']) || files::hidden(text).is_some() {
        otherwise.to_owned()
    } else if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        super::quoted_word(text)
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

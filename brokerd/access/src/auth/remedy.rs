//! Tells operators how to allow what a client tried. Each suggestion fits the configuration of this node.

use brokerd_base::alarms::{named, quoted};

use super::authorize::Decided;
use super::permissions::Answer;
use super::rights::Whose;
use super::{Action, Check, Identity, Known, Rules};
use crate::identities::{self, plain};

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
        _ if tenant.is_empty() => named(words, name, &otherwise),
        Some(tenant) => named(&format!("{words} --tenant {tenant}"), name, &otherwise),
        None => otherwise,
    }
}

fn parts(known: &str) -> (&str, &str) {
    known.split_once('\0').unwrap_or(("", known))
}

pub(super) fn list(names: &[String]) -> String {
    names.iter().map(|name| format!("`{}`", plain(name))).collect::<Vec<_>>().join(", ")
}

impl Rules {
    #[must_use]
    pub fn remedy(&self, client_id: &str, identity: &Identity, action: Action<'_>) -> Remedy {
        self.remedy_for(&Check::new(client_id, identity, action), Known::default())
    }

    #[must_use]
    pub fn remedy_for(&self, check: &Check<'_>, known: Known<'_>) -> Remedy {
        let Check { client_id, identity, action, .. } = *check;
        self.decide(check, known, |decided| match decided {
            Decided::External { source, answer: Answer::Failed(_) | Answer::Unclear(_), .. } => Remedy::new(
                format!("`{}` is failing: its alarm has the cause.", source.backend.section()),
                "brokerctl alarms list",
            ),
            Decided::External { source, .. } | Decided::Unknown(source, _) => Remedy::new(
                format!("`{}` denies it: allow it there, then clear the cache.", source.backend.section()),
                "brokerctl authz cache-clean",
            ),
            Decided::Unmatched { .. } if identity.exceeds_claim(client_id, action) => Remedy::new(
                "The `acl` of its token or of `auth.http` denies it, whatever the rules here allow: change it there.",
                named("brokerctl clients show", client_id, "brokerctl clients list"),
            ),
            Decided::Unmatched { .. } if identity.claim(client_id, action) == Some(true) => {
                let Remedy { what, next } = self.new_rule(client_id, identity);
                Remedy::new(
                    format!("{what} The `acl` of its login grants it only with `authz.trust_login = true`."),
                    next,
                )
            }
            Decided::By(whose, rule) => self.other_rule(client_id, identity, whose, rule.line()),
            Decided::Unmatched { .. } => self.new_rule(client_id, identity),
            Decided::System | Decided::Free | Decided::Login => Remedy::new(
                "Only the broker may publish below `$SYS` and `$presence`, or use `$rule`: change the client.",
                named("brokerctl clients show", client_id, "brokerctl clients list"),
            ),
        })
    }

    fn other_rule(&self, client_id: &str, identity: &Identity, whose: Option<&Whose>, number: u32) -> Remedy {
        let (tenant, user) = parts(known(identity));
        match whose {
            None => Remedy::new(
                // Without the line, later rules might allow much more than this request.
                format!(
                    "Line {number} of `auth.acl_file` denies it: add an `allow` rule above that line, then reload the file."
                ),
                "brokerctl auth reload",
            ),
            Some(Whose::Client) => Remedy::new(
                format!("Rule {number} of its client id denies it: change the rules of the client id. {REPLACES}"),
                with_file("brokerctl authz rules client", client_id),
            ),
            Some(Whose::UserName) => Remedy::new(
                format!(
                    "Rule {number} of the user name `{user}` denies it: change the rules of the user name. {REPLACES}"
                ),
                with_file(&of_tenant("brokerctl authz rules user", tenant), user),
            ),
            Some(Whose::Everybody) => {
                Remedy::new(format!("Rule {number} for all clients denies it: change those rules. {REPLACES}"), ALL)
            }
            Some(Whose::Group(group)) => Remedy::new(
                format!("Rule {number} of group `{group}` denies it: change the rules of the group. {REPLACES_GROUP}"),
                with_file(&of_tenant("brokerctl groups set", tenant), group),
            ),
            Some(Whose::Own) => Remedy::new(
                format!(
                    "Rule {number} of user `{user}` denies it: change the rules of the user. {REPLACES} \
                     `users show` lists them."
                ),
                with_file(&of_tenant("brokerctl users rules", tenant), user),
            ),
        }
    }

    fn new_rule(&self, client_id: &str, identity: &Identity) -> Remedy {
        let name = known(identity);
        let (tenant, user) = parts(name);
        let row = self.table.as_ref().filter(|_| !name.is_empty()).and_then(|table| table.rows.identity(name));
        let statement = identity.proof.as_ref().and_then(|proof| proof.statement.as_ref());
        let groups: Vec<String> = match (statement, &row) {
            (Some(statement), _) => statement.groups.clone(),
            (None, Some(row)) if !self.is_in_file(name) => {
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
                format!("No rule of {of} {} allows it: add one. {REPLACES_GROUP}", list(&groups)),
                with_file(&of_tenant("brokerctl groups set", tenant), first),
            );
        }
        if statement.is_none() && row.is_some() && !self.is_in_file(name) {
            return Remedy::new(
                format!("User `{user}` has no group: add it to one."),
                command("brokerctl users edit --group GROUP", tenant, user),
            );
        }
        if self.acl.is_none() && self.table.is_none() {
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
            format!("No rule for its client id or for all clients allows it: add one. {REPLACES}"),
            with_file("brokerctl authz rules client", client_id),
        )
    }
}

const REPLACES: &str = "FILE replaces all these rules, so it must contain those that are to stay.";
const REPLACES_GROUP: &str = "The command replaces all rules, the label and the rates of the group, for all its members. \
                              `groups show` lists the rules that FILE must keep.";
const ALL: &str = "brokerctl authz rules all FILE";

fn known(identity: &Identity) -> &str {
    identity.principal.full_name().unwrap_or_default()
}

pub(super) fn of_tenant(words: &str, tenant: &str) -> String {
    match quoted(tenant).filter(|_| !tenant.is_empty()) {
        Some(tenant) => format!("{words} --tenant {tenant}"),
        None => words.to_owned(),
    }
}

fn with_file(words: &str, name: &str) -> String {
    named(words, name, &format!("{words} NAME")) + " FILE"
}

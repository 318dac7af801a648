//! Translates the rules of mosquitto's roles into rules of groups. Mosquitto checks a subscription as a whole against
//! some rules, and each message it sends against others. Here, both are checked on SUBSCRIBE.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use super::file::{Acl, DefaultAclAccess, File, Role};
use files::words::quoted;

pub(super) struct Rules<'f> {
    file: &'f File,
    /// Whether a rule restricts what clients receive.
    limits_receiving: bool,
    /// Whether mosquitto 2.1 wrote the file. That version replaces `%u` and `%c` with names.
    has_placeholders: bool,
    /// First levels of topics that `#` does not match.
    dollar_levels: BTreeSet<&'f str>,
    /// Number of rules left out because they mean `%u` or `%c` literally.
    pub(super) skipped: usize,
    /// Roles whose rules for shared subscriptions now allow less.
    narrowed: BTreeSet<String>,
}

impl<'f> Rules<'f> {
    pub(super) fn new(file: &'f File) -> Self {
        let acls = || file.roles.iter().flat_map(|role| &role.acls);
        let first = acls().filter_map(|acl| acl.topic.split('/').next()).filter(|level| level.starts_with('$'));
        Self {
            file,
            limits_receiving: !file.access.receive
                || acls().any(|acl| has_kind(acl, "publishclientreceive") && !acl.allow),
            has_placeholders: file.clients.iter().any(|client| !client.encoded_password.is_empty())
                || file.roles.iter().any(|role| role.allowwildcardsubs.is_some()),
            dollar_levels: first.filter(|level| *level != "$share").chain(["$CONTROL", "$SYS"]).collect(),
            skipped: 0,
            narrowed: BTreeSet::new(),
        }
    }

    /// The rules by descending priority. Literal filters of subscriptions come before all patterns.
    pub(super) fn for_role(&mut self, role: &Role) -> Result<Vec<String>, String> {
        let mut lines = Vec::new();
        if role.allowwildcardsubs == Some(false) {
            lines.push(format!("deny all subscribe-wildcards {}", self.covering_filters(true)));
        }
        // If two rules contradict each other, deny: mosquitto's choice depends on its version.
        let denials = role.acls.iter().filter(|acl| !acl.allow);
        let denied: HashSet<_> = denials.map(|acl| (acl.kind.to_ascii_lowercase(), &acl.topic)).collect();
        let mut acls: Vec<&Acl> = role.acls.iter().filter(|acl| !acl.topic.is_empty()).collect();
        acls.sort_by_key(|acl| (!has_kind(acl, "subscribeliteral"), Reverse(acl.priority)));
        for acl in acls {
            let kind = acl.kind.to_ascii_lowercase();
            let (topic, allows) = (&acl.topic, !denied.contains(&(kind.clone(), &acl.topic)));
            let is_literal = kind == "subscribeliteral";
            let action = match &*kind {
                "publishclientsend" => "publish",
                "publishclientreceive" if self.limits_receiving => "receive",
                "subscribeliteral" if topic.contains(['+', '#']) => "subscribe-exactly",
                "subscribeliteral" | "subscribepattern" if allows => "subscribe",
                "subscribeliteral" | "subscribepattern" => "subscribe-within",
                "publishclientreceive" | "unsubscribeliteral" | "unsubscribepattern" => continue,
                _ => return Err(format!("`{}` is an unknown `acltype`", acl.kind)),
            };
            if let Some(rest) = topic.strip_prefix("$share/") {
                lines.extend(self.shared_subscription_rule(role, rest, allows, action));
                continue;
            }
            let has_names = topic.split('/').any(|level| matches!(level, "%u" | "%c"));
            if allows && has_names && (is_literal || !self.has_placeholders) {
                self.skipped += 1;
                continue;
            }
            lines.push(format!("{} all {action} {}", verdict(allows), quoted(topic)));
        }
        Ok(lines)
    }

    /// A rule for `$share/REST`. brokerd's rules cannot name the group of a shared subscription.
    fn shared_subscription_rule(&mut self, role: &Role, rest: &str, allows: bool, action: &str) -> Option<String> {
        if !action.starts_with("subscribe") {
            return None; // no rule of the import allows a topic below `$share`
        }
        let filter = rest.split_once('/').map_or("#", |(_, filter)| filter);
        if allows || !matches!(rest, "#" | "+/#") {
            self.narrowed.insert(format!("`{}`", role.name));
        }
        let filters = if filter == "#" { self.covering_filters(true) } else { quoted(filter) };
        (!allows).then(|| format!("deny all subscribe-shared {filters}"))
    }

    /// Rules for requests that no role decides. They also precede this broker's rules for all clients.
    pub(super) fn defaults(&self) -> Vec<String> {
        let DefaultAclAccess { publish, receive, subscribe, .. } = self.file.access;
        let rule = |allows, action| format!("{} all {action} {}", verdict(allows), self.covering_filters(!allows));
        let received = (!receive).then(|| rule(false, "receive"));
        [rule(publish, "publish"), rule(subscribe, "subscribe")].into_iter().chain(received).collect()
    }

    /// Filters that together match all topics. Only a rule of its own may allow `$CONTROL`.
    fn covering_filters(&self, with_control: bool) -> String {
        let systems = self.dollar_levels.iter().filter(|level| with_control || **level != "$CONTROL");
        systems.fold("#".to_owned(), |all, level| format!("{all} {}", quoted(&format!("{level}/#"))))
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let (file, mut notes) = (self.file, Vec::new());
        let with = |is_meant: &dyn Fn(&Acl) -> bool| {
            let roles = file.roles.iter().filter(|role| role.acls.iter().any(is_meant));
            let names: Vec<String> = roles.map(|role| format!("`{}`", role.name)).collect();
            if names.is_empty() { "`defaultACLAccess`".to_owned() } else { names.join(", ") }
        };
        if self.limits_receiving {
            notes.push(format!(
                "publishClientReceive ({}): mosquitto drops single messages that a client may not receive. Here its \
                 subscription is refused if it matches any such topic: let it subscribe only to what it may receive",
                with(&|acl| has_kind(acl, "publishclientreceive"))
            ));
        }
        let ends = |acl: &Acl| !acl.allow && acl.kind.to_ascii_lowercase().starts_with("unsubscribe");
        if !file.access.unsubscribe || file.roles.iter().any(|role| role.acls.iter().any(ends)) {
            notes.push(format!("unsubscribe ({}): here every client may unsubscribe", with(&ends)));
        }
        if let Some(group) = &file.anonymous {
            notes.push(format!(
                "anonymousGroup `{group}` was left out: clients without a user name have no group. \
                 `brokerctl authz rules all` sets rules for all clients"
            ));
        }
        if !self.narrowed.is_empty() {
            notes.push(format!(
                "$share ({}): rules here cannot name the group of a shared subscription. Denials apply to all groups, \
                 and rules that allow were left out",
                Vec::from_iter(self.narrowed.iter().cloned()).join(", ")
            ));
        }
        if self.skipped > 0 {
            notes.push(format!(
                "{} rules with `%u` or `%c` were left out: mosquitto 2.0 takes these literally, so they matched nobody",
                self.skipped
            ));
        }
        notes
    }
}

fn has_kind(acl: &Acl, kind: &str) -> bool {
    acl.kind.eq_ignore_ascii_case(kind)
}

const fn verdict(allows: bool) -> &'static str {
    if allows { "allow" } else { "deny" }
}

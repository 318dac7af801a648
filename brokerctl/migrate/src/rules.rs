//! Writes the rules of mosquitto in brokerd's format, where the first matching rule decides.
//!
//! mosquitto checks the rules of the client's user first, or those for clients without a user name, and then the
//! patterns. In each group, a `deny` comes first.

use std::collections::BTreeSet;

use super::acl::{Access, Acl, Rule};
use super::filter::{allow_filter, deny_filter, is_shared, system_level};
use super::report::Report;
use files::words::quoted;

/// brokerd reads files of up to 16 MiB.
const MAX_RULES: usize = 150_000;

const HEADER: &str = "# Rules from mosquitto. The first matching rule decides. If none matches, access is denied.\n";

#[derive(Debug, Default)]
struct AclText {
    text: String,
    count: usize,
}

impl AclText {
    fn add(&mut self, line: &str) {
        self.text += line;
        self.text.push('\n');
        self.count += 1;
    }

    /// Writes the rules for `who`, with the denials first.
    fn add_all(&mut self, who: &str, rules: &[Rule]) {
        for rule in rules.iter().filter(|rule| rule.access == Access::Deny && !is_shared(&rule.topic)) {
            self.add(&format!("deny {who} all {}", quoted(&deny_filter(&rule.topic))));
        }
        for rule in rules {
            let Some(filter) = allow_filter(&rule.topic, rule.is_pattern) else { continue };
            let action = match rule.access {
                Access::Deny => continue,
                Access::Read => "subscribe",
                Access::ReadWrite => "all",
                Access::Write => "publish",
            };
            self.add(&format!("allow {who} {action} {}", quoted(&filter)));
        }
    }
}

/// Returns the text of the ACL file, and the number of rules. `users` are those of the password file.
pub(super) fn write(acl: &Acl, users: &[String], has_anonymous: bool, report: &mut Report) -> (String, usize) {
    let every_rule = acl.users.iter().flat_map(|(_, rules)| rules).chain(&acl.patterns).chain(&acl.anonymous);
    every_rule.for_each(|rule| report_changes(rule, report));
    let mut lines = AclText { text: HEADER.into(), count: 0 };
    for (name, rules) in &acl.users {
        lines.add_all(&format!("user {}", quoted(name)), rules);
    }
    let grants = || acl.patterns.iter().filter(|rule| rule.access != Access::Deny);
    if grants().next().is_some() {
        lines.text += "\n# mosquitto applies no patterns to client ids and user names that contain + or #.\n";
        for who in ["client-containing", "user-containing"] {
            lines.add(&format!("deny {who} \"+#\" all {}", covering_filters(grants())));
        }
    }
    let named: BTreeSet<&str> = users.iter().chain(acl.users.iter().map(|(name, _)| name)).map(|it| &**it).collect();
    let fits = named.len().saturating_mul(acl.patterns.len() + 1) <= MAX_RULES;
    if !acl.anonymous.is_empty() && has_anonymous && fits {
        lines.text += "\n# The rules below the next comment are only for clients without a user name. If you add a\n\
                       # user, add `deny user NAME all #` for it here.\n";
        if let Some(pattern) = grants().next() {
            let why = "in brokerd, a client id with `+` or `#` also loses the rules for clients without a user name";
            report.note(&pattern.place, why);
        }
        let rest = covering_filters(acl.anonymous.iter().chain(&acl.patterns));
        for name in &named {
            let who = format!("user {}", quoted(name));
            lines.add_all(&who, &acl.patterns);
            lines.add(&format!("deny {who} all {rest}"));
        }
        lines.text += "\n# Clients without a user name.\n";
        lines.add_all("all", &acl.anonymous);
    } else {
        let why = if has_anonymous { "there are too many users for this rule" } else { "no such client may connect" };
        for rule in &acl.anonymous {
            let why = format!("this rule for clients without a user name was left out, because {why}");
            if has_anonymous { report.warn(&rule.place, why) } else { report.note(&rule.place, why) }
        }
    }
    lines.add_all("all", &acl.patterns);
    (lines.text, lines.count)
}

/// Filters that together match all topics of these rules.
fn covering_filters<'r>(rules: impl Iterator<Item = &'r Rule>) -> String {
    let systems: BTreeSet<&str> = rules.filter_map(|rule| system_level(&rule.topic)).collect();
    systems.iter().fold("#".to_owned(), |all, level| format!("{all} {}", quoted(&format!("{level}/#"))))
}

fn report_changes(rule: &Rule, report: &mut Report) {
    let is_denial = rule.access == Access::Deny;
    if is_shared(&rule.topic) {
        report.warn(&rule.place, "brokerd checks shared subscriptions without `$share/GROUP/` or `$queue/`");
    } else if is_denial && deny_filter(&rule.topic) != rule.topic {
        let why = "brokerd cannot deny this placeholder alone. It denies everything from this level on";
        report.warn(&rule.place, why);
    } else if !is_denial && allow_filter(&rule.topic, rule.is_pattern).is_none() {
        let why = "brokerd reads `%c` and `%u` only in patterns and as whole levels. This rule was left out";
        report.warn(&rule.place, why);
    } else if matches!(rule.access, Access::Write | Access::ReadWrite) && rule.topic.starts_with("$SYS") {
        report.warn(&rule.place, "only brokerd publishes to $SYS");
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const FILE: &str = "topic read news/#\ntopic read $SYS/#\nuser ann\ntopic readwrite a/#\ntopic deny a/secret\n\
                        pattern write u/%u/#\npattern deny u/x";

    fn rules(users: &[&str], has_anonymous: bool) -> (Vec<String>, Report) {
        let users: Vec<String> = users.iter().map(|&name| name.into()).collect();
        let mut report = Report::default();
        let (text, count) = write(&Acl::parse(FILE, "acl").unwrap(), &users, has_anonymous, &mut report);
        let lines: Vec<String> = files::lines(&text).map(|(_, line)| line.to_owned()).collect();
        assert_eq!(lines.len(), count);
        (lines, report)
    }

    #[test]
    fn denials_come_first_and_patterns_last() {
        let (lines, report) = rules(&["ann", "b+b"], false);
        let expected = [
            "deny user \"ann\" all \"a/secret\"",
            "allow user \"ann\" all \"a/#\"",
            "deny client-containing \"+#\" all #",
            "deny user-containing \"+#\" all #",
            "deny all all \"u/x\"",
            "allow all publish \"u/%u/#\"",
        ];
        assert_eq!(lines, expected);
        assert_eq!((report.lost.len(), report.notes.len()), (0, 2), "{report:?}");
    }

    #[test]
    fn users_do_not_inherit_anonymous_rules() {
        let (lines, report) = rules(&["bob"], true);
        let expected = [
            "deny user \"bob\" all \"u/x\"",
            "allow user \"bob\" publish \"u/%u/#\"",
            "deny user \"bob\" all # \"$SYS/#\"",
            "allow all subscribe \"news/#\"",
            "allow all subscribe \"$SYS/#\"",
            "deny all all \"u/x\"",
            "allow all publish \"u/%u/#\"",
        ];
        assert_eq!(lines[7..], expected);
        assert!(report.lost.is_empty(), "{report:?}");
    }
}

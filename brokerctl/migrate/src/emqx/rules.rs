//! Translates the rules of EMQX's `acl.conf`. Both brokers apply the first matching rule. Where brokerd cannot express a
//! rule, it allows less or denies more.

use std::collections::BTreeSet;

use super::super::filter::{allow_filter, deny_filter, is_shared, system_level};
use super::super::mountpoint::attribute_name;
use super::super::report::{Location, Remark, Report};
use super::name_patterns::NamePatterns;
use super::subjects::{CLAIMED_NAME, InstallationFacts, NameUse, is_loopback, subjects};
use super::term::{Term, atom, parse};
use files::words::quoted;

/// brokerd reads an ACL file of up to 16 MiB.
pub(super) const MAX_RULES: usize = 100_000;
/// brokerd has no index for rules that select clients by an attribute.
const MAX_RULES_WITH_CLAIMED_NAMES: usize = 1_000;
const SYSTEM_TOPICS_NOTE: &str = "EMQX may also allow topics that begin with `$` here. In brokerd, a wildcard does not match them. \
                             If clients use `$aws/...`, add a rule such as `allow all all $aws/#` at this place of the new \
                             acl.conf, and add `$aws/#` to the earlier rules that deny `#`";
const LOOPBACK_NOTE: &str = "the loopback address in this rule is left out. It stood for the clients inside EMQX's container, \
                             but on a host it stands for all local clients. To allow those, add a rule with `ip 127.0.0.1`";

/// What happens if no rule matches.
pub(super) enum NoMatchPolicy {
    Allowed(Location),
    Denied,
    /// Neither `no_match` nor the version is known.
    Unknown(Location),
    /// Later rules decide, but they cannot be read.
    Unreadable(Remark),
}

/// The rules of one source.
pub(super) type Terms = Vec<(Location, Term)>;

pub(super) fn parse_file(text: &str, file: &str) -> Result<Terms, Remark> {
    let place = |line| Location { file: file.to_owned(), line };
    let why = "this is not a rule of EMQX, so brokerd denies everything";
    let terms = parse(text).map_err(|line| Remark::at(&place(line), why))?;
    Ok(terms.into_iter().map(|(line, term)| (place(line), term)).collect())
}

/// The first levels that begin with `$` and occur in the rules, and `$SYS`.
pub(super) fn dollar_levels<'t>(rules: impl Iterator<Item = &'t Term>) -> BTreeSet<String> {
    let topics = rules.filter_map(|term| Rule::new(term)?.topics).flatten();
    let levels = topics.filter_map(|it| system_level(topic(it)?.0));
    levels.chain(["$SYS"]).map(str::to_owned).collect()
}

pub(super) struct Rules {
    facts: InstallationFacts,
    patterns: NamePatterns,
    /// The first levels that begin with `$` and occur in the rules.
    pub(super) dollar_levels: BTreeSet<String>,
    lines: Vec<String>,
    /// Whether a rule denies all publishing, and all subscribing, to everybody. Later rules for that action are left
    /// out: they would have no effect, until somebody deletes the denial.
    is_closed: [bool; 2],
    /// Whether a rule allows or denies all publishing, and all subscribing, to everybody.
    is_decided: [bool; 2],
    /// The rules that deny a filter with a wildcard at its beginning. In brokerd, they miss most topics that begin with
    /// `$`, so they rely on the denial at the end of the file.
    pub(super) wide_denials: Vec<Location>,
}

impl Rules {
    /// Needs the rules of all sources, because an early denial of `#` must cover the `$` topics of later rules.
    pub(super) fn new<'t>(mut facts: InstallationFacts, sources: impl Iterator<Item = &'t Terms> + Clone) -> Self {
        let terms = sources.flatten().map(|(_, term)| term);
        facts.has_claimed_names &= terms.clone().count() <= MAX_RULES_WITH_CLAIMED_NAMES;
        Self { patterns: NamePatterns::collect(terms.clone()), ..Self::with_dollar_levels(facts, dollar_levels(terms)) }
    }

    fn with_dollar_levels(facts: InstallationFacts, dollar_levels: BTreeSet<String>) -> Self {
        let (patterns, lines, is_closed, is_decided, wide_denials) = Default::default();
        Self { facts, patterns, dollar_levels, lines, is_closed, is_decided, wide_denials }
    }

    /// Translates a list that other rules follow. Returns its lines, and whether they mean exactly the same.
    pub(super) fn translate_list(
        facts: InstallationFacts,
        dollar_levels: BTreeSet<String>,
        list: Vec<Term>,
    ) -> (Vec<String>, bool) {
        let (mut rules, mut report) = (Self::with_dollar_levels(facts, dollar_levels), Report::default());
        let terms = list.into_iter().map(|term| (Location::default(), term)).collect();
        if let Err(unknown) = rules.add(terms, &mut report) {
            rules.finish(NoMatchPolicy::Unreadable(unknown), &mut report);
        }
        (rules.lines, report.lost.is_empty())
    }

    /// Translates the rules of a source. After a rule that is not known, all others are left out.
    pub(super) fn add(&mut self, terms: Terms, report: &mut Report) -> Result<(), Remark> {
        for (place, term) in terms {
            if self.denies_everything() {
                break;
            }
            let Some(rule) = Rule::new(&term) else {
                let why = "brokerd does not know this rule, so it denies everything from here on";
                return Err(Remark::at(&place, why));
            };
            let start = self.lines.len();
            if !self.deny_unsafe_placeholders(&rule) {
                let why = "EMQX's hardened profile denies a request here if the value of a placeholder contains `/`, `+` \
                           or `#`. brokerd cannot express this exactly, so it denies more";
                report.warn(&place, why);
            }
            self.record_catch_alls(start);
            let start = self.lines.len();
            // Nobody has chosen the stock rule, and without a login any client could use it.
            let is_left_out = self.facts.has_claimed_names && is_stock_dashboard_rule(&term);
            let is_exact = !is_left_out && self.translate(&rule);
            if !is_exact && is_stock_dashboard_rule(&term) {
                report.note(&place, "EMQX's rule for the user `dashboard` is left out: no login proves that name");
            } else if !is_exact {
                let result = if rule.allows { "Parts of it were left out" } else { "It now denies more" };
                report.warn(&place, format!("brokerd cannot express this rule exactly{}. {result}", self.hint(&term)));
            }
            if rule.allows && self.facts.is_in_container && rule.who.any(&is_loopback) {
                report.note(&place, LOOPBACK_NOTE);
            }
            self.record_catch_alls(start);
            if rule.allows && rule.has_leading_wildcard() && self.lines.len() > start {
                report.note(&place, SYSTEM_TOPICS_NOTE);
            } else if rule.has_leading_wildcard() && self.lines.len() > start {
                self.wide_denials.push(place);
            }
        }
        self.lines.dedup();
        Ok(())
    }

    pub(super) fn denies_everything(&self) -> bool {
        self.is_closed == [true; 2]
    }

    /// Whether the rules leave no request to `no_match`.
    fn decides_everything(&self) -> bool {
        self.is_decided == [true; 2]
    }

    /// Adds the last line, which decides all other requests.
    pub(super) fn finish(&mut self, rest: NoMatchPolicy, report: &mut Report) {
        let last = match (&rest, self.is_closed) {
            (NoMatchPolicy::Allowed(_), [false, false]) => "allow all all",
            (NoMatchPolicy::Allowed(_), [false, true]) => "allow all publish",
            (NoMatchPolicy::Allowed(_), [true, false]) => "allow all subscribe",
            _ => "deny all all",
        };
        match rest {
            NoMatchPolicy::Allowed(place) if !self.decides_everything() => report.note(&place, SYSTEM_TOPICS_NOTE),
            rest => self.report_denial(rest, report),
        }
        self.lines.push(format!("{last} {}", self.with_dollar_filters("#")));
        self.lines.dedup();
    }

    /// Reports why brokerd denies what no rule decides, if EMQX might allow it.
    pub(super) fn report_denial(&self, rest: NoMatchPolicy, report: &mut Report) {
        match rest {
            NoMatchPolicy::Unknown(place) if !self.decides_everything() => {
                let why = "`authorization.no_match` is not set. Its default is `allow` in EMQX 5 and `deny` in EMQX 6, so \
                           brokerd denies what no rule allows. For EMQX 5, repeat the command with --emqx-version 5";
                report.warn(&place, why);
            }
            NoMatchPolicy::Unreadable(remark) => report.lost.push(remark),
            _ => {}
        }
    }

    /// Records the actions that the lines from `start` on decide for all clients and topics.
    fn record_catch_alls(&mut self, start: usize) {
        for (at, actions) in [&["publish"][..], &["subscribe", "subscribe-within"]].into_iter().enumerate() {
            let is_for_all = |verdict: &str| {
                let starts = actions.iter().map(|action| format!("{verdict} all {action} \"#\""));
                starts.into_iter().any(|it| self.lines[start..].iter().any(|line| line.starts_with(&it)))
            };
            self.is_closed[at] |= is_for_all("deny");
            self.is_decided[at] |= is_for_all("deny") || is_for_all("allow");
        }
    }

    pub(super) fn name_use(&self) -> NameUse {
        let of_line = |line: &String| match line {
            _ if line.starts_with("deny user") || line.contains("%u") => NameUse::Decisive,
            _ if line.starts_with("allow user") => NameUse::Grants,
            _ => NameUse::Nothing,
        };
        self.lines.iter().map(of_line).max().unwrap_or(NameUse::Nothing)
    }

    pub(super) fn uses_claimed_names(&self) -> bool {
        self.facts.has_claimed_names && self.lines.iter().any(|line| line.contains(CLAIMED_NAME))
    }

    pub(super) fn uses_client_ids(&self) -> bool {
        self.lines
            .iter()
            .any(|line| matches!(line.split(' ').nth(1), Some("client" | "client-matching")) || line.contains("%c"))
    }

    /// The addresses and networks that rules select clients by.
    pub(super) fn networks(&self) -> impl Iterator<Item = &str> {
        let rules = self.lines.iter().filter_map(|line| line.split_once(' ')?.1.strip_prefix("ip "));
        rules.filter_map(|rule| rule.split(' ').next())
    }

    /// The text of the ACL file, and the number of rules.
    pub(super) fn acl_file_text(&self) -> (String, usize) {
        let head = "# Rules from EMQX. The first matching rule decides. If none matches, access is denied.\n";
        (self.lines.iter().fold(head.to_owned(), |text, line| text + line + "\n"), self.lines.len())
    }

    fn hint(&self, term: &Term) -> &'static str {
        let is_about_users = term.any(&|term| match term {
            Term::Atom(name) => name == "user" || name == "username",
            Term::Text(text) => text.contains("${username}"),
            _ => false,
        });
        if is_about_users && self.facts.has_tenants {
            ": its ACL file cannot name the users of tenants"
        } else if is_about_users && !self.facts.has_user_names && !self.facts.has_claimed_names {
            ": it knows only user names that a password proves"
        } else {
            ""
        }
    }

    /// In EMQX's rules, a wildcard also matches a first level that begins with `$`.
    fn with_dollar_filters(&self, filter: &str) -> String {
        let rest = if filter == "#" { Some("/#") } else { filter.strip_prefix('+') };
        let others =
            rest.into_iter().flat_map(|rest| self.dollar_levels.iter().map(move |level| format!("{level}{rest}")));
        others.fold(quoted(filter), |all, other| format!("{all} {}", quoted(&other)))
    }

    /// Those of a rule's actions that can still be reached.
    fn reachable_actions(&self, actions: Option<(bool, bool)>) -> (bool, bool) {
        let (publishes, subscribes) = actions.unwrap_or((true, true));
        (publishes && !self.is_closed[0], subscribes && !self.is_closed[1])
    }

    /// The hardened profile denies a request at a rule whose placeholder has a value with `/`, `+` or `#`. brokerd would
    /// skip the rule, so this adds denials before it. Returns whether they mean exactly the same.
    fn deny_unsafe_placeholders(&mut self, rule: &Rule<'_>) -> bool {
        let topics = rule.topics.unwrap_or_default().iter().filter_map(topic);
        let patterns = topics.filter(|(_, is_literal)| self.facts.is_hardened && !is_literal);
        let names: BTreeSet<_> =
            patterns.flat_map(|(text, _)| text.split("${").skip(1)).map(|it| it.split('}').next()).collect();
        let (of_rule, is_exact) = subjects(rule.who, false, self.facts, &self.patterns);
        if names.is_empty() || of_rule.is_empty() {
            return true;
        }
        let containing = |name: Option<&str>| match name? {
            "clientid" => Some("client-containing \"/+#\"".to_owned()),
            "username" if self.facts.has_user_names => Some("user-containing \"/+#\"".to_owned()),
            _ => None,
        };
        let known: Option<Vec<_>> = names.into_iter().map(containing).collect();
        let is_exact = is_exact && known.is_some() && of_rule == ["all"];
        let ((publishes, subscribes), filters) =
            (self.reachable_actions(rule.actions().0), self.with_dollar_filters("#"));
        for who in known.unwrap_or(of_rule) {
            self.lines.extend(publishes.then(|| format!("deny {who} publish {filters}")));
            self.lines.extend(subscribes.then(|| format!("deny {who} subscribe {filters}")));
        }
        is_exact
    }

    /// Adds the lines for a rule. Returns whether they mean exactly the same.
    fn translate(&mut self, rule: &Rule<'_>) -> bool {
        let (subjects, mut is_exact) = subjects(rule.who, rule.allows, self.facts, &self.patterns);
        let (known, has_details) = rule.actions();
        if has_details || known.is_none() {
            if rule.allows {
                return false;
            }
            is_exact = false;
        }
        let (publishes, subscribes) = self.reachable_actions(known);
        let mut filters = Vec::new();
        for topic in rule.topics.unwrap_or(&[Term::Atom("all".into())]) {
            let (publish, subscribe, is_same) =
                if rule.allows { self.allow_filters(topic) } else { self.deny_filters(topic, subscribes) };
            filters.extend(publish.filter(|_| publishes).map(|filter| ("publish", filter)));
            filters.extend(subscribe.filter(|_| subscribes));
            is_exact &= is_same;
        }
        let verdict = if rule.allows { "allow" } else { "deny" };
        for who in subjects {
            self.lines.extend(filters.iter().map(|(action, filter)| format!("{verdict} {who} {action} {filter}")));
        }
        is_exact
    }

    fn allow_filters(&self, term: &Term) -> Filters {
        if atom(term) == Some("all") {
            let filters = if self.facts.all_has_dollar_topics { self.with_dollar_filters("#") } else { quoted("#") };
            return (Some(filters.clone()), Some(("subscribe", filters)), true);
        }
        // `%c` and `%u` are plain text in EMQX 5, and so are placeholders after `eq`.
        let Some((text, is_literal)) = topic(term) else { return (None, None, false) };
        // Both brokers check a shared subscription by its filter, so this grants nothing in EMQX either.
        if is_shared(text) {
            return (None, None, true);
        }
        let pattern = text.replace("${clientid}", "%c");
        let pattern = if self.facts.has_user_names {
            pattern.replace("${username}", "%u")
        } else if self.facts.has_claimed_names {
            pattern.replace("${username}", &format!("${{client_attrs.{CLAIMED_NAME}}}"))
        } else {
            pattern
        };
        let is_pattern = !is_literal && !text.contains('%');
        let is_attribute =
            |level: &str| level.strip_prefix("${").and_then(|it| attribute_name(it.strip_suffix('}')?)).is_some();
        let levels: Vec<_> = pattern.split('/').map(|level| if is_attribute(level) { "%c" } else { level }).collect();
        let filter = allow_filter(&levels.join("/"), is_pattern).map(|_| pattern);
        let Some(filter) = filter.filter(|it| mqtt::topic::valid_filter(it)) else { return (None, None, false) };
        let publish = (!is_literal || !filter.contains(['+', '#'])).then(|| quoted(&filter));
        (publish, Some((if is_literal { "subscribe-exactly" } else { "subscribe" }, quoted(&filter))), true)
    }

    fn deny_filters(&self, term: &Term, subscribes: bool) -> Filters {
        let (text, is_literal) = topic(term).unwrap_or(("#", false));
        let filter = Some(deny_filter(without_prefix(text))).filter(|it| mqtt::topic::valid_filter(it));
        let filter = filter.unwrap_or_else(|| "#".into());
        let is_same = filter == text && (topic(term).is_some() || atom(term) == Some("all"));
        if is_same && is_literal {
            let publish = (!filter.contains(['+', '#'])).then(|| quoted(&filter));
            return (publish, Some(("subscribe-exactly", quoted(&filter))), true);
        }
        // EMQX compares a subscription like a topic, so its `+` also matches `#`. `subscribe` covers that and more.
        let is_within = is_same && !filter.contains('+');
        let action = if is_within { "subscribe-within" } else { "subscribe" };
        let filters = self.with_dollar_filters(&filter);
        (Some(filters.clone()), Some((action, filters)), is_within || is_same && !subscribes)
    }
}

/// The first rule of the `acl.conf` that comes with EMQX.
fn is_stock_dashboard_rule(term: &Term) -> bool {
    const STOCK: &str = r#"{allow, {username, {re, "^dashboard$"}}, subscribe, ["$SYS/#"]}."#;
    parse(STOCK).is_ok_and(|stock| stock.iter().any(|(_, rule)| rule == term))
}

/// The filters for publishing, the action and filters for subscribing, and whether they are exact.
type Filters = (Option<String>, Option<(&'static str, String)>, bool);

/// A topic of a rule, and whether it is compared literally.
fn topic(term: &Term) -> Option<(&str, bool)> {
    match term {
        Term::Text(text) => Some(text.strip_prefix("eq ").map_or((text, false), |text| (text, true))),
        Term::Tuple(parts) => match &parts[..] {
            [Term::Atom(eq), Term::Text(text)] if eq == "eq" => Some((text, true)),
            _ => None,
        },
        _ => None,
    }
}

/// brokerd checks shared and exclusive subscriptions by their filter.
fn without_prefix(topic: &str) -> &str {
    match topic.split_once('/') {
        Some(("$share", rest)) => rest.split_once('/').map_or("#", |(_, filter)| filter),
        Some(("$queue" | "$exclusive", filter)) => filter,
        _ => topic,
    }
}

struct Rule<'t> {
    allows: bool,
    who: &'t Term,
    action: &'t Term,
    /// `None` stands for all topics.
    topics: Option<&'t [Term]>,
}

impl<'t> Rule<'t> {
    fn new(term: &'t Term) -> Option<Self> {
        const ALL: &Term = &Term::Atom(String::new());
        let Term::Tuple(parts) = term else { return None };
        let (allows, who, action, topics) = match &parts[..] {
            [allows, who] => (allows, who, ALL, None),
            [allows, who, action, Term::List(topics)] => (allows, who, action, Some(&topics[..])),
            [allows, who, action, topic] => (allows, who, action, Some(std::slice::from_ref(topic))),
            _ => return None,
        };
        let allows = match atom(allows)? {
            "allow" => true,
            "deny" => false,
            _ => return None,
        };
        Some(Self { allows, who, action, topics })
    }

    /// Whether the rule is about publishing and about subscribing, and whether it has further conditions.
    fn actions(&self) -> (Option<(bool, bool)>, bool) {
        let (action, has_details) = match self.action {
            Term::Tuple(parts) => (parts.first().and_then(atom), parts.get(1..) != Some(&[Term::List(Vec::new())])),
            action => (atom(action), false),
        };
        let known = match action {
            Some("publish") => Some((true, false)),
            Some("subscribe") => Some((false, true)),
            Some("all" | "pubsub" | "") => Some((true, true)),
            _ => None,
        };
        (known, has_details)
    }

    fn has_leading_wildcard(&self) -> bool {
        let is_wide =
            |term| atom(term) == Some("all") || topic(term).is_some_and(|it| !it.1 && it.0.starts_with(['#', '+']));
        self.topics.is_none_or(|topics| topics.iter().any(is_wide))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines without the last one, and the lines of the source that are reported.
    fn rules(text: &str, has_user_names: bool) -> (Vec<String>, Vec<usize>) {
        let facts = InstallationFacts { has_user_names, all_has_dollar_topics: true, ..InstallationFacts::default() };
        let terms = parse_file(text, "acl.conf");
        let (mut rules, mut report) = (Rules::new(facts, terms.iter()), Report::default());
        let translated = terms.and_then(|terms| rules.add(terms, &mut report));
        let rest = translated.map_or_else(NoMatchPolicy::Unreadable, |()| NoMatchPolicy::Denied);
        rules.finish(rest, &mut report);
        assert!(rules.lines.pop().is_some_and(|last| last.starts_with("deny all all \"#\" \"$SYS/#\"")));
        (
            rules.lines.iter().map(|it| it.replace('"', "")).collect(),
            report.lost.iter().map(|it| it.place.line).collect(),
        )
    }

    #[test]
    fn usual_rules_keep_their_meaning() {
        for (rule, expected) in [
            (r##"{allow, {username, {re, "^a$"}}, subscribe, ["$SYS/#"]}"##, &["allow user a subscribe $SYS/#"][..]),
            (
                r##"{allow, {ipaddr, "127.0.0.1/8"}, publish, ["${clientid}/#"]}"##,
                &["allow ip 127.0.0.0/8 publish %c/#"],
            ),
            (r##"{allow, {ipaddrs, ["::1/0"]}, publish, ["${username}"]}"##, &["allow ip ::/0 publish %u"]),
            (r#"{deny, {user, {re, "^a.*"}}, publish, ["a"]}"#, &["deny user-matching (?-u)^a.* publish a"]),
            (r#"{allow, all, subscribe, ["$share/g/a", "$queue/b", "c"]}"#, &["allow all subscribe c"]),
            (r##"{deny, all, subscribe, ["a/#"]}"##, &["deny all subscribe-within a/#"]),
            (
                r##"{deny, all, all, [{eq, "#"}, "eq +/#"]}"##,
                &["deny all subscribe-exactly #", "deny all subscribe-exactly +/#"],
            ),
            (r##"{deny, {client, "x"}, subscribe, ["#"]}"##, &["deny client x subscribe-within # $SYS/#"]),
            (
                r##"{deny, all, publish, ["+/a", "$x/b"]}"##,
                &["deny all publish +/a $SYS/a $x/a", "deny all publish $x/b"],
            ),
            ("{allow, {security_profile, legacy}}", &["allow all publish # $SYS/#", "allow all subscribe # $SYS/#"]),
            ("{allow, {security_profile, hardened}}", &[]),
            (
                r#"{allow, {client_attr, "a", "b"}, publish, ["${client_attrs.c}/d"]}"#,
                &["allow attribute a=b publish ${client_attrs.c}/d"],
            ),
        ] {
            let (lines, lost) = rules(&format!("{rule}."), true);
            assert_eq!(lines, expected, "{rule}");
            assert!(lost.is_empty(), "{rule}");
        }
    }

    #[test]
    fn unknown_parts_allow_less_and_deny_more() {
        for (rule, expected) in [
            (r#"{allow, {username, {re, "^a.*$"}}, all, ["a"]}"#, &[][..]),
            (r#"{deny, {client, {re, "(?i)a"}}, publish, ["a"]}"#, &["deny all publish a"]),
            (r#"{deny, {client, {re, "a("}}, publish, ["a"]}"#, &["deny all publish a"]),
            (r#"{deny, {username, "a"}, publish, ["a"]}"#, &["deny all publish a"]),
            (r#"{deny, {client, "x"}, {publish, [{qos, 1}]}, ["a"]}"#, &["deny client x publish a"]),
            (r#"{allow, all, {publish, [{qos, 1}]}, ["a"]}"#, &[]),
            (r#"{allow, all, shout, ["a"]}"#, &[]),
            (r#"{deny, {'and', [{client, "x"}, {zone, "z"}]}, publish, ["a"]}"#, &["deny client x publish a"]),
            (r#"{allow, {'and', [{client, "x"}, {ipaddr, "::1"}]}, publish, ["a"]}"#, &[]),
            (r#"{allow, {'and', [{client, "x"}, {zone, "z"}]}, publish, ["a"]}"#, &[]),
            (r#"{allow, {'or', [{client, "x"}, {zone, "z"}]}, publish, ["a"]}"#, &["allow client x publish a"]),
            (r#"{deny, all, publish, ["a/${cn}"]}"#, &["deny all publish a/#"]),
            (r#"{allow, all, all, ["a/${cn}", "${username}", "%c", "%u/${clientid}", {eq, "${clientid}"}]}"#, &[]),
            (r#"{deny, all, subscribe, ["a/+"]}"#, &["deny all subscribe a/+"]),
            (
                r#"{deny, all, subscribe, ["$share/g/a", "$queue/b"]}"#,
                &["deny all subscribe a", "deny all subscribe b"],
            ),
            (r#"{allow, all, all, ["a-${client_attrs.c}", {eq, "${client_attrs.c}"}]}"#, &[]),
            (r#"{deny, {client_attr, "a", {re, "b"}}, publish, ["a/${client_attrs.c}"]}"#, &["deny all publish a/#"]),
            ("{maybe, all}", &[]),
            ("{junk", &[]),
        ] {
            let (lines, lost) = rules(&format!("{rule}."), false);
            assert_eq!(lines, expected, "{rule}");
            assert_eq!(lost, [1], "{rule}");
        }
    }
}

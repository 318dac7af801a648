//! Rewrites topics in packets of clients, before authorization, retaining and routing. Never creates a name that the
//! client could not have sent itself.

use std::borrow::Cow;

use brokerd_config as config;
use brokerd_config::RewriteAction;
use mqtt::codec::Limits;
use mqtt::packet::SubscriptionOptions;
use mqtt::{Qos, RetainHandling, topic};
use regex::Regex;

#[derive(Clone)]
struct Rule {
    source: String,
    regex: Regex,
    destination: String,
}

impl Rule {
    /// Always succeeds, because the configuration was validated.
    fn new(rule: &config::Rewrite) -> Option<Self> {
        // In EMQX, `$1a` means group 1 followed by an "a". The regex crate would look for a group named "1a".
        let groups = Regex::new(r"\$([0-9]+)").ok()?;
        let destination = groups.replace_all(&rule.destination, "$${${1}}").into_owned();
        Some(Self { source: rule.source.clone(), regex: Regex::new(&rule.regex).ok()?, destination })
    }
}

#[derive(Clone)]
pub(crate) struct Rewrite {
    publish: Vec<Rule>,
    subscribe: Vec<Rule>,
    limits: Limits,
}

#[derive(Clone, Copy)]
pub(crate) struct ClientNames<'a> {
    pub(crate) client_id: &'a str,
    /// As sent by the client.
    pub(crate) username: Option<&'a str>,
}

impl Rewrite {
    pub(crate) fn new(rules: &[config::Rewrite], limits: Limits) -> Self {
        let of = |wanted: RewriteAction| {
            let concerned = rules.iter().filter(|rule| rule.action == wanted || rule.action == RewriteAction::All);
            concerned.filter_map(Rule::new).collect()
        };
        Self { publish: of(RewriteAction::Publish), subscribe: of(RewriteAction::Subscribe), limits }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.publish.is_empty() && self.subscribe.is_empty()
    }

    /// The new topic name, or `None` if it does not change.
    pub(crate) fn topic(&self, name: &str, who: ClientNames<'_>) -> Option<String> {
        if name.is_empty() {
            return None; // a topic alias refers to a name that was already rewritten
        }
        let new = apply(&self.publish, name, who)?;
        let fits = topic::valid_name(&new)
            && new.len() <= self.limits.max_topic_len
            && topic::levels(&new) <= self.limits.max_topic_levels;
        fits.then_some(new)
    }

    /// The new filter, or `None` if it does not change. Prefixes for shared and exclusive subscriptions stay.
    pub(crate) fn filter(&self, filter: &str, who: ClientNames<'_>) -> Option<String> {
        let new = match (topic::parse_share_or_queue(filter), topic::parse_exclusive(filter)) {
            (Some((_, inner)), _) => [filter.strip_suffix(inner)?, &apply(&self.subscribe, inner, who)?].concat(),
            (None, Some(inner)) => topic::exclusive(&apply(&self.subscribe, inner, who)?),
            (None, None) => apply(&self.subscribe, filter, who)?,
        };
        let fits = topic::valid_filter(&new)
            && new.len() <= self.limits.max_filter_len
            && topic::levels(&new) <= self.limits.max_topic_levels;
        fits.then_some(new)
    }
}

/// Applies the first rule whose source and pattern both match.
fn apply(rules: &[Rule], text: &str, who: ClientNames<'_>) -> Option<String> {
    let mut matching = rules.iter().filter(|rule| topic::matches(&rule.source, text));
    matching.find_map(|rule| {
        let destination = fill_placeholders(&rule.destination, who)?;
        let found = rule.regex.captures(text)?;
        let mut new = String::new();
        found.expand(&destination, &mut new);
        Some(new)
    })
}

/// Replaces `%c` and `%u`. Returns `None` if a value is missing, or contains characters that are special in topics.
pub(crate) fn fill_placeholders<'t>(text: &'t str, who: ClientNames<'_>) -> Option<Cow<'t, str>> {
    let mut filled = Cow::Borrowed(text);
    for (placeholder, value) in [("%c", Some(who.client_id)), ("%u", who.username)] {
        if text.contains(placeholder) {
            let value = value.filter(|value| !value.contains(['/', '+', '#', '$', '%']))?;
            filled = Cow::Owned(filled.replace(placeholder, value));
        }
    }
    Some(filled)
}

#[derive(Clone)]
pub(crate) struct AutoSubscription {
    pub(crate) filter: String,
    pub(crate) options: SubscriptionOptions,
}

impl AutoSubscription {
    pub(crate) fn new(one: &config::AutoSubscribe) -> Self {
        let options = SubscriptionOptions {
            qos: Qos::from_bits(one.qos).unwrap_or_default(),
            no_local: one.no_local,
            retain_as_published: one.retain_as_published,
            retain_handling: RetainHandling::from_bits(one.retain_handling).unwrap_or(RetainHandling::Always),
        };
        Self { filter: one.topic.clone(), options }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    const LIMITS: Limits = Limits {
        max_packet_size: 1000,
        max_topic_len: 20,
        max_filter_len: 20,
        max_topic_levels: 5,
        max_user_properties: 20,
    };
    const TEST_CLIENT: ClientNames<'static> = ClientNames { client_id: "c1", username: Some("ann") };

    fn rules(rules: &[(RewriteAction, &str, &str, &str)]) -> Rewrite {
        let rule = |(action, source, regex, destination): &(RewriteAction, &str, &str, &str)| config::Rewrite {
            action: *action,
            source: (*source).into(),
            regex: (*regex).into(),
            destination: (*destination).into(),
        };
        Rewrite::new(&rules.iter().map(rule).collect::<Vec<_>>(), LIMITS)
    }

    #[test]
    fn first_matching_rule_wins() {
        let rewrite = rules(&[
            (RewriteAction::All, "y/+/z/#", "^y/(.+)/z/(.+)$", "y/z/$2"),
            (RewriteAction::All, "x/#", "^x/y/(.+)$", "z/y/$1"),
            (RewriteAction::All, "x/#", "^x/(.+)$", "w/$1s"),
        ]);
        for (name, new) in [("y/a/z/b", Some("y/z/b")), ("x/y/2", Some("z/y/2")), ("x/1", Some("w/1s")), ("v/1", None)]
        {
            assert_eq!(rewrite.topic(name, TEST_CLIENT).as_deref(), new, "{name}");
        }
        assert_eq!(rewrite.filter("x/y/+", TEST_CLIENT).as_deref(), Some("z/y/+"));
        assert_eq!(rewrite.filter("$share/g/x/y/#", TEST_CLIENT).as_deref(), Some("$share/g/z/y/#"));
        assert_eq!(rewrite.filter("$queue/x/y/#", TEST_CLIENT).as_deref(), Some("$queue/z/y/#"));
        assert_eq!(rewrite.filter("$exclusive/x/y/1", TEST_CLIENT).as_deref(), Some("$exclusive/z/y/1"));
        assert_eq!(rewrite.filter("x/+", TEST_CLIENT), None, "w/+s is no filter");
        assert_eq!(rewrite.topic("", TEST_CLIENT), None, "an alias alone");
    }

    #[test]
    fn rule_applies_only_to_its_action() {
        let rewrite = rules(&[(RewriteAction::Publish, "a", "^a$", "b"), (RewriteAction::Subscribe, "c", "^c$", "d")]);
        assert_eq!((rewrite.topic("a", TEST_CLIENT).as_deref(), rewrite.filter("a", TEST_CLIENT)), (Some("b"), None));
        assert_eq!((rewrite.topic("c", TEST_CLIENT), rewrite.filter("c", TEST_CLIENT).as_deref()), (None, Some("d")));
    }

    #[test]
    fn invalid_result_leaves_topic_unchanged() {
        for destination in ["a/+", "0123456789/0123456789", "1/2/3/4/5/6", ""] {
            let rewrite = rules(&[(RewriteAction::Publish, "a", "^a$", destination)]);
            assert_eq!(rewrite.topic("a", TEST_CLIENT), None, "{destination}");
        }
    }

    #[test]
    fn placeholders_cannot_add_levels_or_wildcards() {
        let rewrite = rules(&[(RewriteAction::All, "a", "^a$", "%u/%c")]);
        assert_eq!(rewrite.topic("a", TEST_CLIENT).as_deref(), Some("ann/c1"));
        for client_id in ["a/b", "+", "#", "$1", "%u"] {
            assert_eq!(rewrite.topic("a", ClientNames { client_id, ..TEST_CLIENT }), None, "{client_id}");
        }
        assert_eq!(rewrite.topic("a", ClientNames { username: None, ..TEST_CLIENT }), None);
    }
}

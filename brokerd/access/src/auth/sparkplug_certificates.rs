//! Access to the copies of births under `$sparkplug/certificates/`. A subscription that can
//! receive certificates also needs the permission for their original topics. That holds while `sparkplug.aware` is off too,
//! because certificates stay retained.
//!
//! A `+` can stand for `$sparkplug` after any prefix, because mountpoints change, and differ between nodes. But a filter such
//! as `plant/+/+/+/+/+/rpm` must not need a permission for births. So it is checked for the current mountpoints, and the
//! certificates below other prefixes are hidden from it.

use sparkplug::Topic;

use super::acl::topic_of;
use super::{Action, CacheView, Check, Policy, Verdict};

pub(super) const RESERVED: &str = "only nodes can publish below `$sparkplug/certificates`";
/// A filter with these levels is meant for certificates, so it is checked for every prefix.
const TELLING_LEVELS: &str = "/certificates/spBv1.0/";

impl Policy {
    /// Whether this topic is reserved for the certificates that nodes publish.
    #[inline]
    #[must_use]
    pub fn is_certificate_topic(&self, topic: &str) -> bool {
        self.scopes.is_sparkplug_aware && sparkplug::is_below_certificates(topic)
    }

    /// Whether the node retains the birth for this topic.
    #[must_use]
    pub fn has_certificate(&self, topic: &Topic<'_>) -> bool {
        self.scopes.is_sparkplug_aware && self.is_current_prefix(topic.prefix)
    }

    /// Whether a subscription can match certificates for which it is not checked. It must not receive those of
    /// [`Self::is_unchecked_certificate`].
    #[must_use]
    pub fn may_match_unchecked_certificates(filter: &str) -> bool {
        let filter = topic_of(Action::Subscribe(filter));
        let originals = |after_any_prefix| sparkplug::original_filters(filter, |_| after_any_prefix).len();
        filter.contains("/+/") && !filter.contains(TELLING_LEVELS) && originals(true) > originals(false)
    }

    /// Whether this is the topic of a certificate below a mountpoint that this node does not have now.
    #[must_use]
    pub fn is_unchecked_certificate(&self, topic: &str) -> bool {
        let prefix = || Topic::parse(topic)?.prefix.strip_suffix("$sparkplug/certificates/");
        self.restricts_subscribers() && topic.contains('$') && prefix().is_some_and(|it| !self.is_current_prefix(it))
    }

    fn is_current_prefix(&self, prefix: &str) -> bool {
        prefix.strip_suffix('/').is_none_or(|levels| self.is_mountpoint(&Vec::from_iter(levels.split('/'))))
    }

    fn is_mountpoint(&self, levels: &[&str]) -> bool {
        let mut mountpoints = self.scopes.listeners.scopes().filter_map(|scope| scope.mountpoint.as_ref());
        !levels.iter().any(|level| level.starts_with('$')) && mountpoints.any(|it| it.matches(levels))
    }

    pub(super) fn forges_certificate(&self, check: &Check<'_>) -> bool {
        matches!(check.action, Action::Publish(topic) if self.is_certificate_topic(topic))
    }

    /// The further filters that a subscription needs the permission for. They keep its shared group.
    pub(super) fn original_filters(&self, check: &Check<'_>) -> Vec<String> {
        let (Action::Subscribe(whole), true) = (check.action, self.restricts_subscribers()) else { return Vec::new() };
        let (group, filter) = whole.split_at(whole.len() - topic_of(check.action).len());
        // A wildcard in the client's own first level does not match `$sparkplug` [MQTT-4.7.2-1].
        let own_levels = || check.identity.mountpoint().map_or(0, |prefix| prefix.matches('/').count());
        let is_checked = |prefix: &[&str]| filter.contains(TELLING_LEVELS) || self.is_mountpoint(prefix);
        let originals = sparkplug::original_filters(filter, |it| it.len() > own_levels() && is_checked(it));
        originals.iter().map(|original| [group, original].concat()).collect()
    }

    /// The original filter whose verdict replaces that of a subscription. A denial comes before a missing answer.
    pub(super) fn blocking_original(&self, check: &Check<'_>, known: CacheView<'_>) -> Option<String> {
        let rank = |action: Action<'_>| {
            self.decide_alone(&Check { action, ..*check }, known, |decided| match decided.verdict() {
                Verdict::Deny => 0,
                Verdict::Unknown => 1,
                Verdict::Failed => 2,
                Verdict::Allow => 3,
            })
        };
        let ranked = self.original_filters(check).into_iter().map(|it| (rank(Action::Subscribe(&it)), it));
        let (worst, original) = ranked.min_by_key(|(rank, _)| *rank)?;
        (worst < rank(check.action)).then_some(original)
    }

    /// Tells operators that another filter than the client's has decided.
    pub(super) fn note_about_original(&self, check: &Check<'_>, known: CacheView<'_>) -> Option<String> {
        let original = self.blocking_original(check, known)?;
        let filter = self.topic_for_rules(check.identity, topic_of(Action::Subscribe(&original)));
        Some(format!("these Sparkplug certificates need the permission to subscribe to `{filter}`"))
    }
}

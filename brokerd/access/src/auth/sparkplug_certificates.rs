//! Access to the copies of births under `$sparkplug/certificates/`. Deliveries are not checked, so a subscription that can
//! receive certificates also needs the permission for their original topics. That holds while `sparkplug.aware` is off too,
//! because certificates stay retained.

use sparkplug::Topic;

use super::acl::topic_of;
use super::{Action, CacheView, Check, Policy, Verdict};

pub(super) const RESERVED: &str = "only nodes can publish below `$sparkplug/certificates`";

impl Policy {
    /// Whether this topic is reserved for the certificates that nodes publish.
    #[inline]
    #[must_use]
    pub fn is_certificate_topic(&self, topic: &str) -> bool {
        self.scopes.settings.sparkplug_aware && sparkplug::is_below_certificates(topic)
    }

    /// Whether the node retains the birth for this topic. Subscriptions are checked only for the prefixes accepted here.
    #[must_use]
    pub fn has_certificate(&self, topic: &Topic<'_>) -> bool {
        let is_mountpoint = |prefix: &str| self.is_mountpoint(&Vec::from_iter(prefix.split('/')));
        self.scopes.settings.sparkplug_aware && topic.prefix.strip_suffix('/').is_none_or(is_mountpoint)
    }

    fn is_mountpoint(&self, levels: &[&str]) -> bool {
        let mut mountpoints = self.scopes.settings.listeners.values().filter_map(|scope| scope.mountpoint.as_ref());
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
        let originals = sparkplug::original_filters(filter, |it| it.len() > own_levels() && self.is_mountpoint(it));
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

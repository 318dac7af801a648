//! Adds the counters of bridges, rules, histories, tenants and Sparkplug to `broker metrics`.

use std::sync::Weak;

use brokerd_base::registry::Boxed;
use proto::admin::{Number, Numbers};

use super::answer::ThisNode;
use super::convert;

pub trait FeatureCounters: Send + Sync {
    /// By name. A counter with labels is the sum over all of them.
    fn totals(&self) -> Boxed<'_, Vec<(String, u64)>>;
}

impl ThisNode {
    /// The reference is weak, because the source holds the node.
    pub fn show_counters(&self, source: Weak<dyn FeatureCounters>) {
        let _ = self.feature_counters.set(source);
    }
}

pub(super) async fn all_counters(node: &ThisNode) -> Numbers {
    let mut all = convert::named_numbers(node.metrics());
    if let Some(source) = node.feature_counters.get().and_then(Weak::upgrade) {
        all.numbers.extend(source.totals().await.into_iter().map(|(name, value)| Number { name, value }));
    }
    all
}

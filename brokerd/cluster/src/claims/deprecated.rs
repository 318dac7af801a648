//! Adapters for programs that were written for version 0.1.0.

use brokerd_base::registry::ClusterRegistry;

use super::Claims;

impl Claims {
    /// Whether any live node has called [`Self::set_adopted`] for a failed node. A failover with replicas does not call it.
    #[deprecated(note = "use `has_adopted` or `all_have_adopted`; with replicas, `handoff::View::has_failed_over`")]
    pub async fn is_any_adopted(&self, node: &str) -> bool {
        if self.has_adopted(node) {
            return true;
        }
        for peer in self.others() {
            if self.peer_has_adopted(&peer, node).await {
                return true;
            }
        }
        false
    }
}

//! The management API's interface to the rules of this node.

use std::sync::Arc;

use brokerd_access::identities::Identities;
use brokerd_base::registry::Boxed;
use proto::admin::NodeAnswer;
use proto::admin::node_question::Question;

pub trait RuleControl: Send + Sync {
    /// Answers a request about rules. A change is finished even if the caller stops waiting.
    fn reply(self: Arc<Self>, question: Question) -> Boxed<'static, NodeAnswer>;
    /// The table of stored rules, for backups.
    fn table(&self) -> &Identities;
}

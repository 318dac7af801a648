//! Revokes logins on all nodes, after a logout or a change of the password.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::time::wall_millis;
use proto::admin::LoginsEnded;
use proto::admin::node_answer::Answer as Said;
use proto::admin::node_question::Question;
use tokio_util::sync::CancellationToken;

use super::node::{Node, hear};

/// How often to repeat revocations, for nodes that were offline.
const AGAIN: Duration = Duration::from_secs(60);
/// How long a logout waits for the other nodes, in milliseconds.
const WAIT_LIMIT: u32 = 2000;

/// Revokes these logins, or all logins of these names, on every node.
pub(super) async fn end(node: &Node, logins: &[(String, u64)]) {
    logins.iter().for_each(|(login, until)| node.gate.tokens.end(login, *until));
    tell(node).await;
}

/// Exchanges revocations with the other nodes.
async fn tell(node: &Node) {
    let known = LoginsEnded { until: node.gate.tokens.join(&HashMap::new(), wall_millis()) };
    let (said, _) = hear(node, Question::LoginsEnded(known), WAIT_LIMIT).await;
    for (_, said) in said {
        if let Said::LoginsEnded(theirs) = said {
            node.gate.tokens.join(&theirs.until, wall_millis());
        }
    }
}

/// Exchanges revocations at the start, to learn older ones, then periodically while there are any.
pub(super) async fn keep_telling(node: Arc<Node>, stop: CancellationToken) {
    tell(&node).await;
    while tokio::time::timeout(AGAIN, stop.cancelled()).await.is_err() {
        if !node.gate.tokens.join(&HashMap::new(), wall_millis()).is_empty() {
            tell(&node).await;
        }
    }
}

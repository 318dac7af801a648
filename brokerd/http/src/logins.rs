//! Revokes logins on all nodes, after a logout or a change of the password.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::time::wall_millis;
use proto::admin::LoginsEnded;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use tokio_util::sync::CancellationToken;

use super::node::{Node, poll_nodes};

/// How often to repeat revocations, for nodes that were offline.
const SYNC_INTERVAL: Duration = Duration::from_secs(60);
/// How long a logout waits for the other nodes, in milliseconds.
const TIMEOUT_MS: u32 = 2000;

/// Revokes these logins, or all logins of these names, on every node.
pub(super) async fn revoke(node: &Node, logins: &[(String, u64)]) {
    logins.iter().for_each(|(login, until)| node.gate.tokens.revoke(login, *until));
    sync(node).await;
}

/// Exchanges revocations with the other nodes.
async fn sync(node: &Node) {
    let known = LoginsEnded { until: node.gate.tokens.merge(&HashMap::new(), wall_millis()) };
    let (said, _) = poll_nodes(node, Question::LoginsEnded(known), TIMEOUT_MS).await;
    for (_, said) in said {
        if let Reply::LoginsEnded(theirs) = said {
            node.gate.tokens.merge(&theirs.until, wall_millis());
        }
    }
}

/// Exchanges revocations at the start, to learn older ones, then periodically while there are any.
pub(super) async fn run_sync(node: Arc<Node>, stop: CancellationToken) {
    sync(&node).await;
    while tokio::time::timeout(SYNC_INTERVAL, stop.cancelled()).await.is_err() {
        if !node.gate.tokens.merge(&HashMap::new(), wall_millis()).is_empty() {
            sync(&node).await;
        }
    }
}

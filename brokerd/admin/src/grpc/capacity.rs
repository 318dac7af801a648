//! Checks whether another node has capacity for messages that this node cannot store.

use std::time::Duration;

use brokerd_cluster::MemberState;
use prost::Message;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{NodeAnswer, NodeQuestion, Nothing};
use proto::peer::Call;

use super::answer::ThisNode;

const TIMEOUT: Duration = Duration::from_secs(1);

impl ThisNode {
    /// Whether another member is serving and its store accepts messages.
    pub async fn has_room_elsewhere(&self) -> bool {
        let Some(nodes) = self.nodes() else { return false };
        let others = nodes.members().into_iter().filter(|member| !member.is_self && member.state == MemberState::Up);
        let question = Call::Admin(Box::new(NodeQuestion { question: Some(Question::Node(Nothing {})) }));
        for other in others {
            let answer = nodes.ask(&other.name, question.clone(), TIMEOUT).await;
            let answer = answer.ok().and_then(|bytes| NodeAnswer::decode(bytes).ok()?.answer);
            if let Some(Answer::Node(node)) = answer
                && node.state == "started"
                && node.store.is_none_or(|store| store.state == "ok")
            {
                return true;
            }
        }
        false
    }
}

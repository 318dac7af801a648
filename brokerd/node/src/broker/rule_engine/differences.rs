//! The alarm about nodes whose configuration files have different rules.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use brokerd_admin::grpc::Asker;
use brokerd_base::alarms::{AlarmCause, Board, Description};
use brokerd_base::rulebook::{Origin, Rulebook};
use proto::admin::ask_part::Part;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{AskPart, AskRequest, NodeAnswer, NodeQuestion, Nothing};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::json;

const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The digest of the rules in the configuration. Empty if there are none.
pub(super) fn digest(rulebook: &Rulebook) -> Vec<u8> {
    let mut context = None;
    for listed in rulebook.list().iter().filter(|listed| listed.origin == Origin::Configuration) {
        context.get_or_insert_with(|| Context::new(&SHA256)).update(json(&listed.definition).as_bytes());
    }
    context.map(|context| context.finish().as_ref().to_vec()).unwrap_or_default()
}

/// Runs until `stop`. A node without configured rules sends no requests: nodes with rules report the difference.
pub(crate) async fn watch(rulebook: Arc<Rulebook>, asker: Asker, alarms: Arc<Board>, stop: CancellationToken) {
    let rounds = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let own = digest(&rulebook);
            let nodes = if own.is_empty() { Vec::new() } else { differing_nodes(&asker, &own).await };
            alarms.report("configured rules", nodes.iter().map(|node| alarm(node)).collect(), Instant::now());
        }
    };
    stop.run_until_cancelled(rounds).await;
}

/// Unresponsive nodes are left out, because other alarms report them.
async fn differing_nodes(asker: &Asker, own: &[u8]) -> Vec<String> {
    let question = Some(NodeQuestion { question: Some(Question::RulesDigest(Nothing {})) });
    let mut nodes = Vec::new();
    let Ok(mut parts) = asker.ask(AskRequest { question, ..AskRequest::default() }) else { return nodes };
    while let Some(Ok(AskPart { node, part })) = parts.recv().await {
        if let Some(Part::Answer(NodeAnswer { answer: Some(Answer::RulesDigest(digest)), .. })) = part
            && digest != own
            && node != asker.name()
        {
            nodes.push(node);
        }
    }
    nodes
}

fn alarm(node: &str) -> AlarmCause {
    let what = Description::new(
        format!("the configuration of {node} has other rules than that of this node"),
        "The outputs of a message depend on the node that receives it. Give all nodes the same [rules.NAME] sections, \
         and run `brokerctl rules reload`.",
    );
    AlarmCause::warning("rules_differ", node, what, "brokerctl conf diff")
}

//! Counters of authentication and authorization, for exporters. They cover all sources together, as the nodes count
//! them. Rates are omitted, not 0.

use std::collections::BTreeMap;

use proto::admin::Nothing;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use serde_json::json;

use super::{authenticator, permissions};
use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::{Node, Target};

/// Pairs of metric names: EMQX's and ours.
type MetricAliases = [(&'static str, &'static str)];

const AUTHN_METRICS: &MetricAliases =
    &[("total", "client.authenticate"), ("success", "authentication.success"), ("failed", "authentication.failure")];
const AUTHZ_METRICS: &MetricAliases =
    &[("total", "client.authorize"), ("allow", "authorization.allow"), ("deny", "authorization.deny")];

pub(super) async fn authn(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    authenticator::check_path_id(node, call)?;
    status(node, AUTHN_METRICS).await
}

pub(super) async fn authz(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    permissions::check_source(node, call)?;
    status(node, AUTHZ_METRICS).await
}

async fn status(node: &Node, names: &MetricAliases) -> Result<Answer, ApiError> {
    let (mut sum, mut of_nodes, mut states) = (BTreeMap::<&str, u64>::new(), Vec::new(), Vec::new());
    for (of, said) in node.ask(Question::Metrics(Nothing {}), Target::All).await? {
        let Reply::Numbers(numbers) = said else { continue };
        let value =
            |own: &str| numbers.numbers.iter().find(|number| number.name == own).map_or(0, |number| number.value);
        let own: BTreeMap<&str, u64> = names.iter().map(|(name, own)| (*name, value(own))).collect();
        own.iter().for_each(|(name, value)| *sum.entry(name).or_default() += value);
        states.push(json!({ "node": of, "status": "connected" }));
        of_nodes.push(json!({ "node": of, "metrics": own }));
    }
    let said = json!({ "status": "connected", "metrics": sum, "node_status": states, "node_metrics": of_nodes, "node_error": [] });
    Ok(answer::ok(&said))
}

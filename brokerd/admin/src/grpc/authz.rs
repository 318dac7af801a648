//! Tests the access rules for a client that an operator describes. `access` makes the decision.

use brokerd_access::auth::Verdict;
use brokerd_config::{Setting, printable};
use brokerd_engine::worker::{AccessRequest, Explanation};
use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::{AuthzQuestion, NodeAnswer, QueryAccess, QueryDecision};

use super::answer::{refusal, single_page};
use super::local::Local;

/// Answers the request of the service `Admin`, which has no tenant and no QoS.
pub(super) async fn explain(local: &dyn Local, settings: &[Setting], ask: AuthzQuestion) -> NodeAnswer {
    let query = QueryAccess { request: Some(ask), ..QueryAccess::default() };
    match decide(local, settings, &query).await {
        Ok(decision) => single_page(Answer::Authz(decision.explanation.unwrap_or_default())),
        Err(why) => refusal(&why),
    }
}

fn request(query: &QueryAccess) -> Result<AccessRequest, String> {
    let (ask, mut request) = (query.request.clone().unwrap_or_default(), AccessRequest::default());
    let ip = (!ask.ip.is_empty()).then(|| ask.ip.parse()).transpose();
    request.ip = ip.map_err(|_| format!("`{}` is not an address, as in 203.0.113.7", printable(&ask.ip)))?;
    let topic = printable(&ask.topic);
    if ask.publishes && !mqtt::topic::valid_name(&ask.topic) {
        return Err(format!("`{topic}` is not a topic to publish to: it is empty or contains a wildcard"));
    }
    if !ask.publishes && !mqtt::topic::valid_filter(&ask.topic) {
        return Err(format!("`{topic}` is not a topic filter"));
    }
    request.qos = u8::try_from(query.qos).ok().filter(|qos| *qos <= 2).ok_or("the QoS must be 0, 1 or 2")?;
    (request.client_id, request.user, request.tenant) = (ask.client_id, ask.user, query.tenant.clone());
    (request.is_publish, request.topic, request.retain) = (ask.publishes, ask.topic, query.retain);
    Ok(request)
}

pub(super) async fn decide(
    local: &dyn Local,
    settings: &[Setting],
    query: &QueryAccess,
) -> Result<QueryDecision, String> {
    let Explanation { verdict, explained, rewritten, .. } =
        local.explain(request(query)?).await.ok_or("this node is stopping and has no rules")?;
    let remedy = explained.remedy.unwrap_or_default();
    let mut answer = wire::Authz {
        allowed: explained.is_allowed,
        why: explained.why.into(),
        notes: explained.notes,
        remedy: remedy.what,
        next: remedy.next,
        ..Default::default()
    };
    if let Some((section, place)) = explained.source {
        (answer.source, answer.why) = (section.into(), format!("{section} ({place}) {}", explained.why));
    }
    if let Some(rule) = explained.rule {
        (answer.rule, answer.number, answer.group) = (rule.text, rule.number, rule.group.unwrap_or_default());
        answer.rules_of = rule.of.into();
        let file = settings.iter().find(|setting| rule.is_in_file && setting.key == "auth.acl_file");
        answer.file = file.map(|file| file.value.trim_matches('"').to_owned()).unwrap_or_default();
    }
    let decision = QueryDecision { explanation: Some(answer), rewritten, is_unavailable: verdict == Verdict::Failed };
    Ok(decision)
}

//! Tests the access rules for a client that an operator describes. `access` makes the decision.

use std::net::{IpAddr, Ipv4Addr};

use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::{AuthzQuestion, NodeAnswer};

use super::answer::{refusal, whole};
use super::local::Local;
use crate::access::Action;
use crate::config::{Setting, printable};

/// Gives the same result as a worker.
pub(super) async fn explain(local: &dyn Local, settings: &[Setting], ask: &AuthzQuestion) -> NodeAnswer {
    let topic = printable(&ask.topic);
    let address = match ask.ip.parse() {
        Ok(address) => address,
        Err(_) if ask.ip.is_empty() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        Err(_) => return refusal(&format!("`{}` is not an address, as in 203.0.113.7", printable(&ask.ip))),
    };
    let action = match ask.publishes {
        true if mqtt::topic::valid_name(&ask.topic) => Action::Publish(&ask.topic),
        true => return refusal(&format!("`{topic}` is not a topic to publish to: it is empty or contains a wildcard")),
        false if mqtt::topic::valid_filter(&ask.topic) => Action::Subscribe(&ask.topic),
        false => return refusal(&format!("`{topic}` is not a topic filter")),
    };
    let Some(rules) = local.rules().await else { return refusal("this node is stopping and has no rules") };
    let explained = rules.explain_all(&ask.client_id, &ask.user, address, action).await;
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
    whole(Answer::Authz(answer))
}

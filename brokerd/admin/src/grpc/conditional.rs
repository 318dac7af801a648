//! Conditional changes of users, access rules, bans and SQL rules: a change is made only if its resource still has the
//! version that the caller has read. Any node can write these rows, and the later write wins. So the first node by name
//! checks and makes all conditional changes, one at a time, as it does for the stored configuration.

use std::time::Duration;

use prost::Message;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::query_conditional_change::Resource;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{
    Ban, Identity, IdentityQuestion, ListQuestion, NodeAnswer, NodeQuestion, QueryConditionalChange, RuleState,
    node_question,
};
use xxhash_rust::xxh3::xxh3_64;

use super::answer::{ThisNode, UNSUPPORTED};
use super::fanout::can_answer;
use super::{bans, query, user_list};

/// A node that hangs must not delay a revocation for long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest wait for earlier changes. It is shorter than [`query::TIMEOUT`], so that the caller learns the result.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(20);

fn hash(bytes: &[u8]) -> String {
    format!("{:016x}", xxh3_64(bytes))
}

/// Only an operator changes it: the first use or the expiry of a secret does not.
#[must_use]
pub fn etag_of_rows<'a>(rows: impl IntoIterator<Item = &'a Identity>) -> String {
    let mut text = String::new();
    for row in rows.into_iter().filter(|row| row.made > 0) {
        text += &format!("{} {};", row.edited, row.is_disabled);
        let credentials = row.credentials.iter().filter(|one| !matches!(&*one.state, "revoked" | "rolled back"));
        text.extend(credentials.map(|one| one.id.as_str()));
    }
    hash(text.as_bytes())
}

#[must_use]
pub fn etag_of_ban(ban: &Ban) -> String {
    hash(&ban.encode_to_vec())
}

#[must_use]
pub fn etag_of_rule(rule: &RuleState) -> String {
    hash(rule.definition.as_bytes())
}

/// Has the change made by the first node that can make it, which may be this one. `None` if the version is outdated.
pub(super) async fn submit(this: &ThisNode, change: QueryConditionalChange) -> Result<Option<NodeAnswer>, String> {
    let maker = first_able_node(this, &change).await;
    match query::ask_member(this, &maker, Question::ConditionalChange(change), query::TIMEOUT).await {
        Ok(Answer::ConditionalChange(answer)) => Ok(Some(answer)),
        Ok(Answer::Outdated(_)) => Ok(None),
        Ok(_) => Err(UNSUPPORTED.into()),
        Err(why) => Err(format!("`{maker}` has not confirmed the change: {why}")),
    }
}

/// Skips the nodes that hang, are starting, or do not know the request. It asks them without the change, which they
/// could otherwise make after the timeout.
async fn first_able_node(this: &ThisNode, change: &QueryConditionalChange) -> String {
    let members = this.members().into_iter().filter(can_answer).map(|member| member.name);
    let mut earlier: Vec<String> = members.filter(|name| name.as_str() < this.name()).collect();
    earlier.sort_unstable();
    let mut probe = QueryConditionalChange::default();
    probe.resource.clone_from(&change.resource);
    for node in earlier {
        if query::ask_member(this, &node, Question::ConditionalChange(probe.clone()), PROBE_TIMEOUT).await.is_ok() {
            return node;
        }
    }
    this.name().to_owned()
}

/// The next change waits until all nodes have this one, so another node can take this node's place at any time.
pub(super) async fn apply(this: &ThisNode, change: &QueryConditionalChange) -> Result<Answer, String> {
    let resource = change.resource.as_ref().ok_or(UNSUPPORTED)?;
    let Some(order) = change.order.clone() else {
        let table = if matches!(resource, Resource::Rule(_)) { this.rule_table() } else { this.identities.as_ref() };
        return match table {
            Some(table) if table.is_whole() => Ok(Answer::Started(<_>::default())),
            _ => Err("this node has not compared its rows with the other nodes".into()),
        };
    };
    let turn = tokio::time::timeout(QUEUE_TIMEOUT, this.conditional_changes.lock()).await;
    let _turn = turn.map_err(|_| "too many changes are waiting: try again")?;
    if current_etag(this, resource).await.as_ref() != Some(&change.etag) {
        return Ok(Answer::Outdated(<_>::default()));
    }
    Ok(Answer::ConditionalChange(Box::pin(this.reply(order)).await))
}

async fn current_etag(this: &ThisNode, resource: &Resource) -> Option<String> {
    let rows = |ask: &IdentityQuestion| match user_list::list(this.identities.as_ref(), ask, this.allows_unrestricted())
        .answer
    {
        Some(Reply::Identities(found)) => Some(found.rows),
        _ => None,
    };
    match resource {
        Resource::Row(ask) => Some(etag_of_rows(&rows(ask)?)),
        Resource::UserRules(ask) => {
            let of_name = IdentityQuestion { kind: "user".into(), ..ask.clone() };
            Some(etag_of_rows(rows(ask)?.iter().chain(&rows(&of_name)?)))
        }
        Resource::Ban(order) => bans::find(this.identities.as_ref()?, order).as_ref().map(etag_of_ban),
        Resource::Rule(id) => {
            let list = ListQuestion { only: Some(id.clone()), ..ListQuestion::default() };
            let question = NodeQuestion { question: Some(node_question::Question::Rules(list)) };
            match Box::pin(this.reply(question)).await.answer? {
                Reply::Rules(found) => found.rows.first().map(etag_of_rule),
                _ => None,
            }
        }
    }
}

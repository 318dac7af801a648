//! Subscriptions of clients, and filters with subscribers.

use mqtt::topic;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, Subscription};
use proto::lists::Rows;
use serde::Serialize;

use super::clients::client_not_found;
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::list::{ListQuery, Predicate};
use crate::listings::PageRequest;
use crate::node::{Node, Target};

pub(super) const FILTERS: &[&str] = &[
    "page",
    "limit",
    "_page",
    "_limit",
    "node",
    "clientid",
    "topic",
    "qos",
    "share_group",
    "match_topic",
    "message_topic",
];

pub(super) const TOPIC_PARAMS: &[&str] = &["page", "limit", "_page", "_limit", "topic", "node"];

#[derive(Serialize)]
pub(super) struct Row<'a> {
    clientid: &'a str,
    node: &'a str,
    topic: &'a str,
    qos: u32,
    nl: u8,
    rap: u8,
    rh: u32,
    durable: bool,
}

pub(super) fn row<'a>(subscription: &'a Subscription, node: &'a str) -> Row<'a> {
    Row {
        clientid: &subscription.client_id,
        node,
        topic: &subscription.topic,
        qos: subscription.qos,
        nl: subscription.no_local.into(),
        rap: subscription.retain_as_published.into(),
        rh: subscription.retain_handling,
        durable: false,
    }
}

/// Splits a shared subscription into group and filter. Others have no group.
fn split_group(subscription: &str) -> (Option<&str>, &str) {
    match topic::parse_share_or_queue(subscription) {
        Some((group, filter)) => (Some(group), filter),
        None => (None, subscription.strip_prefix("$exclusive/").unwrap_or(subscription)),
    }
}

/// Whether `filter` matches the text of a subscription, as for EMQX's `match_topic`. A filter with a group matches
/// shared subscriptions of this group only, and all others.
fn matches_topic_param(subscription: &str, filter: &str) -> bool {
    let ((own, text), (group, filter)) = (split_group(subscription), split_group(filter));
    (own.is_none() || group.is_none() || own == group) && topic::matches(filter, text)
}

#[test]
fn match_topic_selects_as_in_emqx() {
    for (subscription, filter, is_selected) in [
        ("t/1", "t/#", true),
        ("t/+", "t/#", true),
        ("t/#", "t/+", true),
        ("t", "t/#", true),
        ("t/+", "t/1", false),
        ("#", "t/#", false),
        ("$SYS/a", "#", false),
        ("$share/g/t/1", "t/#", true),
        ("$share/g/t/1", "$share/g/t/#", true),
        ("$share/g/t/1", "$share/h/t/#", false),
        ("t/1", "$share/g/t/#", true),
        ("$queue/t/1", "t/#", true),
        ("$queue/t/1", "$share/g/t/#", false),
    ] {
        assert_eq!(matches_topic_param(subscription, filter), is_selected, "{subscription} in {filter}");
    }
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (asked, filter, group) =
        (PageRequest::parse("subscriptions", call)?, call.param("topic")?, call.param("share_group")?);
    let qos = call.parse_param::<u32>("qos", "0, 1 or 2")?;
    let (within, message) = (call.param("match_topic")?, call.param("message_topic")?);
    if let Some(wrong) = within.filter(|within| !topic::valid_filter(within)) {
        return Err(ApiError::bad_param(format!("`match_topic` must be a topic filter, not `{}`", excerpt(wrong))));
    }
    if let Some(wrong) = message.filter(|message| !topic::valid_name(message)) {
        let why = format!("`message_topic` must be a topic without wildcards, not `{}`", excerpt(wrong));
        return Err(ApiError::bad_param(why));
    }
    let is_all = [filter, group, within, message].iter().all(Option::is_none) && qos.is_none();
    let wanted = ListQuery {
        target: call.param("node")?.map_or(Target::All, Target::One),
        only: call.param("clientid")?.map(str::to_owned),
        select: None,
        predicate: (!is_all).then(|| {
            let is_wanted = move |row: &Subscription, _: &str| {
                let (of_group, pattern) = split_group(&row.topic);
                filter.is_none_or(|filter| filter == row.topic || filter == pattern)
                    && group.is_none_or(|group| of_group == Some(group))
                    && qos.is_none_or(|qos| qos == row.qos)
                    && within.is_none_or(|within| matches_topic_param(&row.topic, within))
                    && message.is_none_or(|message| topic::matches(pattern, message))
            };
            Box::new(is_wanted) as Predicate<'_, Subscription>
        }),
    };
    let show = |found: &Subscription, of: &str| serde_json::to_value(row(found, of)).unwrap_or_default();
    node.list(&asked, Question::Subscriptions, wanted, show).await
}

/// Returns a bare array like EMQX, and 404 only if the client does not exist.
pub(super) async fn for_client(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let question = ListQuestion { only: Some(call.path_arg().to_owned()), ..ListQuestion::default() };
    let (mut is_found, mut rows) = (false, Vec::new());
    for (of, said) in node.ask(Question::Subscriptions(question), Target::All).await? {
        is_found |= matches!(&said, Reply::Subscriptions(subscriptions) if subscriptions.found);
        rows.extend(Subscription::of(said).iter().filter_map(|it| serde_json::to_value(row(it, &of)).ok()));
    }
    if is_found { Ok(answer::ok(&rows)) } else { Err(client_not_found(node, call.path_arg()).await) }
}

#[derive(Serialize)]
struct Topic<'a> {
    topic: &'a str,
    node: &'a str,
}

pub(super) async fn topics(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let wanted = ListQuery {
        target: call.param("node")?.map_or(Target::All, Target::One),
        only: call.param("topic")?.map(str::to_owned),
        select: None,
        predicate: None,
    };
    let show = |topic: &String, of: &str| serde_json::json!({ "topic": topic, "node": of });
    node.list(&PageRequest::parse("topics", call)?, Question::Topics, wanted, show).await
}

/// The nodes with subscribers to exactly this filter.
pub(super) async fn topic(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let question = ListQuestion { only: Some(call.path_arg().to_owned()), ..ListQuestion::default() };
    let rows = node.rows::<String>(Question::Topics(question), Target::All).await?;
    if rows.is_empty() {
        let why = format!("there are no subscriptions to `{}`", excerpt(call.path_arg()));
        return Err(ApiError::not_found("TOPIC_NOT_FOUND", why));
    }
    Ok(answer::ok(&rows.iter().map(|(node, topic)| Topic { topic, node }).collect::<Vec<_>>()))
}

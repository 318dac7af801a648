//! Subscribes and unsubscribes a client on its behalf, one topic filter or many.

use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{SubscribeOrder, Subscription};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::clients::{client_not_found, find};
use super::subscriptions::row;
use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::{Node, Target};

/// Limit for a request, because each topic filter requires a request to every node.
const MAX_FILTERS: usize = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SubscribeBody {
    topic: String,
    #[serde(default)]
    qos: u32,
    #[serde(default)]
    nl: u32,
    #[serde(default)]
    rap: u32,
    #[serde(default)]
    rh: u32,
}

impl SubscribeBody {
    fn check(&self) -> Result<(), ApiError> {
        if (self.nl, self.rap, self.rh) == (0, 0, 0) {
            return Ok(());
        }
        Err(ApiError::bad_request("`nl`, `rap` and `rh` must be 0 here: only the client itself can set other values"))
    }

    async fn execute(&self, node: &Node, client_id: &str) -> Result<Value, ApiError> {
        let (client_id, topic, qos) = (client_id.to_owned(), self.topic.clone(), self.qos);
        let order = SubscribeOrder { client_id: client_id.clone(), topic: topic.clone(), qos };
        let Some(of) = execute(node, Question::Subscribe(order)).await? else {
            return Err(client_not_found(node, &client_id).await);
        };
        let made = Subscription { client_id, topic, qos, ..Subscription::default() };
        Ok(serde_json::to_value(row(&made, &of)).unwrap_or_default())
    }
}

pub(super) async fn subscribe(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let wish: SubscribeBody = call.json()?;
    wish.check()?;
    Ok(answer::ok(&wish.execute(node, call.path_arg()).await?))
}

/// Returns the subscriptions. If some fail, the answer lists them separately, with status 200 as in EMQX.
pub(super) async fn subscribe_many(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let wishes: Vec<SubscribeBody> = check_count(call.json()?)?;
    wishes.iter().try_for_each(SubscribeBody::check)?;
    find(node, call.path_arg()).await?;
    let (mut done, mut failed) = (Vec::new(), Vec::new());
    for wish in wishes {
        match wish.execute(node, call.path_arg()).await {
            Ok(row) => done.push(row),
            Err(refusal) => {
                let data = json!([call.path_arg(), wish.topic, { "qos": wish.qos }]);
                failed.push(json!({ "data": data, "reason": refusal.message }));
            }
        }
    }
    Ok(if failed.is_empty() { answer::ok(&done) } else { answer::ok(&json!({ "succeed": done, "failed": failed })) })
}

fn check_count<T>(wishes: Vec<T>) -> Result<Vec<T>, ApiError> {
    if wishes.len() <= MAX_FILTERS {
        return Ok(wishes);
    }
    let why = format!("the request has {} topic filters; at most {MAX_FILTERS} are allowed", wishes.len());
    Err(ApiError::bad_request(why))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UnsubscribeBody {
    topic: String,
    /// Some scripts send the object with which they subscribed. The filter alone identifies the subscription.
    #[serde(rename = "qos")]
    _qos: Option<IgnoredAny>,
}

pub(super) async fn unsubscribe(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let UnsubscribeBody { topic, .. } = call.json()?;
    unsubscribe_one(node, call.path_arg(), topic).await
}

pub(super) async fn unsubscribe_many(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let unwanted: Vec<UnsubscribeBody> = check_count(call.json()?)?;
    find(node, call.path_arg()).await?;
    for UnsubscribeBody { topic, .. } in unwanted {
        unsubscribe_one(node, call.path_arg(), topic).await?;
    }
    Ok(answer::no_content())
}

async fn unsubscribe_one(node: &Node, client_id: &str, topic: String) -> Result<Answer, ApiError> {
    let order = SubscribeOrder { client_id: client_id.to_owned(), topic, qos: 0 };
    // A missing subscription is a success. Only a missing client is an error.
    if execute(node, Question::Unsubscribe(order.clone())).await?.is_none() {
        find(node, client_id).await?;
        // A failover may have loaded the session since the first attempt.
        execute(node, Question::Unsubscribe(order)).await?;
    }
    Ok(answer::no_content())
}

/// Returns the node that has made the change, if any.
async fn execute(node: &Node, question: Question) -> Result<Option<String>, ApiError> {
    let mut moving = None;
    for (of, said) in node.command(question, Target::All)?.all().await? {
        match said {
            Reply::Ordered(ordered) if ordered.is_found && ordered.why.is_empty() => return Ok(Some(of)),
            Reply::Ordered(ordered) if ordered.is_found => return Err(ApiError::bad_request(ordered.why)),
            Reply::Ordered(ordered) if !ordered.why.is_empty() => moving = Some(ordered.why),
            _ => {}
        }
    }
    match moving {
        Some(why) => Err(ApiError::unavailable("SERVICE_UNAVAILABLE", why)),
        None => Ok(None),
    }
}

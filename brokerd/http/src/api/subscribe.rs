//! Subscribes and unsubscribes a client on its behalf, one topic filter or many.

use hyper::StatusCode;
use proto::admin::node_answer::Answer as Said;
use proto::admin::node_question::Question;
use proto::admin::{SubscribeOrder, Subscription};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::subscriptions::{row, unknown};
use crate::answer::{self, Answer, Refusal};
use crate::call::Call;
use crate::node::{Node, Whom};

/// Limit for a request, because each topic filter requires a request to every node.
const LIMIT: usize = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wish {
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

impl Wish {
    fn check(&self) -> Result<(), Refusal> {
        if (self.nl, self.rap, self.rh) == (0, 0, 0) {
            return Ok(());
        }
        Err(Refusal::bad("`nl`, `rap` and `rh` must be 0 here: only the client itself can set other values"))
    }

    async fn carry_out(&self, node: &Node, client_id: &str) -> Result<Value, Refusal> {
        let (client_id, topic, qos) = (client_id.to_owned(), self.topic.clone(), self.qos);
        let order = SubscribeOrder { client_id: client_id.clone(), topic: topic.clone(), qos };
        let of = carry_out(node, &client_id, Question::Subscribe(order)).await?;
        let made = Subscription { client_id, topic, qos, ..Subscription::default() };
        Ok(serde_json::to_value(row(&made, &of)).unwrap_or_default())
    }
}

pub(super) async fn subscribe(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let wish: Wish = call.json()?;
    wish.check()?;
    Ok(answer::ok(&wish.carry_out(node, call.part()).await?))
}

/// Returns the subscriptions. If some fail, the answer lists them separately, with status 200 as in EMQX.
pub(super) async fn subscribe_many(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let wishes: Vec<Wish> = few(call.json()?)?;
    wishes.iter().try_for_each(Wish::check)?;
    super::clients::find(node, call.part()).await?.ok_or_else(|| unknown(call.part()))?;
    let (mut done, mut failed) = (Vec::new(), Vec::new());
    for wish in wishes {
        match wish.carry_out(node, call.part()).await {
            Ok(row) => done.push(row),
            Err(refusal) => {
                let data = json!([call.part(), wish.topic, { "qos": wish.qos }]);
                failed.push(json!({ "data": data, "reason": refusal.message }));
            }
        }
    }
    Ok(if failed.is_empty() { answer::ok(&done) } else { answer::ok(&json!({ "succeed": done, "failed": failed })) })
}

fn few<T>(wishes: Vec<T>) -> Result<Vec<T>, Refusal> {
    if wishes.len() <= LIMIT {
        return Ok(wishes);
    }
    Err(Refusal::bad(format!("the request has {} topic filters; at most {LIMIT} are allowed", wishes.len())))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Unwanted {
    topic: String,
    /// Some scripts send the object with which they subscribed. The filter alone identifies the subscription.
    #[serde(rename = "qos")]
    _qos: Option<IgnoredAny>,
}

pub(super) async fn unsubscribe(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let Unwanted { topic, .. } = call.json()?;
    end(node, call.part(), topic).await
}

pub(super) async fn unsubscribe_many(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let unwanted: Vec<Unwanted> = few(call.json()?)?;
    super::clients::find(node, call.part()).await?.ok_or_else(|| unknown(call.part()))?;
    for Unwanted { topic, .. } in unwanted {
        end(node, call.part(), topic).await?;
    }
    Ok(answer::done())
}

async fn end(node: &Node, client_id: &str, topic: String) -> Result<Answer, Refusal> {
    let order = SubscribeOrder { client_id: client_id.to_owned(), topic, qos: 0 };
    match carry_out(node, client_id, Question::Unsubscribe(order)).await {
        // A missing subscription is a success. Only a missing client is an error.
        Err(refusal) if refusal.status == StatusCode::NOT_FOUND => {
            let client = super::clients::find(node, client_id).await?;
            client.map(|_| answer::done()).ok_or(refusal)
        }
        done => done.map(|_| answer::done()),
    }
}

async fn carry_out(node: &Node, client_id: &str, question: Question) -> Result<String, Refusal> {
    for (of, said) in node.order(question, Whom::All)?.all().await? {
        match said {
            Said::Ordered(ordered) if ordered.is_found && ordered.why.is_empty() => return Ok(of),
            Said::Ordered(ordered) if ordered.is_found => return Err(Refusal::bad(ordered.why)),
            _ => {}
        }
    }
    Err(unknown(client_id))
}

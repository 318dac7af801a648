//! `brokerctl exclusive`: exclusive subscriptions. They are listed like others, and found by the prefix of their
//! filters.

use clap::Subcommand;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, Select, SubscribeOrder, Subscription};
use proto::lists::{Rows, SUBSCRIPTIONS};

use super::subscriptions;
use crate::api::{Api, QueryScope};
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::session::CommandContext;

const PREFIX: &str = "$exclusive/";
const TOPIC_CONDITION: &str = "topic=$exclusive/*";

/// List and remove exclusive subscriptions (`$exclusive/TOPIC`)
///
/// Only one client at a time can have an exclusive subscription to a topic.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl exclusive list
  brokerctl exclusive delete plant/door")]
pub(crate) enum Exclusive {
    /// List exclusive subscriptions and their clients
    #[command(after_help = lists::help(&SUBSCRIPTIONS, "Example:
  brokerctl exclusive list --columns topic,clientid"))]
    List(ListOptions),
    /// Remove an exclusive subscription so that another client can subscribe
    #[command(after_help = "Example:
  brokerctl exclusive delete plant/door")]
    Delete {
        /// Topic filter, with or without the `$exclusive/` prefix
        topic: String,
    },
}

impl Exclusive {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match self {
            Self::List(selection) => {
                let all = ListQuery::all(&SUBSCRIPTIONS, Question::Subscriptions);
                let all = ListQuery { empty_text: Some("No exclusive subscriptions."), ..all };
                lists::list(session, all, &selection.and(TOPIC_CONDITION)).await
            }
            Self::Delete { topic } => delete(session, topic).await,
        }
    }
}

async fn delete(session: &mut CommandContext<'_>, topic: String) -> Result<(), Failure> {
    let topic = if topic.starts_with(PREFIX) { topic } else { format!("{PREFIX}{topic}") };
    let select = Select { list: SUBSCRIPTIONS.name.into(), filters: vec![TOPIC_CONDITION.into()], ..Select::default() };
    let question = Question::Subscriptions(ListQuestion { select: Some(select), ..ListQuestion::default() });
    let mut answers = Api::connect(&session.global).await?.ask(QueryScope::Cluster, question, 0).await?;
    let mut owner = None;
    while let Some((_, answer)) = answers.next().await? {
        let mut rows = answer.answer.map(Subscription::of).unwrap_or_default().into_iter();
        owner = owner.or_else(|| rows.find(|row| row.topic == topic));
    }
    let missing = format!("no client is subscribed to `{topic}`");
    let Some(Subscription { client_id, topic, .. }) = owner else {
        return Err(answers.not_found(missing));
    };
    let order = SubscribeOrder { client_id, topic, qos: 0 };
    let question = Question::Unsubscribe(order.clone());
    subscriptions::send_change(session, &order, question, ("unsubscribed", "from"), missing).await
}

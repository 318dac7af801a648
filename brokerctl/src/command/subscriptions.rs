use clap::Subcommand;
use proto::admin::SubscribeOrder;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::lists::SUBSCRIPTIONS;

use super::clients::{events, no_client};
use super::tenants::hints::explain_missing_client;
use crate::api::Api;
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::session::CommandContext;
use files::words::printable;

/// List, add and remove subscriptions
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl subscriptions list
  brokerctl -o json subscriptions show sensor-17")]
pub(crate) enum Subscriptions {
    /// List all subscriptions
    #[command(after_help = lists::help(&SUBSCRIPTIONS, "Examples:
  brokerctl subscriptions list --node n1
  brokerctl subscriptions list --filter 'topic=plant/* && qos>0'"))]
    List(ListOptions),
    /// Subscribe a client to a topic filter, on any node
    ///
    /// This works as if the client had subscribed itself: access rules apply, and the client can
    /// unsubscribe. A token, a backend or an attribute may restrict a login. Once such a session
    /// has moved or its node has restarted, the command fails until the client has connected.
    #[command(after_help = "Example:
  brokerctl subscriptions add sensor-17 'commands/sensor-17/#' 1")]
    Add {
        /// Client id
        client_id: String,
        /// Topic filter
        topic: String,
        /// Maximum QoS: 0, 1 or 2
        #[arg(default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=2))]
        qos: u32,
    },
    /// Unsubscribe a client from a topic filter
    #[command(after_help = "Example:
  brokerctl subscriptions del sensor-17 'commands/sensor-17/#'")]
    Del {
        /// Client id
        client_id: String,
        /// Topic filter, as shown by `subscriptions list`
        topic: String,
    },
    /// List the subscriptions of one client
    #[command(after_help = "Example:
  brokerctl subscriptions show sensor-17")]
    Show {
        /// Client id
        client_id: String,
    },
}

impl Subscriptions {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let all = ListQuery::all(&SUBSCRIPTIONS, Question::Subscriptions);
        let named = match &self {
            Self::Show { client_id } | Self::Add { client_id, .. } | Self::Del { client_id, .. } => {
                Some(client_id.clone())
            }
            Self::List(_) => None,
        };
        let result = match self {
            Self::List(selection) => lists::list(session, all, &selection).await,
            Self::Show { client_id } => {
                let missing = Some(no_client(&client_id));
                lists::list(session, ListQuery { only: Some(client_id), missing, ..all }, &ListOptions::default()).await
            }
            Self::Add { client_id, topic, qos } => {
                let order = SubscribeOrder { client_id, topic, qos };
                warn_of_mountpoint(session, &order).await?;
                let missing = no_client(&order.client_id);
                send_change(session, &order, Question::Subscribe(order.clone()), ("subscribed", "to"), missing).await
            }
            Self::Del { client_id, topic } => {
                let order = SubscribeOrder { client_id, topic, qos: 0 };
                let missing = format!("`{}` is not subscribed to `{}`", order.client_id, order.topic);
                send_change(session, &order, Question::Unsubscribe(order.clone()), ("unsubscribed", "from"), missing)
                    .await
            }
        };
        explain_missing_client(session, named, result).await
    }
}

/// `subscriptions list` shows filters with their mountpoint, but a new one is written as the client would.
async fn warn_of_mountpoint(session: &mut CommandContext<'_>, order: &SubscribeOrder) -> Result<(), Failure> {
    let found = events::fetch(&mut Api::connect(&session.global).await?, &order.client_id).await;
    let mountpoint = found.and_then(|found| found.session).map(|it| it.mountpoint).unwrap_or_default();
    if !mountpoint.is_empty() && order.topic.starts_with(&mountpoint) {
        writeln!(
            session.err,
            "the node adds the mountpoint `{}`, so this filter has it twice",
            printable(&mountpoint)
        )?;
    }
    Ok(())
}

/// `done` holds the words for the message: what happened, and the preposition before the topic.
pub(super) async fn send_change(
    session: &mut CommandContext<'_>,
    order: &SubscribeOrder,
    question: Question,
    done: (&str, &str),
    missing: String,
) -> Result<(), Failure> {
    let gathered = session.ask_cluster(question).await?;
    let nodes = gathered.changed_nodes()?;
    if nodes.is_empty() {
        // The node of a moving session says why it has changed nothing.
        for (node, answer) in &gathered.answers {
            if let Answer::Ordered(ordered) = answer
                && !ordered.why.is_empty()
            {
                return Err(Failure::Failed(format!("`{node}`: {}", ordered.why)));
            }
        }
        return Err(gathered.not_found(missing));
    }
    let (client_id, topic, (what, word)) = (&order.client_id, &order.topic, done);
    let document = serde_json::json!({ "clientid": client_id, "topic": topic, "done": what, "nodes": nodes });
    let line =
        format!("{what} {} {word} {} on {}", printable(client_id), printable(topic), printable(&nodes.join(", ")));
    session.print(&document, &line)?;
    gathered.ensure_complete()
}

#[cfg(test)]
mod tests {
    use proto::admin::Subscription;

    use super::*;
    use crate::lists::render;

    fn rows() -> [(&'static str, Subscription); 1] {
        let subscription = Subscription {
            client_id: "pump".into(),
            topic: "$share/g/plant/+/temp".into(),
            qos: 1,
            no_local: false,
            retain_handling: 2,
            retain_as_published: true,
            subscription_id: 0,
        };
        [("n1", subscription)]
    }

    #[test]
    fn the_table_has_the_fields_of_emqx_ctl() {
        let expected = "\
CLIENTID  TOPIC                  QOS  NL  RH  RAP  NODE
pump      $share/g/plant/+/temp  1    0   2   1    n1
";
        assert_eq!(render(&SUBSCRIPTIONS, &rows(), "table"), expected);
    }

    #[test]
    fn the_list_is_one_json_array() {
        let expected = r#"[
{"clientid":"pump","topic":"$share/g/plant/+/temp","qos":1,"nl":0,"rh":2,"rap":1,"node":"n1"}
]
"#;
        assert_eq!(render(&SUBSCRIPTIONS, &rows(), "json"), expected);
    }
}

mod watch;

use clap::Subcommand;
use proto::admin::node_question::Question;
use proto::lists::TOPICS;

use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::session::CommandContext;

/// List subscribed topic filters, or watch the topics that are published
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl topics list
  brokerctl topics show 'plant/+/temp'
  brokerctl topics watch 'plant/#'")]
pub(crate) enum Topics {
    /// List all topic filters
    #[command(after_help = lists::help(&TOPICS, "Examples:
  brokerctl -o json topics list
  brokerctl topics list --filter 'topic=plant/*'"))]
    List(ListOptions),
    /// List the nodes that have subscribers for exactly this filter
    #[command(after_help = "Example:
  brokerctl topics show 'plant/+/temp'")]
    Show {
        /// Topic filter, exactly as subscribed
        filter: String,
    },
    /// Watch published topics, with their rates and last values
    ///
    /// On a terminal, the table is updated every second until you press q. At a high rate, the nodes
    /// look only at some messages, and the numbers are estimates. Values are cut after 2 KiB.
    /// This needs the role operator.
    #[command(after_help = "Examples:
  brokerctl topics watch 'plant/#'
  brokerctl -o json topics watch 'plant/+/temp' --for 10s")]
    Watch(watch::Watch),
}

impl Topics {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let all = ListQuery::all(&TOPICS, Question::Topics);
        match self {
            Self::List(selection) => lists::list(session, all, &selection).await,
            Self::Show { filter } => {
                let missing = Some(format!(
                    "no client is subscribed to `{filter}`: search with `brokerctl topics list --filter 'topic=*PART*'`"
                ));
                lists::list(session, ListQuery { only: Some(filter), missing, ..all }, &ListOptions::default()).await
            }
            Self::Watch(watch) => watch.run(session).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lists::render;

    #[test]
    fn topics_are_filter_and_node() {
        let rows = [("n1", "a/#".to_owned()), ("n2", "plant/+".to_owned())];
        assert_eq!(render(&TOPICS, &rows, "table"), "TOPIC    NODE\na/#      n1\nplant/+  n2\n");
        let expected = "[\n{\"topic\":\"a/#\",\"node\":\"n1\"},\n{\"topic\":\"plant/+\",\"node\":\"n2\"}\n]\n";
        assert_eq!(render(&TOPICS, &rows, "json"), expected);
    }
}

use clap::Subcommand;
use proto::admin::node_question::Question;
use proto::lists::SESSIONS;

use super::clients;
use super::clients::end::{Ending, end_session};
use super::tenants::hints::explain_missing_client;
use crate::api::Api;
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::session::CommandContext;
use files::words::printable;

/// List, show and delete sessions
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl sessions list
  brokerctl sessions show sensor-17
  brokerctl sessions delete sensor-17")]
pub(crate) enum Sessions {
    /// List all sessions, with and without a connection
    #[command(after_help = lists::help(&SESSIONS, "Examples:
  brokerctl sessions list --limit 20
  brokerctl sessions list --filter connected=false --sort -queued_bytes
  brokerctl -o json sessions list --node n1"))]
    List(ListOptions),
    /// Show all details of a session
    #[command(after_help = "Example:
  brokerctl sessions show sensor-17")]
    Show {
        /// Client id of the session
        client_id: String,
    },
    /// Delete a session with its messages, and disconnect its client
    ///
    /// The command finds the session on any node, and also removes it from the store. If messages are
    /// queued or in flight, it shows their number and asks first.
    #[command(after_help = "Example:
  brokerctl sessions delete sensor-17")]
    Delete {
        /// Client id of the session
        client_id: String,
        /// Do not ask if there are messages
        #[arg(long)]
        yes: bool,
    },
}

impl Sessions {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let named = match &self {
            Self::Show { client_id } | Self::Delete { client_id, .. } => Some(client_id.clone()),
            Self::List(_) => None,
        };
        let result = match self {
            Self::List(selection) => {
                lists::list(session, ListQuery::all(&SESSIONS, Question::Clients), &selection).await
            }
            Self::Show { client_id } => show(session, client_id).await,
            Self::Delete { client_id, yes } => delete(session, client_id, yes).await,
        };
        explain_missing_client(session, named, result).await
    }
}

async fn show(session: &mut CommandContext<'_>, client_id: String) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let (owner, gathered) = clients::find_owner(&mut api, &client_id).await?;
    let Some((node, row)) = owner else {
        return Err(gathered.not_found(no_session(&client_id)));
    };
    lists::show(session, &SESSIONS, &node, &row)?;
    gathered.ensure_complete()
}

fn no_session(client_id: &str) -> String {
    format!("there is no session of `{client_id}`: search with `brokerctl sessions list --filter 'clientid=*PART*'`")
}

async fn delete(session: &mut CommandContext<'_>, client_id: String, yes: bool) -> Result<(), Failure> {
    let gathered = end_session(session, Ending::Deletion, &client_id, yes).await?;
    let nodes = gathered.changed_nodes()?;
    if nodes.is_empty() {
        return Err(gathered.not_found(no_session(&client_id)));
    }
    let line = format!("deleted the session of {} on {}", printable(&client_id), printable(&nodes.join(", ")));
    session.print(&serde_json::json!({ "clientid": client_id, "deleted": true, "nodes": nodes }), &line)?;
    gathered.ensure_complete()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use proto::admin::Client;

    use super::*;

    fn offline_client() -> Client {
        Client {
            client_id: "pump".into(),
            session_expiry_interval: 3600,
            subscriptions: 2,
            enqueued_msgs: 20,
            enqueued_bytes: 1500,
            disconnected_at: 1_684_736_435_155,
            epoch: 9,
            kept: "disk".into(),
            expires_in: Some(60),
            ..Client::default()
        }
    }

    #[test]
    fn list_shows_node_and_expiry() {
        let rows = [
            ("n1", offline_client()),
            ("n2", Client { expires_in: None, session_expiry_interval: u32::MAX, ..offline_client() }),
        ];
        let expected = "\
CLIENTID  NODE  CONNECTED  EXPIRES_IN  SUBSCRIPTIONS  QUEUED_MSGS  QUEUED_BYTES  INFLIGHT  AWAITING_REL  KEPT
pump      n1    false      60 s        2              20           1500          0         0             disk
pump      n2    false      never       2              20           1500          0         0             disk
";
        assert_eq!(lists::render(&SESSIONS, &rows, "table"), expected);
        let expected = r#"[
{"clientid":"pump","node":"n1","connected":false,"created_at":null,"disconnected_at":1684736435155,"expires_in":60,"session_expiry_interval":3600,"subscriptions":2,"queued_msgs":20,"queued_bytes":1500,"inflight":0,"awaiting_rel":0,"kept":"disk","epoch":9}
]
"#;
        assert_eq!(lists::render(&SESSIONS, &rows[..1], "json"), expected);
    }

    #[test]
    fn unknown_times_are_null() {
        let document: serde_json::Value =
            serde_json::from_str(&lists::render_one(&SESSIONS, ("n1", &offline_client()), "json")).unwrap();
        assert_eq!(document["created_at"], serde_json::Value::Null);
        assert_eq!(document["disconnected_at"], 1_684_736_435_155_u64);
        let text = lists::render_one(&SESSIONS, ("n1", &offline_client()), "table");
        assert!(text.contains("created_at              : -\n"), "{text}");
        assert!(text.contains("disconnected_at         : 2023-05-22T06:20:35.155Z\n"), "{text}");
    }
}

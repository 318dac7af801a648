use clap::Subcommand;
use proto::admin::listener_order::What as ListenerAction;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ListenerOrder, Nothing};
use proto::lists::LISTENERS;

use crate::api::{Api, QueryScope};
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::session::CommandContext;

/// List, start, stop and drain listeners
///
/// All commands except `list` apply to the node selected by --endpoint or --node. Their effect
/// lasts until that node restarts.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, after_help = lists::help(&LISTENERS, "Examples:
  brokerctl listeners
  brokerctl listeners --filter 'refused>0'
  brokerctl -o json listeners --node n1"))]
pub(crate) struct Listeners {
    #[command(flatten)]
    selection: ListOptions,
    #[command(subcommand)]
    what: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the listeners; same as `listeners`
    #[command(after_help = lists::help(&LISTENERS, "Example:
  brokerctl listeners list --sort -current_conn"))]
    List(ListOptions),
    /// Let a listener accept connections again
    #[command(after_help = "Example:
  brokerctl listeners start tcp:default")]
    Start(ListenerIdArg),
    /// Start a listener, or stop it if YES is `false`
    #[command(after_help = "Examples:
  brokerctl listeners enable tcp:default
  brokerctl listeners enable tcp:default false")]
    Enable {
        #[command(flatten)]
        id: ListenerIdArg,
        /// Whether the listener accepts connections
        #[arg(default_value_t = true, action = clap::ArgAction::Set)]
        yes: bool,
    },
    /// Same as `stop`
    #[command(after_help = "Example:
  brokerctl listeners disable tcp:default")]
    Disable(ListenerIdArg),
    /// Close a listener and disconnect its clients
    ///
    /// MQTT 5 clients receive reason 0x8B.
    #[command(after_help = "Example:
  brokerctl listeners stop tcp:default --node n1")]
    Stop(ListenerIdArg),
    /// Stop a listener and start it again
    #[command(after_help = "Example:
  brokerctl listeners restart tls:default")]
    Restart(ListenerIdArg),
    /// Stop accepting connections but keep existing clients connected
    #[command(after_help = "Example:
  brokerctl listeners drain tcp:default --node n1")]
    Drain(ListenerIdArg),
}

#[derive(Debug, clap::Args)]
struct ListenerIdArg {
    /// Listener id, as shown by `listeners list`; the prefix ssl: is an alias for tls:
    #[arg(value_name = "TYPE:NAME")]
    id: String,
}

impl Listeners {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match self.what {
            None => list(session, &self.selection).await,
            Some(Action::List(selection)) => list(session, &selection).await,
            Some(Action::Start(id)) => send_order(session, id, ListenerAction::Start, None).await,
            Some(Action::Enable { id, yes }) => enable(session, id, yes).await,
            Some(Action::Disable(id)) => enable(session, id, false).await,
            Some(Action::Stop(id)) => send_order(session, id, ListenerAction::Stop, None).await,
            Some(Action::Restart(id)) => send_order(session, id, ListenerAction::Restart, None).await,
            Some(Action::Drain(id)) => send_order(session, id, ListenerAction::Drain, None).await,
        }
    }

    pub(super) const fn has_rows(&self) -> bool {
        matches!(self.what, None | Some(Action::List(_)))
    }
}

async fn list(session: &mut CommandContext<'_>, selection: &ListOptions) -> Result<(), Failure> {
    lists::list(session, ListQuery::all(&LISTENERS, |_| Question::Listeners(Nothing {})), selection).await
}

/// Also prints how long the change lasts, because `emqx_ctl` makes it permanent.
async fn enable(session: &mut CommandContext<'_>, id: ListenerIdArg, yes: bool) -> Result<(), Failure> {
    // `start` and `stop` fail if the listener is already in that state, as in `emqx_ctl`: scripts rely on it. `enable`
    // succeeds.
    let (what, is_so, said) = match yes {
        true => (ListenerAction::Start, "already_started", "is already running"),
        false => (ListenerAction::Stop, "not_started", "is already stopped"),
    };
    send_order(session, id, what, Some((is_so, said))).await?;
    Ok(writeln!(session.err, "this lasts until the node restarts: for a permanent change, edit its configuration")?)
}

/// Prints the messages of `emqx_ctl`. `is_so` holds the refusal that counts as success, and its message.
async fn send_order(
    session: &mut CommandContext<'_>,
    ListenerIdArg { id }: ListenerIdArg,
    what: ListenerAction,
    is_so: Option<(&str, &str)>,
) -> Result<(), Failure> {
    let id = id.strip_prefix("ssl:").map_or_else(|| id.clone(), |name| format!("tls:{name}"));
    let (verb, done) = match what {
        ListenerAction::Stop => ("stop", "Stop"),
        ListenerAction::Restart => ("restart", "Restarted"),
        ListenerAction::Drain => ("drain", "Drained"),
        ListenerAction::Start | ListenerAction::None => ("start", "Started"),
    };
    let mut api = Api::connect(&session.global).await?;
    let question = Question::Listener(ListenerOrder { id: id.clone(), what: what.into() });
    let gathered = api.ask_all(QueryScope::Local, question).await?;
    let Some((_, Answer::Ordered(ordered))) = gathered.answers.first() else {
        return gathered.ensure_complete().and(Err(Failure::unexpected()));
    };
    if !ordered.is_found {
        let why = format!("Invalid listener: {id}: `brokerctl listeners list` shows all listeners");
        return Err(Failure::NotFound(why));
    }
    let so = is_so.filter(|(why, _)| *why == ordered.why).map(|(_, said)| said);
    if !ordered.why.is_empty() && so.is_none() {
        return Err(Failure::Failed(format!("Failed to {verb} {id} listener: {}", ordered.why)));
    }
    let line = so.map_or_else(|| format!("{done} {id} listener successfully."), |said| format!("{id} {said}."));
    session.print(&serde_json::json!({ "id": id, "done": verb }), &line)
}

#[cfg(test)]
mod tests {
    use proto::admin::Listener;

    use super::*;
    use crate::lists::render;

    fn rows() -> [(&'static str, Listener); 2] {
        let listener = Listener {
            kind: "tcp".into(),
            name: "default".into(),
            listen_on: "127.0.0.1:1883".into(),
            running: true,
            current_conn: 12,
            max_conns: 0,
            accepted: 40,
            delayed: 3,
            refused: 1,
            proxy_protocol: false,
            state: "running".into(),
        };
        let limited = Listener {
            name: "plant".into(),
            max_conns: 100,
            running: false,
            state: "drained".into(),
            ..listener.clone()
        };
        [("n1", listener), ("n2", limited)]
    }

    #[test]
    fn the_table_has_the_fields_of_emqx_ctl() {
        let expected = "\
ID           NODE  LISTEN_ON       RUNNING  CURRENT_CONN  MAX_CONNS  PROXY_PROTOCOL  ACCEPTED  DELAYED  REFUSED  STATE
tcp:default  n1    127.0.0.1:1883  true     12            infinity   false           40        3        1        running
tcp:plant    n2    127.0.0.1:1883  false    12            100        false           40        3        1        drained
";
        assert_eq!(render(&LISTENERS, &rows(), "table"), expected);
    }

    #[test]
    fn the_list_is_one_json_array() {
        let expected = r#"[
{"id":"tcp:default","node":"n1","listen_on":"127.0.0.1:1883","running":true,"current_conn":12,"max_conns":null,"proxy_protocol":false,"accepted":40,"delayed":3,"refused":1,"state":"running"},
{"id":"tcp:plant","node":"n2","listen_on":"127.0.0.1:1883","running":false,"current_conn":12,"max_conns":100,"proxy_protocol":false,"accepted":40,"delayed":3,"refused":1,"state":"drained"}
]
"#;
        assert_eq!(render(&LISTENERS, &rows(), "json"), expected);
    }
}

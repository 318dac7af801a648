mod secrets;
mod seed;
mod status;

use std::time::Duration;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ForgetQuestion, Members, Nothing};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::conf::change::confirm;
use super::node::{self, MoveArgs};
use crate::api::{Api, QueryScope};
use crate::drain::{self, NodeReports};
use crate::failure::Failure;
use crate::payload::hex;
use crate::session::CommandContext;
use files::words::{pluralize, printable};

/// Show members, join or leave a cluster, manage its secrets
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl cluster status
  brokerctl cluster join 192.0.2.1:7946
  brokerctl cluster keygen > secret")]
pub(crate) enum Cluster {
    /// List all members, as one node sees them
    ///
    /// The list includes members that are down. On a narrow terminal, some columns are omitted,
    /// such as the secret ids. Piped output and `-o json` include all columns.
    #[command(after_help = "Examples:
  brokerctl cluster status
  brokerctl -o json cluster status --node n2")]
    Status,
    /// Make the node join a cluster through any of its members
    ///
    /// The command returns once the node is in sync with all members.
    #[command(after_help = "Examples:
  brokerctl cluster join b1.example.org
  brokerctl --endpoint unix:/run/brokerd/admin.sock cluster join 192.0.2.1:7946")]
    Join {
        /// Address of a member, as in its `cluster.bind` [default port: 7946]
        #[arg(value_name = "HOST[:PORT]", value_parser = seed::parse_address)]
        seed: String,
    },
    /// Move the node's clients to other nodes, then leave the cluster
    ///
    /// The node also discards its seed list. Afterwards it accepts no clients: stop it, or run
    /// `node undrain` to run it standalone. If no other member accepts clients, the node keeps its
    /// current clients.
    ///
    /// If you interrupt the command while clients remain, the node stays a member. Run `node
    /// undrain` to let it accept clients again.
    #[command(after_help = "Examples:
  brokerctl cluster leave
  brokerctl cluster leave --rate 100/s --to n2")]
    Leave(LeaveArgs),
    /// Remove a member that is permanently down
    ///
    /// Other nodes keep its sessions if they have a replica, or share its store. Its other sessions
    /// are discarded, along with their messages and any messages that other nodes have queued for it.
    /// If they have queued any, the command shows their number and asks first.
    ///
    /// If most nodes of a cluster with replicas are gone, run this for each of them. The remaining
    /// nodes then serve again.
    #[command(
        name = "force-leave",
        after_help = "Example:
  brokerctl cluster force-leave n3"
    )]
    ForceLeave {
        /// Name of the member
        member: String,
        /// Do not ask if other nodes have queued messages for it
        #[arg(long)]
        yes: bool,
    },
    /// Reload the secrets of the cluster
    #[command(subcommand)]
    Secrets(secrets::Secrets),
    /// Print a new secret for `cluster.secret`; needs no broker
    #[command(after_help = "Example:
  (umask 077 && brokerctl cluster keygen > secret)")]
    Keygen,
}

impl Cluster {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match self {
            Self::Status => status::status(session).await,
            Self::Join { seed } => join(session, seed).await,
            Self::Leave(leaving) => leave(session, leaving).await,
            Self::ForceLeave { member, yes } => force_leave(session, member, yes).await,
            Self::Secrets(secrets) => secrets.run(session).await,
            Self::Keygen => keygen(session),
        }
    }
}

async fn join(session: &mut CommandContext<'_>, seed: String) -> Result<(), Failure> {
    let mut api = connect_directly(session, "join").await?;
    let members = api.join(seed.clone()).await?;
    writeln!(session.err, "joined the cluster through `{}`", printable(&seed))?;
    status::print(session, Members { members, roles: Vec::new() }, Vec::new())
}

/// The options of `cluster leave`.
#[derive(Debug, clap::Args)]
pub(crate) struct LeaveArgs {
    #[command(flatten)]
    away: MoveArgs,
    /// Keep the clients and continue as a single node
    #[arg(long)]
    keep_clients: bool,
}

async fn leave(session: &mut CommandContext<'_>, leaving: LeaveArgs) -> Result<(), Failure> {
    let mut api = connect_directly(session, "leave").await?;
    let sights = NodeReports::gather(&mut api).await?;
    let has_others = !sights.target_nodes(&sights.local, &leaving.away.to)?.is_empty();
    if !leaving.keep_clients && has_others {
        node::drain(session, &mut api, &sights, &leaving.away, true).await?;
        drain::wait(session, &mut api, &sights.local).await?;
    } else if !leaving.keep_clients
        && sights.nodes.len() > 1
        && let Some(left) = drain::list_inventory(&mut api, &sights.local, |_| true).await?
    {
        return Err(Failure::Failed(format!(
            "the cluster would lose what this node still has ({left}), because no other node accepts clients: run \
             `brokerctl node undrain` on one of them, or accept the loss with `--keep-clients`"
        )));
    }
    while let Err(failure) = api.leave().await {
        // Each request moves a part of the delayed messages, and of the offline sessions in a database.
        let text = failure.to_string();
        let Some((progress, _)) = text.rsplit_once(": ").filter(|_| text.contains("are still moving")) else {
            return Err(failure);
        };
        writeln!(session.err, "{}", printable(progress))?;
    }
    session.print(&json!({ "left": true }), "left the cluster")
}

/// How long other nodes may take over the sessions of the member: `cluster.route_grace` and a minute, by default.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(120);

/// Asks all nodes before removing the member, because one of them may still see it alive. Waits while they take over its
/// sessions.
async fn force_leave(session: &mut CommandContext<'_>, node: String, yes: bool) -> Result<(), Failure> {
    let mut api = connect_directly(session, "force-leave").await?;
    let until = Instant::now() + FAILOVER_TIMEOUT;
    let mut is_waiting = false;
    while let Some(why) = forget(&mut api, &node, true).await? {
        if !why.contains("taking over its sessions") || Instant::now() > until {
            return Err(Failure::Failed(why));
        }
        if !std::mem::replace(&mut is_waiting, true) {
            writeln!(session.err, "waiting until other nodes have the sessions of `{}`", printable(&node))?;
        }
        sleep(Duration::from_secs(1)).await;
    }
    if !yes {
        let losses = queued_for(&mut api, &node).await?;
        if !losses.is_empty() {
            confirm(session, &losses)?;
        }
    }
    if let Some(why) = forget(&mut api, &node, false).await? {
        return Err(Failure::Failed(why));
    }
    session.print(&json!({ "removed": node }), "Remove the node from cluster successfully.")
}

/// The messages that the nodes would drop with the member. With replicas, they go to the new nodes of its sessions.
async fn queued_for(api: &mut Api, member: &str) -> Result<Vec<String>, Failure> {
    let gathered = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::Members(Nothing {})).await?;
    let mut losses = Vec::new();
    for (node, answer) in &gathered.answers {
        let Answer::Members(Members { members, roles }) = answer else { return Err(Failure::unexpected()) };
        let link = members.iter().find(|it| it.name == member).and_then(|it| it.link.as_ref());
        if let Some(link) = link.filter(|link| link.queued > 0 && roles.is_empty()) {
            losses.push(format!("{node}: {} for the sessions of {member}", pluralize(link.queued, "message")));
        }
    }
    gathered.ensure_complete()?;
    Ok(losses)
}

/// Returns the reason if a node refuses to forget the member.
async fn forget(api: &mut Api, node: &str, is_trial: bool) -> Result<Option<String>, Failure> {
    let question = Question::Forget(ForgetQuestion { node: node.to_owned(), is_trial });
    let mut gathered = api.ask_all_with_new_timeout(QueryScope::Cluster, question).await?;
    let mut is_known = false;
    for (by, answer) in std::mem::take(&mut gathered.answers) {
        let Answer::Ordered(ordered) = answer else { return Err(Failure::unexpected()) };
        is_known |= ordered.is_found;
        if ordered.is_found && !ordered.why.is_empty() {
            let why = ordered.why;
            return Ok(Some(format!("Failed to remove the node from cluster: `{by}` says of `{node}`: {why}")));
        }
    }
    gathered.ensure_complete()?;
    if is_known { Ok(None) } else { Err(Failure::NotFound(format!("there is no member `{node}`"))) }
}

/// Joining and leaving need a connection to the node itself, because other nodes may not reach it.
async fn connect_directly(session: &CommandContext<'_>, word: &str) -> Result<Api, Failure> {
    let why = format!("`cluster {word}` needs a connection to the node itself: use --endpoint instead of --node");
    session.refuse_node_flag(&why)?;
    Api::connect(&session.global).await
}

fn keygen(session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let secret = new_secret()?;
    session.print(&json!({ "secret": secret }), &secret)
}

/// A value for `cluster.secret`.
pub(super) fn new_secret() -> Result<String, Failure> {
    let mut bytes = [0; 32];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Failure::Failed("cannot get random bytes from the system".into()))?;
    Ok(hex(&bytes, ""))
}

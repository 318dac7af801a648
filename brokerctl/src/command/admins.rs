//! `brokerctl admins`: administrators with tokens or passwords, and their roles. Shows each token once.

use std::io::Write;
use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use proto::admin::admin_order::What;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{AdminOrder, Administrator, LoginOrder};
use proto::lists::ADMINS;
use serde::Serialize;

use super::passwd;
use crate::api::{Api, ensure_replicated};
use crate::args::{Format, lasting};
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::output::json;
use crate::session::CommandContext;
use crate::text::non_empty;
use crate::time::{millis, since_epoch};
use files::words::printable;

/// Manage administrators and their tokens or passwords
///
/// A token gives access to the management API over TCP and to the HTTP API of every node. A
/// password is for logging in to the dashboard of any node. Both require `auth.identities = true`.
/// On a node's machine, root and the broker's OS user have full access without credentials.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl admins add ci --role viewer > ci.token
  brokerctl admins add ann --password --role admin
  brokerctl --endpoint 127.0.0.1:7000 --token-file ci.token status
  curl -u \"$(cat ci.token)\" http://127.0.0.1:18083/api/v5/nodes")]
pub(crate) enum Admins {
    /// Create a token, which is shown once, or a dashboard account
    ///
    /// With --password or --stdin, the administrator logs in to the dashboard with this password.
    ///
    /// As in `emqx_ctl`, you can pass the password after the name. Other users of this machine can
    /// then see it in the process list. With this syntax, the default role is `admin`.
    #[command(
        override_usage = "brokerctl admins add [OPTIONS] --role <ROLE> <NAME>\n       \
                          brokerctl admins add [OPTIONS] <NAME> <SECRET> [DESCRIPTION] [ROLE]",
        after_help = "Examples:
  brokerctl admins add ci --role viewer > ci.token
  brokerctl admins add night-shift --role operator --expires 90d
  brokerctl admins add ann --password --role admin
  brokerctl admins add bob --stdin --role viewer < password"
    )]
    Add(Box<Add>),
    /// Change the password of a dashboard account
    ///
    /// This ends the administrator's active login sessions on all nodes. The command prompts for
    /// the password, unless you pass it with --stdin.
    #[command(after_help = "Examples:
  brokerctl admins passwd ann
  brokerctl admins passwd ann --stdin < password")]
    Passwd {
        /// Name of the administrator
        name: String,
        /// The new password, as in `emqx_ctl`; other users of this machine can read it
        #[arg(conflicts_with = "stdin")]
        secret: Option<String>,
        /// Read the password as one line from standard input
        #[arg(long)]
        stdin: bool,
    },
    /// List administrators, without their tokens
    #[command(after_help = lists::help(&ADMINS, "Examples:
  brokerctl admins list
  brokerctl admins list --filter role=administrator"))]
    List(ListOptions),
    /// Delete an administrator and revoke the token or password, on all nodes
    #[command(
        after_help = "Example:
  brokerctl admins delete ci",
        alias = "del"
    )]
    Delete {
        /// Name of the administrator
        name: String,
        /// `local`, as in `emqx_ctl`: brokerd itself knows all administrators
        #[arg(value_parser = parse_backend, hide = true)]
        backend: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// Name of the administrator, without spaces or `:`
    name: String,
    /// Dashboard password; visible to other local users
    #[arg(conflicts_with_all = ["password", "stdin"])]
    secret: Option<String>,
    /// The same as --label
    #[arg(conflicts_with = "label")]
    description: Option<String>,
    /// The same as --role
    #[arg(value_name = "ROLE", value_enum, conflicts_with = "role", hide_possible_values = true)]
    with_role: Option<Role>,
    /// Role of the administrator
    #[arg(long, value_enum, required_unless_present = "secret")]
    role: Option<Role>,
    /// Prompt for a dashboard password instead of creating a token
    #[arg(long)]
    password: bool,
    /// Read the password as one line from standard input
    #[arg(long, conflicts_with = "password")]
    stdin: bool,
    /// Lifetime of the token or password, such as 90d [default: never]
    #[arg(long = "expires", value_name = "TIME", value_parser = lasting)]
    ends: Option<Duration>,
    /// Description
    #[arg(long, default_value = "", hide_default_value = true)]
    label: String,
}

fn parse_backend(text: &str) -> Result<String, String> {
    if text == "local" {
        return Ok(text.to_owned());
    }
    Err("the only backend is `local`, because brokerd itself knows all administrators: leave it out".to_owned())
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Role {
    /// See metrics, nodes and clients, but no payloads
    Viewer,
    /// Also disconnect and trace clients, and drain nodes
    Operator,
    /// Also manage users and groups, and read the audit log
    Security,
    /// Everything
    #[value(alias = "administrator")]
    Admin,
    /// Only publish, through HTTP
    Publisher,
}

impl Role {
    const fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Security => "security",
            Self::Admin => "admin",
            Self::Publisher => "publisher",
        }
    }
}

#[derive(Serialize)]
struct ChangeJson<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    token: &'a str,
    nodes: Vec<NodeResultJson<'a>>,
}

#[derive(Serialize)]
struct NodeResultJson<'a> {
    node: &'a str,
    /// `None` if the node stored the change.
    error: Option<&'a str>,
}

impl Admins {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match self {
            Self::List(selection) => {
                // All nodes have the same table, so one answer is enough.
                let wanted = ListQuery::all(&ADMINS, |_| Question::Admins(AdminOrder::default()));
                lists::list(session, ListQuery { page: Some(0), ..wanted }, &selection.or_sort_by("name")).await
            }
            Self::Add(add) => add.run(session).await,
            Self::Passwd { name, secret, stdin } => {
                let hash = hash_password(&name, secret, stdin, session.err)?;
                let new = AdminOrder { what: What::Edit.into(), name: name.clone(), about: None };
                let question = Question::Login(LoginOrder { order: Some(new), hash });
                apply_change(session, name, question, "changed the password").await
            }
            Self::Delete { name, .. } => {
                let end = AdminOrder { what: What::Delete.into(), name: name.clone(), about: None };
                apply_change(session, name, Question::Admins(end), "deleted").await
            }
        }
    }
}

impl Add {
    async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let Self { name, secret, description, with_role, role, password, stdin, ends, label } = self;
        let ends = ends.map_or(0, |ends| millis(since_epoch() + ends));
        let role = role.or(with_role).unwrap_or(Role::Admin).name().into();
        let about = Administrator { role, label: description.unwrap_or(label), ends, ..Administrator::default() };
        let has_password = password || stdin || secret.is_some();
        let new = AdminOrder { what: What::Add.into(), name: name.clone(), about: Some(about) };
        let question = if has_password {
            let hash = hash_password(&name, secret, stdin, session.err)?;
            Question::Login(LoginOrder { order: Some(new), hash })
        } else {
            Question::Admins(new)
        };
        apply_change(session, name, question, "added").await
    }
}

/// Takes the password from the command line as in `emqx_ctl`, else from standard input or the terminal.
fn hash_password(name: &str, given: Option<String>, stdin: bool, err: &mut dyn Write) -> Result<String, Failure> {
    let Some(given) = given else { return passwd::ask_and_hash(name, stdin, err) };
    if given.is_empty() {
        return Err(Failure::Usage("the password is empty".into()));
    }
    writeln!(err, "other users of this machine can read a password in a command: use --stdin in scripts")?;
    passwd::hash(given.as_bytes())
}

async fn apply_change(
    session: &mut CommandContext<'_>,
    name: String,
    question: Question,
    done: &str,
) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let Answer::Admins(changed) = api.ask_local(question).await? else {
        return Err(Failure::unexpected());
    };
    if !changed.why.is_empty() {
        let why = format!("`{name}`: {}", changed.why);
        return Err(if changed.is_unknown { Failure::NotFound(why) } else { Failure::Failed(why) });
    }
    if session.global.output == Format::Json {
        let nodes = changed.nodes.iter().map(|it| NodeResultJson { node: &it.node, error: non_empty(&it.error) });
        json(session.out, &ChangeJson { name: &name, token: &changed.token, nodes: nodes.collect() })?;
    } else if changed.token.is_empty() {
        for told in changed.nodes.iter().filter(|told| told.error.is_empty()) {
            writeln!(session.out, "{}: {done}", printable(&told.node))?;
        }
    } else {
        writeln!(session.err, "the token of {}, which is not stored or shown again:", printable(&name))?;
        writeln!(session.out, "{}", changed.token)?;
    }
    ensure_replicated(&changed.nodes)
}

//! Changes the built-in user database and reports the result on each node. Secrets go to standard output and messages
//! to standard error, so that scripts can capture a secret.

use proto::admin::identity_order::What;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{IdentitiesChanged, IdentityAbout, IdentityOrder, Told};
use serde::Serialize;

use super::{describe, list};
use crate::api::{Api, ensure_replicated};
use crate::args::Format;
use crate::command::names::{require_groups, require_tenant, require_token_user};
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use crate::text::non_empty;
use files::words::{pluralize, printable};

/// The tenant of a name: see `listeners.KIND.NAME.tenant`.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct TenantArg {
    /// Tenant that the name belongs to
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) tenant: String,
}

#[derive(Serialize)]
struct ChangeJson<'a> {
    name: &'a str,
    /// Empty if the change neither created nor revoked a credential.
    #[serde(skip_serializing_if = "str::is_empty")]
    credential: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    secret: &'a str,
    nodes: Vec<NodeResultJson<'a>>,
}

#[derive(Serialize)]
struct NodeResultJson<'a> {
    node: &'a str,
    closed: u64,
    /// `None` if the node stored the change.
    error: Option<&'a str>,
}

pub(super) fn new_order(what: What, name: String) -> IdentityOrder {
    IdentityOrder { what: what.into(), names: vec![name], ..IdentityOrder::default() }
}

pub(super) async fn edit(
    session: &mut CommandContext<'_>,
    name: String,
    whose: TenantArg,
    change: impl FnOnce(IdentityAbout) -> IdentityAbout,
) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let one = list::find_user(&mut api, &name, &whose.tenant).await?;
    let before = one.about.unwrap_or_default();
    let about = change(before.clone());
    require_groups(&mut api, &whose.tenant, &about.groups).await?;
    let done = format!("user {name}: {}", describe::differences(&before, &about));
    let edit =
        IdentityOrder { about: Some(about), seen: one.edited, tenant: whose.tenant, ..new_order(What::Edit, name) };
    print_result(session, &send(&mut api, edit).await?, &done)
}

pub(super) async fn send(api: &mut Api, order: IdentityOrder) -> Result<IdentitiesChanged, Failure> {
    match api.ask_local(Question::Identity(order)).await? {
        Answer::IdentitiesChanged(changed) => Ok(changed),
        _ => Err(Failure::unexpected()),
    }
}

pub(crate) async fn apply(session: &mut CommandContext<'_>, order: IdentityOrder) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    require_groups(&mut api, &order.tenant, order.about.as_ref().map_or(&[], |about| &about.groups)).await?;
    if order.what() == What::RevokeTokens {
        require_tenant(&mut api, &order.tenant).await?; // the user need not exist, so nothing else would fail
        for name in &order.names {
            require_token_user(&mut api, &order.tenant, name).await?;
        }
    }
    let done = success_message(&order);
    print_result(session, &send(&mut api, order).await?, &done)
}

/// Prints the result of a change of one name on each node. `done` describes the success.
pub(crate) fn print_result(
    session: &mut CommandContext<'_>,
    changed: &IdentitiesChanged,
    done: &str,
) -> Result<(), Failure> {
    let row = changed.rows.first().ok_or_else(Failure::unexpected)?;
    if !row.why.is_empty() {
        let why = format!("`{}`: {}", row.name, row.why);
        return Err(if row.is_unknown { Failure::NotFound(why) } else { Failure::Failed(why) });
    }
    if session.global.output == Format::Json {
        let nodes = changed.nodes.iter();
        let nodes =
            nodes.map(|it| NodeResultJson { node: &it.node, closed: it.closed, error: non_empty(&it.error) }).collect();
        let document = ChangeJson { name: &row.name, credential: &row.credential, secret: &row.secret, nodes };
        json(session.out, &document)?;
        return ensure_replicated(&changed.nodes);
    }
    if !row.secret.is_empty() {
        writeln!(session.err, "the secret of {}, which is not stored or shown again:", printable(&row.name))?;
        writeln!(session.out, "{}", row.secret)?;
    } else {
        for node in changed.nodes.iter().filter(|node| node.error.is_empty()) {
            let closed = match node.closed {
                0 => String::new(),
                closed => format!(", {} closed", pluralize(closed, "connection")),
            };
            writeln!(session.out, "{}: {}{closed}", printable(&node.node), printable(done))?;
        }
    }
    if !row.note.is_empty() {
        writeln!(session.err, "{}", printable(&row.note))?;
    }
    ensure_replicated(&changed.nodes)
}

/// The nodes that lack a change, by name.
pub(super) fn failed_nodes(nodes: Vec<Told>) -> impl Iterator<Item = (String, Told)> {
    nodes.into_iter().filter(|node| !node.error.is_empty()).map(|node| (node.node.clone(), node))
}

fn success_message(order: &IdentityOrder) -> String {
    let word = match order.what() {
        What::Add => "added",
        What::Rotate => "rotated",
        What::RollBack => "rolled back",
        What::Revoke | What::RevokeTokens => "revoked",
        What::Disable => "disabled",
        What::Enable => "enabled",
        What::Delete => "deleted",
        What::Edit | What::Nothing => return describe::rules_change(order),
    };
    word.to_owned()
}

//! `brokerctl tenants`: the users and the usage of each tenant. The connected node adds up the values of all nodes.

pub(super) mod hints;
mod output;
pub(super) mod query;
mod stored;

use clap::Subcommand;
use proto::admin::query_edit::Action;
use proto::admin::{QueryTenantPage, QueryTenants, Summary};
use proto::similar;

use self::query::page;
use super::conf::change::ChangeFlags;
use crate::api::{self, Api};
use crate::failure::Failure;
use crate::lists;
use crate::session::CommandContext;
use crate::time::millis;

/// Add and delete tenants, and show their usage and limits
///
/// A tenant exists if it has a listener, a user, a group, a session or limits.
/// Counters begin at the start of each node.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl tenants add acme --max-connections 1000
  brokerctl tenants list
  brokerctl tenants show acme")]
pub(crate) enum Tenants {
    /// List tenants and their usage
    ///
    /// USERS counts the built-in user database. RATE is published messages per second. STORED is the
    /// size of queued, delayed and retained messages. REFUSED counts the connections and messages
    /// that a limit has refused. A value after / is the limit. JSON and CSV have all values.
    #[command(after_help = "Examples:
  brokerctl tenants list
  brokerctl -o csv tenants list --node n1")]
    List,
    /// Show all values of a tenant, and its usage on each node
    #[command(after_help = "Examples:
  brokerctl tenants show acme
  brokerctl -o json tenants show acme")]
    Show {
        /// Name of the tenant
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
    },
    /// Store a tenant with its limits, for all nodes
    ///
    /// Its clients need a listener with this tenant. docs/tenants.md shows one for all tenants.
    #[command(after_help = "Example:
  brokerctl tenants add acme --max-connections 1000 --max-stored-bytes 1GB")]
    Add(stored::Limits),
    /// Change the limits of a tenant. The others stay
    #[command(after_help = "Example:
  brokerctl tenants set acme --messages-rate 500 --unset max_connections")]
    Set(stored::Limits),
    /// Delete a tenant with its users, access rules, sessions and messages
    ///
    /// The command shows what will go, and asks. That includes retained, delayed and recorded
    /// messages. Its bans and dead letters go too, and its tokens are no longer valid. Messages that
    /// wait for a bridge or for another tenant's client stay.
    ///
    /// The nodes finish the deletion by themselves, also after a restart. Run the command again to
    /// see their progress.
    #[command(after_help = "Examples:
  brokerctl tenants delete acme --dry-run
  brokerctl tenants delete acme --yes")]
    Delete {
        /// Name of the tenant
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
        /// Show what would go, but delete nothing
        #[arg(long)]
        dry_run: bool,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

impl Tenants {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match self {
            Self::List => Self::print(session, None).await,
            Self::Show { name } => Self::print(session, Some(name)).await,
            Self::Add(limits) => limits.store(session, Action::Create).await,
            Self::Set(limits) => limits.store(session, Action::Merge).await,
            Self::Delete { name, dry_run, yes } => {
                stored::delete(session, &name, ChangeFlags { dry_run, yes, ..ChangeFlags::default() }).await
            }
        }
    }

    async fn print(session: &mut CommandContext<'_>, name: Option<String>) -> Result<(), Failure> {
        let mut api = Api::connect(&session.global).await?;
        let mut asked = QueryTenantPage { whole_cluster: !api.has_target_node(), ..QueryTenantPage::default() };
        // The broker must report an unresponsive node before our own timeout ends.
        asked.timeout_ms = u32::try_from(millis(session.global.timeout.mul_f32(0.8))).unwrap_or(u32::MAX).max(1);
        let found = match name {
            None => list(session, &mut api, asked).await?,
            Some(name) => show(session, &mut api, asked, name).await?,
        };
        session.out.flush()?;
        let summary = found.summary.unwrap_or_default();
        api::print_down_nodes(&summary, session.err)?;
        api::ensure_complete(summary.silent)
    }
}

async fn list(
    session: &mut CommandContext<'_>,
    api: &mut Api,
    mut asked: QueryTenantPage,
) -> Result<QueryTenants, Failure> {
    let limit = usize::try_from(lists::limit(session)).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let mut all = page(api, asked.clone()).await?;
    while !all.next.is_empty() && all.rows.len() < limit {
        asked.after = all.next;
        let more = page(api, asked.clone()).await?;
        all.rows.extend(more.rows);
        all.next = more.next;
        // A node that is missing from any page makes the list incomplete.
        if all.summary.as_ref().is_none_or(|summary| summary.silent.is_empty()) {
            all.summary = more.summary;
        }
    }
    let is_cut = !all.next.is_empty() || all.rows.len() > limit;
    all.rows.truncate(limit);
    output::list(session, &all.rows)?;
    if is_cut {
        writeln!(session.err, "there are more: --limit 0 lists all")?;
    }
    Ok(all)
}

async fn show(
    session: &mut CommandContext<'_>,
    api: &mut Api,
    all: QueryTenantPage,
    name: String,
) -> Result<QueryTenants, Failure> {
    let mut asked = all.clone();
    asked.name.clone_from(&name);
    let found = page(api, asked).await?;
    let Some(tenant) = found.rows.first() else {
        return Err(unknown(api, all, &name, found.summary.unwrap_or_default()).await);
    };
    output::show(session, tenant, &found)?;
    Ok(found)
}

/// Looks for a similar name in the first page.
async fn unknown(api: &mut Api, all: QueryTenantPage, name: &str, summary: Summary) -> Failure {
    let known = if summary.silent.is_empty() { page(api, all).await.unwrap_or_default().rows } else { Vec::new() };
    let advice = match similar::nearest(name, known.iter().map(|tenant| tenant.name.as_str())) {
        Some(guess) => format!("did you mean `{guess}`?"),
        None => "`brokerctl tenants list` shows all tenants".to_owned(),
    };
    api::not_found(summary, format!("there is no tenant `{name}`: {advice}"))
}

use std::path::PathBuf;

use clap::Subcommand;
use proto::admin::identity_order::What;
use proto::admin::{Identity, IdentityAbout, IdentityOrder};
use serde::Serialize;

use super::users::changes::{self, TenantArg};
use super::users::rates::Rates;
use super::{identities, names};
use crate::api::Api;
use crate::args::Format;
use crate::failure::Failure;
use crate::output::json;
use crate::rules;
use crate::session::CommandContext;

/// Manage groups of users and their access rules
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl groups set sensors sensors.acl
  brokerctl users add sensor-17 --group sensors
  brokerctl users edit sensor-18 --group sensors")]
pub(crate) enum Groups {
    /// Create a group, or replace its rules, label and rate limits
    ///
    /// The file has the format of `auth.acl_file`. `auth.acl_file` is checked first, then the rules
    /// of the user's groups in the order listed. The first matching rule wins; if none matches,
    /// access is denied.
    ///
    /// Subscriptions of members are suspended at once while no rule allows them. Without a file, the
    /// group grants no permissions and has only a name, a label and rate limits.
    #[command(after_help = "Examples:
  brokerctl groups set sensors sensors.acl
  brokerctl groups set sensors sensors.acl --messages-rate 50
  brokerctl groups set building-7")]
    Set {
        /// Name of the group
        name: String,
        /// File with one rule per line
        file: Option<PathBuf>,
        /// Description
        #[arg(long, default_value = "", hide_default_value = true)]
        label: String,
        #[command(flatten)]
        whose: TenantArg,
        #[command(flatten)]
        rates: Rates,
    },
    /// List all groups
    #[command(after_help = "Example:
  brokerctl groups list")]
    List(TenantArg),
    /// Show the rules of a group
    #[command(after_help = "Example:
  brokerctl groups show sensors")]
    Show {
        /// Name of the group
        name: String,
        #[command(flatten)]
        whose: TenantArg,
    },
    /// Delete a group
    ///
    /// Its members lose the permissions that they had through the group, and the queued messages that they
    /// may no longer read.
    #[command(after_help = "Example:
  brokerctl groups delete sensors")]
    Delete {
        /// Name of the group
        name: String,
        #[command(flatten)]
        whose: TenantArg,
    },
}

#[derive(Serialize)]
struct Group {
    name: String,
    label: String,
    rules: Vec<String>,
    /// Per second and connection of a member; 0 means no limit.
    messages_rate: u32,
    bytes_rate: u64,
}

impl Groups {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let order = |what: What, name, whose: TenantArg| IdentityOrder {
            what: what.into(),
            tenant: whose.tenant,
            kind: "group".into(),
            names: vec![name],
            ..IdentityOrder::default()
        };
        match self {
            Self::Set { name, file, label, rates, whose } => {
                let rules = file.as_deref().map(rules::read).transpose()?.unwrap_or_default();
                let about = Some(rates.apply(IdentityAbout { label, rules, ..IdentityAbout::default() }));
                changes::apply(session, IdentityOrder { about, ..order(What::Edit, name, whose) }).await
            }
            Self::Delete { name, whose } => changes::apply(session, order(What::Delete, name, whose)).await,
            Self::List(whose) => list(session, whose.tenant).await,
            Self::Show { name, whose } => show(session, name, whose.tenant).await,
        }
    }
}

impl From<Identity> for Group {
    fn from(row: Identity) -> Self {
        let IdentityAbout { label, rules, messages_rate, bytes_rate, .. } = row.about.unwrap_or_default();
        Self { name: row.name, label, rules, messages_rate, bytes_rate }
    }
}

async fn list(session: &mut CommandContext<'_>, tenant: String) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let groups: Vec<Group> = identities::all(&mut api, "group", &tenant).await?.into_iter().map(Group::from).collect();
    if groups.is_empty() {
        names::require_tenant(&mut api, &tenant).await?;
    }
    if tenant.is_empty() {
        super::tenants::hints::print_hidden(session, &mut api, "groups", |tenant| tenant.groups).await?;
    }
    if session.global.output == Format::Json {
        return json(session.out, &groups);
    }
    if groups.is_empty() {
        writeln!(session.err, "no groups: `brokerctl groups set NAME FILE` creates one")?;
    }
    let cells = |group: Group| vec![group.name, group.rules.len().to_string(), group.label];
    session.table(&["NAME", "RULES", "LABEL"]).print(groups.into_iter().map(cells))
}

async fn show(session: &mut CommandContext<'_>, name: String, tenant: String) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let found = identities::find(&mut api, "group", &tenant, &name).await?.map(Group::from);
    let Some(group) = found else { return Err(names::unknown_group(&mut api, &tenant, &name).await) };
    if session.global.output == Format::Json {
        return json(session.out, &group);
    }
    for rule in &group.rules {
        writeln!(session.out, "{}", files::words::printable(rule))?;
    }
    Ok(())
}

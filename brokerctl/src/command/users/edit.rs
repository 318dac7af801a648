use proto::admin::IdentityAbout;

use super::changes::{self, TenantArg};
use crate::failure::Failure;
use crate::session::CommandContext;

/// The options of `users edit`. Without an option, its value stays.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "change", required = true, multiple = true, args = ["groups", "no_group", "client_ids", "any_client_id", "label"])]
pub(crate) struct Edit {
    /// User name
    name: String,
    /// Group that replaces the current groups; may be repeated. Rules are checked in this order
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Remove the user from all groups; only its own rules and those for all clients remain
    #[arg(long, conflicts_with = "groups")]
    no_group: bool,
    /// Client id that replaces the current ids; may be repeated
    #[arg(long = "client-id", value_name = "ID")]
    client_ids: Vec<String>,
    /// Let the user use any client id
    #[arg(long, conflicts_with = "client_ids")]
    any_client_id: bool,
    /// Description
    #[arg(long)]
    label: Option<String>,
    #[command(flatten)]
    whose: TenantArg,
}

impl Edit {
    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let Self { name, groups, no_group, client_ids, any_client_id, label, whose } = self;
        let instead =
            |given: Vec<String>, is_none: bool, former| if given.is_empty() && !is_none { former } else { given };
        changes::edit(session, name, whose, |about| IdentityAbout {
            groups: instead(groups, no_group, about.groups),
            client_ids: instead(client_ids, any_client_id, about.client_ids),
            label: label.unwrap_or(about.label),
            ..about
        })
        .await
    }
}

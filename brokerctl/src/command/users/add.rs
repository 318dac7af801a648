use std::path::PathBuf;

use proto::admin::identity_order::What;
use proto::admin::{IdentityAbout, IdentityOrder};

use super::add_bulk;
use super::changes::{self, TenantArg, new_order};
use super::credential::CredentialArgs;
use crate::command::tenants::hints::check_tenant_name;
use crate::failure::Failure;
use crate::session::CommandContext;

/// The options of `users add`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Add {
    /// User name of the client
    #[arg(required_unless_present = "names")]
    name: Option<String>,
    /// Add all users in this file, one name per line; `-` reads standard input
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["name", "password", "stdin", "scram", "certificate", "public_key"]
    )]
    names: Option<PathBuf>,
    #[command(flatten)]
    proof: CredentialArgs,
    /// Group to add the user to; may be repeated
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Client id that the user may use; may be repeated [default: any]
    #[arg(long = "client-id", value_name = "ID")]
    client_ids: Vec<String>,
    /// Description
    #[arg(long, default_value = "", hide_default_value = true)]
    label: String,
    #[command(flatten)]
    whose: TenantArg,
}

impl Add {
    /// Whether the command prints a table of secrets.
    pub(super) const fn has_rows(&self) -> bool {
        self.names.is_some()
    }

    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let Self { name, names, proof, groups, client_ids, label, whose } = self;
        check_tenant_name(session, &whose.tenant).await?;
        let about = IdentityAbout { groups, client_ids, label, ..IdentityAbout::default() };
        let name = name.unwrap_or_default();
        let order = IdentityOrder { about: Some(about), tenant: whose.tenant, ..new_order(What::Add, name.clone()) };
        match names {
            Some(file) => add_bulk::add(session, &file, order).await,
            None => {
                let order = proof.add_to(&name, order, session).await?;
                changes::apply(session, order).await
            }
        }
    }
}

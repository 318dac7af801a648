//! `brokerctl pem_cache`, and how `emqx_ctl` selects nodes.

use clap::Subcommand;

use super::tls::Tls;
use crate::failure::Failure;
use crate::session::CommandContext;

/// Same as `tls reload`, for users of `emqx_ctl`
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:
  brokerctl pem_cache clean all")]
pub(crate) enum PemCache {
    /// Reload certificates, keys and CA certificates
    #[command(after_help = "Example:
  brokerctl pem_cache clean node n1")]
    Clean(NodeSelector),
}

/// `all`, or `node NAME`.
#[derive(Debug, clap::Args)]
pub(crate) struct NodeSelector {
    /// `all`, or `node` followed by its name
    #[arg(value_name = "all|node", default_value = "all")]
    which: String,
    /// Name of the node
    name: Option<String>,
}

impl NodeSelector {
    pub(super) fn apply(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match (self.which.as_str(), self.name) {
            ("all", None) => Ok(()),
            ("node", Some(name)) => {
                session.global.node = Some(name);
                Ok(())
            }
            (other, _) => Err(Failure::Usage(format!(
                "`{other}`: use `all`, or `node` and its name; a single client cannot be selected"
            ))),
        }
    }
}

impl PemCache {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let Self::Clean(of) = self;
        of.apply(session)?;
        Tls::Reload.run(session).await
    }
}

mod export;
mod exporter;
mod import;

use std::path::PathBuf;

use clap::Subcommand;

pub(super) use self::export::write_archive;
pub(super) use self::exporter::ExportSummary;
use crate::failure::Failure;
use crate::session::CommandContext;

/// Back up and restore all persistent data
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl data export backup.brokerd
  brokerctl data import backup.brokerd")]
pub(crate) enum Data {
    /// Write all data that a new cluster needs to one file
    ///
    /// The archive contains the sessions with their queues, the retained and delayed messages, and
    /// the users, groups, rules, bans and administrators of all nodes. It does not contain
    /// configuration files. During the export, clients can stay connected and move between nodes.
    /// Each session is saved as a point-in-time snapshot.
    ///
    /// The file appears only once it is complete. Only its owner can read it, because it contains
    /// messages and password hashes. The export fails if a member is down, as its sessions would be
    /// missing.
    #[command(after_help = "Examples:
  brokerctl data export backup.brokerd
  brokerctl data export --skip-down backup.brokerd
  brokerctl data export --node n1 n1.brokerd
  brokerctl data export - | gzip >backup.brokerd.gz")]
    Export {
        /// File to create, or `-` for standard output
        file: PathBuf,
        /// Leave out sessions that exist only on members that are down
        #[arg(long)]
        skip_down: bool,
    },
    /// Restore an archive into an empty node
    ///
    /// Start one node with its usual configuration and an empty data directory. It must keep its
    /// sessions in a store. It imports the whole archive, or nothing if there is an error. Other
    /// nodes can join it afterwards.
    ///
    /// Clients, wills and delayed messages wait during the import. Bridges, and clients that have
    /// already reconnected, get their archived messages too. The result counts the messages of
    /// bridges, but only the sessions of clients. `brokerd --restore` imports before any client
    /// can connect.
    #[command(after_help = "Examples:
  brokerctl data import backup.brokerd
  gunzip <backup.brokerd.gz | brokerctl data import -")]
    Import {
        /// Archive from `data export`, or `-` for standard input
        file: PathBuf,
    },
}

impl Data {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match self {
            Self::Export { file, skip_down } => export::export(session, &file, skip_down).await,
            Self::Import { file } => import::import(session, &file).await,
        }
    }
}

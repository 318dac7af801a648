//! `brokerctl migrate`: writes the files of brokerd from those of another broker. It needs no running broker.
//!
//! The result never gives a client more permissions than it had. A setting that is neither translated nor known to be
//! harmless closes its listeners.

mod acl;
mod bridges;
mod directory;
mod emqx;
mod error;
mod filter;
mod global;
mod lines;
mod listener;
mod log;
mod mosquitto;
mod mountpoint;
mod outcome;
mod passwords;
mod paths;
mod plan;
mod plugins;
mod reconcile;
mod render;
mod report;
mod rules;
mod section;
mod security;
mod toml_text;
mod unsupported;

use clap::Subcommand;

pub use self::emqx::archive;
pub use self::error::Error;
pub use self::outcome::Outcome;

/// Convert another broker's configuration to a brokerd configuration
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl migrate mosquitto /etc/mosquitto/mosquitto.conf --to brokerd
  brokerctl migrate emqx /etc/emqx/emqx.conf cluster.hocon --to brokerd")]
pub enum Migrate {
    Mosquitto(mosquitto::Mosquitto),
    Emqx(emqx::Emqx),
}

impl Migrate {
    /// Writes the files. `cluster_secret` is saved if the other broker is a cluster.
    pub fn run(self, cluster_secret: &str) -> Result<Outcome, Error> {
        match self {
            Self::Mosquitto(mosquitto) => mosquitto.run(cluster_secret),
            Self::Emqx(emqx) => emqx.run(cluster_secret),
        }
    }
}

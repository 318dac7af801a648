//! `brokerctl migrate emqx`, for EMQX 5 and 6
//!
//! Each translation consumes the settings that it understands. [`leftovers`] checks all others.

pub mod archive;
mod assignments;
mod attributes;
mod authentication;
mod authorization;
mod backends;
mod bans;
mod cluster;
mod common_names;
mod compose;
mod compose_container;
mod compose_files;
mod compose_service;
mod connection;
mod container;
mod context;
mod database_rules;
mod dead_settings;
mod env_file;
mod environment;
mod features;
mod hashes;
mod hocon;
mod images;
mod inline_files;
mod integration;
mod interpolation;
mod jwt;
mod known;
mod kubernetes;
mod later_features;
mod layers;
mod leftovers;
mod listener_list;
mod listeners;
mod main_file;
mod manifest;
mod mounts;
mod mqtt;
mod name_patterns;
mod namespaces;
mod node;
mod proxies;
mod public_key;
mod published_ports;
mod releases;
mod rules;
mod scopes;
mod sources;
mod subjects;
mod term;
mod tls;
mod translation;
mod values;
mod variables;
mod yaml;
mod zones;

use std::path::PathBuf;

use self::archive::{Survey, is_archive};
use self::authorization::RuleFiles;
use self::compose_container::Container;
use self::context::EmqxContext;
use self::env_file::EnvFile;
use self::releases::{Releases, Version};
use self::sources::{LoadedConfig, Sources};
use super::directory::Directory;
use super::outcome::{MigrationResult, Outcome};
use super::paths::{Mappings, Paths};
use super::report::{Location, Remark, Report};
use crate::error::Error;

/// Listeners are compared in pairs, and each may have its own zone.
const MAX_LISTENERS: usize = 256;
/// Settings that EMQX 5 does not have.
const SINCE_EMQX_6: [&str; 6] = [
    "authorization.include_mountpoint",
    "flapping_detect.by_clientid",
    "mq",
    "mqtt.namespace_as_mountpoint",
    "node.default_listener_address",
    "security_profile",
];

/// Generate a configuration and rules from EMQX 5 or 6
///
/// Pass emqx.conf and the archive of `emqx ctl data export`. The archive has the settings made in
/// the dashboard, and the users, rules and bans. Without it, pass data/configs/cluster.hocon.
/// The command also reads included files, its own EMQX_ environment variables, and base.hocon and
/// emqx.env next to emqx.conf. The order of precedence is the same as in EMQX.
///
/// Rules of the rule engine become rules. Their actions and sources for HTTP, Kafka, PostgreSQL,
/// InfluxDB and MQTT become bridges.
///
/// Clients never get more permissions than in EMQX. If a setting is neither converted nor known to
/// be harmless, the affected listeners are commented out in brokerd.toml, along with the reason.
///
/// If any settings cannot be carried over, the command lists them and exits with 8. Import the
/// users afterwards with `brokerctl users import`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl migrate emqx /etc/emqx/emqx.conf emqx-export.tar.gz --to brokerd
  brokerctl migrate emqx /etc/emqx/emqx.conf cluster.hocon --to brokerd
  brokerctl migrate emqx emqx.conf --complete --acl acl.conf --to brokerd
  brokerctl migrate emqx emqx.conf --database-rules rules.json --to brokerd
  brokerctl migrate emqx emqx.conf cluster.hocon --env values.yaml --to brokerd")]
pub struct Emqx {
    /// EMQX configuration files, and its archive. Among files with non-standard names, the first takes precedence
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Confirm that no file is missing. Without this flag, all listeners are disabled unless both
    /// emqx.conf and cluster.hocon or the archive are there
    #[arg(long)]
    complete: bool,
    /// File with the access rules [default: the one set in the configuration]
    #[arg(long, value_name = "FILE")]
    acl: Option<PathBuf>,
    /// File with the access rules of the built-in database, as EMQX's HTTP API returns the lists
    /// `clients`, `users` and `all`
    #[arg(long, value_name = "FILE")]
    database_rules: Option<PathBuf>,
    /// Confirm that no namespace has its own rules or users in the built-in database. Needed for
    /// EMQX 6 without its archive if clients can have a namespace
    #[arg(long)]
    no_namespace_rules: bool,
    /// Compose file, Helm values, or file with EMQX's environment variables as NAME=VALUE; may be repeated
    #[arg(long, value_name = "FILE")]
    env: Vec<PathBuf>,
    /// Version of EMQX: 5, 6, a series such as 5.8, or a release such as 5.8.9 [default: that of the
    /// archive, or else the stricter default where 5 and 6 differ]
    #[arg(long, value_parser = Releases::parse, value_name = "VERSION")]
    emqx_version: Option<Releases>,
    /// Confirm that no client gains a permission by the features that brokerd applies and this
    /// release of EMQX ignores. The output lists them
    #[arg(long)]
    allow_later_features: bool,
    #[command(flatten)]
    mappings: Mappings,
    /// New directory for the result
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
}

impl Emqx {
    pub(super) fn run(self, cluster_secret: &str) -> Result<Outcome, Error> {
        let directory = Directory::check(&self.to)?;
        let (archives, files): (Vec<_>, Vec<_>) = self.files.into_iter().partition(|file| is_archive(file));
        let archive = read_archive(&archives)?;
        let archive = archive.as_ref();
        let main = layers::main_file(if files.is_empty() { &archives } else { &files });
        let env_files = &self.env.iter().map(|file| EnvFile::read(file)).collect::<Result<Vec<_>, _>>()?;
        let Container { ports, mounts, supplier, gaps: container_gaps } =
            compose_container::container(env_files, &main);
        let paths = Paths::new(&sources::in_etc(&main), self.mappings, "/opt/emqx/etc").with_mounts(mounts, &main);
        let (top, mut report) = (Location { file: main.display().to_string(), line: 1 }, Report::default());
        let stated = context::stated_releases(self.emqx_version, archive)?;
        // A tag may be that of another service, so it must not select the laxer defaults of EMQX 5.
        let version = stated.and_then(Releases::version);
        let is_complete = self.complete;
        let sources =
            Sources { files: &files, archive, env_files, version, is_complete, supplier, paths: &paths, top: &top };
        let LoadedConfig { mut config, files, mut gaps, has_base_file } = sources.load(&mut report)?;
        if archive.is_none() && !config.children().iter().any(|(name, _)| leftovers::is_top_level_key(name)) {
            let why = "is not a configuration of EMQX: it has none of its sections";
            return Err(Error::Usage(format!("`{}` {why}", main.display())));
        }
        if listener_list::enabled(&config).nth(MAX_LISTENERS).is_some() {
            return Err(Error::Usage(format!("EMQX has more than {MAX_LISTENERS} listeners: migrate them in parts")));
        }
        inline_files::extract(&mut config, &directory)?;
        let is_newer = SINCE_EMQX_6.iter().any(|key| config.get(key).is_some());
        let known = stated.unwrap_or(if is_newer { Releases::OF_6 } else { Releases::ALL });
        let tags = env_files.iter().flat_map(|file| file.releases.iter().copied());
        gaps.extend(container_gaps);
        gaps.extend(archive.into_iter().flat_map(|archive| archive.gaps.iter().cloned()));
        let profile = config.read_one_of("security_profile", &["", "legacy", "hardened"]);
        let context = EmqxContext {
            paths: &paths,
            version: if is_newer { Some(Version::Six) } else { version },
            releases: context::possible_releases(known, tags, &top, &mut report),
            is_in_container: ports.is_some() || env_files.iter().any(EnvFile::shows_container),
            has_base_file,
            allows_later_features: self.allow_later_features,
            is_hardened: profile == Some("hardened") || archive.is_some_and(|archive| archive.is_hardened),
        };
        dead_settings::consume_sections(&config, version.and(context.version), &mut report);
        report.notes.extend(archive.and_then(|it| Some(Remark::at(&it.place(), it.left_out_note()?))));
        let rule_files = RuleFiles {
            acl: self.acl.as_deref(),
            database: self.database_rules.as_deref(),
            archive,
            may_lack_namespaces: !self.no_namespace_rules && context.version != Some(Version::Five),
        };
        let (mut plan, rules) = translation::translate(&config, rule_files, &context, report);
        plan.report.lost.extend(gaps.iter().cloned());
        plan.listeners.iter_mut().for_each(|listener| listener.closed.extend(gaps.iter().cloned()));
        if context.is_in_container {
            container::restrict(ports.as_ref(), &mut plan.listeners, &mut plan.report);
        }
        paths.report_guesses(&top, &mut plan.report);
        MigrationResult { program: "emqx", main, files, plan, passwords: None, rules }.write(&directory, cluster_secret)
    }
}

fn read_archive(paths: &[PathBuf]) -> Result<Option<Survey>, Error> {
    match paths {
        [] => Ok(None),
        [path] => Survey::read(path).map(Some),
        _ => Err(Error::Usage("several files are archives: name only the newest".into())),
    }
}

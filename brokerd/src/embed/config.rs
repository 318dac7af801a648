use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use brokerd_config::{FileText, Machine, NodeDefaults, Problem, Sources};
use tempfile::TempDir;

use super::Error;
use brokerd_node::broker::Origin;
use brokerd_node::broker::triggers::WatchedFiles;
use brokerd_node::defaults;

/// Any keys of `config/brokerd.toml`. [`Self::set`] wins over the environment, and the environment over the file.
#[derive(Clone, Default)]
#[must_use]
pub struct Config {
    file: Option<PathBuf>,
    reads_environment: bool,
    is_ephemeral: bool,
    set: Vec<String>,
    /// Known from the start on.
    node_defaults: Option<NodeDefaults>,
}

impl Config {
    /// All keys have their defaults. Sessions and retained messages are on disk, and outlive the broker.
    pub fn new() -> Self {
        Self::default()
    }

    /// Like `brokerd --ephemeral`, for tests: sessions are in memory, and all other data is in a temporary directory.
    /// The admin socket is there too, so that several brokers can run at once.
    pub fn ephemeral() -> Self {
        Self { is_ephemeral: true, ..Self::default() }
    }

    /// Like `brokerd --config`. The start and each reload read the file.
    pub fn file(mut self, path: impl Into<PathBuf>) -> Self {
        self.file = Some(path.into());
        self
    }

    /// Also reads the variables `BROKERD_*` and `OTEL_*`, as the program does.
    pub const fn environment(mut self) -> Self {
        self.reads_environment = true;
        self
    }

    /// Like `brokerd --set KEY=VALUE`.
    pub fn set(mut self, key: &str, value: impl Display) -> Self {
        self.set.push(format!("{key}={value}"));
        self
    }

    fn sources(&self) -> Result<Sources, Problem> {
        let mut environment: Vec<_> = std::env::vars_os().collect();
        if !self.reads_environment {
            // The default of `node.data_dir` needs these.
            environment.retain(|(name, _)| name == "HOME" || name == "XDG_STATE_HOME");
        }
        let file = self.file.as_deref().map(FileText::read).transpose()?;
        let (set, node_defaults) = (self.set.clone(), self.node_defaults.clone());
        Ok(Sources { file, environment, set, node_defaults, machine: Machine::here(), ..Sources::default() })
    }

    /// Creates the directory of an ephemeral broker, and sets the keys for it.
    pub(super) fn create_temporary_directory(&mut self) -> Result<Option<TempDir>, Error> {
        let directory = self.is_ephemeral.then(defaults::temporary_directory).transpose().map_err(Error::Start)?;
        if let Some(path) = directory.as_ref().map(TempDir::path) {
            let admin = format!("admin.listen=unix:{}", path.join("admin.sock").display());
            self.set.splice(..0, defaults::ephemeral_settings(path).into_iter().chain([admin]));
        }
        Ok(directory)
    }

    pub(super) fn origin(&mut self) -> Result<Origin, Error> {
        let lines = |problems: Vec<Problem>| problems.iter().map(Problem::to_string).collect::<Vec<_>>().join("\n");
        let loaded = self.sources().map_err(|problem| vec![problem]).and_then(defaults::load);
        let running = loaded.map_err(|problems| Error::Config(lines(problems)))?;
        self.node_defaults = Some(NodeDefaults::of(&running.config().node));
        let config = self.clone();
        Ok(Origin { running, read: Arc::new(move || config.sources()) })
    }

    pub(super) fn watch(&self) -> WatchedFiles {
        WatchedFiles::for_config(self.file.clone())
    }
}

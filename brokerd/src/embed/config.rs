use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use brokerd_config::{FileText, Machine, Problem, Running, Sources};

use super::Error;
use crate::broker::triggers::WatchedFiles;
use crate::broker::{Origin, Reread};

/// Any keys of `config/brokerd.toml`. [`Self::set`] wins over the environment, and the environment over the file.
#[derive(Clone, Default)]
#[must_use]
pub struct Config {
    file: Option<PathBuf>,
    reads_environment: bool,
    set: Vec<String>,
}

impl Config {
    /// All keys have their defaults.
    pub fn new() -> Self {
        Self::default()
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
        Ok(Sources { file, environment, set: self.set.clone(), machine: Machine::here(), ..Sources::default() })
    }

    fn load(&self) -> Result<Running, Vec<Problem>> {
        Running::load(&self.sources().map_err(|problem| vec![problem])?)
    }

    pub(super) fn origin(&self) -> Result<Origin, Error> {
        let lines = |problems: Vec<Problem>| problems.iter().map(Problem::to_string).collect::<Vec<_>>().join("\n");
        let running = self.load().map_err(|problems| Error::Config(lines(problems)))?;
        let config = self.clone();
        Ok(Origin { running, read: Box::new(move || config.sources()) })
    }

    pub(super) fn watch(&self) -> WatchedFiles {
        WatchedFiles::for_config(self.file.clone())
    }

    pub(super) fn into_reread(self) -> Reread {
        Arc::new(move || self.load().map(|running| running.config().clone()))
    }
}

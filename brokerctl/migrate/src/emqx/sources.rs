//! Merges EMQX's files and the environment in EMQX's order (`emqx_config:init_load`).

use std::path::{Path, PathBuf};

use super::super::paths::{Origin, Paths};
use super::super::report::{Location, Remark, Report};
use super::archive::Survey;
use super::dead_settings::{self, DISCOVERY, emqx_4_error, emqx_4_key, is_dead_section};
use super::env_file::{EnvFile, Format, read_settings};
use super::environment::Environment;
use super::hocon::Document;
use super::layers::{Layer, Layers, missing_mount};
use super::main_file::{self, Supplier};
use super::mounts::EMQX_DIR;
use super::node::Node;
use super::releases::Version;
use crate::error::Error;

/// A file of EMQX 4 shows its version long before this, so that a huge file reaches the limits of the parser quickly.
const MAX_LINES_OF_EMQX_4: usize = 10_000;

/// A file in EMQX's directory `etc`, where relative paths begin. `cluster.hocon` is elsewhere, unless it is a copy.
pub(super) fn in_etc(main: &Path) -> PathBuf {
    let configs = std::path::absolute(main).unwrap_or_default().with_file_name("");
    let is_original = configs.ends_with("data/configs") && !configs.join("acl.conf").exists();
    let etc = configs.ancestors().nth(2).map(|root| root.join("etc")).filter(|etc| is_original && etc.is_dir());
    etc.map_or_else(|| main.to_owned(), |etc| etc.join("emqx.conf"))
}

/// The file of this machine for a path in EMQX's settings.
pub(super) fn resolve(path: &str, paths: &Paths) -> PathBuf {
    absolute(paths.find_known(&in_container(path)).unwrap_or_else(|| nearby(path, paths)))
}

fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}

/// EMQX replaces the variable with its directory `etc`. Relative paths begin above it.
fn below_etc(path: &str) -> Option<&str> {
    ["${EMQX_ETC_DIR}/", "$EMQX_ETC_DIR/", "etc/"].iter().find_map(|start| path.strip_prefix(start))
}

pub(super) fn in_container(path: &str) -> PathBuf {
    let root = Path::new(EMQX_DIR);
    below_etc(path).map_or_else(|| root.join(path), |inner| root.join("etc").join(inner))
}

/// Where the file is if the files around the main file have EMQX's layout.
fn nearby(path: &str, paths: &Paths) -> PathBuf {
    below_etc(path).map_or_else(|| paths.find(Path::new("..").join(path)), |inner| paths.find(inner))
}

pub(super) struct Sources<'a> {
    pub(super) files: &'a [PathBuf],
    /// Has `cluster.hocon`.
    pub(super) archive: Option<&'a Survey>,
    pub(super) env_files: &'a [EnvFile],
    /// `None` if neither the command nor an archive names it.
    pub(super) version: Option<Version>,
    /// `--complete`
    pub(super) is_complete: bool,
    pub(super) supplier: Supplier,
    pub(super) paths: &'a Paths,
    pub(super) top: &'a Location,
}

pub(super) struct LoadedConfig {
    pub(super) config: Node,
    /// The files, the one with the highest precedence first.
    pub(super) files: Vec<String>,
    /// Why settings may be missing.
    pub(super) gaps: Vec<Remark>,
    pub(super) has_base_file: bool,
}

impl Sources<'_> {
    pub(super) fn load(&self, report: &mut Report) -> Result<LoadedConfig, Error> {
        let mut gaps = Vec::new();
        let environment = self.environment(&mut gaps, report)?;
        let mut files: Vec<PathBuf> = self.files.iter().rev().cloned().collect();
        // A copy of cluster.hocon that the command names takes precedence.
        files.splice(..0, self.archive.filter(|it| it.config.is_some()).map(Survey::config_path));
        let mut layers = Layers::new(files, self.is_complete, self.paths, self.top);
        let etc = in_container("etc");
        layers.discover(Layer::Main, &etc, None, report);
        layers.discover(Layer::Base, &etc, Some(&self.paths.find("")), report);
        let configs = self.discover_saved(&mut layers, &environment, report);
        let mains: Vec<_> = layers.files_of(&[Layer::Main]).collect();
        gaps.extend(main_file::doubt(&mains, self.supplier, self.paths, self.top));
        gaps.extend(layers.finish(report));
        let mut loaded = self.merge(&layers, &environment, &configs, report)?;
        loaded.gaps.extend(gaps);
        Ok(loaded)
    }

    /// Adds the files in which EMQX saves the settings of the dashboard. Returns their directory.
    fn discover_saved(&self, layers: &mut Layers<'_>, environment: &Environment, report: &mut Report) -> PathBuf {
        // This attempt fails if a substitution needs cluster.hocon. The second one reports other errors.
        let first = self.merge(layers, environment, Path::new(""), &mut Report::default()).ok();
        let data = first.as_ref().and_then(|it| it.config.get("node.data_dir")?.text()).unwrap_or("data");
        let configs = in_container(data).join("configs");
        let nearby = match layers.files_of(&Layer::SAVED).next() {
            Some(_) if self.archive.is_some() => self.paths.find(""),
            Some(file) => file.with_file_name(""),
            None => absolute(nearby(data, self.paths)).join("configs"),
        };
        for layer in Layer::SAVED {
            layers.discover(layer, &configs, Some(&nearby), report);
        }
        self.paths.find_known(&configs).unwrap_or(nearby)
    }

    /// EMQX's start script reads `emqx.env` after all other variables.
    fn own_variables(&self, gaps: &mut Vec<Remark>) -> Option<PathBuf> {
        const FILE: &str = "etc/emqx.env";
        if let Origin::Missing { file, is_optional: false } = self.paths.origin(&in_container(FILE)) {
            gaps.push(Remark::at(self.top, missing_mount(&file, &in_container(FILE))));
        }
        let file = self.paths.find_known(&in_container(FILE)).unwrap_or_else(|| nearby(FILE, self.paths));
        file.exists().then_some(file)
    }

    fn environment(&self, gaps: &mut Vec<Remark>, report: &mut Report) -> Result<Environment, Error> {
        let mut environment = Environment::from_process();
        let own = self.own_variables(gaps).map(|file| EnvFile::read(&file)).transpose()?;
        let is_printed = |file: &&EnvFile| matches!(file.format, Format::Printed);
        let (printed, written): (Vec<_>, Vec<_>) = self.env_files.iter().partition(is_printed);
        let mut tagged_files = Vec::new();
        for file in written.iter().chain(&printed).copied().chain(&own) {
            gaps.extend(file.variables.gaps.iter().cloned());
            environment.add(file, gaps)?;
            if !file.releases.is_empty() && file.releases.iter().all(|tag| tag.version().is_some()) {
                tagged_files.push(file.path.display().to_string());
            }
        }
        if let Some(file) = self.env_files.iter().find(|file| file.is_useless() && gaps.is_empty()) {
            return Err(Error::Usage(format!("`{}` has no EMQX_ variables: leave out --env", file.path.display())));
        }
        if printed.is_empty() {
            gaps.extend(main_file::hidden_variables(self.supplier, self.top));
        }
        // EMQX ignores a variable that is not in its schema.
        let is_dead = |key: &str, value: &str| {
            emqx_4_key(key).is_some() || self.version.is_some() && key == DISCOVERY && !value.contains('{')
        };
        for (key, place) in environment.remove(is_dead) {
            match (self.version, emqx_4_key(&key)) {
                (None, Some(old)) if !tagged_files.contains(&place.file) => {
                    return Err(emqx_4_error(old, &place, None).into());
                }
                _ => dead_settings::note(&key, &place, report),
            }
        }
        gaps.extend(environment.check_unknown(report));
        Ok(environment)
    }

    fn merge(
        &self,
        layers: &Layers<'_>,
        environment: &Environment,
        configs: &Path,
        report: &mut Report,
    ) -> Result<LoadedConfig, Error> {
        let files = layers.in_order();
        let [mut lower, mut overrides] = [(); 2].map(|()| Document::new(self.top, self.paths, configs.to_owned()));
        for (layer, file) in &files {
            let text = match self.archive.filter(|archive| archive.config_path() == *file) {
                Some(archive) => archive.config.clone().unwrap_or_default(),
                None => read_settings(file)?,
            };
            let is_compose = || EnvFile::parse(&text, file).is_ok_and(|it| matches!(it.format, Format::Compose(_)));
            if file.extension().is_some_and(|it| it == "yml" || it == "yaml") && is_compose() {
                let why = "is a Compose file: give it in --env, and name emqx.conf here. If you have none, copy the \
                           image's files with `docker cp emqx:/opt/emqx/etc .`";
                return Err(Error::Usage(format!("`{}` {why}", file.display())));
            }
            self.refuse_emqx_4(&text, file)?;
            if *layer > Layer::Main { &mut overrides } else { &mut lower }.add(&text, file)?;
        }
        let variables = environment.settings(&mut lower);
        if variables.is_empty() && !environment.has_file() {
            let why = "no EMQX_ environment variables were found. If Docker, Helm or systemd sets some for EMQX, they \
                       override these files: name a file with them in --env";
            report.note(self.top, why);
        }
        let gaps = [lower.missing.clone(), overrides.missing.clone()].concat();
        let mut config = lower.finish()?;
        for (keys, node) in variables {
            let place = node.place.clone();
            if place.line == 0 {
                report.note(&place, "this environment variable of brokerctl was applied");
            }
            config.put(&keys, node).map_err(|why| Remark::at(&place, why))?;
        }
        config.merge(overrides.finish()?).map_err(|why| Remark::at(self.top, why))?;
        let has_base_file = files.iter().any(|(layer, _)| *layer == Layer::Base);
        let files = files.iter().rev().map(|(_, file)| file.display().to_string()).collect();
        Ok(LoadedConfig { config, files, gaps, has_base_file })
    }

    fn refuse_emqx_4(&self, text: &str, file: &Path) -> Result<(), Remark> {
        // Many files of EMQX 5 have kept `allow_anonymous` beside their authenticators.
        let lines = || files::lines(text).take(MAX_LINES_OF_EMQX_4);
        let has_chain = lines().any(|(_, line)| line.split([' ', '=']).next() == Some("authentication"));
        for (line, text) in lines().filter(|it| !(has_chain && it.1.starts_with("allow_anonymous"))) {
            let Some((key, value)) = text.split_once('=') else { continue };
            let is_method = key.trim() == DISCOVERY && !value.contains('{') && !value.trim().is_empty();
            let old = if is_method { Some(DISCOVERY) } else { emqx_4_key(key.trim()) };
            // EMQX does not start with an unknown key in a known section, so such a file is not that of EMQX 5.
            if let Some(old) = old.filter(|old| !is_dead_section(old.split('.').next().unwrap_or(old), self.version)) {
                return Err(emqx_4_error(old, &Location { file: file.display().to_string(), line }, self.version));
            }
        }
        Ok(())
    }
}

//! Finds EMQX's files, and merges them and the environment in EMQX's order (`emqx_config:init_load`).

use std::path::{Path, PathBuf};

use super::super::lines::read_text;
use super::super::paths::Paths;
use super::super::report::{Location, Remark, Report};
use super::archive::Survey;
use super::compose::EMQX_DIR;
use super::dead_settings::{self, DISCOVERY, emqx_4_error, emqx_4_key, is_dead_section};
use super::environment::Environment;
use super::hocon::Document;
use super::node::Node;
use super::releases::Version;
use super::{compose, deployment, images};
use crate::failure::Failure;

/// Later layers take precedence. The environment comes after `Main`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Layer {
    Base,
    Cluster,
    Main,
    ClusterOverride,
    LocalOverride,
}

const LAYERS: [(Layer, &str); 4] = [
    (Layer::Base, "base.hocon"),
    (Layer::Cluster, "cluster.hocon"),
    (Layer::ClusterOverride, "cluster-override.conf"),
    (Layer::LocalOverride, "local-override.conf"),
];

fn layer(file: &Path) -> Layer {
    LAYERS.iter().find(|(_, name)| file.ends_with(name)).map_or(Layer::Main, |(layer, _)| *layer)
}

/// `emqx.conf`, whatever its name and position.
pub(super) fn main_file(named: &[PathBuf]) -> PathBuf {
    named.iter().find(|file| layer(file) == Layer::Main).or(named.first()).cloned().unwrap_or_default()
}

/// A file in EMQX's directory `etc`, where relative paths begin. `cluster.hocon` is elsewhere, unless it is a copy.
pub(super) fn in_etc(main: &Path) -> PathBuf {
    let configs = std::path::absolute(main).unwrap_or_default().with_file_name("");
    let is_original = configs.ends_with("data/configs") && !configs.join("acl.conf").exists();
    let etc = configs.ancestors().nth(2).map(|root| root.join("etc")).filter(|etc| is_original && etc.is_dir());
    etc.map_or_else(|| main.to_owned(), |etc| etc.join("emqx.conf"))
}

/// EMQX replaces the variable with its directory `etc`. Relative paths begin above it.
pub(super) fn resolve(path: &str, paths: &Paths) -> PathBuf {
    let inner = ["${EMQX_ETC_DIR}/", "$EMQX_ETC_DIR/", "etc/"].iter().find_map(|start| path.strip_prefix(start));
    let in_container = Path::new(EMQX_DIR).join(inner.map_or_else(|| path.to_owned(), |inner| format!("etc/{inner}")));
    let unmounted = || inner.map_or_else(|| paths.find(Path::new("..").join(path)), |inner| paths.find(inner));
    let path = paths.find_mounted(&in_container).unwrap_or_else(unmounted);
    std::path::absolute(&path).unwrap_or(path)
}

pub(super) struct Sources<'a> {
    pub(super) files: &'a [PathBuf],
    /// Has `cluster.hocon`.
    pub(super) archive: Option<&'a Survey>,
    pub(super) env_files: &'a [PathBuf],
    /// `None` if neither the command nor an archive names it.
    pub(super) version: Option<Version>,
    /// `--complete`
    pub(super) is_complete: bool,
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
    pub(super) fn load(&self, report: &mut Report) -> Result<LoadedConfig, Failure> {
        let mut gaps = Vec::new();
        let environment = self.environment(&mut gaps, report)?;
        let mut files: Vec<PathBuf> = self.files.iter().rev().cloned().collect();
        // A copy of cluster.hocon that the command names takes precedence.
        files.splice(..0, self.archive.filter(|it| it.config.is_some()).map(Survey::config_path));
        self.discover(&mut files, Layer::Base, &self.paths.find(""), report);
        let configs = match files.iter().find(|file| !matches!(layer(file), Layer::Base | Layer::Main)) {
            Some(_) if self.archive.is_some() => self.paths.find(""),
            Some(file) => file.with_file_name(""),
            None => {
                // This attempt fails if a substitution needs cluster.hocon. The second one reports other errors.
                let first = self.merge(&files, &environment, Path::new(""), &mut Report::default()).ok();
                let data = first.as_ref().and_then(|it| it.config.get("node.data_dir")?.text());
                resolve(data.unwrap_or("data"), self.paths).join("configs")
            }
        };
        for layer in [Layer::Cluster, Layer::ClusterOverride, Layer::LocalOverride] {
            self.discover(&mut files, layer, &configs, report);
        }
        gaps.extend(self.unread_mounts(&files));
        let count = |wanted: &[Layer]| files.iter().filter(|file| wanted.contains(&layer(file))).count();
        let (mains, saved) = (count(&[Layer::Main]), count(&[Layer::Cluster, Layer::ClusterOverride]));
        let unused: &[Layer] =
            if count(&[Layer::ClusterOverride]) > 0 { &[Layer::Base, Layer::Cluster] } else { &[Layer::LocalOverride] };
        for file in files.extract_if(.., |file| unused.contains(&layer(file))) {
            let why = "this file is not used: EMQX reads either base.hocon and cluster.hocon, or else, if \
                       cluster-override.conf exists, the override files";
            report.warn(&Location { file: file.display().to_string(), line: 1 }, why);
        }
        let mut loaded = self.merge(&files, &environment, &configs, report)?;
        loaded.gaps.extend(gaps);
        // A copy of cluster.hocon may have another name.
        if !self.is_complete && (mains == 0 || mains + saved < 2) {
            let file = if mains == 0 { "emqx.conf" } else { "data/configs/cluster.hocon" };
            let why = format!("{file} may contain restrictions: name it too, or give --complete if EMQX has none");
            loaded.gaps.push(Remark::at(self.top, why));
        }
        Ok(loaded)
    }

    /// The configuration files that Compose mounts, and that were found under neither of their names.
    fn unread_mounts(&self, files: &[PathBuf]) -> Vec<Remark> {
        let is_read = |path: &Path| files.iter().any(|file| file.file_name() == path.file_name());
        let unread = |(target, source): (&PathBuf, &PathBuf)| {
            let (_, name) = LAYERS.iter().find(|(_, name)| target.ends_with(name))?;
            let why =
                format!("Compose mounts {} as {name}, which may contain restrictions: name it too", source.display());
            (!is_read(target) && !is_read(source)).then(|| Remark::at(self.top, why))
        };
        self.paths.mounts().iter().filter_map(unread).collect()
    }

    fn discover(&self, files: &mut Vec<PathBuf>, wanted: Layer, dir: &Path, report: &mut Report) {
        let found = LAYERS.iter().filter(|(layer, _)| *layer == wanted).map(|(_, name)| dir.join(name));
        // A directory that cannot be entered may hide the file, so the attempt to read it must fail.
        for file in found.filter(|file| file.try_exists().unwrap_or(true)) {
            if !files.iter().any(|named| layer(named) == wanted) {
                report.note(self.top, format!("{} was read too, because EMQX reads it", file.display()));
                files.push(file);
            }
        }
    }

    fn environment(&self, gaps: &mut Vec<Remark>, report: &mut Report) -> Result<Environment, Failure> {
        let mut environment = Environment::from_process();
        // EMQX's start script reads this file last.
        let mounted = self.paths.find_mounted(&Path::new(EMQX_DIR).join("etc/emqx.env"));
        let own = Some(mounted.unwrap_or_else(|| self.paths.find("emqx.env"))).filter(|file| file.exists());
        for file in self.env_files.iter().chain(&own) {
            let text = deployment::without_other_services(&read(file)?);
            gaps.extend(deployment::find_env_import_problems(&text, file));
            // The ports and the image of a service matter even without variables.
            let has_variables = environment.add(&text, file, gaps)? > 0;
            let is_useless = !has_variables && !compose::is_compose_file(&text) && images::releases(&text).is_empty();
            if is_useless && gaps.is_empty() && self.env_files.contains(file) {
                return Err(Failure::Usage(format!("`{}` has no EMQX_ variables: leave out --env", file.display())));
            }
        }
        // EMQX ignores a variable that is not in its schema.
        let is_dead = |key: &str, value: &str| {
            emqx_4_key(key).is_some() || self.version.is_some() && key == DISCOVERY && !value.contains('{')
        };
        for (key, place) in environment.remove(is_dead) {
            match (self.version, emqx_4_key(&key)) {
                (None, Some(old)) => return Err(emqx_4_error(old, &place, None).into()),
                _ => dead_settings::note(&key, &place, report),
            }
        }
        for place in environment.unexpanded() {
            let why = "a variable in this value is not replaced. Pass the output of `docker compose config` in --env";
            report.note(place, why);
        }
        Ok(environment)
    }

    fn merge(
        &self,
        files: &[PathBuf],
        environment: &Environment,
        configs: &Path,
        report: &mut Report,
    ) -> Result<LoadedConfig, Failure> {
        let mut files = files.to_vec();
        files.sort_by_key(|file| layer(file));
        let [mut lower, mut overrides] = [(); 2].map(|()| Document::new(self.top, self.paths, configs.to_owned()));
        for file in &files {
            let text = match self.archive.filter(|archive| archive.config_path() == *file) {
                Some(archive) => archive.config.clone().unwrap_or_default(),
                None => read(file)?,
            };
            self.refuse_emqx_4(&text, file)?;
            if layer(file) > Layer::Main { &mut overrides } else { &mut lower }.add(&text, file)?;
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
        let has_base_file = files.iter().any(|file| layer(file) == Layer::Base);
        let files = files.iter().rev().map(|file| file.display().to_string()).collect();
        Ok(LoadedConfig { config, files, gaps, has_base_file })
    }

    fn refuse_emqx_4(&self, text: &str, file: &Path) -> Result<(), Remark> {
        // Many files of EMQX 5 have kept `allow_anonymous` beside their authenticators.
        let has_chain = files::lines(text).any(|(_, line)| line.split([' ', '=']).next() == Some("authentication"));
        for (line, text) in files::lines(text).filter(|it| !(has_chain && it.1.starts_with("allow_anonymous"))) {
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

fn read(file: &Path) -> Result<String, Failure> {
    read_text(file).map_err(|why| Failure::Usage(format!("`{}` {why}", file.display())))
}

//! Finds the configuration files that EMQX reads, and their precedence.

use std::path::{Path, PathBuf};

use super::super::lines::read_text;
use super::super::paths::{Origin, Paths};
use super::super::report::{Location, Remark, Report};

/// Later layers take precedence. The environment comes after `Main`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Layer {
    Base,
    Cluster,
    Main,
    ClusterOverride,
    LocalOverride,
}

impl Layer {
    /// The layers in `data/configs`.
    pub(super) const SAVED: [Self; 3] = [Self::Cluster, Self::ClusterOverride, Self::LocalOverride];

    const fn name(self) -> &'static str {
        match self {
            Self::Base => "base.hocon",
            Self::Cluster => "cluster.hocon",
            Self::Main => "emqx.conf",
            Self::ClusterOverride => "cluster-override.conf",
            Self::LocalOverride => "local-override.conf",
        }
    }

    fn of(file: &Path) -> Self {
        Self::SAVED.into_iter().chain([Self::Base]).find(|layer| file.ends_with(layer.name())).unwrap_or(Self::Main)
    }
}

/// `emqx.conf`, whatever its name and position.
pub(super) fn main_file(named: &[PathBuf]) -> PathBuf {
    named.iter().find(|file| Layer::of(file) == Layer::Main).or(named.first()).cloned().unwrap_or_default()
}

pub(super) struct Layers<'a> {
    /// Within a layer, a later file takes precedence.
    files: Vec<(Layer, PathBuf)>,
    /// Why settings may be missing.
    gaps: Vec<Remark>,
    /// `--complete`
    is_complete: bool,
    paths: &'a Paths,
    top: &'a Location,
}

impl<'a> Layers<'a> {
    /// The name that a file has in the container decides its layer.
    pub(super) fn new(named: Vec<PathBuf>, is_complete: bool, paths: &'a Paths, top: &'a Location) -> Self {
        let with_layer = |file: PathBuf| (Layer::of(paths.path_in_container(&file).as_ref().unwrap_or(&file)), file);
        Self { files: named.into_iter().map(with_layer).collect(), gaps: Vec::new(), is_complete, paths, top }
    }

    /// The file with the lowest precedence comes first.
    pub(super) fn in_order(&self) -> Vec<(Layer, PathBuf)> {
        let mut files = self.files.clone();
        files.sort_by_key(|(layer, _)| *layer);
        files
    }

    pub(super) fn files_of(&self, wanted: &[Layer]) -> impl Iterator<Item = &Path> {
        self.files.iter().filter(|(layer, _)| wanted.contains(layer)).map(|(_, file)| &**file)
    }

    /// Adds the file of a layer, unless the command names one. `dir` is its directory in a container. `nearby` is the
    /// directory on this machine, if the files have EMQX's layout.
    pub(super) fn discover(&mut self, layer: Layer, dir: &Path, nearby: Option<&Path>, report: &mut Report) {
        let name = layer.name();
        let origin = self.paths.origin(&dir.join(name));
        if self.files_of(&[layer]).next().is_some() {
            if let Origin::Mounted(mounted) = origin {
                self.compare(layer, &mounted);
            }
            return;
        }
        // A directory that cannot be entered may hide the file, so the attempt to read it must fail.
        let may_exist = |file: &PathBuf| file.try_exists().unwrap_or(true);
        let nearby = nearby.map(|dir| dir.join(name)).filter(may_exist);
        let found = match origin {
            Origin::Mapped(file) | Origin::Mounted(file) => Some(file).filter(may_exist),
            Origin::Unknown => nearby,
            Origin::Missing { file, is_optional } => {
                // Only EMQX 5.0 has the override files.
                let is_excused = is_optional && (self.is_complete || layer > Layer::Main);
                if !is_excused || nearby.is_some() {
                    self.gaps.push(Remark::at(self.top, missing_mount(&file, &dir.join(name))));
                }
                None
            }
            Origin::Container => {
                let doubt =
                    "Compose does not mount this file. If the container has it, name it too. If not, move it away";
                let place = |file: PathBuf| Location { file: file.display().to_string(), line: 1 };
                self.gaps.extend(nearby.map(|file| Remark::at(&place(file), doubt)));
                None
            }
        };
        if let Some(file) = found {
            report.note(self.top, format!("{} was read too, because EMQX reads it", file.display()));
            self.files.push((layer, file));
        }
    }

    /// The command may name a copy of the mounted file, but no other file. An archive has the settings that are in use.
    fn compare(&mut self, layer: Layer, mounted: &Path) {
        let Ok(expected) = read_text(mounted) else { return };
        if self.files_of(&[layer]).all(|named| read_text(named).is_ok_and(|text| text != expected)) {
            let (mounted, name) = (mounted.display(), layer.name());
            let why = format!(
                "Compose mounts {mounted} as {name}, but the command names a different file. Name the mounted one, or \
                 replace it with --map-path"
            );
            self.gaps.push(Remark::at(self.top, why));
        }
    }

    /// Drops the files that EMQX would not read. Returns why settings may be missing.
    pub(super) fn finish(&mut self, report: &mut Report) -> Vec<Remark> {
        let mains = self.files_of(&[Layer::Main]).count();
        let saved = self.files_of(&[Layer::Cluster, Layer::ClusterOverride]).count();
        // A copy of cluster.hocon may have another name.
        if !self.is_complete && (mains == 0 || mains + saved < 2) {
            let file = if mains == 0 { "emqx.conf" } else { "data/configs/cluster.hocon" };
            let why = format!("{file} may contain restrictions: name it too, or give --complete if EMQX has none");
            self.gaps.push(Remark::at(self.top, why));
        }
        let has_overrides = self.files_of(&[Layer::ClusterOverride]).next().is_some();
        let unused: &[Layer] = if has_overrides { &[Layer::Base, Layer::Cluster] } else { &[Layer::LocalOverride] };
        for (_, file) in self.files.extract_if(.., |(layer, _)| unused.contains(layer)) {
            let why = "this file is not used: EMQX reads either base.hocon and cluster.hocon, or else, if \
                       cluster-override.conf exists, the override files";
            report.warn(&Location { file: file.display().to_string(), line: 1 }, why);
        }
        std::mem::take(&mut self.gaps)
    }
}

pub(super) fn missing_mount(file: &Path, in_container: &Path) -> String {
    let why = "may contain restrictions, but it is not on this machine. Name a copy with --map-path";
    if file == in_container {
        return format!("{} is mounted and {why}", file.display());
    }
    let (file, in_container) = (file.display(), in_container.display());
    format!("{file} is mounted as {in_container} and {why}, or give the output of `docker compose config` in --env")
}

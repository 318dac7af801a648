//! Finds the files that a configuration names, also if it was written for a container.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::report::{Location, Report};

#[derive(Debug, Default, clap::Args)]
pub(super) struct Mappings {
    /// Map the container directory FROM to the local directory TO; may be repeated
    #[arg(long = "map-path", value_name = "FROM=TO", value_parser = parse_mapping)]
    all: Vec<(PathBuf, PathBuf)>,
}

fn parse_mapping(text: &str) -> Result<(PathBuf, PathBuf), String> {
    let pair = text.split_once('=').filter(|(from, to)| from.starts_with('/') && !to.is_empty());
    let why = "expected an absolute path, `=` and a path of this machine, as in /mosquitto/config=/srv/mqtt";
    pair.map(|(from, to)| (from.into(), to.into())).ok_or_else(|| why.to_owned())
}

/// The file or directory of the host for each path of the container.
pub(super) type Mounts = BTreeMap<PathBuf, PathBuf>;

#[derive(Debug)]
pub(super) struct Paths {
    /// The directory of the main file.
    dir: PathBuf,
    mappings: Mappings,
    mounts: Mounts,
    /// The directory of the main file in the official image.
    image_dir: &'static str,
    /// Paths of the image, and where they were found instead.
    guesses: RefCell<BTreeSet<(PathBuf, PathBuf)>>,
}

impl Paths {
    pub(super) fn new(main: &Path, mappings: Mappings, image_dir: &'static str) -> Self {
        let dir = main.parent().unwrap_or(Path::new("")).to_owned();
        Self { dir, mappings, mounts: Mounts::new(), image_dir, guesses: RefCell::default() }
    }

    pub(super) fn with_mounts(self, mounts: Mounts) -> Self {
        Self { mounts, ..self }
    }

    pub(super) const fn mounts(&self) -> &Mounts {
        &self.mounts
    }

    /// The source of a mounted path, unless `--map-path` names another. A missing source may have been copied elsewhere.
    /// But if a mount has renamed it, a file with the usual name is the wrong one.
    pub(super) fn find_mounted(&self, path: &Path) -> Option<PathBuf> {
        if self.mappings.all.iter().any(|(from, _)| path.starts_with(from)) {
            return None;
        }
        let (target, source) = self.mounts.iter().rfind(|(target, _)| path.starts_with(target))?;
        let found: PathBuf = source.components().chain(path.strip_prefix(target).ok()?.components()).collect();
        let is_renamed_file = path.extension().is_some() && found.file_name() != path.file_name();
        (found.exists() || is_renamed_file).then_some(found)
    }

    /// A relative path begins at the directory of the main file.
    pub(super) fn find(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        let mapped = self.mappings.all.iter().filter_map(|(from, to)| Some((to, path.strip_prefix(from).ok()?)));
        match mapped.min_by_key(|(_, rest)| rest.components().count()) {
            Some((to, rest)) if rest.as_os_str().is_empty() => to.clone(),
            Some((to, rest)) => to.join(rest),
            None => self.guess(path).unwrap_or_else(|| self.dir.join(path)),
        }
    }

    /// Volumes usually have the same layout as the image.
    fn guess(&self, path: &Path) -> Option<PathBuf> {
        let config = Path::new(self.image_dir);
        let found = match path.strip_prefix(config) {
            Ok(rest) => self.dir.join(rest),
            Err(_) => self.dir.join("..").join(path.strip_prefix(config.parent()?).ok()?),
        };
        if path.exists() || !found.exists() {
            return None;
        }
        self.guesses.borrow_mut().insert((path.to_owned(), found.clone()));
        Some(found)
    }

    pub(super) fn report_guesses(&self, top: &Location, report: &mut Report) {
        for (path, found) in self.guesses.borrow().iter() {
            let (path, found) = (path.display(), found.display());
            report.note(top, format!("{path} is not on this machine, so {found} was used. --map-path changes this"));
        }
    }
}

/// A path as one word of a shell command.
pub(super) fn shell_word(path: &Path) -> String {
    let text = std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string();
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-+@".contains(c));
    if is_plain { text } else { format!("'{}'", text.replace('\'', "'\\''")) }
}

#[test]
fn longest_mapping_wins() {
    let all = ["/m=/a", "/m/config=/b", "/m/pw=/c/users"].into_iter().filter_map(|it| parse_mapping(it).ok()).collect();
    let paths = Paths::new(Path::new("etc/m.conf"), Mappings { all }, "/m/config");
    for (path, found) in [("/m/config/x", "/b/x"), ("/m/configs", "/a/configs"), ("/m/pw", "/c/users"), ("x", "etc/x")]
    {
        assert_eq!(paths.find(path).as_os_str(), found);
    }
    assert!(parse_mapping("m=/a").is_err() && parse_mapping("/m").is_err());
    assert_eq!(shell_word(Path::new("/a b/it's")), "'/a b/it'\\''s'");
}

//! Finds the files that a configuration names, also if it was written for a container.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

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

/// The file or directory of the host for each path of the container. `None` for a volume.
pub(super) type Mounts = BTreeMap<PathBuf, Option<PathBuf>>;

/// Where a file of the container is on this machine.
pub(super) enum Origin {
    /// `--map-path` names it.
    Mapped(PathBuf),
    Mounted(PathBuf),
    /// The source of its mount is not on this machine. An optional file is in a directory that may really be empty.
    Missing {
        file: PathBuf,
        is_optional: bool,
    },
    /// It is in the image or in a volume. A file of that name beside the main file is another one.
    Container,
    /// The files beside the main file may be those of the container.
    Unknown,
}

#[derive(Debug)]
pub(super) struct Paths {
    /// The directory of the main file.
    dir: PathBuf,
    mappings: Mappings,
    mounts: Mounts,
    /// If so, the files beside it belong to the host, and are no copy of the container's directory.
    is_main_mounted: bool,
    /// The directory of the main file in the official image.
    image_dir: &'static str,
    /// Paths of the image, and where they were found instead.
    guesses: RefCell<BTreeSet<(PathBuf, PathBuf)>>,
}

impl Paths {
    pub(super) fn new(main: &Path, mappings: Mappings, image_dir: &'static str) -> Self {
        let dir = main.parent().unwrap_or(Path::new("")).to_owned();
        Self { dir, mappings, mounts: Mounts::new(), is_main_mounted: false, image_dir, guesses: RefCell::default() }
    }

    pub(super) fn with_mounts(self, mounts: Mounts, main: &Path) -> Self {
        let may_be_main = |source: &PathBuf| source.file_name() == main.file_name() && !source.exists();
        let is_main_mounted = path_behind(&mounts, main).is_some() || mounts.values().flatten().any(may_be_main);
        Self { mounts, is_main_mounted, ..self }
    }

    /// Never takes another file for one that is mounted, because that may allow more.
    pub(super) fn origin(&self, in_container: &Path) -> Origin {
        let path = normalized(in_container);
        let mount =
            self.mounts.iter().rev().find_map(|(target, source)| Some((source, path.strip_prefix(target).ok()?)));
        let mount = mount.and_then(|(source, rest)| Some((source.as_ref()?, rest)));
        // A mount inside a mapped directory hides the file of that directory, as in the container.
        let is_hidden = |mapped_rest: &Path| {
            mount.is_some_and(|(source, rest)| source.exists() && depth(rest) < depth(mapped_rest))
        };
        let is_own_mount = mount.is_some_and(|(_, rest)| depth(rest) == 0);
        if let Some((to, rest)) = self.mapping(&path).filter(|(_, rest)| !is_hidden(rest)) {
            let (file, is_needed) = (joined(to, rest), mount.is_some() || self.is_main_mounted);
            if file.exists() || is_needed && to.exists() && !is_own_mount {
                return Origin::Mapped(file);
            } else if is_needed {
                return Origin::Missing { file, is_optional: false };
            }
        }
        match mount {
            Some((source, rest)) if source.exists() => Origin::Mounted(joined(source, rest)),
            Some((source, rest)) => {
                let is_literal = !source.to_string_lossy().contains(['$', '~', '\\', ':']);
                Origin::Missing { file: joined(source, rest), is_optional: is_literal && !is_own_mount }
            }
            None if self.is_main_mounted => Origin::Container,
            None => Origin::Unknown,
        }
    }

    pub(super) fn is_mapped(&self, in_container: &Path) -> bool {
        self.mapping(in_container).is_some_and(|(to, rest)| joined(to, rest).exists())
    }

    /// The closest path of the container that is mounted, if any.
    pub(super) fn mount_point(&self, in_container: &Path) -> Option<&Path> {
        self.mounts.keys().rfind(|target| in_container.starts_with(target)).map(PathBuf::as_path)
    }

    /// `None` if neither a mount nor a mapping says where the file is.
    pub(super) fn find_known(&self, in_container: &Path) -> Option<PathBuf> {
        match self.origin(in_container) {
            Origin::Mapped(file) | Origin::Mounted(file) | Origin::Missing { file, .. } => Some(file),
            Origin::Container => Some(in_container.to_owned()),
            Origin::Unknown => None,
        }
    }

    /// The path of a mapped or mounted file of this machine.
    pub(super) fn path_in_container(&self, file: &Path) -> Option<PathBuf> {
        let mapped = self.mappings.all.iter().map(|(from, to)| (from.clone(), Some(to.clone()))).collect();
        path_behind(&mapped, file).or_else(|| path_behind(&self.mounts, file))
    }

    /// The file that `file` means by the path `name`.
    pub(super) fn find_beside(&self, file: &Path, name: &str) -> PathBuf {
        let of_copy = || Some(Path::new(self.image_dir).join(file.strip_prefix(&self.dir).ok()?));
        let in_container = self.path_in_container(file).or_else(of_copy).unwrap_or_default().with_file_name(name);
        let known = in_container.is_absolute().then(|| self.find_known(&in_container)).flatten();
        known.unwrap_or_else(|| if name.starts_with('/') { self.find(name) } else { file.with_file_name(name) })
    }

    /// A relative path begins at the directory of the main file.
    pub(super) fn find(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        let mapped = self.mapping(path).map(|(to, rest)| joined(to, rest));
        mapped.or_else(|| self.guess(path)).unwrap_or_else(|| self.dir.join(path))
    }

    /// The closest mapping's path of this machine, and the rest of `path`.
    fn mapping<'p>(&self, path: &'p Path) -> Option<(&Path, &'p Path)> {
        let mapped = self.mappings.all.iter().filter_map(|(from, to)| Some((&**to, path.strip_prefix(from).ok()?)));
        mapped.min_by_key(|(_, rest)| depth(rest))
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

/// The path in the container of a file of this machine, by the closest mount that has it.
pub(super) fn path_behind(mounts: &Mounts, file: &Path) -> Option<PathBuf> {
    let file = file.canonicalize().ok()?;
    let behind = mounts.iter().filter_map(|(target, source)| {
        let source = source.as_ref()?.canonicalize().ok()?;
        Some((target, file.strip_prefix(source).ok()?))
    });
    behind.min_by_key(|(_, rest)| depth(rest)).map(|(target, rest)| joined(target, rest))
}

fn depth(path: &Path) -> usize {
    path.components().count()
}

/// `Path::join` would append a slash to a file if `rest` is empty.
fn joined(start: &Path, rest: &Path) -> PathBuf {
    if rest.as_os_str().is_empty() { start.to_owned() } else { start.join(rest) }
}

/// An absolute path without `..`.
pub(super) fn normalized(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = result.pop(),
            other => result.push(other),
        }
    }
    result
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

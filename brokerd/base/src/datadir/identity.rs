//! Finds the name and the directory of a node whose configuration lacks them. Both default to the host name, which
//! changes with a new container or network. So the directory records its node, and the record wins.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{DataDir, Entry, Error, GENERATION_FILE};

const FILE: &str = "node.brokerd";

/// The node that has used a directory last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    pub name: String,
    /// Whether the name came from a host name. Only a node without `node.name` takes such a directory by itself.
    pub is_default_name: bool,
    pub is_clustered: bool,
}

impl NodeRecord {
    /// `None` if the directory has no such file.
    fn read(directory: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(directory.join(FILE)).ok()?).ok()
    }

    /// Records the node that starts in this directory.
    pub fn save(mut self, data: &DataDir) -> Result<(), Error> {
        let before = Self::read(data.path());
        self.is_default_name |= before.as_ref().is_some_and(|it| it.is_default_name && it.name == self.name);
        if before.as_ref() == Some(&self) {
            return Ok(());
        }
        data.write(FILE, &format!("{}\n", serde_json::json!(self)))
    }
}

/// The name that a node without `node.name` has had in this directory, if it must keep it.
///
/// A node that enters a cluster for the first time takes its host's name. Otherwise, all machines from one image would
/// have the name of the machine on which the image was built.
#[must_use]
pub fn recorded_name(directory: &Path, is_clustered: bool) -> Option<String> {
    NodeRecord::read(directory).filter(|record| record.is_clustered || !is_clustered).map(|record| record.name)
}

/// Several directories may be this node's, or one that does not say whose it is.
#[derive(Debug, thiserror::Error)]
#[error(
    "this host is called {host}, and the node cannot tell whether its data is in {}: set node.name to the name of the \
     directory that it should use, or set node.data_dir. To start without data, move those directories away",
    .directories.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" or ")
)]
pub struct AmbiguousDirectory {
    host: String,
    directories: Vec<PathBuf>,
}

struct Candidate {
    path: PathBuf,
    record: Option<NodeRecord>,
}

impl Candidate {
    /// Another user's directory is that of the system service, and root must leave no files in it.
    fn at(path: PathBuf) -> Option<Self> {
        let owner = fs::metadata(path.join(GENERATION_FILE)).ok()?.uid();
        (owner == rustix::process::geteuid().as_raw()).then(|| Self { record: NodeRecord::read(&path), path })
    }

    /// Whether the directory has sessions, users, rules or settings.
    fn has_unclaimed_data(&self) -> bool {
        let tables = [Entry::Identities, Entry::Rules].map(|entry| entry.path(&self.path));
        let others = ["store", "settings.brokerd"].map(|name| self.path.join(name));
        self.record.is_none() && tables.iter().chain(&others).any(|path| path.exists())
    }
}

/// The default directory of the node `name`, which is `root/name` unless the node's data is elsewhere in `root`. That
/// includes `root` itself, which the configuration of the image uses.
///
/// # Errors
/// A node without `node.name` would have to guess.
pub fn find_default(root: &Path, name: &str, is_default_name: bool) -> Result<PathBuf, AmbiguousDirectory> {
    let usual = root.join(name);
    if NodeRecord::read(&usual).is_some_and(|it| it.is_default_name) || (!is_default_name && usual.exists()) {
        return Ok(usual);
    }
    let children = fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<Candidate> = children.chain([root.to_owned()]).filter_map(Candidate::at).collect();
    all.sort_by(|one, other| one.path.cmp(&other.path));
    let is_own = |it: &&Candidate| match &it.record {
        Some(record) if is_default_name => record.is_default_name || it.path == usual,
        Some(record) => record.name == name,
        None => (it.path == usual || it.path == root) && it.has_unclaimed_data(),
    };
    let mut directories: Vec<PathBuf> = all.iter().filter(is_own).map(|it| it.path.clone()).collect();
    match directories.as_slice() {
        [own] => return Ok(own.clone()),
        [] if is_default_name && !usual.exists() => {
            directories.extend(all.into_iter().filter(Candidate::has_unclaimed_data).map(|it| it.path));
        }
        _ => {}
    }
    if directories.is_empty() { Ok(usual) } else { Err(AmbiguousDirectory { host: name.to_owned(), directories }) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// A directory as 0.5.0 leaves it with the disk store.
    fn unrecorded(path: &Path) -> DataDir {
        let data = DataDir::open(path).unwrap();
        data.next_generation(1).unwrap();
        fs::create_dir_all(path.join("store")).unwrap();
        data
    }

    fn start(path: &Path, name: &str, is_default_name: bool, is_clustered: bool) {
        NodeRecord { name: name.into(), is_default_name, is_clustered }.save(&unrecorded(path)).unwrap();
    }

    #[test]
    fn renamed_host_finds_its_directory_and_no_other() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        start(&root.join("b1"), "b1", false, false);
        assert_eq!(find_default(root, "first", true).unwrap(), root.join("first"));
        start(&root.join("first"), "first", true, false);
        assert_eq!(find_default(root, "second", true).unwrap(), root.join("first"));
        assert_eq!(recorded_name(&root.join("first"), false).unwrap(), "first");
        assert_eq!(find_default(root, "b2", false).unwrap(), root.join("b2"));
        start(&root.join("first"), "first", false, false);
        assert_eq!(find_default(root, "second", true).unwrap(), root.join("first"), "after one start by name");
        start(&root.join("second"), "second", false, false);
        let both = [root.join("first"), root.join("second")];
        assert_eq!(find_default(root, "second", true).unwrap_err().directories, both);
    }

    #[test]
    fn directory_of_an_earlier_release_needs_the_same_host_name() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        DataDir::open(&root.join("in-memory")).unwrap().next_generation(1).unwrap();
        assert_eq!(find_default(root, "new", true).unwrap(), root.join("new"));
        unrecorded(&root.join("old"));
        assert_eq!(find_default(root, "old", true).unwrap(), root.join("old"));
        assert_eq!(find_default(root, "new", true).unwrap_err().directories, [root.join("old")]);
        assert_eq!(find_default(root, "new", false).unwrap(), root.join("new"));
        start(&root.join("other"), "other", true, false);
        assert_eq!(find_default(root, "old", true).unwrap_err().directories, [root.join("old"), root.join("other")]);
    }

    #[test]
    fn own_configuration_finds_the_data_of_the_image() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        unrecorded(root);
        assert_eq!(find_default(root, "container", true).unwrap(), root);
        start(root, "b1", false, true);
        assert_eq!(find_default(root, "b1", false).unwrap(), root);
        assert_eq!(find_default(root, "b2", false).unwrap(), root.join("b2"));
    }

    #[test]
    fn first_start_in_a_cluster_takes_the_host_name() {
        let directory = tempfile::tempdir().unwrap();
        start(directory.path(), "image-builder", true, false);
        assert_eq!(recorded_name(directory.path(), true), None);
        start(directory.path(), "b1", true, true);
        assert_eq!(recorded_name(directory.path(), true).unwrap(), "b1");
    }
}

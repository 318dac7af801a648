//! Finds the data directory of a host under its former name, next to a new one. The node only reports it, because
//! several hosts may share a home directory.

use std::fs;
use std::path::Path;

use super::GENERATION_FILE;

/// If `path` does not exist yet: the name of the sibling directory in which a node started last.
#[must_use]
pub fn last_used_sibling(path: &Path) -> Option<String> {
    if path.exists() {
        return None;
    }
    let began = |directory: &Path| fs::metadata(directory.join(GENERATION_FILE)).ok()?.modified().ok();
    let neighbours = fs::read_dir(path.parent()?).ok()?.flatten();
    let last = neighbours.filter_map(|neighbour| Some((began(&neighbour.path())?, neighbour.file_name()))).max();
    last?.1.into_string().ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn new_directory_reports_last_used_sibling() {
        let parent = tempfile::tempdir().unwrap();
        let new = parent.path().join("new");
        assert_eq!(last_used_sibling(&new), None);
        for (name, began) in [("old", 1), ("former", 3), ("older", 2)] {
            let directory = parent.path().join(name);
            super::super::DataDir::open(&directory).unwrap().next_generation(began).unwrap();
            let file = fs::File::options().write(true).open(directory.join(GENERATION_FILE)).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(began)).unwrap();
        }
        fs::create_dir(parent.path().join("no node's")).unwrap();
        assert_eq!(last_used_sibling(&new), Some("former".into()));
        fs::create_dir(&new).unwrap();
        assert_eq!(last_used_sibling(&new), None);
    }
}

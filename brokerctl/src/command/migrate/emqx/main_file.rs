//! Checks that the container really has the `emqx.conf` that the command names.

use std::path::{Path, PathBuf};

use super::super::lines::read_text;
use super::super::paths::Paths;
use super::super::report::{Location, Remark};
use super::hocon::Document;

const IN_CONTAINER: &str = "/opt/emqx/etc/emqx.conf";
/// The image's own file rarely has these, and each can open something that is closed without it.
const ACCESS_KEYS: [&str; 3] = ["authentication", "authorization.sources", "listeners"];

/// What gives the container the files that Compose does not mount. Among several services, the last variant counts.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Supplier {
    #[default]
    Unknown,
    OfficialImage,
    OwnImage,
    /// The service has its own command, which may write them.
    Script,
}

/// Why EMQX may have other settings than those in `files`. `--map-path` confirms one of them.
pub(super) fn doubt(files: &[&Path], supplier: Supplier, paths: &Paths, top: &Location) -> Option<Remark> {
    let in_container = Path::new(IN_CONTAINER);
    let is_of_container = |file: &&Path| paths.path_in_container(file).is_some_and(|path| path == in_container);
    if paths.is_mapped(in_container) && files.iter().any(is_of_container) {
        return None;
    }
    let is_of_image = supplier == Supplier::OfficialImage && paths.mount_point(in_container).is_none();
    let why = if supplier == Supplier::Script {
        "Compose starts EMQX with a command that may change its files. Copy /opt/emqx/etc from the container, name the \
         emqx.conf of that copy, and add --map-path /opt/emqx/etc=DIR"
    } else if is_of_image && files.iter().any(|file| sets_access(file, top, paths)) {
        "Compose does not mount this file as emqx.conf, so EMQX may not read it. If it does, confirm that with \
         --map-path /opt/emqx/etc/emqx.conf=FILE"
    } else {
        return None;
    };
    Some(Remark::at(top, why))
}

fn sets_access(file: &Path, place: &Location, paths: &Paths) -> bool {
    let mut document = Document::new(place, paths, PathBuf::new());
    let config = read_text(file).ok().and_then(|text| document.add(&text, file).and(document.finish()).ok());
    config.is_none_or(|config| ACCESS_KEYS.iter().any(|key| config.get(key).is_some()))
}

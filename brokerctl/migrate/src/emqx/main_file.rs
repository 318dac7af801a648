//! Checks that the container really has the `emqx.conf` and the variables that the command names.

use std::path::{Path, PathBuf};

use super::super::lines::read_text;
use super::super::paths::Paths;
use super::super::report::{Location, Remark};
use super::hocon::Document;
use super::yaml::Yaml;

pub(super) const IN_CONTAINER: &str = "/opt/emqx/etc/emqx.conf";
/// The image's own file rarely has these, and each can open something that is closed without it.
const ACCESS_KEYS: [&str; 3] = ["authentication", "authorization.sources", "listeners"];
const COPY_FILES: &str =
    "Copy /opt/emqx/etc from the container, name the emqx.conf of that copy, and add --map-path /opt/emqx/etc=DIR";
const SAVE_VARIABLES: &str = "Give the output of `docker exec emqx env` in a second --env";

/// What gives the container the files that Compose does not mount. Among several services, the last variant counts.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Supplier {
    #[default]
    Unknown,
    OfficialImage,
    /// A mount or EMQX's operator.
    Kubernetes,
    /// It may have its own files and variables.
    OwnImage,
    /// The container runs a program that may write files and set variables.
    Script,
}

/// Whether an entry point and its arguments differ from those of EMQX's image. Each is a text or a list.
pub(super) fn is_own_command(parts: [Option<&Yaml>; 2]) -> bool {
    let is_usual =
        |word| matches!(word, "emqx" | "/opt/emqx/bin/emqx" | "foreground" | "/usr/bin/docker-entrypoint.sh");
    let texts = parts.into_iter().flatten().flat_map(Yaml::descendants).filter_map(|(_, part)| part.text());
    !texts.flat_map(str::split_whitespace).all(is_usual)
}

/// Why EMQX may have other settings than those in `files`. `--map-path` confirms one of them.
pub(super) fn doubt(files: &[&Path], supplier: Supplier, paths: &Paths, top: &Location) -> Option<Remark> {
    let in_container = Path::new(IN_CONTAINER);
    let is_of_container = |file: &&Path| paths.path_in_container(file).is_some_and(|path| path == in_container);
    if paths.is_mapped(in_container) && files.iter().any(is_of_container) {
        return None;
    }
    let is_mounted = paths.mount_point(in_container).is_some();
    let why = match supplier {
        Supplier::Script => format!("the container runs a command that may change EMQX's files. {COPY_FILES}"),
        Supplier::OwnImage => format!("the container has its own image, which may have other files. {COPY_FILES}"),
        Supplier::Kubernetes => format!("Kubernetes gives EMQX its own files. {COPY_FILES}"),
        Supplier::OfficialImage if !is_mounted && files.iter().any(|file| sets_access(file, top, paths)) => {
            "Compose does not mount this file as emqx.conf, so EMQX may not read it. If it does, confirm that with \
             --map-path /opt/emqx/etc/emqx.conf=FILE"
                .to_owned()
        }
        Supplier::OfficialImage | Supplier::Unknown => return None,
    };
    Some(Remark::at(top, why))
}

/// Why EMQX may have variables that only the running container shows.
pub(super) fn hidden_variables(supplier: Supplier, top: &Location) -> Option<Remark> {
    let why = match supplier {
        Supplier::Script => {
            format!("the container's command may set variables. {SAVE_VARIABLES}, and add those that it exports")
        }
        Supplier::OwnImage => format!("the container's own image may set variables. {SAVE_VARIABLES}"),
        Supplier::Unknown | Supplier::OfficialImage | Supplier::Kubernetes => return None,
    };
    Some(Remark::at(top, why))
}

fn sets_access(file: &Path, place: &Location, paths: &Paths) -> bool {
    let mut document = Document::new(place, paths, PathBuf::new());
    let config = read_text(file).ok().and_then(|text| document.add(&text, file).and(document.finish()).ok());
    config.is_none_or(|config| ACCESS_KEYS.iter().any(|key| config.get(key).is_some()))
}

//! The files that Compose mounts into the container of EMQX.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::super::lines::read_text;
use super::super::paths::{Mounts, normalized, path_behind};
use super::super::report::{Location, Remark};

/// The directory of EMQX in its image.
pub(super) const EMQX_DIR: &str = "/opt/emqx";
const REMEDY: &str = "Give the output of `docker compose config` in --env, with the options that start EMQX";

/// The keys of a service that give it files.
#[derive(Clone, Copy)]
pub(super) struct Declared<'a> {
    pub(super) volumes: &'a [Value],
    pub(super) configs: &'a [Value],
    pub(super) secrets: &'a [Value],
}

/// The sections of a Compose file that name the sources of mounts.
#[derive(Clone, Default)]
pub(super) struct Definitions {
    pub(super) volumes: Section,
    pub(super) configs: Section,
    pub(super) secrets: Section,
}

pub(super) type Section = BTreeMap<String, Value>;

/// The mounts of each service that may be EMQX.
#[derive(Default)]
pub(super) struct ServiceMounts {
    /// Relative paths of all files begin at the directory of the first.
    first: Option<PathBuf>,
    definitions: Definitions,
    services: BTreeMap<String, Mounts>,
    gaps: Vec<Remark>,
}

impl ServiceMounts {
    pub(super) fn add_file(&mut self, file: &Path, definitions: Definitions) {
        self.first.get_or_insert_with(|| file.to_owned());
        self.definitions.volumes.extend(definitions.volumes);
        self.definitions.configs.extend(definitions.configs);
        self.definitions.secrets.extend(definitions.secrets);
    }

    pub(super) fn add_service(&mut self, name: &str, declared: Declared<'_>, file: &Path) {
        let mut all: Vec<_> = declared.volumes.iter().map(|it| volume(it, &self.definitions.volumes)).collect();
        all.extend(declared.configs.iter().map(|it| granted_file(it, "/", &self.definitions.configs)));
        all.extend(declared.secrets.iter().map(|it| granted_file(it, "/run/secrets", &self.definitions.secrets)));
        let project = self.first.as_deref().unwrap_or(file).with_file_name("");
        let mounts = self.services.entry(name.to_owned()).or_default();
        for (target, source) in all {
            let source = source.map(|source| project.join(source).components().collect());
            let replaced = mounts.insert(normalized(Path::new(&target)), source.clone());
            let why = if !target.starts_with('/') || target.contains('$') {
                format!("the target of a mount of `{name}` is not known")
            } else if replaced.is_some_and(|before| before != source) && !is_log(Path::new(&target)) {
                // Only the command that starts Compose has the order of the files.
                format!("{target} is mounted twice")
            } else {
                continue;
            };
            self.gaps.push(remark(file, format!("{why}. {REMEDY}")));
        }
    }

    /// A service that mounts the `main` file is the one that is migrated. The nodes of a cluster may differ.
    pub(super) fn finish(mut self, main: &Path, is_cluster: bool) -> (Mounts, Vec<Remark>) {
        let has_main = |mounts: &Mounts| path_behind(mounts, main).is_some();
        if self.services.values().any(has_main) {
            self.services.retain(|_, mounts| has_main(mounts));
        }
        let mut all = Mounts::new();
        for (target, source) in self.services.into_values().flatten() {
            let known = all.entry(target.clone()).or_default();
            let Some(source) = source else { continue };
            if differ(&target, known.get_or_insert_with(|| source.clone()), &source) && !is_cluster {
                let why = format!("the services mount different files as {}: keep one service", target.display());
                self.gaps.extend(self.first.as_deref().map(|file| remark(file, why)));
            }
        }
        (all, self.gaps)
    }
}

/// Each node has its own data directory, so only the settings in it count.
fn differ(target: &Path, one: &Path, other: &Path) -> bool {
    let Ok(inner) = target.strip_prefix(EMQX_DIR) else { return false };
    let saved = ["data/configs/cluster.hocon", "data/authz/acl.conf"];
    let read = |source: &Path, rest: &Path| read_text(&source.join(rest).components().collect::<PathBuf>()).ok();
    let mut inside = saved.iter().filter_map(|file| Path::new(file).strip_prefix(inner).ok());
    one != other && (inner.starts_with("etc") || inside.any(|rest| read(one, rest) != read(other, rest)))
}

fn remark(file: &Path, why: String) -> Remark {
    Remark::at(&Location { file: file.display().to_string(), line: 1 }, why)
}

/// Whether a file of the host replaces a program that starts or runs EMQX.
pub(super) fn replaces_program(mounts: &Mounts) -> bool {
    const PROGRAMS: [&str; 6] =
        ["/bin", "/usr/bin", "/usr/local/bin", "/opt/emqx/bin", "/opt/emqx/lib", "/opt/emqx/releases"];
    mounts.iter().any(|(target, source)| source.is_some() && PROGRAMS.iter().any(|dir| target.starts_with(dir)))
}

fn is_log(target: &Path) -> bool {
    target.starts_with(Path::new(EMQX_DIR).join("log"))
}

/// The target and the source of an element of `volumes`. A named volume has no source, unless it is bound to a directory. A variable stays in the source,
/// because its default may not apply.
fn volume(volume: &Value, named: &Section) -> (String, Option<String>) {
    let (source, target) = match volume.as_str() {
        Some(short) => {
            // A variable and a path of Windows have colons too.
            let without_mode = short.rsplit_once(':').filter(|(_, mode)| !mode.contains('/'));
            let short = without_mode.map_or(short, |(paths, _)| paths);
            short.rsplit_once(':').unwrap_or(("", short))
        }
        None => (volume["source"].as_str().unwrap_or_default(), volume["target"].as_str().unwrap_or_default()),
    };
    let is_path = match volume["type"].as_str() {
        Some(kind) => kind == "bind",
        None => source.starts_with(['.', '~']) || source.contains(['/', '\\', '$']),
    };
    let options = named.get(source).map_or(&Value::Null, |definition| &definition["driver_opts"]);
    let device = options["device"].as_str().filter(|_| options["o"].as_str().is_some_and(|it| it.contains("bind")));
    (target.to_owned(), if is_path { Some(source) } else { device }.map(str::to_owned))
}

/// The same for an element of `configs` or `secrets`. Without a file, the target stands for the content.
fn granted_file(grant: &Value, dir: &str, definitions: &Section) -> (String, Option<String>) {
    let name = grant.as_str().or(grant["source"].as_str()).unwrap_or_default();
    let target = Path::new(dir).join(grant["target"].as_str().unwrap_or(name)).display().to_string();
    let file = definitions.get(name).and_then(|definition| definition["file"].as_str()).map(str::to_owned);
    (target.clone(), Some(file.unwrap_or(target)))
}

#[test]
fn volumes_are_read_in_each_form_of_compose() {
    use serde_json::json;
    let named = Section::from([("bound".to_owned(), json!({"driver_opts": {"o": "bind", "device": "/d"}}))]);
    for (element, source) in [
        (json!("./a:/b:ro,z"), Some("./a")),
        (json!("..:/b"), Some("..")),
        (json!("${A:-./a}:/b"), Some("${A:-./a}")),
        (json!("C:\\a:/b:ro"), Some("C:\\a")),
        (json!("~/a:/b"), Some("~/a")),
        (json!({"type": "bind", "source": "a", "target": "/b"}), Some("a")),
        (json!({"type": "volume", "source": "a.1", "target": "/b"}), None),
        (json!("a.1:/b"), None),
        (json!("bound:/b"), Some("/d")),
        (json!("/b"), None),
    ] {
        assert_eq!(volume(&element, &named), ("/b".to_owned(), source.map(str::to_owned)), "{element}");
    }
}

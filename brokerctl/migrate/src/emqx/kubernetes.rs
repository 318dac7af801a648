//! What a manifest of Kubernetes or the values of Helm do to the files of EMQX. Their content is not known.

use std::path::{Path, PathBuf};

use super::super::paths::Mounts;
use super::images::{is_official, may_be_emqx};
use super::main_file::{self, Supplier};
use super::manifest::HELM_VARIABLES;
use super::yaml::Yaml;

const ETC: &str = "/opt/emqx/etc";
const CONFIGS: &str = "/opt/emqx/data/configs";
const RULES: &str = "/opt/emqx/data/authz";
/// The resources of EMQX's operator, which writes the settings itself.
const OPERATOR_KINDS: [&str; 3] = ["EMQX", "EmqxBroker", "EmqxEnterprise"];

/// Each target stands for its own content, so that no file of this machine is taken for it.
pub(super) fn mounts(documents: &[Yaml]) -> Mounts {
    let mut mounts = Mounts::new();
    for (key, value) in documents.iter().flat_map(Yaml::descendants) {
        let mut target = match key {
            "mountPath" => PathBuf::from(value.text().unwrap_or_default()),
            "emqxAclConfig" => Path::new(ETC).join("acl.conf"),
            _ => continue,
        };
        if target == Path::new(CONFIGS) {
            target.push("cluster.hocon"); // `--complete` would excuse a directory
        }
        let is_hocon = target.extension().is_some_and(|extension| extension == "hocon");
        if is_hocon || [ETC, CONFIGS, RULES].iter().any(|dir| target.starts_with(dir)) {
            mounts.insert(target.clone(), Some(target));
        }
    }
    mounts
}

pub(super) fn supplier(documents: &[Yaml]) -> Supplier {
    let has_operator = documents.iter().filter_map(|it| it.text_of("kind")).any(|kind| OPERATOR_KINDS.contains(&kind));
    let has_main_file = mounts(documents).keys().any(|target| Path::new(main_file::IN_CONTAINER).starts_with(target));
    let of_files = if has_operator || has_main_file { Supplier::Kubernetes } else { Supplier::Unknown };
    // The values of a chart that depends on EMQX's also have those of other programs.
    let of_programs = documents.iter().map(|document| supplier_below(document.get("emqx").unwrap_or(document)));
    of_programs.fold(of_files, Supplier::max)
}

/// The parser limits the depth.
fn supplier_below(value: &Yaml) -> Supplier {
    if !value.is_mapping() {
        return value.items().iter().map(supplier_below).max().unwrap_or_default();
    }
    let image = value.get("image").and_then(|image| image.text().or_else(|| image.text_of("repository")));
    let has_variables = [HELM_VARIABLES, "envFrom"].iter().any(|key| value.get(key).is_some());
    if image.is_some_and(|image| !may_be_emqx(image)) && !has_variables {
        return Supplier::Unknown;
    }
    if main_file::is_own_command([value.get("command"), value.get("args")]) {
        return Supplier::Script;
    }
    let own = if image.is_some_and(|image| !is_official(image)) { Supplier::OwnImage } else { Supplier::Unknown };
    let runs_at_start = |key: &str| !key.ends_with("Probe") && key != "preStop";
    let children = value.entries().iter().filter(|(key, _)| runs_at_start(key));
    children.map(|(_, child)| supplier_below(child)).fold(own, Supplier::max)
}

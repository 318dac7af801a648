//! The defaults that depend on more than the configuration: the name and the directory of the node.

use std::path::Path;

use brokerd_base::datadir;
use brokerd_config::{Config, NodeDefaults, Problem, Running, Source, Sources};

/// Loads the configuration of a starting node, which finds its data after a change of the host name.
pub fn load(mut sources: Sources) -> Result<Running, Vec<Problem>> {
    let by_host = Running::load(&sources)?;
    let found = find(by_host.config()).map_err(|problem| vec![problem])?;
    if found == NodeDefaults::of(&by_host.config().node) {
        return Ok(by_host);
    }
    sources.node_defaults = Some(found);
    Running::load(&sources)
}

fn find(Config { node, cluster, .. }: &Config) -> Result<NodeDefaults, Problem> {
    let mut found = NodeDefaults::of(node);
    if let Some(root) = node.data_dir.parent().filter(|_| node.has_default_data_dir) {
        found.data_dir = datadir::find_default(root, &node.name, node.has_default_name).map_err(|error| Problem {
            key: "node.data_dir".into(),
            value: None,
            source: Source::Default,
            why: error.to_string(),
        })?;
    }
    if node.has_default_name
        && let Some(name) = datadir::recorded_name(&found.data_dir, cluster.secret.is_some())
    {
        found.name = name;
    }
    Ok(found)
}

/// The directory of an ephemeral node. It is deleted on drop.
pub fn temporary_directory() -> Result<tempfile::TempDir, String> {
    let created = tempfile::Builder::new().prefix("brokerd-").tempdir();
    created.map_err(|error| format!("cannot create a temporary directory: {error}: set TMPDIR to a writable one"))
}

/// The settings of an ephemeral node, in the form of `--set`.
pub fn ephemeral_settings(directory: &Path) -> [String; 2] {
    ["persistence.backend=memory".into(), format!("node.data_dir={}", directory.display())]
}

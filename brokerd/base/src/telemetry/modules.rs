//! Converts between the module names of the log, `brokerd::MODULE`, and the paths of these modules in their crates.

use std::borrow::Cow;

/// The modules that have their log names in a crate. `clients` and `trace` are only targets: for clients that connect
/// and disconnect, and for traces.
const MODULES_BY_CRATE: &[(&str, &str)] = &[
    ("brokerd", "clients embed trace"),
    ("brokerd_node", "broker otel program sys"),
    ("brokerd_access", "identities"),
    ("brokerd_admin", "doctor drain health history"),
    ("brokerd_base", "alarms audit datadir http_client limits notify overload registry retain router rulebook"),
    ("brokerd_base", "shutdown sockets telemetry tickets"),
    ("brokerd_engine", "listener transport worker"),
];

/// The log names and paths of the others.
const OTHER_MODULE_PATHS: &[(&str, &str)] = &[
    ("access", "brokerd_access::auth"),
    ("admin", "brokerd_admin::grpc"),
    ("bridges", "brokerd_connectors"),
    ("cluster", "brokerd_cluster"),
    ("config", "brokerd_config"),
    ("handoff", "brokerd_handoff"),
    ("http", "brokerd_http"),
];

fn path(module: &str) -> Option<String> {
    let in_crate = MODULES_BY_CRATE.iter().find(|(_, modules)| modules.split(' ').any(|name| name == module));
    let other = || OTHER_MODULE_PATHS.iter().find(|(name, _)| *name == module).map(|(_, path)| (*path).to_owned());
    in_crate.map(|(of, _)| format!("{of}::{module}")).or_else(other)
}

/// The log target of a module. A target, such as `hyper::proto`, stays as it is. The empty name stands for all modules.
pub(super) fn target(module: &str) -> Result<String, String> {
    let is_path = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
    let outermost = module.split("::").next().unwrap_or_default();
    match module {
        "" => Ok("brokerd".into()),
        "store" | "chitchat" => Ok(module.into()),
        _ if !module.chars().all(is_path) => {
            Err(format!("`{module}` is not a module: write it as in cluster or worker::connect"))
        }
        _ if path(outermost).is_some() => Ok(format!("brokerd::{module}")),
        _ if module.contains("::") => Ok(module.into()),
        _ => {
            let mut names: Vec<&str> = MODULES_BY_CRATE.iter().flat_map(|(_, modules)| modules.split(' ')).collect();
            names.extend(OTHER_MODULE_PATHS.iter().map(|(name, _)| *name));
            names.sort_unstable();
            Err(format!("there is no module `{module}`: there are {}, store", names.join(", ")))
        }
    }
}

/// Replaces each `brokerd::MODULE` in a filter by the path of that module.
pub(super) fn to_paths(filter: &str) -> String {
    let convert = |directive: &str| {
        let inner = directive.trim_start().strip_prefix("brokerd::")?;
        let module = inner.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()?;
        Some(path(module)? + &inner[module.len()..])
    };
    filter.split(',').map(|it| convert(it).unwrap_or_else(|| it.to_owned())).collect::<Vec<_>>().join(",")
}

/// Reverses [`to_paths`], in a filter or a target.
pub(super) fn to_log_names(text: &str) -> Cow<'_, str> {
    if !text.contains("brokerd_") {
        return Cow::Borrowed(text);
    }
    let text = OTHER_MODULE_PATHS
        .iter()
        .fold(text.to_owned(), |text, (name, path)| text.replace(path, &format!("brokerd::{name}")));
    Cow::Owned(MODULES_BY_CRATE.iter().fold(text, |text, (of, _)| text.replace(&format!("{of}::"), "brokerd::")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRATE_ROOT_SOURCES: [(&str, &str); 6] = [
        ("brokerd_node", include_str!("../../../node/src/lib.rs")),
        ("brokerd", include_str!("../../../src/lib.rs")),
        ("brokerd_access", include_str!("../../../access/src/lib.rs")),
        ("brokerd_admin", include_str!("../../../admin/src/lib.rs")),
        ("brokerd_base", include_str!("../lib.rs")),
        ("brokerd_engine", include_str!("../../../engine/src/lib.rs")),
    ];

    #[test]
    fn each_module_that_logs_can_be_named() {
        let mut paths = ["cluster", "connectors", "handoff", "http"].map(|name| format!("brokerd_{name}")).to_vec();
        for (of, text) in CRATE_ROOT_SOURCES {
            let declared = text.lines().filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';'));
            let logging = declared
                .filter(|module| !matches!(*module, "cli" | "defaults" | "legacy" | "metrics" | "time" | "trace"));
            paths.extend(logging.map(|module| format!("{of}::{module}")));
        }
        for path in paths {
            let name = to_log_names(&path);
            assert_eq!(target(name.strip_prefix("brokerd::").unwrap_or_default()).as_deref(), Ok(&*name), "{path}");
            let filter = format!("warn,{name}::inner=debug,{name}=info");
            assert_eq!(to_paths(&filter), format!("warn,{path}::inner=debug,{path}=info"));
            assert_eq!(to_log_names(&to_paths(&filter)), filter);
        }
        assert_eq!(to_paths("brokerd::admin,brokerd::trace"), "brokerd_admin::grpc,brokerd::trace");
        assert_eq!(target("cluster::gossip"), Ok("brokerd::cluster::gossip".into()));
        assert_eq!(target("brokerd::cluster"), Ok("brokerd::cluster".into()));
        for wrong in ["clutser", "cluster=debug", "a,b", "é"] {
            assert!(target(wrong).is_err(), "{wrong}");
        }
    }
}

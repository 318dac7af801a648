//! Converts between the names of rooms in the log and the modules of the code.

use std::borrow::Cow;

/// The rooms that write to the log, by the crate that contains them. Their code logs under the name of the crate, but
/// users of the log only know `brokerd`. `clients` and `trace` are only targets: for clients that connect and
/// disconnect, and for traces.
const ROOMS: &[(&str, &[&str])] = &[
    (
        "brokerd",
        &[
            "admin", "bridges", "broker", "clients", "doctor", "drain", "health", "http", "otel", "program", "sys",
            "trace",
        ],
    ),
    ("brokerd_access", &["access", "identities"]),
    (
        "brokerd_base",
        &[
            "alarms",
            "audit",
            "config",
            "datadir",
            "http_client",
            "limits",
            "notify",
            "overload",
            "registry",
            "retain",
            "router",
            "rulebook",
            "shutdown",
            "sockets",
            "telemetry",
            "tickets",
        ],
    ),
    ("brokerd_cluster", &["cluster"]),
    ("brokerd_engine", &["listener", "transport", "worker"]),
    ("brokerd_handoff", &["handoff"]),
];

fn owner(room: &str) -> Option<&'static str> {
    ROOMS.iter().find(|(_, rooms)| rooms.contains(&room)).map(|(owner, _)| *owner)
}

/// The log target of a room. A target, such as `hyper::proto`, stays as it is. The empty name stands for all rooms.
pub(super) fn target(room: &str) -> Result<String, String> {
    let is_path = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
    let inner = room.split("::").next().unwrap_or_default();
    match room {
        "" => Ok("brokerd".into()),
        "store" | "chitchat" => Ok(room.into()),
        _ if !room.chars().all(is_path) => {
            Err(format!("`{room}` is not a module: write it as in cluster or worker::connect"))
        }
        _ if owner(inner).is_some() => Ok(format!("brokerd::{room}")),
        _ if room.contains("::") => Ok(room.into()),
        _ => {
            let mut rooms: Vec<&str> = ROOMS.iter().flat_map(|(_, rooms)| *rooms).copied().collect();
            rooms.sort_unstable();
            Err(format!("there is no module `{room}`: there are {}, store", rooms.join(", ")))
        }
    }
}

/// Replaces each `brokerd::ROOM` in a filter by the name of that module in the code.
pub(super) fn compiled(filter: &str) -> String {
    let directives = filter.split(',').map(|directive| {
        let inner = directive.trim_start().strip_prefix("brokerd::")?;
        let room = inner.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()?;
        Some(format!("{}::{inner}", owner(room)?))
    });
    let own = directives.zip(filter.split(',')).map(|(compiled, own)| compiled.unwrap_or_else(|| own.to_owned()));
    own.collect::<Vec<_>>().join(",")
}

/// Reverses [`compiled`], in a filter or a target.
pub(super) fn named(text: &str) -> Cow<'_, str> {
    if !text.contains("brokerd_") {
        return Cow::Borrowed(text);
    }
    Cow::Owned(ROOMS.iter().fold(text.to_owned(), |text, (owner, _)| text.replace(&format!("{owner}::"), "brokerd::")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DECLARED: [(&str, &str); 6] = [
        ("brokerd", include_str!("../../../src/lib.rs")),
        ("brokerd_access", include_str!("../../../access/src/lib.rs")),
        ("brokerd_base", include_str!("../lib.rs")),
        ("brokerd_cluster", include_str!("../../../cluster/src/lib.rs")),
        ("brokerd_engine", include_str!("../../../engine/src/lib.rs")),
        ("brokerd_handoff", include_str!("../../../handoff/src/lib.rs")),
    ];

    #[test]
    fn each_room_that_logs_can_be_named() {
        for (owner, text) in DECLARED {
            let declared = text.lines().filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';'));
            for room in declared.filter(|room| !matches!(*room, "cli" | "metrics" | "time")) {
                assert_eq!(target(room), Ok(format!("brokerd::{room}")));
                let owner = if room == "trace" { "brokerd" } else { owner };
                let filter = format!("warn,brokerd::{room}::inner=debug,brokerd::{room}=info");
                let compiled = compiled(&filter);
                assert_eq!(compiled, format!("warn,{owner}::{room}::inner=debug,{owner}::{room}=info"));
                assert_eq!(named(&compiled), filter);
            }
        }
        assert_eq!(target("cluster::gossip"), Ok("brokerd::cluster::gossip".into()));
        assert_eq!(target("brokerd::cluster"), Ok("brokerd::cluster".into()));
        for wrong in ["clutser", "cluster=debug", "a,b", "é"] {
            assert!(target(wrong).is_err(), "{wrong}");
        }
    }
}

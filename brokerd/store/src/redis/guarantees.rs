//! Checks the server's version and settings, and warns about missing guarantees. Never changes the settings.

use std::collections::BTreeMap;

use super::Server;
use super::link::{Conn, Link};
use crate::error::StoreError;

/// The first major version with script flags.
const MIN_VERSION: u64 = 7;

/// The settings for syncing to disk, and for omitting that while files are rewritten.
const FSYNC: &str = "appendfsync";
const NO_FSYNC_ON_REWRITE: &str = "no-appendfsync-on-rewrite";

type Settings = BTreeMap<String, String>;

/// Checks the settings of a server, and warns if it may lose acknowledged changes.
///
/// # Errors
/// The server does not answer.
pub(super) async fn check(server: &Server, open: &Conn) -> Result<(), StoreError> {
    for lack in unsafe_settings(&server.changes, open).await? {
        tracing::warn!(server = server.address, "redis: {lack}");
    }
    Ok(())
}

pub(super) async fn unsafe_settings(link: &Link, open: &Conn) -> Result<Vec<String>, StoreError> {
    let info: String = link.query(open, redis::cmd("INFO")).await?;
    let mut command = redis::cmd("CONFIG");
    command.arg("GET").arg(FSYNC).arg(NO_FSYNC_ON_REWRITE);
    // The user may lack the permission to read the configuration.
    let settings: Option<Settings> = link.query(open, command).await.ok();
    Ok(warnings(&info, settings.as_ref()))
}

pub(super) fn info_number(info: &str, name: &str) -> Option<u64> {
    info_field(info, name)?.parse().ok()
}

pub(super) fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// The reason why the server cannot be used at all, if any.
pub(super) fn why_unsupported(info: &str) -> Option<&'static str> {
    let version = info_field(info, "redis_version").and_then(|version| version.split('.').next()?.parse::<u64>().ok());
    if version.is_some_and(|version| version < MIN_VERSION) {
        return Some("the server is older than 7.0, the minimum");
    }
    if info_field(info, "cluster_enabled") == Some("1") {
        return Some("the server is part of a Redis Cluster, which is not supported");
    }
    None
}

fn warnings(info: &str, settings: Option<&Settings>) -> Vec<String> {
    let mut lacks = Vec::new();
    if info_number(info, "maxmemory").is_some_and(|most| most > 0)
        && let Some(policy) = info_field(info, "maxmemory_policy").filter(|policy| policy.starts_with("allkeys"))
    {
        lacks.push(format!(
            "maxmemory-policy is {policy}: when its memory is full, the server deletes acknowledged sessions and \
             messages. Set it to noeviction"
        ));
    }
    if info_field(info, "aof_enabled") == Some("0") {
        lacks.push(
            "appendonly is no: if the server ends, everything acknowledged since its last snapshot is lost. Set it to \
             yes, and appendfsync to always"
                .into(),
        );
        return lacks;
    }
    let setting = |name| settings.and_then(|settings| settings.get(name)).map(String::as_str);
    match setting(FSYNC) {
        Some("always") if setting(NO_FSYNC_ON_REWRITE) == Some("yes") => lacks.push(format!(
            "{NO_FSYNC_ON_REWRITE} is yes: while the server rewrites its files, it does not sync, whatever appendfsync \
             says, and a power cut loses everything acknowledged since. Set it to no"
        )),
        Some("always") => {}
        Some(other) => lacks.push(format!(
            "appendfsync is {other}: a power cut at the server loses about the last second of acknowledged messages. \
             Set it to always"
        )),
        None => lacks.push(
            "CONFIG GET appendfsync is refused, so it cannot be checked: unless it is always, a power cut loses \
             messages"
                .into(),
        ),
    }
    lacks
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD_INFO: &str = "redis_version:7.0.15\r\nmaxmemory:0\r\nmaxmemory_policy:allkeys-lru\r\naof_enabled:1\r\n\
                        cluster_enabled:0\r\n";

    fn fsync_settings(value: &str, not_on_rewrite: &str) -> Settings {
        [(FSYNC.to_owned(), value.to_owned()), (NO_FSYNC_ON_REWRITE.to_owned(), not_on_rewrite.to_owned())].into()
    }

    #[test]
    fn durable_redis_gets_no_warning() {
        let always = fsync_settings("always", "no");
        assert_eq!((why_unsupported(GOOD_INFO), warnings(GOOD_INFO, Some(&always))), (None, Vec::new()));
    }

    #[test]
    fn weak_redis_setting_is_named() {
        let always = fsync_settings("always", "no");
        let evicts = GOOD_INFO.replace("maxmemory:0", "maxmemory:1000");
        assert!(warnings(&evicts, Some(&always))[0].contains("maxmemory-policy is allkeys-lru"));
        let spares = evicts.replace("allkeys-lru", "volatile-ttl");
        assert_eq!(warnings(&spares, Some(&always)), Vec::<String>::new(), "it takes only what has an end");
        let forgets = GOOD_INFO.replace("aof_enabled:1", "aof_enabled:0");
        assert!(warnings(&forgets, Some(&always))[0].contains("appendonly is no"));
        assert!(warnings(GOOD_INFO, Some(&fsync_settings("everysec", "no")))[0].contains("appendfsync is everysec"));
        assert!(
            warnings(GOOD_INFO, Some(&fsync_settings("always", "yes")))[0].contains("no-appendfsync-on-rewrite is yes")
        );
        assert!(warnings(GOOD_INFO, None)[0].contains("is refused"));
    }

    #[test]
    fn unsupported_server_is_refused() {
        for (good, bad, why) in
            [("7.0.15", "6.2.14", "older than 7.0"), ("cluster_enabled:0", "cluster_enabled:1", "Redis Cluster")]
        {
            let told = why_unsupported(&GOOD_INFO.replace(good, bad));
            assert!(told.is_some_and(|told| told.contains(why)), "{bad}: {told:?}");
        }
    }
}

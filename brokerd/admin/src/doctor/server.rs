//! Reports the settings of a store's server that may lose acknowledged messages, with the commands that correct them.

use brokerd_base::alarms::{command_with_name, quoted};

use super::Finding;

const SHOW_CONFIG: &str = "brokerctl conf show persistence";

/// The safe value of each setting that a store reports.
const SAFE_VALUES: [(&str, &str); 9] = [
    ("appendonly", "yes"),
    ("appendfsync", "always"),
    ("no-appendfsync-on-rewrite", "no"),
    ("maxmemory-policy", "noeviction"),
    ("fsync", "on"),
    ("full_page_writes", "on"),
    ("synchronous_commit", "on"),
    ("innodb_flush_log_at_trx_commit", "1"),
    ("sync_binlog", "1"),
];

/// `store` is the name of the backend, and `address` that of its server. `settings` has the store's warnings, or the
/// error of its query.
#[must_use]
pub fn server_settings(store: &str, address: &str, settings: Result<Vec<String>, String>) -> Vec<Finding> {
    let finding = |text: String| {
        let name = text.split(' ').next().unwrap_or_default();
        let safe = SAFE_VALUES.iter().find(|(known, _)| *known == name);
        let (why, next) = safe
            .and_then(|(name, value)| fix_for_setting(store, address, name, value))
            .unwrap_or(("", SHOW_CONFIG.into()));
        Finding::warning("store_settings", format!("{store} at {address}: {text}"), why, next)
    };
    let settings = settings.unwrap_or_else(|why| vec![format!("its settings cannot be checked: {why}")]);
    settings.into_iter().map(finding).collect()
}

/// An explanation and a command. The command names the server, so that it cannot change another one.
fn fix_for_setting(store: &str, address: &str, name: &str, value: &str) -> Option<(&'static str, String)> {
    let (host, port) = address.rsplit_once(':').filter(|_| !address.starts_with('/')).unwrap_or((address, ""));
    let host = quoted(host.trim_matches(['[', ']']))?;
    Some(match store {
        "redis" => {
            let server = match address.strip_prefix("unix://") {
                Some(path) => format!("-s {}", quoted(path)?),
                None => format!("-u {}", quoted(address)?),
            };
            let why = "Change the running server first, then its configuration file. If you only edit the file and \
                       restart the server, a new appendonly starts it without its data";
            (why, format!("redis-cli {server} CONFIG SET {name} {value}"))
        }
        "postgres" => {
            let server = match host.rsplit_once("/.s.PGSQL.") {
                Some((directory, port)) if !host.starts_with('\'') => format!("-h {directory} -p {port}"),
                _ if port.is_empty() => format!("-h {host}"),
                _ => format!("-h {host} -p {port}"),
            };
            let why =
                "Run the command as a superuser of the server. A setting of the database or the user overrides it";
            let change = format!("ALTER SYSTEM SET {name} = {value}");
            (why, format!("psql {server} -U postgres -c '{change}' -c 'SELECT pg_reload_conf()'"))
        }
        _ => {
            let server =
                if port.is_empty() { command_with_name("-S", address, "") } else { format!("-h {host} -P {port}") };
            let why =
                "Run the command as an administrator of the server, and put the setting into its configuration file";
            (why, format!("mysql {server} -u root -p -e 'SET GLOBAL {name} = {value}'"))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_names_server_and_safe_value() {
        for (store, address, text, next) in [
            (
                "redis",
                "redis://db:7000",
                "appendonly is no: x",
                "redis-cli -u redis://db:7000 CONFIG SET appendonly yes",
            ),
            ("redis", "unix:///run/r", "appendfsync is no: x", "redis-cli -s /run/r CONFIG SET appendfsync always"),
            ("redis", "redis://db", "CONFIG GET appendfsync is refused", SHOW_CONFIG),
            (
                "postgres",
                "[::1]:5433",
                "fsync is off: x",
                "psql -h ::1 -p 5433 -U postgres -c 'ALTER SYSTEM SET fsync = on'",
            ),
            ("postgres", "/run/pg/.s.PGSQL.5432", "fsync is off: x", "psql -h /run/pg -p 5432 "),
            (
                "mysql",
                "db:3306",
                "sync_binlog is 0: x",
                "mysql -h db -P 3306 -u root -p -e 'SET GLOBAL sync_binlog = 1'",
            ),
            ("mysql", "/run/my.sock", "sync_binlog is 0: x", "mysql -S /run/my.sock "),
        ] {
            let found = server_settings(store, address, Ok(vec![text.into()]));
            assert!(found[0].what.ends_with(text) && found[0].next.starts_with(next), "{found:?}");
        }
    }

    #[test]
    fn failed_settings_check_is_reported() {
        assert_eq!(server_settings("redis", "redis://db", Ok(Vec::new())), []);
        assert!(server_settings("redis", "redis://db", Err("late".into()))[0].what.ends_with("checked: late"));
    }
}

//! The running configuration, and its diff against a changed file. This module does not apply changes.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::effect::{self, Effect};
use super::layers::{self, Entries, Entry};
use super::reader::redacted;
use super::tenants::{DEFAULT_MOUNTPOINT, SEPARATE_CLIENT_IDS};
use super::value::Value;
use super::{Config, Problem, Setting, Source, Sources, into_result, load, resolve_entries, settings};

/// The values that a node uses. After a reload, those that need a restart may differ from the file.
#[derive(Clone, Debug)]
pub struct Running {
    pub(crate) config: Config,
    pub(crate) entries: Entries,
}

/// A key whose value in the sources differs from the running one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub key: String,
    /// In TOML, with secrets hidden. `None` if the key is not set and has no listed default.
    pub old: Option<String>,
    pub new: Option<String>,
    pub effect: Effect,
}

/// What a reload would do.
#[derive(Debug)]
pub struct Plan {
    /// The new values of live keys, and the running values of all others.
    pub next: Running,
    /// What a restart would use.
    pub after_restart: Config,
    /// Ordered by key.
    pub changes: Vec<Change>,
}

impl Running {
    /// # Errors
    /// All problems of the sources.
    pub fn load(sources: &Sources) -> Result<Self, Vec<Problem>> {
        Ok(Self { config: load(sources)?, entries: layers::merge(sources, &mut Vec::new()) })
    }

    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// Like [`super::settings`], with the values in force.
    #[must_use]
    pub fn settings(&self) -> Vec<Setting> {
        let mut entries = self.entries.clone();
        let mut add_default = |key: String, value| {
            entries.entry(key).or_insert(Entry { value, raw: None, source: Source::Default });
        };
        add_default(SEPARATE_CLIENT_IDS.to_owned(), Value::Boolean(self.config.tenants.separate_client_ids));
        for (section, _) in self.config.listeners.iter().filter(|(_, listener)| listener.scope.is_mountpoint_implied) {
            add_default(format!("{section}.mountpoint"), Value::Text(DEFAULT_MOUNTPOINT.into()));
        }
        settings::with_defaults(entries)
    }

    /// The secret files that a node reloads when they change: those of auth backends, tokens and API keys. Bridges and
    /// the store read their files for each connection.
    #[must_use]
    pub fn secret_files(&self) -> Vec<PathBuf> {
        const SUFFIXES: [&str; 5] = ["_file", ".tls_ca", ".tls_certificate", ".tls_key", ".jwt.keys"];
        let is_of_source = |key: &str| key.starts_with("auth") && key.matches('.').count() == 2;
        self.paths(|key| key == "http.api_key_file" || is_of_source(key) && SUFFIXES.iter().any(|it| key.ends_with(it)))
    }

    /// The other files that only a reload reads.
    #[must_use]
    pub fn reloaded_files(&self) -> Vec<PathBuf> {
        self.paths(|key| {
            matches!(key, "auth.password_file" | "auth.acl_file" | "cluster.secret_file" | "http.users_file")
        })
    }

    fn paths(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
        let texts = self.entries.iter().filter(|(key, _)| is_wanted(key)).filter_map(|(_, entry)| entry.text());
        texts.filter(|text| !text.contains("://")).map(PathBuf::from).collect()
    }

    /// Compares the sources with the running values. Reads the files of secrets.
    ///
    /// # Errors
    /// The sources are invalid, or their live keys are valid only together with a change that needs a restart.
    pub fn plan(&self, sources: &Sources) -> Result<Plan, Vec<Problem>> {
        let after_restart = load(sources).map_err(without_webhook_paths)?;
        let given = layers::merge(sources, &mut Vec::new());
        let toggles_cluster = self.config.cluster.secret.is_some() != after_restart.cluster.secret.is_some();
        let starts_http = self.config.http.listen.is_none() && after_restart.http.listen.is_some();
        let effect_of = |key: &str| match effect::for_key(key) {
            _ if starts_http && key.starts_with("http.") => Effect::Live,
            Some(Effect::Live) if !(toggles_cluster && effect::SECRETS.contains(&key)) => Effect::Live,
            _ => Effect::Restart,
        };
        let (defaults, mut entries, mut changes) = (settings::defaults(), given.clone(), Vec::new());
        for key in self.entries.keys().chain(given.keys()).collect::<BTreeSet<_>>() {
            // The defaults of the reference file are those of one listener, which need not exist.
            let default = defaults.get(key).filter(|_| !key.starts_with("listeners."));
            let [old, new] = [&self.entries, &given].map(|of| of.get(key).or(default));
            let [old, new] = [old, new].map(|entry| entry.filter(|entry| entry.value != Value::EmptyTable));
            if old.map(|entry| &entry.value) == new.map(|entry| &entry.value) {
                continue;
            }
            let effect = effect_of(key);
            if effect == Effect::Restart {
                self.restore_entry(key, &mut entries);
                if self.is_equivalent(key, &given, sources, &after_restart) {
                    continue;
                }
            }
            let [old, new] = [old, new].map(|entry| entry.map(|entry| without_webhook_path(key, redacted(key, entry))));
            changes.push(Change { key: key.clone(), old, new, effect });
        }
        let config = self.resolve_next(entries.clone(), sources)?;
        for change in self.implicit_changes(&after_restart) {
            if changes.iter().all(|known| known.key != change.key) {
                changes.push(change);
            }
        }
        changes.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(Plan { next: Self { config, entries }, after_restart, changes })
    }

    fn restore_entry(&self, key: &str, entries: &mut Entries) {
        match self.entries.get(key) {
            Some(entry) => entries.insert(key.to_owned(), entry.clone()),
            None => entries.remove(key),
        };
    }

    /// Whether only the notation of a key has changed, as from `60s` to `1m`. That is no reason for a restart.
    fn is_equivalent(&self, key: &str, given: &Entries, sources: &Sources, new: &Config) -> bool {
        let mut entries = given.clone();
        self.restore_entry(key, &mut entries);
        let (with_old, reader) = resolve_entries(entries, Vec::new(), sources);
        let with_new_warnings = |old| Config { warnings: new.warnings.clone(), ..old };
        into_result(with_old, reader).map(with_new_warnings).is_ok_and(|old| old == *new)
    }

    fn resolve_next(&self, entries: Entries, sources: &Sources) -> Result<Config, Vec<Problem>> {
        let (mut config, reader) = resolve_entries(entries, Vec::new(), sources);
        // The store keeps its last password, even if that file is gone.
        let (next, running) = (&mut config.persistence, &self.config.persistence);
        next.redis.clone_from(&running.redis);
        next.postgres.clone_from(&running.postgres);
        next.mysql.clone_from(&running.mysql);
        config.node.clone_from(&self.config.node);
        let mut problems = reader.into_problems();
        problems.retain(|problem| !(problem.key.starts_with("persistence.") && problem.key.ends_with("password_file")));
        for problem in &mut problems {
            problem.why.push_str(" (the file is valid, but only after a restart of the node)");
        }
        if problems.is_empty() { Ok(config) } else { Err(without_webhook_paths(problems)) }
    }

    /// Changes that no key shows: added or removed listeners with a default address.
    fn implicit_changes(&self, new: &Config) -> Vec<Change> {
        let (old, mut changes) = (&self.config, Vec::new());
        for (section, listener) in old.listeners.iter().chain(new.listeners.iter()) {
            let bind = |of: &Config| Some(format!("\"{}\"", of.listeners.get(listener.kind, &listener.name)?.bind));
            let (old, new) = (bind(old), bind(new));
            if listener.kind != super::Kind::Unix && old.is_some() != new.is_some() {
                changes.push(Change { key: format!("{section}.bind"), old, new, effect: Effect::Live });
            }
        }
        changes
    }
}

/// The path of a webhook is often its only secret.
fn without_webhook_path(key: &str, value: String) -> String {
    let is_webhook = key.starts_with("bridges.") && value.to_ascii_lowercase().starts_with("\"http");
    let Some((scheme, rest)) = value.split_once("://").filter(|_| is_webhook) else { return value };
    match rest.split_once(['/', '?', '#']) {
        Some((host, _)) => format!("{scheme}://{host}/...\""),
        None => value,
    }
}

fn without_webhook_paths(mut problems: Vec<Problem>) -> Vec<Problem> {
    for problem in &mut problems {
        problem.value = problem.value.take().map(|value| without_webhook_path(&problem.key, value));
    }
    problems
}

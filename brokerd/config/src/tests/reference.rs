//! `config/brokerd.toml` agrees with the code.

use std::collections::BTreeMap;

use super::*;
use crate::{BackendKind, Effect, effect, resolve};

const FILE: &str = include_str!("../../../../config/brokerd.toml");

/// Each key with the comment above it. Keys that are commented out count too.
fn documented() -> BTreeMap<String, String> {
    let (mut section, mut comment, mut keys) = (String::new(), String::new(), BTreeMap::new());
    for line in FILE.lines() {
        let plain = line.trim_start_matches("# ");
        if let Some(name) = line.strip_prefix("# [[") {
            keys.insert(name.trim_end_matches(']').to_owned(), std::mem::take(&mut comment));
        } else if let Some((name, "")) = plain.strip_prefix('[').and_then(|line| line.split_once(']')) {
            section = name.to_owned(); // sections that are commented out count too
        } else if let Some((key, _)) = plain.split_once(" = ").filter(|(key, _)| is_key(key)) {
            keys.insert(format!("{section}.{key}"), std::mem::take(&mut comment));
        } else if line.starts_with('#') {
            comment = comment + plain + " ";
        } else {
            comment.clear();
        }
    }
    keys
}

fn is_key(text: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"_.".contains(&byte);
    !text.is_empty() && text.bytes().all(fits)
}

#[test]
fn the_reference_file_equals_the_defaults() {
    assert_eq!(load_ok(&with_file(FILE)), load_ok(&base_sources()));
}

#[test]
fn starters_are_valid_and_fit_a_screen() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "sixteen bytes or more").unwrap();
    for starter in
        [include_str!("../../../../config/starter.toml"), include_str!("../../../../config/starter-cluster.toml")]
    {
        let text = starter.replace("/etc/brokerd/cluster.secret", secret.path().to_str().unwrap());
        assert_eq!(load_ok(&with_file(&text)).warnings, []);
        assert!(starter.lines().count() <= 30);
    }
}

#[test]
fn reference_file_documents_every_key() {
    let listeners = ["tcp", "tls", "ws", "wss", "unix"].map(|kind| format!("listeners.{kind}.default.backlog=1"));
    let one_of_each: Vec<_> = listeners
        .iter()
        .map(String::as_str)
        .chain([
            "bridges.cloud.protocol=5.0",
            "rules.hot.enable=true",
            "history.air.keep=1h",
            "stored.destinations.crm.proxy=http://p",
            "tenants.limits.acme.messages_rate=1",
        ])
        .collect();
    let (_, reader) = resolve(&with_set_flags(&one_of_each));
    let documented = documented();
    for (key, allowed) in reader.known_keys().iter().filter(|(_, allowed)| !allowed.is_empty()) {
        // Keys that several kinds of listeners have are documented once.
        let last = key.rsplit('.').next().unwrap_or_default();
        let elsewhere = ["tcp", "tls", "ws"].map(|kind| format!("listeners.{kind}.default.{last}"));
        let keys = std::iter::once(key).chain(elsewhere.iter().filter(|_| key.starts_with("listeners.")));
        // Keys that several backends have are also documented once.
        let kind = key.split('.').nth(1).filter(|kind| BackendKind::ALL.iter().any(|known| known.name() == *kind));
        let kinds = kind.filter(|_| key.starts_with("auth")).map(|kind| [kind, "postgres", "http"]);
        let of_backends: Vec<_> = kinds.iter().flatten().map(|kind| format!("auth.{kind}.{last}")).collect();
        let keys = keys.chain(&of_backends);
        let comment = keys
            .filter_map(|key| documented.get(key))
            .next()
            .unwrap_or_else(|| panic!("config/brokerd.toml does not name {key}"));
        // MySQL lacks only the URL.
        let wanted =
            if key.ends_with(".mysql.address") { format!(" {allowed}.") } else { format!("Allowed: {allowed}.") };
        assert!(comment.contains(&wanted), "{key}: the comment\n{comment}\ndoes not say\n{wanted}");
        assert!(comment.len() > wanted.len() + 10, "{key}: the comment does not say what the key does");
    }
    let unknown = documented.keys().find(|key| !reader.known_keys().contains_key(*key));
    assert_eq!(unknown, None, "config/brokerd.toml names a key that does not exist");
}

/// The keys and sections that the head of the file lists as needing a restart, and the exceptions among them.
fn listed_keys(label: &str) -> Vec<&'static str> {
    let lines = FILE.lines().skip_while(|line| !line.starts_with(label)).skip(1);
    let words = lines.take_while(|line| line.starts_with("#   ")).flat_map(|line| line[1..].split_whitespace());
    words.map(|word| word.trim_matches(['[', ']'])).collect()
}

#[test]
fn reference_file_lists_restart_keys() {
    let listeners = ["tcp", "tls", "ws", "wss", "unix"].map(|kind| format!("listeners.{kind}.default.backlog=1"));
    let one_of_each: Vec<_> = listeners
        .iter()
        .map(String::as_str)
        .chain([
            "bridges.cloud.protocol=5.0",
            "rules.hot.enable=true",
            "history.air.keep=1h",
            "stored.destinations.crm.proxy=http://p",
            "tenants.limits.acme.messages_rate=1",
        ])
        .collect();
    let (_, reader) = resolve(&with_set_flags(&one_of_each));
    let restart = listed_keys("# These keys and sections need a restart");
    for (key, _) in reader.known_keys().iter().filter(|(_, allowed)| !allowed.is_empty()) {
        let found = effect::for_key(key).unwrap_or_else(|| panic!("config/effect.rs does not classify {key}"));
        let is_listed = restart.iter().any(|name| key == name || key.starts_with(&format!("{name}.")));
        let is_exception = effect::SECRETS.contains(&key.as_str());
        assert_eq!(found == Effect::Restart, is_listed && !is_exception, "{key} in the head of config/brokerd.toml");
    }
}

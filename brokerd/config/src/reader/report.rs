//! Reports errors and warnings for keys, and hides secret values.

use std::ffi::OsString;
use std::path::Path;

use super::{Reader, suggest};
use crate::layers::{self, Entry};
use crate::problem::without_password;
use crate::{Problem, Source};

/// Returns the hint for a key of another version or broker.
pub(crate) type HintFn = fn(&str) -> Option<&'static str>;

const MAX_UNKNOWN_KEYS: usize = 50;
/// Stands for a secret.
pub(crate) const HIDDEN: &str = "(not shown)";

impl Reader {
    pub(crate) fn refuse(&mut self, key: &str, why: impl Into<String>) {
        let entry = self.entries.get(key);
        let source = entry.map_or(Source::Default, |entry| entry.source.clone());
        let value = entry.map(|entry| redacted(key, entry));
        self.problems.push(Problem { key: key.to_owned(), value, source, why: why.into() });
    }

    /// Refuses a mandatory key that is not set. An invalid value was already reported.
    pub(crate) fn require(&mut self, key: &str, allowed: &str) {
        if !self.is_set(key) {
            self.refuse(key, format!("is missing: expected {allowed}"));
        }
    }

    pub(crate) fn warn(&mut self, key: &str, why: &str) {
        let Some(entry) = self.entries.get(key) else { return };
        let (value, source) = (Some(redacted(key, entry)), entry.source.clone());
        self.warnings.push(Problem { key: key.to_owned(), value, source, why: why.to_owned() });
    }

    /// Adds a warning that is not about a single key. Two keys may cause the same one.
    pub(crate) fn warn_once(&mut self, problem: Problem) {
        if !self.warnings.contains(&problem) {
            self.warnings.push(problem);
        }
    }

    /// Refuses keys that were never read. Call this last. Their values are not shown, because the key may be a
    /// misspelled secret.
    pub(crate) fn refuse_unknown(&mut self, environment: &[(OsString, OsString)], reserved: HintFn) {
        let unknown = self.entries.iter().filter(|(key, _)| !self.known.contains_key(*key));
        let mut problems = Vec::new();
        for (key, entry) in unknown.clone().take(MAX_UNKNOWN_KEYS) {
            let why = format!("unknown key{}", self.hint(key, &entry.source, reserved));
            problems.push(Problem { key: key.clone(), value: None, source: entry.source.clone(), why });
        }
        if let Some((key, entry)) = unknown.clone().nth(MAX_UNKNOWN_KEYS) {
            let why = format!("unknown key, and {} more", unknown.count() - MAX_UNKNOWN_KEYS - 1);
            problems.push(Problem { key: key.clone(), value: None, source: entry.source.clone(), why });
        }
        for (name, _) in environment {
            // A section is not a setting: `BROKERD_CLUSTER` belongs to another program.
            let keys = self.known.iter().filter(|(_, allowed)| !allowed.is_empty());
            if let Some((name, key)) = layers::find_mistyped_variable(name, keys.map(|(key, _)| key.as_str())) {
                let why =
                    format!("levels are separated by two underscores: did you mean {}?", layers::variable_name(key));
                let source = Source::Environment(name.to_owned());
                problems.push(Problem { key: key.to_owned(), value: None, source, why });
            }
        }
        self.problems.append(&mut problems);
    }

    fn hint(&self, key: &str, source: &Source, reserved: HintFn) -> String {
        if let Some(reserved) = reserved(key) {
            return format!(": {reserved}");
        }
        match (suggest::closest_key(key, self.known.keys().map(String::as_str)), source) {
            (Some(known), Source::Environment(_)) => format!(": did you mean {}?", layers::variable_name(known)),
            (Some(known), _) => format!(": did you mean {known}?"),
            (None, _) => {
                let keys = self.known.iter().filter(|(_, allowed)| !allowed.is_empty());
                suggest::siblings(key, keys.map(|(key, _)| key.as_str())).unwrap_or_default()
            }
        }
    }

    /// Reports a single problem at `key`, and discards all keys that match `is_part`.
    pub(crate) fn refuse_subtree(&mut self, key: &str, is_part: impl Fn(&str) -> bool, why: String) {
        let is_there =
            |known: &str| known.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        let found = self.entries.iter().find(|(known, _)| is_there(known));
        let source = found.map_or(Source::Default, |(_, entry)| entry.source.clone());
        self.problems.push(Problem { key: key.to_owned(), value: None, source, why });
        self.entries.retain(|key, _| !is_part(key));
    }

    /// Warns about secrets that may contain a comment. Docker passes lines of `--env-file` as they are.
    pub(crate) fn warn_comment_in_secret(&mut self) {
        let has_comment = |entry: &Entry| entry.raw.as_ref().is_some_and(|text| text.contains(" #"));
        for (key, entry) in self.entries.iter().filter(|(key, entry)| is_secret(key, entry) && has_comment(entry)) {
            if entry.raw.as_deref() == entry.text() {
                let why = "the text after ` #` is part of the secret: put comments on their own line".into();
                self.warnings.push(Problem { key: key.clone(), value: None, source: entry.source.clone(), why });
            }
        }
    }

    /// Warns about configured files with secrets or permissions that another user can change. Files of `auth` are
    /// checked where they are read.
    pub(crate) fn warn_unsafe_files(&mut self) {
        const SENSITIVE_FILE_SUFFIXES: [&str; 8] =
            [".headers_file", ".secret_file", "password_file", ".token_file", ".key", ".tls_key", ".client_ca", ".crl"];
        let is_held =
            |key: &str| !key.starts_with("auth.") && SENSITIVE_FILE_SUFFIXES.iter().any(|name| key.ends_with(name));
        for (key, entry) in self.entries.iter().filter(|(key, _)| is_held(key) && self.known.contains_key(*key)) {
            let Some(path) = entry.text() else { continue };
            if let Some(why) = files::owner_warning(path.as_ref()) {
                let (value, source) = (Some(entry.value.to_string()), entry.source.clone());
                self.warnings.push(Problem { key: key.clone(), value, source, why });
            }
        }
    }
}

/// The value of a key as everybody may see it, with secrets hidden.
pub(crate) fn redacted(key: &str, entry: &Entry) -> String {
    if may_quote_secret(key, entry) { HIDDEN.into() } else { redacted_for_admins(key, entry) }
}

/// Shows bodies and SQL, which an administrator must read in order to edit a stored bridge.
pub(crate) fn redacted_for_admins(key: &str, entry: &Entry) -> String {
    if is_secret(key, entry) {
        return HIDDEN.into();
    }
    let is_of_bridge = key.starts_with("bridges.") || key.starts_with("stored.destinations.");
    let is_of_backend = matches!(key, "auth.http.url" | "authz.http.url" | "auth.jwt.keys");
    let text = entry.value.to_string();
    if !(is_of_backend || is_of_bridge && key.ends_with(".address")) {
        return without_password(&text);
    }
    // The text after an `@` in a path would pass for the host.
    if without_paths(&text).matches('@').count() < text.matches('@').count() {
        return HIDDEN.into();
    }
    let text = without_paths(&without_password(&text));
    match text.split_once('?') {
        Some((url, _)) if is_of_backend => format!("{url}?...\""), // a URL that lacks its scheme
        _ => text,
    }
}

/// A service may expect its key in the body of a request, and SQL may have one in a string literal.
pub(crate) fn may_quote_secret(key: &str, entry: &Entry) -> bool {
    let has_literal = || entry.text().is_none_or(|sql| sql.contains(['\'', '"']) || sql.contains("$$"));
    match key.split('.').collect::<Vec<_>>()[..] {
        ["auth" | "authz" | "bridges", _, "body", ..] => true,
        ["auth" | "authz", _, "query"] | ["bridges", _, "statement"] => has_literal(),
        _ => false,
    }
}

/// Hides the paths and queries of web addresses, because they may contain a token.
pub(crate) fn without_paths(text: &str) -> String {
    let hide = |part: &str| {
        let Some((scheme, rest)) = part.split_once("://") else { return part.to_owned() };
        // A mistyped scheme may also have meant a web address.
        let is_web = !["postgres", "kafka"].iter().any(|other| scheme.contains(other));
        match rest.split_once(['/', '?', '#']) {
            Some((place, path)) if is_web && !path.is_empty() => format!("{scheme}://{place}/..."),
            _ => part.to_owned(),
        }
    };
    text.split('"').map(hide).collect::<Vec<_>>().join("\"")
}

/// If the path of a secret's file is invalid, it may be the secret itself.
fn is_secret(key: &str, entry: &Entry) -> bool {
    let is_of_file = key.ends_with(".secret_file") || key.ends_with("password_file");
    let is_no_path = |text: &str| !text.contains('/') && !Path::new(text).exists();
    key == "cluster.secret"
        || key == "cluster.accept_secrets"
        || key.ends_with(".password")
        || key.starts_with("bridges.") && key.split('.').skip(2).any(|part| matches!(part, "headers" | "path"))
        || key.starts_with("auth") && key.split('.').skip(2).any(|part| part == "headers")
        || (is_of_file && entry.text().is_some_and(is_no_path))
}

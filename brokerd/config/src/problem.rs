use std::fmt;

use crate::reader::HIDDEN;

/// Where a value was set, in the order of precedence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Not set: the value is the default of this machine.
    Default,
    /// The file of `--config`.
    File {
        /// As the operator wrote it.
        path: String,
        /// Counted from 1.
        line: usize,
    },
    /// A variable `BROKERD_...`.
    Environment(String),
    /// `--set KEY=VALUE`.
    Set,
    /// Another flag, such as `--seed`.
    Flag(&'static str),
    /// The stored configuration.
    Stored,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { path, line } => write!(f, "{}:{line}", printable(path)),
            Self::Environment(name) => f.write_str(&printable(name)),
            Self::Stored => f.write_str("stored"),
            Self::Set => f.write_str("--set"),
            Self::Flag(flag) => f.write_str(flag),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// For example `cluster.seeds`.
    pub key: String,
    /// The value that was set, unless it may be a secret.
    pub value: Option<String>,
    pub source: Source,
    /// What is wrong, and what is allowed.
    pub why: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shorten(&self.key))?;
        if let Some(value) = &self.value {
            write!(f, " = {}", shorten(value))?;
        }
        match self.source {
            Source::Flag(flag) if flag == self.key => {}
            _ => write!(f, " ({})", self.source)?,
        }
        write!(f, ": {}", printable(&self.why))
    }
}

impl std::error::Error for Problem {}

/// At most 80 characters on one line, with control characters escaped.
fn shorten(text: &str) -> String {
    const MAX_LENGTH: usize = 80;
    let mut shown: String = text.chars().take(MAX_LENGTH).flat_map(escaped).collect();
    if text.chars().nth(MAX_LENGTH).is_some() {
        shown.push_str("...");
    }
    shown
}

/// The whole text on one line, with control characters and invisible ones escaped.
pub fn printable(text: &str) -> String {
    text.chars().flat_map(escaped).collect()
}

fn escaped(c: char) -> impl Iterator<Item = char> {
    let escaped = files::is_hidden(c).then(|| c.escape_default());
    let plain = (!files::is_hidden(c)).then_some(c);
    escaped.into_iter().flatten().chain(plain)
}

/// Hides passwords in a value. Operators may paste a whole URL, with user and password, into the wrong key.
pub(super) fn without_password(value: &str) -> String {
    const SECRET_PARAMS: [&str; 5] = ["password=", "passwd=", "pwd=", "secret=", "token="];
    let lower = value.to_lowercase().replace(' ', ""); // TOML allows spaces around `=`
    if SECRET_PARAMS.iter().any(|name| lower.contains(name)) {
        return HIDDEN.into();
    }
    match value.rsplit_once('@') {
        Some((before, host)) if before.contains(':') => {
            let scheme = before.find("://").map_or("", |at| &before[..at + 3]);
            format!("{scheme}{HIDDEN}@{host}")
        }
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_in_addresses_are_hidden() {
        for (value, shown) in [
            ("\"redis://:hunter2@db:6379/0\"", "\"redis://(not shown)@db:6379/0\""),
            ("ann:hunt@er2@db:5432", "(not shown)@db:5432"),
            ("[\"http://a:hunter2@b:1\", \"http://a:hunter2@c:1\"]", "[\"http://(not shown)@c:1\"]"),
            ("host=db user=ann Password=hunter2", "(not shown)"),
            ("postgres://db/x?password=hunter2", "(not shown)"),
            ("[{ password = \"hunter2\" }]", "(not shown)"),
            ("pump@site", "pump@site"),
            ("/etc/brokerd/password", "/etc/brokerd/password"),
        ] {
            assert_eq!(without_password(value), shown);
        }
    }
}

//! Reads files with one secret on each line. Additions by editors and templates must not alter a secret, because the
//! fault would appear late and on another machine. Error messages never contain a secret.

use std::path::Path;

use crate::{Others, hidden, read_text};

/// A secret file has only a few lines.
const MAX_FILE_SIZE: u64 = 64 << 10;

/// Returns the secrets in a file, in order.
///
/// # Errors
/// The file cannot be read, or a line is not clearly a secret.
pub fn read_secrets(path: &Path, others: Others) -> Result<Vec<String>, String> {
    let is_missing = || path.parent().is_some_and(|dir| dir.as_os_str().is_empty()) && !path.exists();
    secrets(&read_text(path, MAX_FILE_SIZE, others).map_err(|why| {
        if is_missing() { format!("{why}: set the path of a file here, not the secret itself") } else { why }
    })?)
}

/// Like [`read_secrets`], for exactly one secret.
///
/// # Errors
/// As [`read_secrets`], or the file contains no secret or several.
pub fn read_secret(path: &Path, others: Others) -> Result<String, String> {
    let mut all = read_secrets(path, others)?;
    match (all.pop(), all.len()) {
        (Some(secret), 0) => Ok(secret),
        (None, _) => Err("contains no secret: write it on one line".into()),
        (Some(_), others) => Err(format!("contains {} secrets, but needs exactly one: keep one line", others + 1)),
    }
}

/// Returns the secrets in a text. A line that begins with `#` is a comment only if it also contains a space, because a
/// secret may begin with `#` too.
///
/// # Errors
/// Names the line that is not clearly a secret, and the reason.
pub fn secrets(text: &str) -> Result<Vec<String>, String> {
    let lines = text.lines().map(str::trim).zip(1..);
    let is_comment = |line: &str| line.starts_with('#') && (line.len() == 1 || line.contains(char::is_whitespace));
    let mut found = Vec::new();
    for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !is_comment(line)) {
        let is_quoted =
            line.len() > 1 && ['"', '\''].iter().any(|mark| line.starts_with(*mark) && line.ends_with(*mark));
        if is_quoted {
            return Err(format!("line {number}: the secret is in quotes: remove them"));
        }
        if is_unfilled(line) {
            return Err(format!("line {number}: this is a variable, not a secret: replace it with its value"));
        }
        if line.contains(" #") {
            return Err(format!("line {number}: a comment follows the secret: put it on its own line"));
        }
        if let Some(what) = hidden(line) {
            return Err(format!("line {number}: {what} is in the secret: retype the line"));
        }
        found.push(line.to_owned());
    }
    Ok(found)
}

/// Whether a text is a placeholder that a shell or a template should have replaced. Such a secret is easy to guess.
#[must_use]
pub fn is_unfilled(text: &str) -> bool {
    [("${", "}"), ("$(", ")"), ("{{", "}}")].iter().any(|(open, close)| text.starts_with(open) && text.ends_with(close))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn whitespace_and_comments_are_ignored() {
        for text in [
            "#a1b2 c\nsecret of a site\n",
            "secret of a site",
            "  secret of a site \t\n   \n\n",
            "\u{a0}secret of a site\n#\n# the secret, 2026-03\n",
        ] {
            assert_eq!(secrets(text).unwrap(), ["secret of a site"], "{text:?}");
        }
        assert_eq!(secrets("one\n\ntwo\n").unwrap(), ["one", "two"]);
        assert_eq!(secrets("#begins-so\n").unwrap(), ["#begins-so"]);
    }

    #[test]
    fn dubious_secret_is_refused_with_line() {
        for (text, wanted) in [
            ("a\n\"hunter2\"", "line 2: the secret is in quotes"),
            ("hunter2 # of site A", "line 1: a comment follows"),
            ("${CLUSTER_SECRET}", "line 1: this is a variable, not a secret"),
            ("# a b\n\nhunt\u{200b}er2", "line 3: the invisible character U+200B"),
        ] {
            let why = secrets(text).unwrap_err();
            assert!(why.starts_with(wanted) && !why.contains("er2"), "{why}");
        }
    }

    #[test]
    fn read_secret_requires_exactly_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("password");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
            read_secret(&path, Others::Nothing)
        };
        assert_eq!(read("\u{feff}# of redis\r\nhunter2\r\n").unwrap(), "hunter2");
        assert!(read("\n").unwrap_err().contains("contains no secret"));
        assert!(read("a\nb\n").unwrap_err().contains("contains 2 secrets"));
        assert!(read_secret("hunter2".as_ref(), Others::Nothing).unwrap_err().contains("the path of a file"));
    }
}

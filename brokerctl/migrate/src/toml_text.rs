//! Helpers that write TOML.

use std::path::Path;

use super::report::Remark;
use crate::error::Error;

/// Comments a section out, and lists the reasons above it.
pub(super) fn commented_out(title: &str, reasons: &[Remark], section: &str) -> String {
    let mut text = format!("\n# {title}:\n");
    for remark in reasons {
        let (place, reason) = (&remark.place, remark.reason.escape_debug());
        let line = if place.line == 0 { String::new() } else { format!(", line {}", place.line) };
        text += &format!("#   {}{line}: {reason}\n", place.file.escape_debug());
    }
    section.lines().fold(text, |all, line| format!("{all}# {line}\n"))
}

pub(super) fn toml_path(path: &Path) -> Result<String, Error> {
    let text = path.to_str().ok_or_else(|| Error::Usage(format!("`{}` is not UTF-8", path.display())))?;
    Ok(toml_string(text))
}

pub(super) fn toml_list(texts: &[impl AsRef<str>]) -> String {
    format!("[{}]", texts.iter().map(|text| toml_string(text.as_ref())).collect::<Vec<_>>().join(", "))
}

pub(super) fn toml_string(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            _ if c.is_control() => quoted += &format!("\\u{:04x}", u32::from(c)),
            _ => quoted.push(c),
        }
    }
    quoted + "\""
}

/// Prefers a literal string, in which SQL and JSON stay readable.
pub(super) fn toml_text(text: &str) -> String {
    let needs_escapes = text.contains(|c: char| c.is_control() && c != '\n') || text.contains("'''");
    if needs_escapes || !text.contains(['"', '\\', '\n']) {
        toml_string(text)
    } else if !text.contains(['\'', '\n']) {
        format!("'{text}'")
    } else {
        // TOML drops a line break after the opening quotes.
        format!("'''{}{text}'''", if text.contains('\n') || text.starts_with('\'') { "\n" } else { "" })
    }
}

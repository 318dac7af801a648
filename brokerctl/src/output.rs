//! Prints single values, as lines or as JSON.

use std::io::Write;

use serde::Serialize;

use crate::failure::Failure;
use crate::text::{escaped, wrapped};
use files::words::printable;

pub(crate) fn json(out: &mut dyn Write, value: &impl Serialize) -> Result<(), Failure> {
    Ok(writeln!(out, "{}", escaped(&serde_json::to_string_pretty(value)?))?)
}

/// Prints text in lines of 80 columns.
pub(crate) fn paragraph(out: &mut dyn Write, text: &str) -> Result<(), Failure> {
    Ok(wrapped(&printable(text), 80).into_iter().try_for_each(|line| writeln!(out, "{line}"))?)
}

pub(crate) fn print_key_values<'a>(
    out: &mut dyn Write,
    pairs: impl IntoIterator<Item = (&'a str, String)>,
) -> Result<(), Failure> {
    let pairs: Vec<_> = pairs.into_iter().collect();
    let width = pairs.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    for (name, value) in pairs {
        writeln!(out, "{name:width$} : {}", printable(&value))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The JSON counterpart of the escaping test in `text.rs`.
    #[test]
    fn json_escapes_control_characters() {
        let id = "é\u{7f}\u{85}\u{9b}31m\u{202e}\u{1b}\n\"\\";
        let mut out = Vec::new();
        assert!(json(&mut out, &[id]).is_ok());
        let text = String::from_utf8(out).unwrap_or_default();
        assert_eq!(text, "[\n  \"é\\u007f\\u0085\\u009b31m\\u202e\\u001b\\n\\\"\\\\\"\n]\n");
        assert_eq!(serde_json::from_str::<[String; 1]>(&text).ok(), Some([id.to_owned()]));
    }
}

//! Validates CSV quoting. The CSV parser is lenient, so a stray quote would change a password or swallow later rows.

/// Whether `text` begins with these values as RFC 4180 writes them. Empty lines may come first.
pub(crate) fn is_well_quoted<'a>(text: &str, values: impl IntoIterator<Item = &'a str>, delimiter: char) -> bool {
    let mut rest = text.trim_start_matches(['\r', '\n']);
    values.into_iter().all(|value| {
        let written = if rest.starts_with('"') { &format!("\"{}\"", value.replace('"', "\"\"")) } else { value };
        let after = rest.strip_prefix(written);
        rest = after.map_or("", |after| after.strip_prefix(delimiter).unwrap_or(after));
        after.is_some()
    })
}

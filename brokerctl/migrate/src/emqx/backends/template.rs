//! Texts with placeholders such as `${username}`. Both brokers read `${$}` as a dollar sign.

/// Splits a text into pairs of a fixed text and the placeholder after it, with its braces. The last placeholder may be
/// empty or unfinished.
pub(super) fn split_at_placeholders(mut text: &str) -> impl Iterator<Item = (&str, &str)> {
    std::iter::from_fn(move || {
        let (fixed, rest) = Some(text).filter(|it| !it.is_empty())?.split_at(text.find("${").unwrap_or(text.len()));
        let placeholder;
        (placeholder, text) = rest.split_at(rest.find('}').map_or(rest.len(), |end| end + 1));
        Some((fixed, placeholder))
    })
}

/// The names of the placeholders. An unfinished placeholder keeps its `${`, so that it has no valid name.
pub(super) fn placeholder_names(text: &str) -> impl Iterator<Item = &str> {
    let placeholders =
        split_at_placeholders(text).map(|(_, placeholder)| placeholder).filter(|it| !matches!(*it, "" | "${$}"));
    placeholders.map(|it| it.strip_prefix("${").and_then(|it| it.strip_suffix('}')).unwrap_or(it))
}

/// The value of a text without placeholders.
pub(super) fn literal_value(text: &str) -> Option<String> {
    placeholder_names(text).next().is_none().then(|| text.replace("${$}", "$"))
}

/// Encodes the fixed parts for a form or a query. brokerd encodes only the values of placeholders.
pub(super) fn form_encoded(text: &str) -> String {
    split_at_placeholders(text)
        .flat_map(|(fixed, placeholder)| form_urlencoded::byte_serialize(fixed.as_bytes()).chain([placeholder]))
        .collect()
}

//! Text that is safe for terminals, and lines that fit them.

use std::borrow::Cow;

/// Wraps the text into lines of this width. A longer word gets its own line.
pub(crate) fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let room = lines.last().map_or(0, |line| width.saturating_sub(line.chars().count()));
        match lines.last_mut() {
            Some(line) if line.is_empty() => line.push_str(word),
            Some(line) if room > word.chars().count() => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// The management API has an empty text where JSON has `null`.
pub(crate) fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Escapes characters that could control a terminal, without changing the document's meaning. Invisible characters
/// except line ends occur only within strings. There, all control characters of ASCII except DEL are escaped already.
pub(crate) fn escaped(document: &str) -> Cow<'_, str> {
    let is_due = |c: char| files::is_hidden(c) && c >= '\u{7f}';
    if !document.contains(is_due) {
        return Cow::Borrowed(document);
    }
    let escape = |c: char| if is_due(c) { format!("\\u{:04x}", u32::from(c)) } else { c.into() };
    document.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_between_words() {
        assert_eq!(wrapped("one two three-four five", 7), ["one two", "three-four", "five"]);
    }
}

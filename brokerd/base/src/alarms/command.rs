//! Builds commands for operators that contain text from clients. Any client id becomes one shell word, never a command.

use std::borrow::Cow;

/// Longer names are of no use on a screen.
const MAX_LENGTH: usize = 120;

/// The text as one word for a shell; `None` if it cannot be typed or is too long.
#[must_use]
pub fn quoted(text: &str) -> Option<Cow<'_, str>> {
    if text.len() > MAX_LENGTH || text.chars().any(files::is_hidden) {
        return None;
    }
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_./:@%+=,-".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return Some(Cow::Borrowed(text));
    }
    Some(Cow::Owned(format!("'{}'", text.replace('\'', "'\\''"))))
}

/// The command with a name, or `otherwise` if the name cannot be typed.
#[must_use]
pub fn command_with_name(command: &str, name: &str, otherwise: &str) -> String {
    match quoted(name) {
        // Otherwise the name would be read as a flag.
        Some(word) if name.starts_with('-') => format!("{command} -- {word}"),
        Some(word) => format!("{command} {word}"),
        None => otherwise.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_client_id_is_one_shell_word() {
        let show = |name: &str| command_with_name("show", name, "list");
        assert_eq!(show("pump-1"), "show pump-1");
        assert_eq!(show("a b; rm -rf ~"), "show 'a b; rm -rf ~'");
        assert_eq!(show("it's $(reboot)"), "show 'it'\\''s $(reboot)'");
        assert_eq!(show("-x"), "show -- -x");
        assert_eq!(show(""), "show ''");
        assert_eq!(show("a\nreboot"), "list");
        assert_eq!(show(&"x".repeat(121)), "list");
    }
}

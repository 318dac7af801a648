const BOM: char = '\u{feff}';

/// Decodes UTF-8, or UTF-16 with a byte-order mark. Removes the mark and ends all lines with `\n`.
///
/// # Errors
/// Names the line with the first invalid byte, and says how to save the file.
pub fn decode(bytes: impl AsRef<[u8]>) -> Result<String, String> {
    let (text, encoding, is_invalid) = encoding_rs::UTF_8.decode(bytes.as_ref());
    let line_of = |wanted: char| text.find(wanted).map(|at| text[..at].matches('\n').count() + 1);
    if is_invalid && let Some(line) = line_of(char::REPLACEMENT_CHARACTER) {
        return Err(format!("is not {} text in line {line}: save it as UTF-8", encoding.name()));
    }
    if let Some(line) = line_of('\0') {
        return Err(format!("has a zero byte in line {line}: if it is a text file, save it as UTF-8"));
    }
    // Concatenated files can have a byte-order mark in the middle.
    Ok(text.replace(BOM, "").replace("\r\n", "\n").replace('\r', "\n"))
}

/// Returns trimmed lines with their numbers, without comments and empty lines.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let all = (1..).zip(text.lines().map(str::trim));
    all.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Whether a character is invisible or looks like a space. These are control characters, those without width, and those
/// that change the direction of text. The joiners U+200C and U+200D are allowed, because some languages need them.
#[must_use]
pub fn is_hidden(c: char) -> bool {
    let has_no_width = matches!(c, '\u{ad}' | '\u{200b}' | '\u{2060}'..='\u{2064}' | BOM);
    let turns = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_like_a_blank = matches!(c, '\u{a0}' | '\u{2007}' | '\u{202f}');
    c.is_control() || has_no_width || turns || is_like_a_blank
}

#[must_use]
pub fn hidden(text: &str) -> Option<String> {
    let c = text.chars().find(|c| is_hidden(*c))?;
    Some(format!("the invisible character U+{:04X}", u32::from(c)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn encodings_and_line_ends_are_normalized() {
        let text = "a = \"ä\"\n# 𝄞\n";
        let utf_16 = |mark: &[u8], bytes: fn(u16) -> [u8; 2]| {
            mark.iter().copied().chain(text.replace('\n', "\r\n").encode_utf16().flat_map(bytes)).collect::<Vec<u8>>()
        };
        for saved in [
            text.as_bytes().to_vec(),
            format!("{BOM}{text}").into_bytes(),
            text.replace("# ", "\u{feff}# ").into_bytes(),
            text.replace('\n', "\r\n").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            utf_16(&[0xFF, 0xFE], u16::to_le_bytes),
            utf_16(&[0xFE, 0xFF], u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).unwrap(), text, "{saved:x?}");
        }
    }

    #[test]
    fn content_lines_keep_their_numbers() {
        assert_eq!(lines("# a\n  \n\u{a0}b c\t\n  # d\ne").collect::<Vec<_>>(), [(3, "b c"), (5, "e")]);
    }

    #[test]
    fn invisible_characters_are_named() {
        assert_eq!(hidden("Zürich 東京\u{3000}\u{200c}"), None);
        for (text, named) in [("a\r", "U+000D"), ("a\u{a0}b", "U+00A0"), ("\u{202e}", "U+202E"), ("\u{85}", "U+0085")] {
            assert!(hidden(text).unwrap().ends_with(named), "{named}");
        }
    }

    #[test]
    fn invalid_text_is_refused_with_line() {
        for (saved, wanted) in [
            (b"a\nb\xE4\n".to_vec(), "is not UTF-8 text in line 2: save it as UTF-8"),
            (b"a\0b\0".to_vec(), "zero byte in line 1"),
            (vec![0xFF, 0xFE, b'a'], "save it as UTF-8"),
            (vec![0xFF, 0xFE, 0x00, 0xD8, b'a', 0], "save it as UTF-8"),
        ] {
            let why = decode(&saved).unwrap_err();
            assert!(why.contains(wanted), "{why}");
        }
    }
}

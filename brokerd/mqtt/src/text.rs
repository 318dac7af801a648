//! Finds the characters for which a receiver may close its connection: control characters and Unicode non-characters
//! (5.0 sections 1.5.4 and 5.4.9). libmosquitto does so, and meets the same message again after it reconnects.

/// Whether `text` has a control character or a non-character.
#[inline]
pub(crate) fn has_control_character(text: &str) -> bool {
    !is_printable_ascii(text.as_bytes()) && has_any(text)
}

#[cold]
fn has_any(text: &str) -> bool {
    let is_non_character = |code: u32| matches!(code, 0xFDD0..=0xFDEF) || code & 0xFFFE == 0xFFFE;
    text.chars().any(|c| c.is_control() || is_non_character(c.into()))
}

/// Reads eight bytes at a time, because every publication needs this check.
#[inline]
fn is_printable_ascii(bytes: &[u8]) -> bool {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // A byte below 0x20 or above 0x7E gets its high bit set. Only such a byte can carry into its neighbour.
    let outside = |word: &[u8; 8]| {
        let word = u64::from_le_bytes(*word);
        (word.wrapping_sub(ONES * 0x20) | word.wrapping_add(ONES)) & (ONES * 0x80)
    };
    match bytes.last_chunk() {
        Some(last) => outside(last) == 0 && bytes.as_chunks().0.iter().all(|word| outside(word) == 0),
        None => bytes.iter().all(|byte| matches!(byte, b' '..=b'~')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_exactly_the_characters_of_the_standard() {
        let found = (char::MIN..=char::MAX).filter(|c| has_control_character(c.encode_utf8(&mut [0; 4])));
        let ends_of_planes = (0..=16).flat_map(|plane| [plane << 16 | 0xFFFE, plane << 16 | 0xFFFF]);
        let expected = (0..=0x1F).chain(0x7F..=0x9F).chain(0xFDD0..=0xFDEF).chain(ends_of_planes);
        assert!(found.map(u32::from).eq(expected));
    }

    #[test]
    fn finds_them_at_every_position() {
        for c in ('\0'..='\u{100}').chain(['\u{FFFD}', '\u{FFFF}', '\u{10FFFF}']) {
            let expected = has_any(c.encode_utf8(&mut [0; 4]));
            for (before, after) in (0..18).flat_map(|before| (0..10).map(move |after| (before, after))) {
                let text = format!("{}{c}{}", " ".repeat(before), "~".repeat(after));
                assert_eq!(has_control_character(&text), expected, "{text:?}");
            }
        }
    }
}

//! Finds the characters for which a receiver may close its connection: control characters and Unicode non-characters
//! (5.0 sections 1.5.4 and 5.4.9). libmosquitto does so, and meets the same message again after it reconnects.

/// Whether `text` has a control character or a non-character.
#[inline(always)]
pub(crate) fn has_control_character(text: &str) -> bool {
    !is_printable_ascii(text.as_bytes()) && scan_chars(text)
}

#[cold]
#[inline(never)]
fn scan_chars(text: &str) -> bool {
    let is_non_character = |code: u32| matches!(code, 0xFDD0..=0xFDEF) || code & 0xFFFE == 0xFFFE;
    text.chars().any(|c| c.is_control() || is_non_character(c.into()))
}

/// Every publication needs this check, so it reads whole blocks, of which the last may overlap the others.
#[inline(always)]
fn is_printable_ascii(bytes: &[u8]) -> bool {
    match bytes.len() {
        0..4 => bytes.iter().all(|byte| is_printable_block(&[*byte])),
        4..8 => are_ends_printable::<4>(bytes),
        8..16 => are_ends_printable::<8>(bytes),
        16..=32 => are_ends_printable::<16>(bytes),
        _ => are_ends_printable::<16>(bytes) && bytes[16..].as_chunks::<16>().0.iter().all(is_printable_block),
    }
}

#[inline]
fn are_ends_printable<const N: usize>(bytes: &[u8]) -> bool {
    let ends = bytes.first_chunk::<N>().zip(bytes.last_chunk::<N>());
    ends.is_some_and(|(first, last)| is_printable_block(first) & is_printable_block(last))
}

/// Has no early exit, so that the compiler uses vector instructions.
#[inline]
fn is_printable_block<const N: usize>(block: &[u8; N]) -> bool {
    !block.iter().fold(false, |found, byte| found | (byte.wrapping_sub(b' ') > b'~' - b' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_exactly_the_disallowed_characters() {
        let found = (char::MIN..=char::MAX).filter(|c| has_control_character(c.encode_utf8(&mut [0; 4])));
        let ends_of_planes = (0..=16).flat_map(|plane| [plane << 16 | 0xFFFE, plane << 16 | 0xFFFF]);
        let expected = (0..=0x1F).chain(0x7F..=0x9F).chain(0xFDD0..=0xFDEF).chain(ends_of_planes);
        assert!(found.map(u32::from).eq(expected));
    }

    #[test]
    fn finds_control_characters_at_every_position() {
        for c in ('\0'..='\u{100}').chain(['\u{FFFD}', '\u{FFFF}', '\u{10FFFF}']) {
            let expected = scan_chars(c.encode_utf8(&mut [0; 4]));
            for (before, after) in (0..36).flat_map(|before| (0..20).map(move |after| (before, after))) {
                let text = format!("{}{c}{}", " ".repeat(before), "~".repeat(after));
                assert_eq!(has_control_character(&text), expected, "{text:?}");
            }
        }
    }
}

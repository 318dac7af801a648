//! The subject of a certificate as text, for services that identify a client by it.

use super::der::{self, Element, OBJECT_IDENTIFIER};

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const NAMES: [(&[u8], &str); 14] = [
    (COMMON_NAME, "CN"),
    (&[0x55, 4, 4], "SN"),
    (&[0x55, 4, 5], "SERIALNUMBER"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[0x55, 4, 12], "TITLE"),
    (&[0x55, 4, 42], "GIVENNAME"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1], "EMAILADDRESS"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 1], "UID"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 25], "DC"),
];
const BMP_STRING: u8 = 0x1e;

/// The last common name in a subject or issuer, unchanged.
#[must_use]
pub fn common_name(subject: &[u8]) -> Option<String> {
    text(names(subject).flat_map(attributes).filter(|(kind, _)| *kind == COMMON_NAME).last()?.1)
}

/// A subject in the form of RFC 4514, as in `CN=pump-7,O=Acme,C=DE`.
#[must_use]
pub fn distinguished_name(subject: &[u8]) -> String {
    let name = |set| attributes(set).map(|(kind, value)| attribute(kind, value)).collect::<Vec<_>>().join("+");
    let mut names: Vec<String> = names(subject).map(name).collect();
    names.reverse();
    names.join(",")
}

fn names(subject: &[u8]) -> impl Iterator<Item = Element<'_>> {
    der::elements(subject).flat_map(|subject| der::elements(subject.content))
}

fn attributes(set: Element<'_>) -> impl Iterator<Item = (&[u8], Element<'_>)> {
    der::elements(set.content).filter_map(|attribute| {
        let mut parts = der::elements(attribute.content);
        Some((parts.next().filter(|kind| kind.tag == OBJECT_IDENTIFIER)?.content, parts.next()?))
    })
}

/// `None` for invalid text: with replacement characters, two names could become equal.
fn text(value: Element<'_>) -> Option<String> {
    if value.tag != BMP_STRING {
        return String::from_utf8(value.content.to_vec()).ok();
    }
    let (pairs, []) = value.content.as_chunks::<2>() else { return None };
    char::decode_utf16(pairs.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
}

fn attribute(kind: &[u8], value: Element<'_>) -> String {
    let known = NAMES.iter().find(|(known, _)| *known == kind);
    let mut out = known.map_or_else(|| dotted(kind), |(_, name)| (*name).to_owned()) + "=";
    let Some(text) = text(value) else {
        out.push('#');
        out.extend(value.whole.iter().map(|byte| format!("{byte:02x}")));
        return out;
    };
    for (at, c) in text.char_indices() {
        let is_at_edge = at == 0 && matches!(c, ' ' | '#') || c == ' ' && at + 1 == text.len();
        match c {
            '\0' => out += "\\00",
            _ if is_at_edge || "\"+,;<>\\".contains(c) => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    out
}

fn dotted(identifier: &[u8]) -> String {
    let number = |bytes: &[u8]| bytes.iter().fold(0_u128, |number, byte| number << 7 | u128::from(byte & 0x7f));
    let mut numbers = identifier.split_inclusive(|byte| *byte < 0x80).map(number);
    let first = numbers.next().unwrap_or_default();
    let root = (first / 40).min(2);
    numbers.fold(format!("{root}.{}", first - root * 40), |text, number| format!("{text}.{number}"))
}

//! The subject of a certificate as text, for services that identify a client by it.

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, RelativeDistinguishedName, X509Name};

use super::der;

const ATTRIBUTES: [(&[u8], &str); 14] = [
    (&[0x55, 4, 3], "CN"),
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

/// The last common name in a subject or issuer, unchanged.
#[must_use]
pub fn common_name(subject: &[u8]) -> Option<String> {
    decode_string(parse(subject)?.iter_common_name().last()?.attr_value())
}

/// The value of a field such as `O`. `None` if the subject has it several times, because any choice could be wrong.
#[must_use]
pub fn subject_field(subject: &[u8], field: &str) -> Option<String> {
    let (id, _) = ATTRIBUTES.into_iter().find(|(_, name)| *name == field)?;
    let subject = parse(subject)?;
    let mut values = subject.iter_attributes().filter(|it| it.attr_type().as_bytes() == id);
    let value = decode_string(values.next()?.attr_value());
    value.filter(|_| values.next().is_none())
}

/// A subject in the form of RFC 4514, as in `CN=pump-7,O=Acme,C=DE`.
#[must_use]
pub fn distinguished_name(subject: &[u8]) -> String {
    let name = |set: &RelativeDistinguishedName<'_>| set.iter().map(format_attribute).collect::<Vec<_>>().join("+");
    let mut names: Vec<String> = parse(subject).iter().flat_map(X509Name::iter).map(name).collect();
    names.reverse();
    names.join(",")
}

fn parse(mut name: &[u8]) -> Option<X509Name<'_>> {
    der::take(&mut name)
}

/// A name in a form that ignores string types, case and extra spaces (RFC 5280, 7.1). Holds the type and the value of
/// each attribute.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CanonicalName(Vec<Vec<[Vec<u8>; 2]>>);

impl CanonicalName {
    pub(super) fn new(name: &[u8]) -> Option<Self> {
        let attribute = |it: &AttributeTypeAndValue<'_>| {
            let value = it.attr_value();
            // OpenSSL writes Latin-1 into a T61String.
            let text = decode_string(value).unwrap_or_else(|| value.data.iter().copied().map(char::from).collect());
            let folded = text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
            [it.attr_type().as_bytes().to_vec(), folded.into_bytes()]
        };
        let mut sets: Vec<Vec<_>> = parse(name)?.iter().map(|set| set.iter().map(attribute).collect()).collect();
        sets.iter_mut().for_each(|set| set.sort_unstable());
        Some(Self(sets))
    }
}

/// `None` for invalid text: with replacement characters, two names could become equal.
fn decode_string(value: &Any<'_>) -> Option<String> {
    if value.tag() != Tag::BmpString {
        return String::from_utf8(value.data.to_vec()).ok();
    }
    let (pairs, []) = value.data.as_chunks::<2>() else { return None };
    char::decode_utf16(pairs.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
}

fn format_attribute(it: &AttributeTypeAndValue<'_>) -> String {
    let (kind, value) = (it.attr_type().as_bytes(), it.attr_value());
    let known = ATTRIBUTES.iter().find(|(known, _)| *known == kind);
    let mut out = known.map_or_else(|| format_oid(kind), |(_, name)| (*name).to_owned()) + "=";
    let Some(text) = decode_string(value) else {
        out.push('#');
        out.extend(value.to_der_vec().unwrap_or_default().iter().map(|byte| format!("{byte:02x}")));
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

/// asn1-rs misprints the numbers of UUIDs, and those from 2.40 on.
fn format_oid(identifier: &[u8]) -> String {
    let number = |bytes: &[u8]| bytes.iter().fold(0_u128, |number, byte| number << 7 | u128::from(byte & 0x7f));
    let mut numbers = identifier.split_inclusive(|byte| *byte < 0x80).map(number);
    let first = numbers.next().unwrap_or_default();
    let root = (first / 40).min(2);
    numbers.fold(format!("{root}.{}", first - root * 40), |text, number| format!("{text}.{number}"))
}

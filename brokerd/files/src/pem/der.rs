//! Reads DER as far as certificates, keys and revocation lists need it. Reading never copies.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OBJECT_IDENTIFIER: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;

#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    pub(super) tag: u8,
    pub(super) content: &'a [u8],
    /// Includes tag and length.
    pub(super) whole: &'a [u8],
}

pub(super) fn element(der: &[u8]) -> Option<(Element<'_>, &[u8])> {
    let (&tag, rest) = der.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = if first < 0x80 {
        (usize::from(first), rest)
    } else {
        let (length, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
        let is_definite = (1..=4).contains(&length.len());
        is_definite.then(|| (length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest))?
    };
    let (content, behind) = rest.split_at_checked(length)?;
    Some((Element { tag, content, whole: &der[..der.len() - behind.len()] }, behind))
}

/// Iterates over consecutive elements, up to the first invalid one.
pub(super) fn elements(mut der: &[u8]) -> impl Iterator<Item = Element<'_>> {
    std::iter::from_fn(move || {
        let (element, behind) = element(der)?;
        der = behind;
        Some(element)
    })
}

/// Encodes an element of less than 64 KiB.
pub(super) fn written(tag: u8, content: &[u8]) -> Vec<u8> {
    let [.., high, low] = content.len().to_be_bytes();
    let length: &[u8] = match (high, low) {
        (0, 0..0x80) => &[low],
        (0, _) => &[0x81, low],
        _ => &[0x82, high, low],
    };
    [&[tag], length, content].concat()
}

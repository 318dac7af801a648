//! Shorthands for asn1-rs, the DER parser of x509-parser.

use x509_parser::asn1_rs::{Any, Class, FromDer, Header, Length, Tag, ToDer};

/// Parses the value at the start of `input`, and advances past it.
pub(super) fn take<'a, T: FromDer<'a, E>, E>(input: &mut &'a [u8]) -> Option<T> {
    let (rest, value) = T::from_der(input).ok()?;
    *input = rest;
    Some(value)
}

/// Like [`take`], for the content of an element with this tag.
pub(super) fn take_tagged<'a>(input: &mut &'a [u8], tag: Tag) -> Option<&'a [u8]> {
    let (rest, element) = Any::from_der(input).ok().filter(|(_, element)| element.tag() == tag)?;
    *input = rest;
    Some(element.data)
}

/// Splits off the first element, with its tag and length.
pub(super) fn split(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, _) = Any::from_der(der).ok()?;
    der.split_at_checked(der.len() - rest.len())
}

/// Iterates over consecutive elements, up to the first invalid one.
pub(super) fn elements(mut der: &[u8]) -> impl Iterator<Item = Any<'_>> {
    std::iter::from_fn(move || take(&mut der))
}

/// The first fields of the SEQUENCE that `der` begins with. They tell the kinds of keys apart.
pub(super) fn fields(mut der: &[u8]) -> Vec<Any<'_>> {
    const MAX_FIELDS: usize = 9;
    elements(take_tagged(&mut der, Tag::Sequence).unwrap_or_default()).take(MAX_FIELDS).collect()
}

pub(super) fn encode_constructed(class: Class, tag: Tag, content: &[u8]) -> Option<Vec<u8>> {
    Any::new(Header::new(class, true, tag, Length::Definite(content.len())), content).to_der_vec().ok()
}

//! Turns Erlang's external term format into the terms that `acl.conf` would have.

use erltf::OwnedTerm;

use super::super::term::{MAX_DEPTH, Term};

const VERSION: u8 = 131;
const MALFORMED: &str = "is not an Erlang term of a kind that EMQX stores";

/// A number becomes an atom, as in the text form. An error never contains a part of the term.
pub(super) fn decode(bytes: &[u8]) -> Result<Term, String> {
    let mut rest = bytes.strip_prefix(&[VERSION]).ok_or(MALFORMED)?;
    check_shape(&mut rest, 0)?;
    erltf::decode(bytes).map(convert).map_err(|_| MALFORMED.to_owned())
}

/// Skips one term. The crate recurses without a limit, and allocates for the lengths that a term claims. So it gets only
/// terms that are shallow, complete and not compressed.
fn check_shape(rest: &mut &[u8], depth: usize) -> Result<(), String> {
    if depth > MAX_DEPTH {
        return Err(format!("is nested more than {MAX_DEPTH} levels deep"));
    }
    // The tags are those of "External Term Format" in the manual of Erlang's runtime.
    let (children, bytes) = match take_number(rest, 1)? {
        106 => (0, 0),                                 // empty list
        97 => (0, 1),                                  // small integer
        98 => (0, 4),                                  // integer
        70 => (0, 8),                                  // float
        110 => (0, take_number(rest, 1)? + 1),         // big integer
        115 | 119 => (0, take_number(rest, 1)?),       // short atom
        100 | 107 | 118 => (0, take_number(rest, 2)?), // atom or string
        109 => (0, take_number(rest, 4)?),             // binary
        104 => (take_number(rest, 1)?, 0),             // tuple
        108 => (take_number(rest, 4)? + 1, 0),         // list, with its tail
        116 => (take_number(rest, 4)? * 2, 0),         // map
        90 => (1, take_number(rest, 2)? * 4 + 4),      // reference, as in a compiled regular expression
        _ => return Err(MALFORMED.into()),
    };
    for _ in 0..children {
        check_shape(rest, depth + 1)?;
    }
    *rest = usize::try_from(bytes).ok().and_then(|bytes| rest.get(bytes..)).ok_or(MALFORMED)?;
    Ok(())
}

fn take_number(rest: &mut &[u8], width: usize) -> Result<u64, &'static str> {
    let digits = rest.split_off(..width).ok_or(MALFORMED)?;
    Ok(digits.iter().fold(0, |number, digit| number << 8 | u64::from(*digit)))
}

fn convert(term: OwnedTerm) -> Term {
    let unknown = || Term::Atom("unknown".into());
    match term {
        OwnedTerm::Atom(name) => Term::Atom(name.as_str().to_owned()),
        OwnedTerm::Integer(number) => Term::Atom(number.to_string()),
        OwnedTerm::BigInt(number) if number.sign.is_positive() && number.digits.len() <= 8 => {
            Term::Atom(number.digits.iter().rev().fold(0, |sum, digit| sum << 8 | u64::from(*digit)).to_string())
        }
        OwnedTerm::Binary(bytes) => String::from_utf8(bytes).map_or_else(|_| unknown(), Term::Text),
        OwnedTerm::String(text) => Term::Text(text),
        OwnedTerm::Nil => Term::List(Vec::new()),
        OwnedTerm::Map(entries) if entries.is_empty() => Term::List(Vec::new()),
        OwnedTerm::List(items) => match as_text(&items) {
            Some(text) => Term::Text(text),
            None => Term::List(items.into_iter().map(convert).collect()),
        },
        OwnedTerm::Tuple(items) => Term::Tuple(items.into_iter().map(convert).collect()),
        _ => unknown(),
    }
}

/// A string of Erlang is a list of numbers. A list of QoS levels has smaller ones.
fn as_text(items: &[OwnedTerm]) -> Option<String> {
    let character = |item: &OwnedTerm| match item {
        OwnedTerm::Integer(code) => char::from_u32(u32::try_from(*code).ok()?).filter(|c| *c >= ' '),
        _ => None,
    };
    items.iter().map(character).collect::<Option<String>>().filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::super::super::term::parse;
    use super::*;

    /// `{a, <<"b">>, "c", [0, 1], 4102444800}`
    const SAMPLE: &[u8] = b"\x83\x68\x05\x77\x01a\x6d\0\0\0\x01b\x6b\0\x01c\x6b\0\x02\0\x01\x6e\x04\0\x00\x57\x86\xf4";

    #[test]
    fn binary_form_equals_text_form() {
        let written = parse(r#"{a, <<"b">>, "c", [0, 1], 4102444800}."#).ok().and_then(|mut terms| terms.pop());
        assert_eq!(decode(SAMPLE).ok(), written.map(|(_, term)| term));
    }

    #[test]
    fn deep_oversized_and_compressed_terms_are_refused() {
        let deep = [&[VERSION][..], &[104, 1].repeat(100_000), &[106]].concat();
        assert_eq!(decode(&deep), Err("is nested more than 32 levels deep".into()));
        for bytes in [&b"\x83\x6c\xff\xff\xff\xff\x6a"[..], b"\x83\x6d\xff\xff\xff\xff", b"\x83\x50\xff\xff\xff\xffx"] {
            assert_eq!(decode(bytes), Err(MALFORMED.into()));
        }
    }

    #[test]
    fn no_damage_causes_a_panic() {
        for at in 0..SAMPLE.len() {
            assert!(decode(&SAMPLE[..at]).is_err(), "{at}");
            for byte in 0..=u8::MAX {
                let mut bytes = SAMPLE.to_vec();
                bytes[at] = byte;
                assert_eq!(
                    decode(&bytes) == decode(SAMPLE),
                    byte == SAMPLE[at] || (at, byte) == (3, 115),
                    "{at} {byte}"
                );
            }
        }
    }
}

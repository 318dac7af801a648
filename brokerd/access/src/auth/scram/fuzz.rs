//! The fuzz target for SCRAM. It panics if a guarantee is broken.

use super::keys::Keys;
use super::messages;

/// Tries the input as each message of a client, and as stored keys.
pub fn scram(data: &[u8]) {
    if let Some(first) = messages::parse_first(data) {
        assert_eq!(format!("{}{}", first.header, first.bare).as_bytes(), data, "a part is not signed");
        let name = first.name.replace('=', "=3D").replace(',', "=2C");
        assert!(first.bare.starts_with(&format!("n={name},r={}", first.nonce)), "the name is misread");
        assert!(
            [",,".to_owned(), format!(",a={name},")].iter().any(|it| first.header[1..] == *it),
            "it acts as another"
        );
        assert!(!name.is_empty() && !name.contains('\0') && !first.nonce.contains(','));
    }
    if let Some(last) = messages::parse_final(data) {
        assert!(data.starts_with(last.signed.as_bytes()) && last.signed.contains(last.nonce));
        assert_eq!(Keys::decoy(1, Vec::new()).verify_proof(data, &last.proof), None, "an unknown user is accepted");
    }
    let of_text = std::str::from_utf8(data).ok().and_then(Keys::parse).and_then(Result::ok);
    for keys in of_text.into_iter().chain(Keys::from_bytes(data)) {
        assert_eq!(Keys::from_bytes(&keys.to_bytes()), Some(keys));
    }
}

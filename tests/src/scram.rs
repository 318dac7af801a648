//! The client's side of SCRAM-SHA-256 (RFC 5802, 7677), independent of the broker's code.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::{hmac, pbkdf2};
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;

#[must_use]
pub fn client_first(name: &str) -> String {
    format!("n,,n={},r=fyko+d2lbbFgONRv9qkxdawL", name.replace('=', "=3D").replace(',', "=2C"))
}

/// The client-final message for the broker's challenge, and the server-final message that the broker must send.
///
/// # Panics
/// If `question` is not a challenge.
#[must_use]
pub fn client_final(name: &str, password: &str, question: &str) -> (String, String) {
    let part = |name: &str| question.split(',').find_map(|part| part.strip_prefix(name)).expect("a part is missing");
    let (nonce, salt) = (part("r="), BASE64.decode(part("s=")).expect("a salt"));
    let mut salted = [0; 32];
    let rounds = part("i=").parse().expect("a number of rounds");
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, &salt, password.as_bytes(), &mut salted);
    let sign = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text).as_ref().to_vec();
    let client = sign(&salted, b"Client Key");
    let last = format!("c=biws,r={nonce}");
    let message = format!("{},{question},{last}", &client_first(name)[3..]);
    let signature = sign(digest(&SHA256, &client).as_ref(), message.as_bytes());
    let proof: Vec<u8> = client.iter().zip(signature).map(|(key, signature)| key ^ signature).collect();
    let expected = sign(&sign(&salted, b"Server Key"), message.as_bytes());
    (format!("{last},p={}", BASE64.encode(proof)), format!("v={}", BASE64.encode(expected)))
}

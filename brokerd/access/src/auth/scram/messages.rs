//! Parses the client's messages of SCRAM (RFC 5802, section 7).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::keys::KEY_LEN;

/// The longest nonce, in characters. Clients use 16 to 32.
const MAX_NONCE: usize = 256;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientFirst {
    /// The channel binding flag, and the identity to act as.
    pub(super) header: String,
    /// The rest, which both sides sign.
    pub(super) bare: String,
    pub(super) name: String,
    pub(super) nonce: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientFinal<'a> {
    /// [`ClientFirst::header`] again.
    pub(super) header: Vec<u8>,
    pub(super) nonce: &'a str,
    /// Everything before the proof.
    pub(super) signed: &'a str,
    pub(super) proof: [u8; KEY_LEN],
}

/// `None` if the message is invalid, or asks for channel binding or another identity. Neither is supported.
pub(super) fn parse_first(data: &[u8]) -> Option<ClientFirst> {
    let text = std::str::from_utf8(data).ok().filter(|text| !text.contains('\0'))?;
    let mut parts = text.splitn(3, ',');
    let (binding, acts_as, bare) = (parts.next()?, parts.next()?, parts.next()?);
    let mut attributes = bare.split(',');
    // An `m=` in front would be a mandatory extension.
    let name = unescape_name(attributes.next()?.strip_prefix("n=")?)?;
    let nonce = attributes.next()?.strip_prefix("r=").filter(|nonce| is_nonce(nonce))?;
    let is_itself =
        acts_as.is_empty() || acts_as.strip_prefix("a=").and_then(self::unescape_name).as_ref() == Some(&name);
    // `y`: the client supports channel binding, and correctly assumes that this server does not.
    let is_plain = matches!(binding, "n" | "y");
    let header = format!("{binding},{acts_as},");
    (is_plain && is_itself).then(|| ClientFirst { header, bare: bare.to_owned(), name, nonce: nonce.to_owned() })
}

pub(super) fn parse_final(data: &[u8]) -> Option<ClientFinal<'_>> {
    let text = std::str::from_utf8(data).ok()?;
    let (signed, proof) = text.rsplit_once(",p=")?;
    let mut attributes = signed.split(',');
    let header = BASE64_STANDARD.decode(attributes.next()?.strip_prefix("c=")?).ok()?;
    let nonce = attributes.next()?.strip_prefix("r=")?;
    let proof = BASE64_STANDARD.decode(proof).ok()?.try_into().ok()?;
    Some(ClientFinal { header, nonce, signed, proof })
}

fn is_nonce(text: &str) -> bool {
    (1..=MAX_NONCE).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Names contain `,` as `=2C` and `=` as `=3D`.
fn unescape_name(text: &str) -> Option<String> {
    let mut parts = text.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (letter, rest) = match part.as_bytes() {
            [b'2', b'C', ..] => (',', &part[2..]),
            [b'3', b'D', ..] => ('=', &part[2..]),
            _ => return None,
        };
        name.push(letter);
        name.push_str(rest);
    }
    (!name.is_empty()).then_some(name)
}

//! Finds the certificates and keys in a file, whatever text surrounds them and however its lines end. Error messages
//! never contain a byte of a block, because the block may be a key.

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use x509_parser::asn1_rs::Tag;

use super::der;
use super::facts::Facts;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// A no-break space, which word processors insert.
const NBSP: char = '\u{a0}';
const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// Word processors, mail and chat replace hyphens by these characters.
const DASH_VARIANTS: [char; 6] = ['-', '‐', '‑', '–', '—', '−'];
/// Escape sequences that variables, templates and JSON leave in a file.
const ESCAPES: [(&str, &str); 6] =
    [("\\r", ""), ("\\n", ""), ("\\/", "/"), ("\\u002b", "+"), ("\\u002B", "+"), ("\\u003d", "=")];
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// The kind of a block. It depends on the content, because tools use different labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Certificate,
    Key,
    EncryptedKey,
    OpenSshKey,
    PublicKey,
    Request,
    Pkcs7,
    Pkcs12,
    /// The Java format that preceded PKCS#12.
    KeyStore,
    Other,
}

pub(super) struct Block {
    pub(super) kind: Kind,
    pub(super) der: Vec<u8>,
}

impl Block {
    fn from_der(der: Vec<u8>) -> Self {
        Self { kind: classify(&der), der }
    }
}

/// Returns all blocks in a file, in order. A DER file is one block.
///
/// # Errors
/// Names the faulty line and the reason.
pub(super) fn parse_blocks(bytes: Vec<u8>) -> Result<Vec<Block>, String> {
    if is_der(&bytes) {
        return Ok(vec![Block::from_der(bytes)]);
    }
    if bytes.starts_with(&JKS_MAGIC) {
        return Ok(vec![Block { kind: Kind::KeyStore, der: Vec::new() }]);
    }
    // Replace the message of `decode`, because it names a byte of the file.
    let text = crate::decode(without_terminators(bytes))
        .map_err(|_| "is neither text nor complete DER: copy the original file again")?;
    let text = if text.contains(NBSP) { text.replace(NBSP, " ") } else { text };
    if !text.contains(BEGIN)
        && let Some(inner) = decode_bare_base64(&text)
    {
        return if is_der(&inner) {
            Ok(vec![Block::from_der(inner)])
        } else {
            parse_text(&String::from_utf8_lossy(&inner))
        };
    }
    parse_text(&text)
}

/// MySQL ends the files that it generates with a zero byte. Other zero bytes stay, because they indicate damage.
fn without_terminators(bytes: Vec<u8>) -> Vec<u8> {
    match std::str::from_utf8(&bytes) {
        Ok(text) if text.contains('\0') => text.replace("-----\n\0", "-----\n").into_bytes(),
        _ => bytes,
    }
}

/// A DER SEQUENCE starts with the code of `0`. In text, that character is never followed by a byte of 0x80 or more.
fn is_der(bytes: &[u8]) -> bool {
    matches!(bytes, [b'0', 0x80..=0xff, ..]) || matches!(der::split(bytes), Some(([b'0', ..], [])))
}

/// Decodes a text that is only base64. It is a block without its BEGIN and END lines, or a whole file as Kubernetes
/// shows it in a Secret.
fn decode_bare_base64(text: &str) -> Option<Vec<u8>> {
    decode(text).filter(|inner| is_der(inner) || String::from_utf8_lossy(inner).contains(BEGIN))
}

fn parse_text(text: &str) -> Result<Vec<Block>, String> {
    if let Some(line) = find_mangled_dashes(text) {
        return Err(format!(
            "has a BEGIN without five hyphens before it in line {line}: mail, chat and word processors change hyphens. \
             Copy the original file"
        ));
    }
    let (mut found, mut from) = (Vec::new(), 0);
    while let Some(begin) = text[from..].find(BEGIN).map(|at| from + at) {
        let before = text[from..begin].rsplit('\n').next().unwrap_or_default();
        if before.trim_start().starts_with('#') {
            from = begin + BEGIN.len(); // a commented-out block
            continue;
        }
        let (block, end) = parse_block(&text[begin..])
            .map_err(|why| format!("has a block in line {} {why}", text[..begin].matches('\n').count() + 1))?;
        found.push(block);
        from = begin + end;
    }
    Ok(found)
}

/// Returns the line of a block that would be skipped because its hyphens were replaced.
fn find_mangled_dashes(text: &str) -> Option<usize> {
    let begins = text.match_indices("BEGIN ").filter(|(at, _)| {
        let before = text[..*at].trim_end_matches(' ');
        before.ends_with(DASH_VARIANTS) && !text[..*at].ends_with(DASHES)
    });
    let of_ours = |(at, _): &(usize, &str)| {
        let line = text[*at..].lines().next().unwrap_or_default();
        line.contains("CERTIFICATE") || line.contains("PRIVATE KEY") || line.contains("X509 CRL")
    };
    let is_comment =
        |at: usize| text[..at].rsplit('\n').next().is_some_and(|before| before.trim_start().starts_with('#'));
    let (at, _) = begins.filter(of_ours).find(|(at, _)| !is_comment(*at))?;
    Some(text[..at].matches('\n').count() + 1)
}

fn parse_block(text: &str) -> Result<(Block, usize), &'static str> {
    const TRUNCATED: &str = "whose -----BEGIN or -----END line is missing or incomplete: copy the original file again";
    let inner = &text[BEGIN.len()..];
    let label = inner.find(DASHES).ok_or(TRUNCATED)?;
    let body = &inner[label + DASHES.len()..];
    let end = body.find(DASHES).filter(|at| body[*at..].starts_with(END)).ok_or(TRUNCATED)?;
    let behind = &body[end + END.len()..];
    let rest = behind.find(DASHES).map_or("", |at| &behind[at + DASHES.len()..]);
    let (label, body, length) = (&inner[..label], &body[..end], text.len() - rest.len());
    if label == "OPENSSH PRIVATE KEY" {
        return Ok((Block { kind: Kind::OpenSshKey, der: Vec::new() }, length));
    }
    if body.contains("Proc-Type:") {
        return Ok((Block { kind: Kind::EncryptedKey, der: Vec::new() }, length)); // RFC 1421, 4.6.1.1
    }
    let is_certificate = label.ends_with("CERTIFICATE");
    let mut block = match decode(body) {
        Some(der) => Block::from_der(der),
        None if is_certificate || label.ends_with("PRIVATE KEY") => {
            return Err("with characters that are not base64: copy the original file again");
        }
        None => Block { kind: Kind::Other, der: Vec::new() },
    };
    if is_certificate && block.kind == Kind::Other {
        block.kind = Kind::Certificate; // callers check the content
    }
    Ok((block, length))
}

/// Accepts normal line ends, spaces in their place, and a literal `\n`.
fn decode(body: &str) -> Option<Vec<u8>> {
    let lines = body.lines().map(|line| line.split('#').next().unwrap_or_default()); // a comment
    let lines = lines.filter(|line| !line.contains(':')); // a header, as old tools write it
    let mut base64 = lines.collect::<Vec<_>>().join("\n");
    if base64.contains('\\') {
        base64 = ESCAPES.iter().fold(base64, |text, (typed, meant)| text.replace(typed, meant));
    }
    base64.retain(|character| !character.is_whitespace());
    BASE64.decode(base64).ok()
}

fn classify(der: &[u8]) -> Kind {
    if Facts::of(der).is_some() {
        return Kind::Certificate;
    }
    if let [b'0', 0x80, rest @ ..] = der {
        let has_version = der::elements(rest).next().is_some_and(|first| first.tag() == Tag::Integer);
        return if has_version { Kind::Pkcs12 } else { Kind::Pkcs7 }; // BER, which some exports use
    }
    let parts = der::fields(der);
    let tags: Vec<Tag> = parts.iter().take(4).map(|part| part.tag()).collect();
    match tags[..] {
        [Tag::Integer, Tag::Sequence, ..] if parts[0].data == [3] => Kind::Pkcs12,
        // PKCS#8, SEC 1, or PKCS#1 with its nine integers. Parameters have fewer than four.
        [Tag::Integer, Tag::Sequence | Tag::OctetString, ..]
        | [Tag::Integer, Tag::Integer, Tag::Integer, Tag::Integer] => Kind::Key,
        [Tag::Sequence, Tag::OctetString] => Kind::EncryptedKey,
        [Tag::Sequence, Tag::BitString] => Kind::PublicKey,
        [Tag::Oid, Tag(0)] => Kind::Pkcs7,
        [Tag::Sequence, Tag::Sequence, Tag::BitString] => {
            let inner: Vec<Tag> = der::elements(parts[0].data).take(5).map(|part| part.tag()).collect();
            if inner == [Tag::Integer, Tag::Sequence, Tag::Sequence, Tag(0)] { Kind::Request } else { Kind::Other }
        }
        _ => Kind::Other,
    }
}

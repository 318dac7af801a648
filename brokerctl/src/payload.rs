//! Shows payloads to people: JSON with indentation, other text as it is, and binary data in hexadecimal.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::IgnoredAny;
use serde_json::Value;

use files::words::printable;

/// Deeper JSON is not indented further, or its output would grow with the square of its size.
const MAX_INDENT: usize = 20;
/// Nobody reads more in hexadecimal.
const MAX_DUMP_BYTES: usize = 4096;

/// A payload that was cut may end within a character.
fn utf8(payload: &[u8], is_cut: bool) -> Option<&str> {
    match std::str::from_utf8(payload) {
        Err(error) if is_cut && error.error_len().is_none() => utf8(&payload[..error.valid_up_to()], false),
        other => other.ok(),
    }
}

/// `None` for binary data.
fn text(payload: &[u8], is_cut: bool) -> Option<&str> {
    utf8(payload, is_cut).filter(|text| !text.contains(|c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r')))
}

/// The name and the value of the field in JSON output.
pub(crate) fn json_field(payload: &[u8], is_cut: bool) -> (&'static str, Value) {
    match utf8(payload, is_cut) {
        Some(text) => ("payload", text.into()),
        None => ("payload_base64", STANDARD.encode(payload).into()),
    }
}

/// For a cell of a table, which escapes and shortens it.
pub(crate) fn line(payload: &[u8], is_cut: bool) -> String {
    match text(payload, is_cut) {
        Some(text) => text.split_whitespace().collect::<Vec<_>>().join(" "),
        None => format!("0x{}", hex(payload, "")),
    }
}

/// Lines that are safe for a terminal.
pub(crate) fn lines(payload: &[u8]) -> Vec<String> {
    let safe = |text: &str| text.lines().map(|line| printable(&line.replace('\t', "    ")).into_owned()).collect();
    match text(payload, false) {
        Some(text) if serde_json::from_str::<IgnoredAny>(text).is_ok() => safe(&indented(text)),
        Some(text) => safe(text),
        None => {
            let (shown, rest) = payload.split_at(payload.len().min(MAX_DUMP_BYTES));
            let dump = shown.chunks(16).enumerate().map(|(row, bytes)| hex_dump_line(row * 16, bytes));
            dump.chain((!rest.is_empty()).then(|| format!("and {} more bytes: `-o json` has all", rest.len())))
                .collect()
        }
    }
}

pub(crate) fn hex(bytes: &[u8], separator: &str) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(separator)
}

fn hex_dump_line(offset: usize, bytes: &[u8]) -> String {
    let letters: String =
        bytes.iter().map(|byte| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' }).collect();
    format!("{offset:08x}  {:47}  {letters}", hex(bytes, " "))
}

/// Changes only the white space of valid JSON. A parser would also round long numbers, and sort or merge keys.
fn indented(json: &str) -> String {
    let (mut out, mut depth, mut is_in_text, mut is_escaped) = (String::new(), 0_usize, false, false);
    let new_line = |out: &mut String, depth: usize| out.extend(["\n", &"  ".repeat(depth.min(MAX_INDENT))]);
    for c in json.chars() {
        if is_in_text {
            (is_in_text, is_escaped) = (is_escaped || c != '"', !is_escaped && c == '\\');
            out.push(c);
            continue;
        }
        if c.is_whitespace() {
            continue;
        }
        let (was_opened, closes) = (out.ends_with(['{', '[']), matches!(c, '}' | ']'));
        depth = depth.saturating_sub(closes.into());
        if was_opened != closes || out.ends_with(',') {
            new_line(&mut out, depth);
        }
        out.push(c);
        match c {
            '{' | '[' => depth += 1,
            ':' => out.push(' '),
            '"' => is_in_text = true,
            _ => {}
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_numbers_and_order() {
        let json = br#"{"z":12345678901234567890123, "a" :[{},"x\",{\\"]}"#;
        let expected =
            ["{", r#"  "z": 12345678901234567890123,"#, r#"  "a": ["#, "    {},", r#"    "x\",{\\""#, "  ]", "}"];
        assert_eq!(lines(json), expected);
    }

    #[test]
    fn control_bytes_are_escaped() {
        assert_eq!(lines(b"\x1b[2J\xff"), [format!("00000000  {:47}  .[2J.", "1b 5b 32 4a ff")]);
        assert_eq!(lines("a\u{202e}b\nc".as_bytes()), ["a\\u{202e}b", "c"]);
        assert_eq!(line(b"\x00\x01", false), "0x0001");
    }

    #[test]
    fn truncated_utf8_stays_text() {
        assert_eq!([line(b"a\n b\xc3", true), line(b"a\xc3", false)], ["a b", "0x61c3"]);
        assert_eq!(json_field(b"a\xc3", true), ("payload", "a".into()));
    }
}

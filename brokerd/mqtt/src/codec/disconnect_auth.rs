//! Encodes DISCONNECT and AUTH for clients (5.0), the two packets that both sides send. Never writes half a packet.
//!
//! mqttbytes cannot encode them well. It has no AUTH. Its DISCONNECT omits the Property Length, sometimes together with
//! the reason code. That is legal, but clients derived from mqttbytes wait for the missing byte or fail, and never
//! learn the reason.

use super::encode::REASON_STRING;
use super::wire::{put_binary, put_varint, varint_len};
use crate::topic::MAX_TEXT;
use crate::{ReasonCode, Version};

const AUTHENTICATION_METHOD: u8 = 21;
const AUTHENTICATION_DATA: u8 = 22;
const SERVER_REFERENCE: u8 = 28;

/// An AUTH packet (5.0).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuthOut<'a> {
    /// Success, `ContinueAuthentication` or `ReAuthenticate`.
    pub reason: ReasonCode,
    /// Authentication Method, as in CONNECT [MQTT-4.12.0-5].
    pub method: &'a str,
    /// Authentication Data.
    pub data: Option<&'a [u8]>,
}

/// Appends AUTH (3.15). Writes nothing and returns `false` if the method or the data exceed 65,535 bytes, or the packet
/// exceeds `limit`, the client's Maximum Packet Size.
pub fn auth(out: &mut Vec<u8>, auth: &AuthOut<'_>, limit: Option<u32>) -> bool {
    if auth.method.len() > MAX_TEXT || auth.data.is_some_and(|data| data.len() > MAX_TEXT) {
        return false;
    }
    let properties = 3 + auth.method.len() + auth.data.map_or(0, |data| 3 + data.len());
    let remaining = 1 + varint_len(properties) + properties;
    if limit.is_some_and(|limit| 1 + varint_len(remaining) + remaining > limit as usize) {
        return false;
    }
    out.push(0xF0);
    put_varint(out, remaining);
    out.push(auth.reason as u8);
    put_varint(out, properties);
    out.push(AUTHENTICATION_METHOD);
    put_binary(out, auth.method.as_bytes());
    if let Some(data) = auth.data {
        out.push(AUTHENTICATION_DATA);
        put_binary(out, data);
    }
    true
}

/// Appends DISCONNECT (5.0). Omits the reason string if the packet would exceed `limit`, the client's Maximum Packet
/// Size [MQTT-3.14.2-3]. Codes that a server must not send become an unspecified error.
///
/// Writes nothing and returns `false` if the packet is still too long, and in 3.x, where a server has no DISCONNECT.
pub fn disconnect(
    out: &mut Vec<u8>,
    version: Version,
    reason: ReasonCode,
    reason_string: Option<&str>,
    limit: Option<u32>,
) -> bool {
    if version != Version::V5 || is_too_long("", limit) {
        return false;
    }
    let reason = if is_server_reason(reason) { reason } else { ReasonCode::UnspecifiedError };
    put_disconnect(out, reason, REASON_STRING, reason_string.filter(|text| fits(text, limit)));
    true
}

/// Appends DISCONNECT (5.0) for a client that must use another server (0x9C, 0x9D), with the Server Reference
/// (3.14.2.2.5), if any. Omits the reference if the packet would exceed the client's Maximum Packet Size
/// [MQTT-3.14.2-2].
pub fn redirect(out: &mut Vec<u8>, reason: ReasonCode, reference: Option<&str>, limit: Option<u32>) -> bool {
    if !reference.is_some_and(|text| fits(text, limit)) {
        return disconnect(out, Version::V5, reason, None, limit);
    }
    put_disconnect(out, reason, SERVER_REFERENCE, reference);
    true
}

/// Appends DISCONNECT with `text`, if any, as its only property.
fn put_disconnect(out: &mut Vec<u8>, reason: ReasonCode, property: u8, text: Option<&str>) {
    let properties = text.map_or(0, |text| 3 + text.len());
    out.push(0xE0);
    put_varint(out, 1 + varint_len(properties) + properties);
    out.push(reason as u8);
    put_varint(out, properties);
    if let Some(text) = text {
        out.push(property);
        put_binary(out, text.as_bytes());
    }
}

fn fits(text: &str, limit: Option<u32>) -> bool {
    !text.is_empty() && text.len() <= MAX_TEXT && !is_too_long(text, limit)
}

/// Whether a DISCONNECT with this text exceeds the limit. An empty text stands for no property.
fn is_too_long(text: &str, limit: Option<u32>) -> bool {
    let properties = if text.is_empty() { 0 } else { 3 + text.len() };
    let remaining = 1 + varint_len(properties) + properties;
    limit.is_some_and(|limit| 1 + varint_len(remaining) + remaining > limit as usize)
}

/// The codes that a server may send (table 3-10).
const fn is_server_reason(reason: ReasonCode) -> bool {
    matches!(reason as u8, 0x00 | 0x80..=0x83 | 0x87 | 0x89 | 0x8B | 0x8D..=0x90 | 0x93..=0xA2)
}

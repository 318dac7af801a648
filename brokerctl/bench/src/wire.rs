//! The client side of MQTT: encodes infrequent packets and frames received ones. The `mqtt` crate encodes PUBLISH.

use mqtt::Version;

pub(crate) const DISCONNECT: [u8; 2] = [0xe0, 0];
/// Session expiry of persistent 5.0 sessions in seconds: a week.
const SESSION_EXPIRY: u32 = 7 * 24 * 3600;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Connect<'a> {
    pub(crate) version: Version,
    pub(crate) id: &'a str,
    /// Clean Session or Clean Start.
    pub(crate) clean: bool,
    /// Whether the session outlives the connection. In 3.x, `clean` alone decides that.
    pub(crate) keep: bool,
    /// In seconds; 0 disables it.
    pub(crate) keep_alive: u16,
    pub(crate) login: Option<(&'a str, &'a [u8])>,
}

pub(crate) fn connect(out: &mut Vec<u8>, who: Connect<'_>) {
    let mut body = vec![];
    write_string(&mut body, b"MQTT");
    body.push(if who.version == Version::V5 { 5 } else { 4 });
    body.push(u8::from(who.clean) << 1 | if who.login.is_some() { 0xc0 } else { 0 });
    body.extend(who.keep_alive.to_be_bytes());
    if who.version == Version::V5 {
        if who.keep {
            body.extend([5, 0x11]);
            body.extend(SESSION_EXPIRY.to_be_bytes());
        } else {
            body.push(0);
        }
    }
    write_string(&mut body, who.id.as_bytes());
    if let Some((name, password)) = who.login {
        write_string(&mut body, name.as_bytes());
        write_string(&mut body, password);
    }
    write_packet(out, 0x10, &body);
}

pub(crate) fn subscribe(out: &mut Vec<u8>, version: Version, id: u16, filters: &[String], qos: u8) {
    let mut body = id.to_be_bytes().to_vec();
    if version == Version::V5 {
        body.push(0);
    }
    for filter in filters {
        write_string(&mut body, filter.as_bytes());
        body.push(qos);
    }
    write_packet(out, 0x82, &body);
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP, by its first byte.
pub(crate) fn ack(out: &mut Vec<u8>, first: u8, id: u16) {
    out.extend([first, 2]);
    out.extend(id.to_be_bytes());
}

fn write_packet(out: &mut Vec<u8>, first: u8, body: &[u8]) {
    out.push(first);
    let mut length = body.len();
    while length > 0x7f {
        out.push((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out.extend_from_slice(body);
}

fn write_string(out: &mut Vec<u8>, bytes: &[u8]) {
    // The command line limits the length of client ids, filters and passwords.
    let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    out.extend(length.to_be_bytes());
    out.extend_from_slice(&bytes[..usize::from(length)]);
}

/// Start and end of the first packet's body, or `None` if the packet is incomplete.
pub(crate) fn packet_body_range(bytes: &[u8]) -> Result<Option<(usize, usize)>, &'static str> {
    let Some((length, width)) = read_varint(bytes.get(1..).unwrap_or_default())? else {
        return Ok(None);
    };
    let (start, end) = (1 + width, 1 + width + length);
    Ok((bytes.len() >= end).then_some((start, end)))
}

/// A variable byte integer and its width, or `None` if it is incomplete.
fn read_varint(bytes: &[u8]) -> Result<Option<(usize, usize)>, &'static str> {
    let mut value = 0;
    for (index, shift) in [0, 7, 14, 21].into_iter().enumerate() {
        let Some(byte) = bytes.get(index) else {
            return Ok(None);
        };
        value |= usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(Some((value, index + 1)));
        }
    }
    Err("a length of more than four bytes")
}

fn read_u16(bytes: &[u8]) -> Option<u16> {
    bytes.first_chunk().copied().map(u16::from_be_bytes)
}

fn skip_properties(bytes: &[u8], version: Version) -> Option<&[u8]> {
    let (length, width) = if version == Version::V5 { read_varint(bytes).ok()?? } else { (0, 0) };
    bytes.get(width + length..)
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Packet<'a> {
    pub(crate) first: u8,
    pub(crate) body: &'a [u8],
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Publish<'a> {
    pub(crate) qos: u8,
    /// 0 at QoS 0.
    pub(crate) id: u16,
    pub(crate) payload: &'a [u8],
}

impl Publish<'_> {
    pub(crate) fn acknowledge(self, out: &mut Vec<u8>) {
        if let Some(kind) = self.ack_kind() {
            ack(out, kind, self.id);
        }
    }

    /// The first byte of its PUBACK or PUBREC.
    pub(crate) const fn ack_kind(self) -> Option<u8> {
        match self.qos {
            0 => None,
            1 => Some(0x40),
            _ => Some(0x50),
        }
    }
}

impl<'a> Packet<'a> {
    pub(crate) const fn kind(self) -> u8 {
        self.first >> 4
    }

    pub(crate) fn id(self) -> Option<u16> {
        read_u16(self.body)
    }

    /// The reason code of CONNACK or of an acknowledgement. Success if it is absent.
    pub(crate) fn reason(self) -> u8 {
        let at = if self.kind() == 2 { 1 } else { 2 };
        self.body.get(at).copied().unwrap_or(0)
    }

    /// Session Present of a CONNACK.
    pub(crate) fn has_session(self) -> bool {
        self.body.first() == Some(&1)
    }

    pub(crate) fn publish(self, version: Version) -> Option<Publish<'a>> {
        let qos = self.first >> 1 & 3;
        let topic = usize::from(self.id()?);
        let mut rest = self.body.get(2 + topic..)?;
        let mut id = 0;
        if qos > 0 {
            id = read_u16(rest)?;
            rest = rest.get(2..)?;
        }
        Some(Publish { qos, id, payload: skip_properties(rest, version)? })
    }

    /// Answers a PUBLISH or a PUBREL, and ignores other packets.
    pub(crate) fn acknowledge(self, version: Version, out: &mut Vec<u8>) {
        match (self.kind(), self.publish(version)) {
            (3, Some(publish)) => publish.acknowledge(out),
            (6, _) => ack(out, 0x70, self.id().unwrap_or(0)),
            _ => {}
        }
    }

    pub(crate) fn receive_maximum(self, version: Version) -> u16 {
        let section = self.body.get(2..).filter(|_| version == Version::V5);
        section.and_then(receive_maximum).unwrap_or(u16::MAX)
    }

    pub(crate) fn refused_count(self, version: Version) -> Option<usize> {
        let codes = skip_properties(self.body.get(2..)?, version)?;
        Some(codes.iter().filter(|code| **code >= 0x80).count())
    }
}

/// Searches the properties of a CONNACK (3.2.2.3).
fn receive_maximum(section: &[u8]) -> Option<u16> {
    let (length, width) = read_varint(section).ok()??;
    let mut rest = section.get(width..width + length)?;
    loop {
        let (id, value) = rest.split_first()?;
        let skip = match id {
            0x21 => return read_u16(value),
            0x24 | 0x25 | 0x28..=0x2a => 1,
            0x13 | 0x22 => 2,
            0x11 | 0x27 => 4,
            0x26 => {
                let name = 2 + usize::from(read_u16(value)?);
                name + 2 + usize::from(read_u16(value.get(name..)?)?)
            }
            _ => 2 + usize::from(read_u16(value)?),
        };
        rest = value.get(skip..)?;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn receive_maximum_is_found_behind_other_properties() {
        let body = [0, 0, 12, 0x24, 1, 0x12, 0, 2, b'a', b'b', 0x22, 0, 9, 0x21, 1, 0];
        let body = [&body[..2], &[13], &body[3..]].concat();
        let connack = Packet { first: 0x20, body: &body };
        assert_eq!(connack.receive_maximum(Version::V5), 256);
        assert_eq!(connack.receive_maximum(Version::V311), u16::MAX);
    }

    #[test]
    fn v5_payload_excludes_properties() {
        let packet = Packet { first: 0x32, body: &[0, 1, b't', 0, 7, 2, 0x01, 1, b'x', b'y'] };
        let publish = packet.publish(Version::V5).unwrap();
        assert_eq!((publish.qos, publish.id, publish.payload), (1, 7, &b"xy"[..]));
    }

    #[test]
    fn frame_waits_for_complete_packet() {
        assert_eq!(packet_body_range(&[0xd0, 0]), Ok(Some((2, 2))));
        assert_eq!(packet_body_range(&[0x30, 0x80]), Ok(None));
        assert_eq!(packet_body_range(&[0x30, 3, 0, 1]), Ok(None));
        assert!(packet_body_range(&[0x30, 0xff, 0xff, 0xff, 0xff, 1]).is_err());
    }

    #[test]
    fn broker_decodes_connect() {
        let limits = mqtt::codec::Limits {
            max_packet_size: 1024,
            max_topic_len: 100,
            max_filter_len: 100,
            max_topic_levels: 10,
            max_user_properties: 1,
        };
        for version in [Version::V311, Version::V5] {
            let mut out = vec![];
            let login = Some(("user", &b"secret"[..]));
            connect(&mut out, Connect { version, id: "me", clean: false, keep: true, keep_alive: 600, login });
            assert!(mqtt::codec::decode_connect(&out, &limits).is_ok(), "{version:?}: {out:02x?}");
        }
    }
}

//! Decodes the packets that a broker sends. Anything that a server must not send is an error, and fails the test.

use crate::codes;
use crate::packet::Version;

/// A packet from a server. Acknowledgements contain their packet id and reason codes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    Connack(Connack),
    Publish(Publish),
    Puback(u16, u8),
    Pubrec(u16, u8),
    Pubrel(u16, u8),
    Pubcomp(u16, u8),
    Suback(u16, Vec<u8>),
    /// Without codes in 3.x.
    Unsuback(u16, Vec<u8>),
    Pingresp,
    Disconnect(u8),
    Auth(u8, Properties),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connack {
    pub session_present: bool,
    /// The return code of 3.x, or the reason code of 5.0.
    pub code: u8,
    pub properties: Properties,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publish {
    pub dup: bool,
    pub qos: u8,
    pub retain: bool,
    pub topic: String,
    /// 0 at QoS 0.
    pub id: u16,
    pub payload: Vec<u8>,
    pub properties: Properties,
}

impl Publish {
    #[must_use]
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.payload).expect("a payload of UTF-8")
    }
}

/// MQTT 5 properties, in wire order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties(pub Vec<(u8, Value)>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Number(u32),
    Bytes(Vec<u8>),
    Pair(String, String),
}

impl Properties {
    #[must_use]
    pub fn get(&self, id: u8) -> Option<&Value> {
        self.0.iter().find(|(found, _)| *found == id).map(|(_, value)| value)
    }

    #[must_use]
    pub fn number(&self, id: u8) -> Option<u32> {
        match self.get(id)? {
            Value::Number(number) => Some(*number),
            _ => None,
        }
    }

    #[must_use]
    pub fn text(&self, id: u8) -> Option<&str> {
        match self.get(id)? {
            Value::Bytes(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }
}

/// The packet at the start of `bytes` and its length, or `None` if it is incomplete.
pub fn packet(bytes: &[u8], version: Version) -> Result<Option<(Packet, usize)>, String> {
    Ok(packet_with_reason(bytes, version)?.map(|(packet, length, _)| (packet, length)))
}

/// Like [`packet`], with the packet's Reason String, or else its Server Reference.
pub fn packet_with_reason(bytes: &[u8], version: Version) -> Result<Option<(Packet, usize, Option<String>)>, String> {
    let Some(&first) = bytes.first() else { return Ok(None) };
    let mut cursor = Cursor { bytes, pos: 1, reason: None };
    let Some(length) = cursor.varint()? else {
        return Ok(None);
    };
    let end = cursor.pos + length;
    if bytes.len() < end {
        return Ok(None);
    }
    let mut body = Cursor { bytes: &bytes[cursor.pos..end], pos: 0, reason: None };
    let packet = body.packet(first, version).map_err(|why| format!("{why} in {:02x?}", &bytes[..end.min(200)]))?;
    if body.pos != body.bytes.len() {
        return Err(format!("bytes after the end of {packet:?}"));
    }
    codes::check(&packet, version)?;
    Ok(Some((packet, end, body.reason)))
}

struct Cursor<'a> {
    bytes: &'a [u8],
    pos: usize,
    /// The Reason String found so far, or else the Server Reference.
    reason: Option<String>,
}

impl<'a> Cursor<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], String> {
        let taken = self.bytes.get(self.pos..self.pos + count).ok_or("a packet that ends too early")?;
        self.pos += count;
        Ok(taken)
    }

    fn byte(&mut self) -> Result<u8, String> {
        Ok(self.take(1)?[0])
    }

    fn read_u16(&mut self) -> Result<u16, String> {
        let taken = self.take(2)?;
        Ok(u16::from_be_bytes([taken[0], taken[1]]))
    }

    fn read_u32(&mut self) -> Result<u32, String> {
        Ok(u32::from(self.read_u16()?) << 16 | u32::from(self.read_u16()?))
    }

    fn binary(&mut self) -> Result<Vec<u8>, String> {
        let length = self.read_u16()?;
        Ok(self.take(length.into())?.to_vec())
    }

    fn text(&mut self) -> Result<String, String> {
        String::from_utf8(self.binary()?).map_err(|_| "a string that is not UTF-8".to_owned())
    }

    fn rest(&mut self) -> Vec<u8> {
        let rest = self.bytes[self.pos..].to_vec();
        self.pos = self.bytes.len();
        rest
    }

    fn is_at_end(&self) -> bool {
        self.pos == self.bytes.len()
    }

    fn varint(&mut self) -> Result<Option<usize>, String> {
        let mut value = 0;
        for shift in [0, 7, 14, 21] {
            let Some(&byte) = self.bytes.get(self.pos) else {
                return Ok(None);
            };
            self.pos += 1;
            value |= usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(Some(value));
            }
        }
        Err("a variable byte integer of more than four bytes".to_owned())
    }

    fn packet(&mut self, first: u8, version: Version) -> Result<Packet, String> {
        let expected_flags = if first >> 4 == 6 { 2 } else { 0 };
        if first >> 4 != 3 && first & 0x0f != expected_flags {
            return Err(format!("wrong flags in {first:#04x}"));
        }
        match first >> 4 {
            2 => self.connack(version),
            3 => self.publish(first, version),
            4 => self.acknowledgement(version).map(|(id, code)| Packet::Puback(id, code)),
            5 => self.acknowledgement(version).map(|(id, code)| Packet::Pubrec(id, code)),
            6 => self.acknowledgement(version).map(|(id, code)| Packet::Pubrel(id, code)),
            7 => self.acknowledgement(version).map(|(id, code)| Packet::Pubcomp(id, code)),
            9 => self.id_and_reason_codes(version).map(|(id, codes)| Packet::Suback(id, codes)),
            11 => self.id_and_reason_codes(version).map(|(id, codes)| Packet::Unsuback(id, codes)),
            13 => Ok(Packet::Pingresp),
            14 if version.has_properties() => self.disconnect(),
            15 if version.has_properties() => Ok(Packet::Auth(self.byte()?, self.properties()?)),
            _ => Err(format!("a packet no server sends: {first:#04x}")),
        }
    }

    fn connack(&mut self, version: Version) -> Result<Packet, String> {
        let flags = self.byte()?;
        if flags > 1 {
            return Err(format!("CONNACK flags {flags:#04x}"));
        }
        let code = self.byte()?;
        // A server that refuses a protocol level may answer in the format of 3.x.
        let has_properties = version.has_properties() && !self.is_at_end();
        if version.has_properties() && !has_properties && code == 0 {
            return Err("CONNACK of 5.0 without a property length".to_owned());
        }
        let properties = if has_properties { self.properties()? } else { Properties::default() };
        Ok(Packet::Connack(Connack { session_present: flags == 1, code, properties }))
    }

    fn publish(&mut self, first: u8, version: Version) -> Result<Packet, String> {
        let qos = first >> 1 & 3;
        let topic = self.text()?;
        let id = if qos > 0 { self.read_u16()? } else { 0 };
        if qos == 3 || (qos > 0 && id == 0) || (qos == 0 && first & 8 != 0) {
            return Err(format!("PUBLISH with QoS {qos}, id {id}, first byte {first:#04x}"));
        }
        let properties = if version.has_properties() { self.properties()? } else { Properties::default() };
        let payload = self.rest();
        let (dup, retain) = (first & 8 != 0, first & 1 != 0);
        Ok(Packet::Publish(Publish { dup, qos, retain, topic, id, payload, properties }))
    }

    fn acknowledgement(&mut self, version: Version) -> Result<(u16, u8), String> {
        let id = self.read_u16()?;
        if self.is_at_end() {
            return Ok((id, 0));
        }
        if !version.has_properties() {
            return Err("an acknowledgement of 3.x of more than two bytes".to_owned());
        }
        let code = self.byte()?;
        if !self.is_at_end() {
            self.reason_properties()?;
        }
        Ok((id, code))
    }

    fn id_and_reason_codes(&mut self, version: Version) -> Result<(u16, Vec<u8>), String> {
        let id = self.read_u16()?;
        if version.has_properties() {
            self.reason_properties()?;
        }
        Ok((id, self.rest()))
    }

    fn disconnect(&mut self) -> Result<Packet, String> {
        if self.is_at_end() {
            return Ok(Packet::Disconnect(0));
        }
        let code = self.byte()?;
        if !self.is_at_end() {
            self.reason_properties()?;
        }
        Ok(Packet::Disconnect(code))
    }

    /// An acknowledgement or a DISCONNECT may contain only Reason String, Server Reference and User Property.
    fn reason_properties(&mut self) -> Result<(), String> {
        let properties = self.properties()?;
        let stray = properties.0.iter().find(|(id, _)| ![0x1c, 0x1f, 0x26].contains(id));
        stray.map_or(Ok(()), |stray| Err(format!("property {stray:02x?}")))
    }

    fn properties(&mut self) -> Result<Properties, String> {
        let length = self.varint()?.ok_or("a property length that is cut off")?;
        let mut section = Cursor { bytes: self.take(length)?, pos: 0, reason: None };
        let mut properties = vec![];
        while !section.is_at_end() {
            let id = section.byte()?;
            properties.push((id, section.value(id)?));
        }
        let properties = Properties(properties);
        self.reason = properties.text(0x1f).or(properties.text(0x1c)).map(str::to_owned);
        Ok(properties)
    }

    fn value(&mut self, id: u8) -> Result<Value, String> {
        Ok(match id {
            0x01 | 0x17 | 0x19 | 0x24 | 0x25 | 0x28..=0x2a => Value::Number(self.byte()?.into()),
            0x13 | 0x21..=0x23 => Value::Number(self.read_u16()?.into()),
            0x02 | 0x11 | 0x18 | 0x27 => Value::Number(self.read_u32()?),
            0x0b => Value::Number(self.varint()?.ok_or("a cut off identifier")? as u32),
            0x03 | 0x08 | 0x09 | 0x12 | 0x15 | 0x16 | 0x1a | 0x1c | 0x1f => Value::Bytes(self.binary()?),
            0x26 => Value::Pair(self.text()?, self.text()?),
            _ => return Err(format!("property {id:#04x}")),
        })
    }
}

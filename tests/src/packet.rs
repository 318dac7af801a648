//! Encodes MQTT packets, valid or deliberately invalid. Shares no code with the broker's codec.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    V31,
    V311,
    V5,
}

impl Version {
    #[must_use]
    pub const fn has_properties(self) -> bool {
        matches!(self, Self::V5)
    }
}

#[derive(Clone, Debug)]
pub struct Connect {
    pub version: Version,
    pub client_id: String,
    /// Clean Session or Clean Start.
    pub clean: bool,
    /// In seconds.
    pub keep_alive: u16,
    pub will: Option<Will>,
    pub username: Option<String>,
    pub password: Option<Vec<u8>>,
    /// Encoded properties of 5.0, without their length.
    pub properties: Vec<u8>,
}

#[derive(Clone, Debug)]
pub struct Will {
    pub topic: String,
    pub payload: Vec<u8>,
    pub qos: u8,
    pub retain: bool,
    /// Encoded properties of 5.0, without their length.
    pub properties: Vec<u8>,
}

impl Will {
    /// QoS 1, not retained.
    #[must_use]
    pub fn new(topic: &str, payload: &str) -> Self {
        Self { topic: topic.into(), payload: payload.into(), qos: 1, retain: false, properties: vec![] }
    }
}

impl Connect {
    /// A clean connection without keep alive.
    #[must_use]
    pub fn new(version: Version, client_id: &str) -> Self {
        Self {
            version,
            client_id: client_id.into(),
            clean: true,
            keep_alive: 0,
            will: None,
            username: None,
            password: None,
            properties: vec![],
        }
    }

    #[must_use]
    pub fn v311(client_id: &str) -> Self {
        Self::new(Version::V311, client_id)
    }

    #[must_use]
    pub fn v5(client_id: &str) -> Self {
        Self::new(Version::V5, client_id)
    }

    /// Resumes an existing session, and keeps it: in 3.x with Clean Session 0, in 5.0 for an hour.
    #[must_use]
    pub fn persistent(mut self) -> Self {
        self.clean = false;
        if self.version.has_properties() {
            self.properties.extend(property_u32(0x11, 3600));
        }
        self
    }

    #[must_use]
    pub fn will(mut self, will: Will) -> Self {
        self.will = Some(will);
        self
    }

    #[must_use]
    pub fn login(mut self, name: &str, password: &str) -> Self {
        self.username = Some(name.into());
        self.password = Some(password.into());
        self
    }

    #[must_use]
    pub const fn keep_alive(mut self, seconds: u16) -> Self {
        self.keep_alive = seconds;
        self
    }

    #[must_use]
    pub fn property(mut self, encoded: Vec<u8>) -> Self {
        self.properties.extend(encoded);
        self
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (name, level) = match self.version {
            Version::V31 => ("MQIsdp", 3),
            Version::V311 => ("MQTT", 4),
            Version::V5 => ("MQTT", 5),
        };
        let mut body = string(name);
        body.extend([level, self.flags()]);
        body.extend(self.keep_alive.to_be_bytes());
        if self.version.has_properties() {
            body.extend(length_prefixed(&self.properties));
        }
        body.extend(string(&self.client_id));
        if let Some(will) = &self.will {
            if self.version.has_properties() {
                body.extend(length_prefixed(&will.properties));
            }
            body.extend(string(&will.topic));
            body.extend(binary(&will.payload));
        }
        body.extend(self.username.iter().flat_map(|name| string(name)));
        body.extend(self.password.iter().flat_map(|password| binary(password)));
        frame(0x10, &body)
    }

    fn flags(&self) -> u8 {
        let will = self.will.as_ref().map_or(0, |will| 0x04 | will.qos << 3 | u8::from(will.retain) << 5);
        let name = u8::from(self.username.is_some()) << 7;
        let password = u8::from(self.password.is_some()) << 6;
        will | name | password | u8::from(self.clean) << 1
    }
}

#[derive(Clone, Debug)]
pub struct PublishOut<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    pub qos: u8,
    /// The packet id, written only at QoS 1 and 2.
    pub id: u16,
    pub retain: bool,
    pub dup: bool,
    /// Encoded properties of 5.0, without their length.
    pub properties: Vec<u8>,
}

impl<'a> PublishOut<'a> {
    /// A PUBLISH without the retain and DUP flags.
    #[must_use]
    pub const fn new(topic: &'a str, payload: &'a [u8], qos: u8, id: u16) -> Self {
        Self { topic, payload, qos, id, retain: false, dup: false, properties: vec![] }
    }

    #[must_use]
    pub const fn retained(mut self) -> Self {
        self.retain = true;
        self
    }

    #[must_use]
    pub const fn duplicate(mut self) -> Self {
        self.dup = true;
        self
    }

    #[must_use]
    pub fn encode(&self, version: Version) -> Vec<u8> {
        let mut body = string(self.topic);
        if self.qos > 0 {
            body.extend(self.id.to_be_bytes());
        }
        if version.has_properties() {
            body.extend(length_prefixed(&self.properties));
        }
        body.extend_from_slice(self.payload);
        frame(0x30 | u8::from(self.dup) << 3 | self.qos << 1 | u8::from(self.retain), &body)
    }
}

/// SUBSCRIBE with one byte of options for each filter.
#[must_use]
pub fn subscribe(version: Version, id: u16, filters: &[(&str, u8)]) -> Vec<u8> {
    let mut body = id.to_be_bytes().to_vec();
    body.extend(version.has_properties().then_some(0));
    for (filter, options) in filters {
        body.extend(string(filter));
        body.push(*options);
    }
    frame(0x82, &body)
}

#[must_use]
pub fn unsubscribe(version: Version, id: u16, filters: &[&str]) -> Vec<u8> {
    let mut body = id.to_be_bytes().to_vec();
    body.extend(version.has_properties().then_some(0));
    body.extend(filters.iter().flat_map(|filter| string(filter)));
    frame(0xa2, &body)
}

/// A successful PUBACK (0x40), PUBREC (0x50), PUBREL (0x62) or PUBCOMP (0x70).
#[must_use]
pub fn acknowledge(first: u8, id: u16) -> Vec<u8> {
    frame(first, &id.to_be_bytes())
}

/// AUTH (5.0) with this reason code, method and data. Omits empty data.
#[must_use]
pub fn auth(code: u8, method: &str, data: &[u8]) -> Vec<u8> {
    frame(0xf0, &[vec![code], length_prefixed(&auth_properties(method, data))].concat())
}

/// The properties Authentication Method and Authentication Data. Omits empty data.
#[must_use]
pub fn auth_properties(method: &str, data: &[u8]) -> Vec<u8> {
    let mut properties = property_text(0x15, method);
    if !data.is_empty() {
        properties.extend([&[0x16][..], &binary(data)].concat());
    }
    properties
}

pub const PINGREQ: &[u8] = &[0xc0, 0];
pub const DISCONNECT: &[u8] = &[0xe0, 0];

#[must_use]
pub fn frame(first: u8, body: &[u8]) -> Vec<u8> {
    let mut packet = vec![first];
    packet.extend(length_prefixed(body));
    packet
}

/// Prefixes the bytes with their length, as a variable byte integer.
#[must_use]
pub fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    let mut out = varint(bytes.len());
    out.extend_from_slice(bytes);
    out
}

#[must_use]
pub fn varint(mut value: usize) -> Vec<u8> {
    let mut out = vec![];
    loop {
        let low = (value & 0x7f) as u8;
        value >>= 7;
        if value == 0 {
            out.push(low);
            return out;
        }
        out.push(low | 0x80);
    }
}

#[must_use]
pub fn string(text: &str) -> Vec<u8> {
    binary(text.as_bytes())
}

#[must_use]
pub fn binary(bytes: &[u8]) -> Vec<u8> {
    let length = u16::try_from(bytes.len()).expect("at most 65535 bytes");
    [&length.to_be_bytes(), bytes].concat()
}

#[must_use]
pub fn property_byte(id: u8, value: u8) -> Vec<u8> {
    vec![id, value]
}

#[must_use]
pub fn property_u16(id: u8, value: u16) -> Vec<u8> {
    [&[id][..], &value.to_be_bytes()].concat()
}

#[must_use]
pub fn property_u32(id: u8, value: u32) -> Vec<u8> {
    [&[id][..], &value.to_be_bytes()].concat()
}

#[must_use]
pub fn property_text(id: u8, value: &str) -> Vec<u8> {
    [&[id][..], &string(value)].concat()
}

#[must_use]
pub fn user_property(name: &str, value: &str) -> Vec<u8> {
    [&[0x26][..], &string(name), &string(value)].concat()
}

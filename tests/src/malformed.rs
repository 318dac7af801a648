//! Packets that a broker must refuse, with the expected reason codes. Tests the codec's validation from outside.

use crate::packet::{
    self, Connect, Version, acknowledge, binary, frame, length_prefixed, property_byte, property_text, property_u16,
    property_u32, string, user_property,
};

#[derive(Clone, Debug)]
pub struct Case {
    pub name: String,
    pub version: Version,
    pub bytes: Vec<u8>,
    /// Valid reason codes. If empty, the connection closes without one.
    pub reasons: Vec<u8>,
}

const MALFORMED: u8 = 0x81;
const PROTOCOL_ERROR: u8 = 0x82;
/// Either code is accepted where the specification and some servers disagree. Both close the connection.
const MALFORMED_OR_PROTOCOL_ERROR: &[u8] = &[MALFORMED, PROTOCOL_ERROR];

#[derive(Debug)]
struct Cases {
    version: Version,
    cases: Vec<Case>,
}

impl Cases {
    const fn new(version: Version) -> Self {
        Self { version, cases: vec![] }
    }

    /// Adds a case. Versions before 5.0 close without a reason code.
    fn add(&mut self, what: &str, bytes: Vec<u8>, reasons: &[u8]) {
        let reasons = if self.version.has_properties() { reasons.to_vec() } else { vec![] };
        self.cases.push(Case { name: format!("{:?}: {what}", self.version), version: self.version, bytes, reasons });
    }

    /// Adds a case that must be refused with exactly this CONNACK code in any version.
    fn add_refusal(&mut self, what: &str, bytes: Vec<u8>, code: u8) {
        let name = format!("{:?}: {what}", self.version);
        self.cases.push(Case { name, version: self.version, bytes, reasons: vec![code] });
    }

    /// A body with empty properties after `before`, if the version has properties.
    fn body(&self, before: &[u8], after: &[u8]) -> Vec<u8> {
        let properties: &[u8] = if self.version.has_properties() { &[0] } else { &[] };
        [before, properties, after].concat()
    }
}

#[must_use]
pub fn cases_after_connect() -> Vec<Case> {
    let mut cases = vec![];
    for version in [Version::V311, Version::V5] {
        let mut table = Cases::new(version);
        add_header_cases(&mut table);
        add_publish_cases(&mut table);
        add_ack_cases(&mut table);
        add_subscribe_cases(&mut table);
        add_utf8_cases(&mut table);
        if version.has_properties() {
            add_publish_property_cases(&mut table);
            add_other_property_cases(&mut table);
            add_reason_code_cases(&mut table);
        }
        cases.extend(table.cases);
    }
    cases
}

fn add_header_cases(table: &mut Cases) {
    table.add("type 0", vec![0x00, 0], MALFORMED_OR_PROTOCOL_ERROR);
    let auth = if table.version.has_properties() { MALFORMED_OR_PROTOCOL_ERROR } else { &[] };
    table.add("AUTH without a method agreed", vec![0xf0, 0], auth);
    for (what, first) in [("CONNACK", 0x20), ("SUBACK", 0x90), ("UNSUBACK", 0xb0), ("PINGRESP", 0xd0)] {
        let body: &[u8] = if first == 0xd0 { &[] } else { &[0, 1, 0] };
        table.add(&format!("{what} from a client"), frame(first, body), MALFORMED_OR_PROTOCOL_ERROR);
    }
    table.add("PINGREQ with flags", vec![0xc1, 0], MALFORMED_OR_PROTOCOL_ERROR);
    table.add("PINGREQ with a body", vec![0xc0, 1, 0], MALFORMED_OR_PROTOCOL_ERROR);
    table.add("DISCONNECT with flags", vec![0xe1, 0], MALFORMED_OR_PROTOCOL_ERROR);
    table.add(
        "a remaining length of five bytes",
        vec![0x30, 0xff, 0xff, 0xff, 0xff, 0x01],
        MALFORMED_OR_PROTOCOL_ERROR,
    );
    let id_only = table.body(&[0, 1], &[]);
    table.add(
        "SUBSCRIBE with flags 0",
        frame(0x80, &[&id_only[..], &string("a"), &[0]].concat()),
        MALFORMED_OR_PROTOCOL_ERROR,
    );
    table.add(
        "UNSUBSCRIBE with flags 0",
        frame(0xa0, &[&id_only[..], &string("a")].concat()),
        MALFORMED_OR_PROTOCOL_ERROR,
    );
    table.add("PUBREL with flags 0", acknowledge(0x60, 1), MALFORMED_OR_PROTOCOL_ERROR);
    for first in [0x41, 0x51, 0x71] {
        table.add(
            &format!("acknowledgement {first:#04x} with flags"),
            acknowledge(first, 1),
            MALFORMED_OR_PROTOCOL_ERROR,
        );
    }
    if table.version.has_properties() {
        table.add("a remaining length longer than needed", vec![0xc0, 0x80, 0x00], MALFORMED_OR_PROTOCOL_ERROR);
    } else {
        table.add("DISCONNECT of 3.1.1 with a body", vec![0xe0, 1, 0], &[]);
    }
}

fn add_publish_cases(table: &mut Cases) {
    let body = |topic: &str, id: &[u8]| table.body(&[&string(topic)[..], id].concat(), b"x");
    let name: &[u8] = &[0x90, MALFORMED, PROTOCOL_ERROR];
    let cases = [
        ("PUBLISH at QoS 3", frame(0x36, &body("a", &[0, 1])), MALFORMED_OR_PROTOCOL_ERROR),
        ("PUBLISH with DUP at QoS 0", frame(0x38, &body("a", &[])), MALFORMED_OR_PROTOCOL_ERROR),
        ("PUBLISH at QoS 1 with packet id 0", frame(0x32, &body("a", &[0, 0])), MALFORMED_OR_PROTOCOL_ERROR),
        ("PUBLISH at QoS 2 with packet id 0", frame(0x34, &body("a", &[0, 0])), MALFORMED_OR_PROTOCOL_ERROR),
        ("PUBLISH without its packet id", frame(0x32, &string("a")), MALFORMED_OR_PROTOCOL_ERROR),
        ("PUBLISH with an empty topic", frame(0x30, &body("", &[])), MALFORMED_OR_PROTOCOL_ERROR),
        ("PUBLISH to `a/+`", frame(0x30, &body("a/+", &[])), name),
        ("PUBLISH to `#`", frame(0x30, &body("#", &[])), name),
        ("PUBLISH to `a#b`", frame(0x30, &body("a#b", &[])), name),
        ("PUBLISH whose topic runs past the end", frame(0x30, &[0, 9, b'a']), MALFORMED_OR_PROTOCOL_ERROR),
        ("PUBLISH without a body", frame(0x30, &[]), MALFORMED_OR_PROTOCOL_ERROR),
    ];
    for (what, bytes, reasons) in cases {
        table.add(what, bytes, reasons);
    }
}

fn add_ack_cases(table: &mut Cases) {
    for (name, first) in [("PUBACK", 0x40), ("PUBREC", 0x50), ("PUBREL", 0x62), ("PUBCOMP", 0x70)] {
        table.add(&format!("{name} with packet id 0"), acknowledge(first, 0), MALFORMED_OR_PROTOCOL_ERROR);
        table.add(&format!("{name} of one byte"), frame(first, &[1]), MALFORMED_OR_PROTOCOL_ERROR);
        table.add(&format!("{name} without a body"), frame(first, &[]), MALFORMED_OR_PROTOCOL_ERROR);
        let trailing: &[u8] = if table.version.has_properties() { &[0, 1, 0, 0, 7] } else { &[0, 1, 0] };
        table.add(&format!("{name} with bytes after its end"), frame(first, trailing), MALFORMED_OR_PROTOCOL_ERROR);
    }
}

fn add_subscribe_cases(table: &mut Cases) {
    let with_id = |id: u8, after: &[u8]| table.body(&[0, id], after);
    let one = |filter: &str, options: u8| frame(0x82, &with_id(1, &[&string(filter)[..], &[options]].concat()));
    let mut cases = vec![
        (
            "SUBSCRIBE with packet id 0".to_owned(),
            frame(0x82, &with_id(0, &[0, 1, b'a', 0])),
            MALFORMED_OR_PROTOCOL_ERROR,
        ),
        ("SUBSCRIBE without a filter".to_owned(), frame(0x82, &with_id(1, &[])), MALFORMED_OR_PROTOCOL_ERROR),
        (
            "SUBSCRIBE without its options".to_owned(),
            frame(0x82, &with_id(1, &string("a"))),
            MALFORMED_OR_PROTOCOL_ERROR,
        ),
        ("SUBSCRIBE at QoS 3".to_owned(), one("a", 3), MALFORMED_OR_PROTOCOL_ERROR),
        ("SUBSCRIBE with reserved option bits".to_owned(), one("a", 0xc0), MALFORMED_OR_PROTOCOL_ERROR),
        (
            "UNSUBSCRIBE with packet id 0".to_owned(),
            frame(0xa2, &with_id(0, &string("a"))),
            MALFORMED_OR_PROTOCOL_ERROR,
        ),
        ("UNSUBSCRIBE without a filter".to_owned(), frame(0xa2, &with_id(1, &[])), MALFORMED_OR_PROTOCOL_ERROR),
        (
            "UNSUBSCRIBE with bytes after its end".to_owned(),
            frame(0xa2, &with_id(1, &[0, 1, b'a', 9])),
            MALFORMED_OR_PROTOCOL_ERROR,
        ),
    ];
    let filter_reasons: &[u8] = &[0x8f, MALFORMED, PROTOCOL_ERROR];
    for filter in ["", "a/#/b", "a#", "a+/b", "#/a", "+a"] {
        cases.push((format!("SUBSCRIBE to `{filter}`"), one(filter, 0), filter_reasons));
        let bytes = frame(0xa2, &with_id(1, &string(filter)));
        cases.push((format!("UNSUBSCRIBE from `{filter}`"), bytes, filter_reasons));
    }
    if table.version.has_properties() {
        cases.push(("SUBSCRIBE with retain handling 3".to_owned(), one("a", 0x30), MALFORMED_OR_PROTOCOL_ERROR));
        cases.push((
            "SUBSCRIBE with No Local to a shared filter".to_owned(),
            one("$share/g/a", 4),
            MALFORMED_OR_PROTOCOL_ERROR,
        ));
        for filter in ["$share//x", "$share/g/", "$share/g+/x", "$share/g"] {
            cases.push((format!("SUBSCRIBE to `{filter}`"), one(filter, 0), filter_reasons));
        }
    } else {
        cases.push(("SUBSCRIBE of 3.1.1 with options of 5.0".to_owned(), one("a", 0x10), MALFORMED_OR_PROTOCOL_ERROR));
    }
    for (what, bytes, reasons) in cases {
        table.add(&what, bytes, reasons);
    }
}

fn add_utf8_cases(table: &mut Cases) {
    let bad: [(&str, &[u8]); 5] = [
        ("U+0000", b"a\0b"),
        ("a surrogate", b"\xed\xa0\x80"),
        ("a byte that is no UTF-8", b"\xff"),
        ("an overlong form", b"\xc0\x80"),
        ("a sequence that is cut off", b"a\xe2\x82"),
    ];
    for (name, bytes) in bad {
        let topic = binary(bytes);
        let name_reasons: &[u8] = &[MALFORMED, PROTOCOL_ERROR, 0x90];
        let filter_reasons: &[u8] = &[MALFORMED, PROTOCOL_ERROR, 0x8f];
        table.add(&format!("PUBLISH to a topic with {name}"), frame(0x30, &table.body(&topic, b"x")), name_reasons);
        let body = table.body(&[0, 1], &[&topic[..], &[0]].concat());
        table.add(&format!("SUBSCRIBE to a filter with {name}"), frame(0x82, &body), filter_reasons);
    }
}

fn add_publish_property_cases(table: &mut Cases) {
    let publish = |properties: &[u8]| frame(0x30, &[&string("a")[..], &length_prefixed(properties), b"x"].concat());
    let twice = |property: Vec<u8>| publish(&property.repeat(2));
    let cases: Vec<(&str, Vec<u8>, &[u8])> = vec![
        ("payload format 2", publish(&property_byte(0x01, 2)), MALFORMED_OR_PROTOCOL_ERROR),
        ("payload format twice", twice(property_byte(0x01, 1)), MALFORMED_OR_PROTOCOL_ERROR),
        ("message expiry twice", twice(property_u32(0x02, 9)), MALFORMED_OR_PROTOCOL_ERROR),
        ("content type twice", twice(property_text(0x03, "t")), MALFORMED_OR_PROTOCOL_ERROR),
        ("response topic twice", twice(property_text(0x08, "t")), MALFORMED_OR_PROTOCOL_ERROR),
        ("correlation data twice", twice(property_text(0x09, "t")), MALFORMED_OR_PROTOCOL_ERROR),
        ("topic alias twice", twice(property_u16(0x23, 1)), MALFORMED_OR_PROTOCOL_ERROR),
        ("topic alias 0", publish(&property_u16(0x23, 0)), &[0x94, PROTOCOL_ERROR]),
        ("topic alias above the maximum", publish(&property_u16(0x23, u16::MAX)), &[0x94]),
        ("response topic with a wildcard", publish(&property_text(0x08, "a/+")), &[PROTOCOL_ERROR, MALFORMED, 0x90]),
        ("a subscription identifier from a client", publish(&[0x0b, 1]), MALFORMED_OR_PROTOCOL_ERROR),
        ("a property of CONNECT", publish(&property_u32(0x11, 1)), MALFORMED_OR_PROTOCOL_ERROR),
        ("an unknown property", publish(&[0x7f, 1]), MALFORMED_OR_PROTOCOL_ERROR),
        ("a property cut off by its section", publish(&[0x02, 0, 0]), MALFORMED_OR_PROTOCOL_ERROR),
        ("a user property with U+0000", publish(&user_property("a\0", "b")), MALFORMED_OR_PROTOCOL_ERROR),
        (
            "a property length that runs past the packet",
            frame(0x30, &[0, 1, b'a', 9, 1, 1]),
            MALFORMED_OR_PROTOCOL_ERROR,
        ),
        (
            "a property length longer than needed",
            frame(0x30, &[0, 1, b'a', 0x80, 0x00, b'x']),
            MALFORMED_OR_PROTOCOL_ERROR,
        ),
        ("no property length", frame(0x30, &string("a")), MALFORMED_OR_PROTOCOL_ERROR),
    ];
    for (what, bytes, reasons) in cases {
        table.add(&format!("PUBLISH with {what}"), bytes, reasons);
    }
    let unknown_alias = [&string("")[..], &length_prefixed(&property_u16(0x23, 3))].concat();
    table.add("PUBLISH with an alias never set", frame(0x30, &unknown_alias), MALFORMED_OR_PROTOCOL_ERROR);
}

fn add_other_property_cases(table: &mut Cases) {
    let subscribe =
        |properties: &[u8]| frame(0x82, &[&[0, 1][..], &length_prefixed(properties), &[0, 1, b'a', 0]].concat());
    table.add("SUBSCRIBE with subscription identifier 0", subscribe(&[0x0b, 0]), MALFORMED_OR_PROTOCOL_ERROR);
    table.add(
        "SUBSCRIBE with two subscription identifiers",
        subscribe(&[0x0b, 1, 0x0b, 2]),
        MALFORMED_OR_PROTOCOL_ERROR,
    );
    table.add("SUBSCRIBE with a property of PUBLISH", subscribe(&property_byte(0x01, 1)), MALFORMED_OR_PROTOCOL_ERROR);
    let disconnect = |properties: &[u8]| frame(0xe0, &[&[0][..], &length_prefixed(properties)].concat());
    table.add(
        "DISCONNECT with session expiry twice",
        disconnect(&property_u32(0x11, 0).repeat(2)),
        MALFORMED_OR_PROTOCOL_ERROR,
    );
    table.add("DISCONNECT with a server reference", disconnect(&property_text(0x1c, "b")), MALFORMED_OR_PROTOCOL_ERROR);
    table.add("PUBACK with a property of PUBLISH", frame(0x40, &[0, 1, 0, 2, 1, 1]), MALFORMED_OR_PROTOCOL_ERROR);
    table.add("AUTH with a method never agreed", auth(0x18), &[PROTOCOL_ERROR, 0x8c]);
}

fn auth(code: u8) -> Vec<u8> {
    frame(0xf0, &[&[code][..], &length_prefixed(&property_text(0x15, "m"))].concat())
}

fn add_reason_code_cases(table: &mut Cases) {
    for (name, first, code) in
        [("PUBACK", 0x40, 0x92), ("PUBREC", 0x50, 0x01), ("PUBREL", 0x62, 0x10), ("PUBCOMP", 0x70, 0x80)]
    {
        table.add(&format!("{name} with code {code:#04x}"), frame(first, &[0, 1, code]), MALFORMED_OR_PROTOCOL_ERROR);
    }
    table.add("DISCONNECT with a code only servers send", frame(0xe0, &[0x8e]), MALFORMED_OR_PROTOCOL_ERROR);
    table.add("DISCONNECT with an unknown code", frame(0xe0, &[0x01]), MALFORMED_OR_PROTOCOL_ERROR);
}

/// Invalid first packets.
#[must_use]
pub fn connect_cases() -> Vec<Case> {
    let mut cases = vec![];
    for version in [Version::V311, Version::V5] {
        let mut table = Cases::new(version);
        add_connect_flag_cases(&mut table);
        add_connect_string_cases(&mut table);
        if version.has_properties() {
            add_connect_property_cases(&mut table);
        } else {
            table.add_refusal(
                "CONNECT of 3.1.1, no client id, persistent session",
                Connect::v311("").persistent().encode(),
                2,
            );
        }
        cases.extend(table.cases);
    }
    cases
}

/// CONNECT with flags that do not match its fields.
fn with_flags(version: Version, flags: u8, payload: &[u8]) -> Vec<u8> {
    let level = if version.has_properties() { 5 } else { 4 };
    let properties: &[u8] = if version.has_properties() { &[0] } else { &[] };
    frame(0x10, &[&string("MQTT")[..], &[level, flags, 0, 0], properties, payload].concat())
}

fn add_connect_flag_cases(table: &mut Cases) {
    let version = table.version;
    let id = string("bad");
    let mut named = Connect::new(version, "bad").encode();
    // The broker does not know the version yet, so it cannot answer.
    let flagged = [&[0x12], &named[1..]].concat();
    let name = format!("{version:?}: CONNECT with flags in its header");
    table.cases.push(Case { name, version, bytes: flagged, reasons: vec![] });
    table.add("CONNECT with the reserved flag", with_flags(version, 0x03, &id), MALFORMED_OR_PROTOCOL_ERROR);
    table.add("CONNECT with will QoS but no will", with_flags(version, 0x0a, &id), MALFORMED_OR_PROTOCOL_ERROR);
    table.add("CONNECT with will retain but no will", with_flags(version, 0x22, &id), MALFORMED_OR_PROTOCOL_ERROR);
    let properties: &[u8] = if version.has_properties() { &[0] } else { &[] };
    let will = [&id[..], properties, &string("t"), &string("m")].concat();
    table.add("CONNECT with will QoS 3", with_flags(version, 0x1e, &will), MALFORMED_OR_PROTOCOL_ERROR);
    table.add(
        "CONNECT without the will its flags announce",
        with_flags(version, 0x06, &id),
        MALFORMED_OR_PROTOCOL_ERROR,
    );
    table.add(
        "CONNECT without the user name its flags announce",
        with_flags(version, 0x82, &id),
        MALFORMED_OR_PROTOCOL_ERROR,
    );
    table.add(
        "CONNECT with bytes after its end",
        with_flags(version, 0x02, &[&id[..], &[7]].concat()),
        MALFORMED_OR_PROTOCOL_ERROR,
    );
    table.add("CONNECT that ends before its client id", with_flags(version, 0x02, &[]), MALFORMED_OR_PROTOCOL_ERROR);
    if !version.has_properties() {
        let payload = [&id[..], &string("secret")].concat();
        table.add(
            "CONNECT of 3.1.1 with a password but no user name",
            with_flags(version, 0x42, &payload),
            MALFORMED_OR_PROTOCOL_ERROR,
        );
    }
    named[5] = b'X'; // MXTT
    table.cases.push(Case {
        name: format!("{version:?}: CONNECT of another protocol"),
        version,
        bytes: named,
        reasons: vec![],
    });
}

fn add_connect_string_cases(table: &mut Cases) {
    let version = table.version;
    table.add("CONNECT with U+0000 in its client id", with_flags(version, 2, &binary(b"a\0b")), &[MALFORMED, 0x85]);
    table.add(
        "CONNECT with a client id that is no UTF-8",
        with_flags(version, 2, &binary(b"\xff")),
        &[MALFORMED, 0x85],
    );
    for topic in ["", "a/#", "+"] {
        let connect = Connect::new(version, "bad").will(packet::Will::new(topic, "m"));
        let reasons: &[u8] = &[MALFORMED, PROTOCOL_ERROR, 0x90];
        table.add(&format!("CONNECT with a will to `{topic}`"), connect.encode(), reasons);
    }
}

fn add_connect_property_cases(table: &mut Cases) {
    let with = |property: Vec<u8>| Connect::v5("bad").property(property).encode();
    let twice = |property: Vec<u8>| with(property.repeat(2));
    let cases = [
        ("receive maximum 0", with(property_u16(0x21, 0))),
        ("maximum packet size 0", with(property_u32(0x27, 0))),
        ("request problem information 2", with(property_byte(0x17, 2))),
        ("request response information 2", with(property_byte(0x19, 2))),
        ("session expiry twice", twice(property_u32(0x11, 1))),
        ("receive maximum twice", twice(property_u16(0x21, 1))),
        ("maximum packet size twice", twice(property_u32(0x27, 999))),
        ("topic alias maximum twice", twice(property_u16(0x22, 1))),
        ("request problem information twice", twice(property_byte(0x17, 1))),
        ("authentication data but no method", with(property_text(0x16, "d"))),
        ("a property of PUBLISH", with(property_u16(0x23, 1))),
        ("an unknown property", with(vec![0x7e, 0])),
        ("a property cut off by its section", with(vec![0x11, 0])),
    ];
    for (what, bytes) in cases {
        table.add(&format!("CONNECT with {what}"), bytes, MALFORMED_OR_PROTOCOL_ERROR);
    }
    let mut will = packet::Will::new("t", "m");
    will.properties = property_u32(0x18, 1).repeat(2);
    table.add("CONNECT with will delay twice", Connect::v5("bad").will(will).encode(), MALFORMED_OR_PROTOCOL_ERROR);
}

//! Two other codecs must accept the packets that we accept, with equal fields. `oracle` and `proto_oracle` list the
//! exceptions.

use mqtt::Version;
use mqtt::codec::{decode, decode_connect};
use mqtt::packet::Packet;

use crate::LIMITS;
use crate::data::{CONNECT_INVALID, CONNECT_VALID, INVALID_V3, INVALID_V5, VALID};
use crate::notation::bytes;
use crate::{oracle, proto_oracle};

/// Decodes every valid packet with another codec, and returns a line for each difference.
fn differences(differs: fn(Version, &[u8], &Packet<'_>) -> Option<String>) -> Vec<String> {
    let mut found = Vec::new();
    for (versions, clause, what, text) in VALID {
        for &version in *versions {
            let frame = bytes(text);
            let packet = decode(version, &frame, &LIMITS).unwrap();
            let difference = differs(version, &frame, &packet);
            found.extend(difference.map(|difference| format!("{version:?} {clause}: {what}: {text}\n{difference}")));
        }
    }
    for (clause, what, text, version) in CONNECT_VALID {
        let frame = bytes(text);
        let packet = Packet::Connect(Box::new(decode_connect(&frame, &LIMITS).unwrap()));
        let difference = differs(*version, &frame, &packet);
        found.extend(difference.map(|difference| format!("{clause}: {what}: {text}\n{difference}")));
    }
    found
}

#[test]
fn valid_packets_agree_with_mqttbytes() {
    let differences = differences(oracle::describe_difference);
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

#[test]
fn valid_packets_agree_with_mqtt_proto() {
    let differences = differences(proto_oracle::describe_difference);
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

/// mqtt-proto accepts some packets that we refuse. Each row of the corpus names the clause that justifies our refusal.
#[test]
fn mqtt_proto_accepts_known_invalid_packets() {
    let mut taken = Vec::new();
    for (versions, clause, what, text, _) in INVALID_V3.iter().chain(INVALID_V5) {
        for &version in *versions {
            assert!(decode(version, &bytes(text), &LIMITS).is_err(), "{clause}: {what}");
            if proto_oracle::accepts(version, &bytes(text)) {
                taken.push(format!("{version:?} {clause}: {what}"));
            }
        }
    }
    for (clause, what, text, _, _) in CONNECT_INVALID {
        let takes =
            [Version::V311, Version::V5].into_iter().any(|version| proto_oracle::accepts(version, &bytes(text)));
        taken.extend(takes.then(|| format!("{clause}: {what}")));
    }
    assert_eq!(taken.len(), 92, "{}", taken.join("\n"));
}

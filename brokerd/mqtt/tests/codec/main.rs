//! Tests the codec with a corpus of handwritten frames, with mqttbytes and mqtt-proto, and with a million mutants.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod corpus;
mod data;
mod decoded;
mod differential;
mod encoded;
mod exchange;
mod generated;
mod mutants;
mod notation;
mod oracle;
mod proto_oracle;
mod round_trip;

use mqtt::codec::Limits;

/// Generous limits, so that only the frames about limits exceed them.
const LIMITS: Limits = Limits {
    max_packet_size: 70_000,
    max_topic_len: 65_000,
    max_filter_len: 65_000,
    max_topic_levels: 20,
    max_user_properties: 20,
};

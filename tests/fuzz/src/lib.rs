//! The fuzz targets, one function each. They accept any bytes, and panic if an invariant is violated. They work without
//! libFuzzer, so that plain tests can run the corpus.
#![allow(clippy::unwrap_used, clippy::expect_used)] // targets report errors by panicking

mod access;
mod config;
mod decode;
mod network;
mod rule_sql;
mod session;
mod topics;

pub type Target = fn(&[u8]);

/// Name and function of each target. Its file in `corpus` has the same name.
pub const TARGETS: &[(&str, Target)] = &[
    ("acl", access::acl),
    ("claims", brokerd_cluster::fuzz::claims),
    ("config", config::target),
    ("decode", decode::target),
    ("gossip", brokerd_cluster::fuzz::gossip),
    ("handshake", brokerd_cluster::fuzz::peer_handshake),
    ("jwt", brokerd_access::auth::fuzz::jwt),
    ("passwords", access::passwords),
    ("peer", brokerd_cluster::fuzz::peer_link),
    ("proxy", network::proxy),
    ("rule_sql", rule_sql::target),
    ("scram", brokerd_access::auth::fuzz::scram),
    ("session", session::target),
    ("topics", topics::target),
    ("upgrade", network::upgrade),
    ("web_socket", network::web_socket),
];

//! How bridges reach their targets: TLS, WebSocket, proxies, headers and poolers.

mod postgres;
mod transport;
mod webhook;

use tempfile::NamedTempFile;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

fn options(address: &str) -> NodeOptions {
    with_bridge(NodeOptions::single("b1"), address)
}

fn with_bridge(options: NodeOptions, address: &str) -> NodeOptions {
    options.set("bridges.cloud.address", address).set("bridges.cloud.topic", "['sensors/#']")
}

async fn device(node: &Node) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5("device")).await
}

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

fn path(file: &NamedTempFile) -> &str {
    file.path().to_str().unwrap()
}

/// A certificate that is marked as a CA, as those of `openssl req -x509` are.
fn self_signed(names: &[&str]) -> (rcgen::Certificate, rcgen::KeyPair) {
    let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = rcgen::CertificateParams::new(names).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().unwrap();
    (params.self_signed(&key).unwrap(), key)
}

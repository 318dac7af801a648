//! Compares `src/generated` with the protobuf files. The repository contains the generated code, so that builds need
//! not compile a protobuf compiler. After a change of a `.proto` file, run:
//!
//!     PROTO_GENERATE=1 cargo test -p proto --no-default-features --test generated
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

fn sources(directory: &Path) -> BTreeMap<String, String> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap());
    entries.map(|entry| (entry.file_name().into_string().unwrap(), fs::read_to_string(entry.path()).unwrap())).collect()
}

/// Uses `protox`, which is written in Rust, so that `protoc` need not be installed.
fn generate(into: &Path) {
    let definitions = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    let names = ["admin.proto", "claims.proto", "identities.proto", "otlp.proto", "peer.proto"];
    let files = names.map(|name| definitions.join(name));
    let compiled = protox::compile(files, [definitions]).unwrap();
    tonic_prost_build::configure()
        .bytes(".brokerd.peer")
        .skip_debug([".brokerd.peer.v1.TicketKey", ".brokerd.identities.v1.Credential"])
        .enum_attribute(".brokerd.identities.v1.Credential", "#[derive(Debug)]")
        .out_dir(into)
        .compile_fds(compiled)
        .unwrap();
}

#[test]
fn generated_code_is_up_to_date() {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/generated");
    if std::env::var_os("PROTO_GENERATE").is_some() {
        generate(&kept);
    }
    let fresh = tempfile::tempdir().unwrap();
    generate(fresh.path());
    let (kept, fresh) = (sources(&kept), sources(fresh.path()));
    assert!(fresh.len() >= 3, "one file a package: {:?}", fresh.keys());
    assert!(
        kept == fresh,
        "src/generated is not what proto/*.proto say: PROTO_GENERATE=1 cargo test -p proto --no-default-features --test generated"
    );
}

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
    let compile =
        |names: &[&str]| protox::compile(names.iter().map(|name| definitions.join(name)), [&definitions]).unwrap();
    // This also writes the files of its imports, without their types. The next step replaces them.
    tonic_prost_build::configure()
        .bytes(".brokerd.peer")
        .skip_debug([".brokerd.peer.v1.TicketKey"])
        .boxed(".brokerd.peer.v1.RequestBody.call.admin")
        .boxed(".brokerd.peer.v1.RequestBody.call.query")
        .extern_path(".brokerd.admin.v1", "crate::admin")
        .extern_path(".brokerd.claims.v1", "crate::claims")
        .extern_path(".brokerd.identities.v1", "crate::identities")
        .out_dir(into)
        .compile_fds(compile(&["peer.proto"]))
        .unwrap();
    tonic_prost_build::configure()
        .btree_map(".brokerd.claims")
        .skip_debug([".brokerd.identities.v1.Credential"])
        .enum_attribute(".brokerd.identities.v1.Credential", "#[derive(Debug)]")
        .out_dir(into)
        .compile_fds(compile(&["admin.proto", "claims.proto", "identities.proto", "otlp.proto"]))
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

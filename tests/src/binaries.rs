//! The paths of the compiled binaries, which are rebuilt first if necessary.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::OnceLock;

#[must_use]
pub fn brokerd() -> PathBuf {
    directory().join("brokerd")
}

#[must_use]
pub fn brokerctl() -> PathBuf {
    directory().join("brokerctl")
}

/// Whether `brokerd --check-config` has found no problem, other than a Kafka bridge in a build without Kafka.
#[must_use]
pub fn has_accepted_config(output: &Output) -> bool {
    let errors = String::from_utf8_lossy(&output.stderr);
    let only_lacks_kafka = !errors.is_empty() && errors.lines().all(|line| line.contains("built without kafka"));
    output.status.success() || (!cfg!(feature = "kafka") && only_lacks_kafka)
}

/// `target/<profile>`. A test executable is in its directory `build/<crate>/<hash>/out`, and other binaries are directly in it.
#[must_use]
pub fn directory() -> &'static Path {
    static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
    DIRECTORY.get_or_init(|| {
        let executable = std::env::current_exe().expect("the path of this executable");
        let levels = if executable.with_file_name("").ends_with("out") { 5 } else { 1 };
        let directory = executable.ancestors().nth(levels).expect("a directory").to_path_buf();
        // `tests/run` sets this variable to the directory that it has just built. That saves one cargo call per test.
        if std::env::var_os("BROKERD_TEST_BUILT").is_none_or(|built| directory != built) {
            build(&directory);
        }
        directory
    })
}

/// `cargo test -p tests` does not build the binaries of other crates.
fn build(directory: &Path) {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "--workspace", "--bin", "brokerd", "--bin", "brokerctl"]);
    cargo.arg("--target-dir").arg(directory.parent().expect("the target directory"));
    if !directory.ends_with("debug") {
        cargo.arg("--profile").arg(directory.file_name().expect("a profile"));
    }
    if cfg!(feature = "kafka") {
        cargo.args(["--features", "tests/kafka"]);
    }
    // Cargo set these variables for the test. Some build scripts watch them, and would run again.
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
        cargo.env_remove(name);
    }
    let status = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).status().expect("cargo runs");
    assert!(status.success(), "cargo cannot build brokerd and brokerctl: {status}");
}

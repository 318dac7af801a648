//! Runs Node.js scripts that use the `mqtt` package of npm.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use crate::binaries;
use crate::wait::within;

/// Runs `tests/npm/<script>`, and prints its output if it fails.
pub async fn run(script: &str, arguments: &[&str]) {
    run_with_timeout(Duration::from_secs(60), script, arguments).await;
}

/// Like [`run`], for a script that drives Chromium. Each step has its own timeout, so the limit here only ends a hung
/// script. `tests/nextest.toml` reserves a core for the test if its name ends with `in_browser`.
pub async fn run_browser(script: &str, arguments: &[&str]) {
    if !Path::new(&std::env::var("CHROMIUM").unwrap_or_else(|_| "/usr/bin/chromium".to_owned())).exists() {
        return println!("SKIPPED: Chromium is missing");
    }
    run_with_timeout(Duration::from_secs(600), script, arguments).await;
}

async fn run_with_timeout(patience: Duration, script: &str, arguments: &[&str]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("npm").join(script);
    // `tests/run` installs the packages here, outside the script's ancestors, so Node.js needs `NODE_PATH`.
    let modules = binaries::directory().join("../tests-npm/node_modules");
    let mut command = Command::new("node");
    command.arg(&path).args(arguments).env("NODE_PATH", &modules).stdin(Stdio::null()).kill_on_drop(true);
    let output = within(patience, script, command.output()).await;
    let output = output.unwrap_or_else(|error| panic!("node: {error}; tests/run installs it"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (said, complained) = (text(&output.stdout), text(&output.stderr));
    assert!(output.status.success(), "{script} {arguments:?}: {}\n{said}{complained}", output.status);
}

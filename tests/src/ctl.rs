//! Runs `brokerctl` and parses its output.

use std::process::Stdio;

use serde_json::Value;
use tokio::process::Command;

use crate::{binaries, wait};

#[derive(Clone, Debug)]
pub struct Ctl {
    endpoint: String,
}

#[derive(Debug)]
pub struct CtlOutput {
    /// The exit code, or -1 if the process was killed.
    pub code: i32,
    /// stdout as JSON, or `Null` unless it is exactly one document.
    pub json: Value,
    pub stdout: String,
    pub stderr: String,
}

impl CtlOutput {
    /// The JSON of a successful call. Panics if the call failed.
    #[track_caller]
    #[allow(clippy::must_use_candidate, reason = "often only that it succeeded matters")]
    pub fn ok(self) -> Value {
        assert_eq!(self.code, 0, "brokerctl failed\nstdout: {}\nstderr: {}", self.stdout, self.stderr);
        assert!(!self.json.is_null(), "stdout is not one JSON document: {:?}", self.stdout);
        self.json
    }
}

impl Ctl {
    /// The endpoint is `unix:PATH` or `HOST:PORT`.
    #[must_use]
    pub fn new(endpoint: &str) -> Self {
        Self { endpoint: endpoint.to_owned() }
    }

    /// With `-o json`.
    pub async fn run(&self, arguments: &[&str]) -> CtlOutput {
        self.run_with_format(&["-o", "json"], arguments).await
    }

    /// With `-o table`.
    pub async fn table(&self, arguments: &[&str]) -> CtlOutput {
        self.run_with_format(&["-o", "table"], arguments).await
    }

    async fn run_with_format(&self, output: &[&str], arguments: &[&str]) -> CtlOutput {
        let mut command = Command::new(binaries::brokerctl());
        command.args(["--endpoint", &self.endpoint]).args(output).args(arguments);
        command.stdin(Stdio::null()).kill_on_drop(true);
        let what = format!("an answer to brokerctl {arguments:?}");
        let output = wait::within(3 * wait::MAX_WAIT, &what, command.output()).await.expect("brokerctl runs");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        CtlOutput {
            code: output.status.code().unwrap_or(-1),
            json: serde_json::from_str(&stdout).unwrap_or(Value::Null),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            stdout,
        }
    }
}

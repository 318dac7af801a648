//! `brokerctl migrate`: brokerd starts with the result, and clients have the permissions that they had.

mod archive;
mod backends;
mod bridges;
mod compose_values;
mod containers;
mod database_rules;
mod databases;
mod differences;
mod emqx;
mod integration;
mod mosquitto;
mod mountpoints;
mod mounts;
mod namespaces;
mod properties;
mod proxies;
mod releases;
mod tokens;

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use tempfile::TempDir;
use tests::ctl::{Ctl, CtlOutput};
use tests::packet::{PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::startup::StartupInfo;
use tests::{binaries, wait};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

const DENIED: u8 = 0x87;

fn directory(files: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    dir
}

/// Settings of EMQX.
fn one_listener(address: SocketAddr) -> String {
    format!("listeners.tcp.default.bind = \"{address}\"\nlisteners.ws.default.enable = false\n")
}

/// Migrates `m.conf` to the directory `new`.
async fn migrate(dir: &Path) -> CtlOutput {
    let at = |name: &str| dir.join(name).display().to_string();
    Ctl::new(&format!("unix:{}", at("none"))).run(&["migrate", "mosquitto", &at("m.conf"), "--to", &at("new")]).await
}

/// Migrates these files of EMQX to the directory `new`.
async fn migrate_emqx(dir: &Path, files: &[&str], is_complete: bool) -> CtlOutput {
    let at = |name: &str| dir.join(name).display().to_string();
    let (files, new) = (files.iter().map(|name| at(name)).collect::<Vec<_>>(), at("new"));
    let mut arguments = vec!["migrate", "emqx", "--to", &new];
    arguments.extend(files.iter().map(String::as_str));
    arguments.extend(is_complete.then_some("--complete"));
    Ctl::new(&format!("unix:{}", at("none"))).run(&arguments).await
}

fn brokerd(dir: &Path) -> Command {
    let mut command = Command::new(binaries::brokerd());
    command.arg("--config").arg(dir.join("new/brokerd.toml"));
    command.args(["--set", &format!("node.data_dir={}", dir.join("data").display())]);
    command.args(["--set", &format!("admin.listen=unix:{}", dir.join("admin.sock").display())]);
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

async fn check_config(dir: &Path) {
    let output = wait::within_max_wait("the check ends", brokerd(dir).arg("--check-config").output()).await.unwrap();
    let config = std::fs::read_to_string(dir.join("new/brokerd.toml")).unwrap();
    assert!(tests::binaries::has_accepted_config(&output), "{}\n{config}", String::from_utf8_lossy(&output.stderr));
}

async fn start(dir: &Path) -> (Child, StartupInfo) {
    let log = dir.join("log");
    let mut command = brokerd(dir);
    let mut child = command.stdout(Stdio::piped()).stderr(File::create(&log).unwrap()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut reported = StartupInfo::default();
    while !reported.ready {
        let line = wait::within_max_wait("brokerd is ready", lines.next_line()).await.unwrap();
        reported.parse_line(&line.unwrap_or_else(|| panic!("{}", std::fs::read_to_string(&log).unwrap())));
    }
    (child, reported)
}

/// Runs a command of the shell in this directory, with the node that [`start`] has started there.
async fn shell(dir: &Path, line: &str) -> CtlOutput {
    let mut command = Command::new("sh");
    let path = format!("{}:{}", binaries::directory().display(), std::env::var("PATH").unwrap());
    command.args(["-c", line]).current_dir(dir).env("PATH", path).stdin(Stdio::null()).kill_on_drop(true);
    command.env("BROKERCTL_ENDPOINT", format!("unix:{}", dir.join("admin.sock").display()));
    let output = wait::within(3 * wait::MAX_WAIT, line, command.output()).await.unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it).into_owned());
    let json = serde_json::from_str(&stdout).unwrap_or_default();
    CtlOutput { code: output.status.code().unwrap_or(-1), json, stdout, stderr }
}

/// The lines of `brokerd.toml` that are not comments.
fn written_config(dir: &Path) -> String {
    let text = std::fs::read_to_string(dir.join("new/brokerd.toml")).unwrap();
    text.lines().filter(|line| !line.starts_with('#')).map(|line| format!("{line}\n")).collect()
}

fn has_open_listeners(dir: &Path) -> bool {
    !written_config(dir).contains("listeners.unix.closed")
}

/// The lines that were not carried over, as `FILE:LINE: REASON` without the directory.
fn lost_settings(answer: &CtlOutput) -> Vec<String> {
    let line = |remark: &serde_json::Value| {
        let file = remark["file"].as_str().unwrap().rsplit('/').next().unwrap();
        format!("{file}:{}: {}", remark["line"], remark["reason"].as_str().unwrap())
    };
    answer.json["lost"].as_array().unwrap_or_else(|| panic!("{answer:?}")).iter().map(line).collect()
}

/// The only command that the migration recommends.
fn recommended_command(answer: &CtlOutput) -> String {
    let lost = lost_settings(answer).concat();
    let commands: Vec<_> = lost.split('`').filter(|part| part.starts_with("brokerctl ")).collect();
    assert_eq!(commands.len(), 1, "{answer:?}");
    commands[0].to_owned()
}

async fn may_publish(client: &mut Raw, topic: &str) -> bool {
    let id = client.next_packet_id();
    client.send(&PublishOut::new(topic, b"x", 1, id).encode(Version::V5)).await;
    match client.expect().await {
        Packet::Puback(_, code) => code < 0x80,
        other => panic!("{other:?}"),
    }
}

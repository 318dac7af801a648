//! Tables fit a terminal of 80 columns, even with long names.

use std::process::Stdio;

use tests::binaries;
use tests::cluster::{Cluster, wait_for_states};
use tests::node::Node;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::within_max_wait;
use tokio::process::Command;

/// The output of brokerctl on a pseudo terminal, which `script` of util-linux provides.
pub(crate) async fn on_terminal(node: &Node, line: &str) -> String {
    let (program, socket) = (binaries::brokerctl(), node.admin_socket());
    let line = format!("stty cols 80 rows 24; '{}' --endpoint 'unix:{}' {line}", program.display(), socket.display());
    let mut command = Command::new("script");
    command.args(["-qec", &line, "/dev/null"]).stdin(Stdio::null()).kill_on_drop(true);
    let output = within_max_wait("brokerctl ends", command.output()).await.unwrap();
    let text = String::from_utf8(output.stdout).unwrap().replace('\r', "");
    assert!(output.status.success(), "{line}: {text}");
    text
}

const TABLE_COMMANDS: [&str; 24] = [
    "admins list",
    "alarms",
    "audit list",
    "authz rules list",
    "banned list",
    "clients count",
    "clients list",
    "cluster status",
    "conf diff",
    "conf show",
    "doctor",
    "groups list",
    "listeners",
    "node status",
    "rebalance status",
    "retainer info",
    "retainer topics",
    "sessions list",
    "status",
    "subscriptions list",
    "topics list",
    "trace list",
    "users list",
    "users show ann",
];

#[tokio::test]
async fn tables_fit_without_cutting_timestamps() {
    let mut cluster = Cluster::start_with(3, |options| {
        options.set("auth.identities", "true").set("listeners.tcp.default.allow_anonymous", "true")
    })
    .await;
    let (long, rules) = ("building-7.".repeat(9), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(rules.path(), "allow all all #\n").unwrap();
    for line in [
        format!("groups set {long} --label {long}"),
        format!("users add ann --group {long} --label {long}"),
        format!("authz rules client {long} {}", rules.path().display()),
        format!("banned add user {long} --for 1h --reason {long}"),
        format!("admins add ci --role viewer --expires 1d --label {long}"),
        format!("trace start client {long}"),
    ] {
        cluster.nodes[0].ctl().run(&line.split(' ').collect::<Vec<_>>()).await.ok();
    }
    let mut client = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5(&long)).await;
    client.publish_retained(&long, b"x", 1).await;
    client.subscribe(&format!("{long}/x"), 1).await;
    cluster.nodes[2].kill9();
    wait_for_states(&cluster.nodes[0], &[("n3", "down")]).await;
    wait_for_states(&cluster.nodes[1], &[("n3", "down")]).await;
    for line in TABLE_COMMANDS {
        let text = on_terminal(&cluster.nodes[0], line).await;
        // Commands and the values of `show` stay on one line, so that they can be pasted.
        let is_whole = |line: &str| line.starts_with("  -> ") || line.contains(" : ");
        assert!(text.lines().all(|line| line.chars().count() <= 80 || is_whole(line)), "{line}:\n{text}");
        let is_cut_time = |word: &str| word.starts_with("20") && word.ends_with('Z') && word.contains('…');
        assert!(!text.split_whitespace().any(is_cut_time), "{line}:\n{text}");
    }
}

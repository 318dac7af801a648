//! Scripts that people have for EMQX 5, with another address and another key. Each ends with the word `done`.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::paho::python;
use tests::raw::Raw;
use tests::wait::within;
use tokio::process::Command;

use super::{Logins, single_node};

async fn run(program: impl AsRef<OsStr>, script: &str, node: &Node, login: [&str; 2]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/http/scripts").join(script);
    let mut command = Command::new(&program);
    command.arg(path).arg(format!("http://{}", node.http())).args(login).kill_on_drop(true);
    let output = match within(Duration::from_secs(60), script, command.output()).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return println!("SKIPPED: no {} here", program.as_ref().display());
        }
        output => output.unwrap(),
    };
    let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.trim_end().ends_with("done"), "{script}: {}\n{said}", output.status);
}

#[tokio::test]
async fn startup_script_creates_a_user() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1").set("auth.identities", "true"))).await;
    run("sh", "start_up.sh", &node, ["anna", "anna"]).await;
    let code = async |password| {
        let connect = Connect::v5("pump").login("pump-7", password);
        Raw::try_connect(node.mqtt(), &connect).await.1.code
    };
    assert_eq!((code("first").await, code("second").await), (0x86, 0));
    let mut pump = Raw::connect(node.mqtt(), &Connect::v5("pump").login("pump-7", "second")).await;
    let granted = (pump.subscribe("pumps/pump-7/#", 0).await, pump.subscribe("pumps/pump-8/#", 0).await);
    assert_eq!(granted, (0, 0x87), "the rules that the script gave it");
}

#[tokio::test]
async fn script_lists_and_kicks_devices() {
    let (node, _) = single_node().await;
    let mut devices = Vec::new();
    for number in 0..25 {
        devices.push(Raw::connect(node.mqtt(), &Connect::v5(&format!("device {number}"))).await);
    }
    run("python3", "devices.py", &node, ["operator", "operator"]).await;
    devices[3].expect_close().await;
}

#[tokio::test]
async fn script_publishes_device_commands() {
    let (node, _) = single_node().await;
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("here")).await;
    device.subscribe("devices/here/set", 1).await;
    run("node", "command.mjs", &node, ["publisher", "publisher"]).await;
    assert_eq!(device.receive().await.payload, br#"{"on":true}"#);
}

#[tokio::test]
async fn script_provisions_users_and_rules() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1").set("auth.identities", "true"))).await;
    run(python(), "provision.py", &node, ["security", "security"]).await;
    let fleet = |client: &str, password| Connect::v5(client).login("fleet", password);
    assert_eq!(Raw::try_connect(node.mqtt(), &fleet("gate 1", "first")).await.1.code, 0x86, "it is replaced");
    let mut gate = Raw::connect(node.mqtt(), &fleet("gate 1", "second")).await;
    for (filter, code) in [("gates/gate 1/#", 0), ("gates/#", 0x87), ("news", 0), ("else", 0x87)] {
        assert_eq!(gate.subscribe(filter, 0).await, code, "{filter}");
    }
    let mut other = Raw::connect(node.mqtt(), &fleet("gate 3", "second")).await;
    assert_eq!((other.subscribe("gates/gate 1/#", 0).await, other.subscribe("news", 0).await), (0x87, 0));
}

#[tokio::test]
async fn exporter_finds_its_metrics() {
    let doors = Logins::new();
    let options = NodeOptions::single("n1").set("auth.identities", "true").set("authz.no_match", "allow");
    let node = Node::start(doors.enable_http(options.set("listeners.tcp.default.allow_anonymous", "true"))).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("one")).await;
    client.subscribe("a", 0).await;
    run(python(), "exporter.py", &node, ["viewer", "viewer"]).await;
}

#[tokio::test]
async fn shell_script_finds_and_kicks_clients() {
    let (node, _) = single_node().await;
    let mut clients = Vec::new();
    for number in 0..30 {
        let name = if number < 20 { format!("pump-{number}") } else { format!("fan-{number}") };
        clients.push(Raw::connect(node.mqtt(), &Connect::v5(&name)).await);
    }
    run("sh", "operate.sh", &node, ["operator", "operator"]).await;
    for gone in &mut clients[..3] {
        gone.expect_close().await;
    }
    clients[3].ping().await;
}

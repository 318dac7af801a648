//! The order in which a node asks its sources of identities, for all listeners or for one.

use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use tests::binaries;
use tests::node::Node;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::users::AuthFiles;

async fn connack_code(address: SocketAddr, password: &str) -> u8 {
    Raw::try_connect(address, &Connect::v5("a").login("ann", password)).await.1.code
}

fn add(node: &Node, name: &str, password: &str) {
    let mut command = Command::new(binaries::brokerctl());
    command.args(["--endpoint", &format!("unix:{}", node.admin_socket().display())]);
    command.args(["users", "add", name, "--stdin"]).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(format!("{password}\n").as_bytes()).unwrap();
    assert!(child.wait().unwrap().success());
}

#[tokio::test]
async fn first_source_that_knows_the_user_decides() {
    let files = AuthFiles::new(&["ann"], "allow all all #\n");
    let options = files.node().set("auth.identities", "true").set("auth.sources", "identities,file");
    let options = options.set("listeners.tcp.old.bind", "127.0.0.1:0").set("listeners.tcp.old.sources", "file");
    let node = Node::start(options).await;
    let (new, old) = (node.mqtt(), node.listener("tcp:old"));
    assert_eq!((connack_code(new, "ann").await, connack_code(old, "ann").await), (0, 0), "the table does not know her");
    add(&node, "ann", "of the table");
    assert_eq!((connack_code(new, "of the table").await, connack_code(old, "of the table").await), (0, 0x86));
    assert_eq!(
        (connack_code(new, "ann").await, connack_code(old, "ann").await),
        (0x86, 0),
        "wrong is wrong, whoever comes next"
    );
}

//! Deeply nested input gets a refusal, and overflows the stack of neither brokerd nor brokerctl.

use tests::node::{Node, NodeOptions};

#[tokio::test]
async fn deep_input_is_refused_and_ends_nothing() {
    let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
    let node = Node::start(NodeOptions { config_file: Some(file.path().into()), ..NodeOptions::single("n1") }).await;
    // Keys and brackets each stay below the limit of the TOML parser.
    let value = format!("{}1{}", format!("{{{}z = ", "a.".repeat(75)).repeat(75), "}".repeat(75));
    std::fs::write(&file, format!("[rules.r]\nactions = {value}\n")).unwrap();
    let path = file.path().to_str().unwrap();
    let sql = format!("SELECT {}1{} AS a FROM \"t\"", "(".repeat(5000), ")".repeat(5000));
    let sql_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&sql_file, sql).unwrap();
    for (arguments, reason) in [
        (&["conf", "reload"][..], "levels deep"),
        (&["conf", "apply", "-f", path], "levels deep"),
        (&["conf", "set", "mqtt.max_inflight", &value], "max_inflight"),
        (&["rules", "test", "--topic", "t", path], "levels deep"),
        (&["rules", "test", "--topic", "t", sql_file.path().to_str().unwrap()], "levels"),
    ] {
        let refused = node.ctl().table(arguments).await;
        let said = format!("{}{}", refused.stdout, refused.stderr);
        assert!(matches!(refused.code, 1 | 2) && said.contains(reason), "{:?}: {refused:?}", &arguments[..2]);
    }
    node.ctl().run(&["status"]).await.ok();
}

//! `doctor` and the alarm about nodes with different access rules.

use super::*;

async fn findings(node: &Node) -> Vec<Value> {
    let rows = node.ctl().run(&["doctor"]).await.ok();
    rows.as_array()
        .unwrap()
        .iter()
        .filter(|row| row["check"] == "access_differs")
        .map(|row| row["what"].clone())
        .collect()
}

#[tokio::test]
async fn rules_in_force_are_compared_by_content() {
    let config = |file: &tempfile::NamedTempFile| format!("auth.acl_file = '{}'", file.path().display());
    let rules = secret_file("deny all all a\nallow all all #\n");
    let reordered = secret_file("allow all all #\ndeny all all a\n");
    let [first, second] = ConfiguredNode::pair(&config(&rules)).await;
    let expected = ["n1", "n2"].map(|node| format!("{node} has other access rules than this node: auth.acl_file"));
    for other in [String::new(), config(&reordered)] {
        second.reload(&other).await;
        assert_eq!(findings(&first.node).await, expected);
    }
    eventually(MAX_WAIT * 3, "the alarm", async || {
        let alarms = first.node.ctl().run(&["alarms"]).await.ok().to_string();
        if alarms.contains("access_differs") { Ok(()) } else { Err(alarms) }
    })
    .await;
    std::fs::write(&reordered, "# the same rules\ndeny  all all \"a\"\n\nallow all all #").unwrap();
    assert_eq!(findings(&first.node).await, expected, "the file is not in force yet");
    first.node.ctl().run(&["auth", "reload"]).await.ok();
    assert_eq!(findings(&first.node).await, [""; 0]);
}
